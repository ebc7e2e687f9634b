//! The JSON commands that change nothing. A *legacy* path is one without `$`, and gets a single value instead of an
//! array of matches. A `Span` is a match's place in the document's text, and an `Allowance` limits the command's
//! work.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8_8` select the command's *revision*, so that old log entries replay as before.

use std::borrow::Cow;
use std::collections::BTreeSet;

use quorate_proto::ReplyWriter;

use super::{NO_KEY, check_at_most, from_end, open, path_at, put_number, wrong_type};
use crate::commands::limits::{ReplyLimit, check_reply};
use crate::commands::{Args, Done, Failure, Function, Stop, commands};
use crate::json::{Allowance, Canonical, Document, Node, Path, Reader, Span, Style, Type, Work, put_string};
use crate::keys::Keys;
use crate::keys::misses::try_each;

commands! {
    for Function {
        group: "json", acl: "json", flags: "readonly", keys: &[key(1, "RO access")],
        added: ModuleTypes, corrections: &[Redis88Results],
        since: "8.0.0", complexity: "O(N), N being the size of the document"
    }

    /// Get the values at paths of a document, as JSON
    "json.get" "key [INDENT indent] [NEWLINE newline] [SPACE space] [path...]" => get { arity: -2, }

    /// Get the values at one path of several documents, as JSON
    "json.mget" "key... path" => get_many { arity: -3, keys: &[key_range(1, -2, 1, "RO access")], }

    /// Get the values at a path as nested replies
    "json.resp" "key [path]" => as_replies { arity: -2, }

    /// Get the types of the values at a path
    "json.type" "key [path]" => types { arity: -2, }

    /// Get the lengths of the strings at a path, in bytes
    "json.strlen" "key [path]" => string_lengths { arity: -2, }

    /// Get the lengths of the arrays at a path
    "json.arrlen" "key [path]" => array_lengths { arity: -2, }

    /// Find a value in the arrays at a path
    "json.arrindex" "key path value [range(start:int [stop:int])]" => indexes { arity: -4, }

    /// Count the members of the objects at a path
    "json.objlen" "key [path]" => object_lengths { arity: -2, }

    /// Get the names in the objects at a path
    "json.objkeys" "key [path]" => names { arity: -2, }

    /// A container for commands that inspect documents
    "json.debug" => sizes { arity: -2, flags: "", keys: &[], complexity: "Depends on subcommand.", }

    /// Get the stored sizes of the values at a path, in bytes
    "json.debug|memory" "key [path]" { arity: -3, keys: &[key(2, "RO")], }
}

fn get(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let allowance = &mut Allowance::default();
    let (style, paths) = style_and_paths(keys, args, &mut allowance.on(keys.txn))?;
    let Some(document) = Document::open_for(keys, args.get(1)?, &paths, allowance)? else {
        reply.nil();
        return Ok(());
    };
    let mut reader = Reader::new(keys, &document, allowance);
    let is_legacy = paths.iter().all(|path| path.is_legacy);
    let mut text_at = |path: &Path<'_>| -> Result<_, Stop> {
        Ok(matches_as_json(path, is_legacy, &mut reader)?.ok_or_else(|| path.missing(""))?)
    };
    let text = match &paths[..] {
        [] => reader.root().and_then(|root| reader.text(root))?,
        [path] => text_at(path)?,
        _ => {
            let (mut object, mut seen) = (Vec::new(), BTreeSet::new());
            for path in paths.iter().filter(|path| seen.insert(path.text())) {
                object.push(if object.is_empty() { b'{' } else { b',' });
                put_string(&mut object, path.text());
                object.push(b':');
                object.extend_from_slice(&text_at(path)?);
                ReplyLimit::of_client().check(object.len())?;
            }
            object.push(b'}');
            object.into()
        }
    };
    if style == Style::default() {
        reply.bulk(&text);
    } else {
        reply.bulk(&style.apply(&text, &mut reader.work)?);
    }
    Ok(())
}

fn style_and_paths<'a>(
    keys: &Keys<'_, '_>,
    args: &Args<'a>,
    work: &mut Work<'_>,
) -> Result<(Style<'a>, Vec<Path<'a>>), Stop> {
    let (mut style, mut paths, mut at) = (Style::default(), Vec::new(), 2);
    while at < args.len() {
        let options = [
            ("indent", &mut style.indent),
            ("newline", &mut style.newline),
            ("space", &mut style.space),
        ];
        if let Some((_, option)) = options.into_iter().find(|(name, _)| args.is(at, name)) {
            at += 1;
            *option = args.get(at)?;
        } else if args.is(at, "format") && keys.follows_redis_8_8() {
            at += 1;
            if !args.is(at, "string") {
                return Err(Failure::new("ERR the only supported FORMAT is STRING").into());
            }
        } else if !args.is(at, "noescape") {
            // A parsed path takes many times the memory of its text.
            work.spend(64 * args.get(at)?.len())?;
            paths.push(path_at(keys, args, at)?);
        }
        at += 1;
    }
    Ok((style, paths))
}

/// The first match, or else an array of all.
fn matches_as_json<'a>(
    path: &Path<'_>,
    only_first: bool,
    reader: &mut Reader<'a, '_, '_>,
) -> Result<Option<Cow<'a, [u8]>>, Stop> {
    let matches = reader.select_next(path)?;
    if only_first {
        return matches.first().map(|value| reader.text(*value)).transpose();
    }
    let bytes: usize = matches.iter().map(|value| value.bytes() + 1).sum();
    ReplyLimit::of_client().check(bytes)?;
    reader.work.spend(bytes / 4)?;
    let mut array = Vec::with_capacity(bytes + 2);
    array.push(b'[');
    for value in matches {
        array.extend((array.len() > 1).then_some(b','));
        array.extend_from_slice(&reader.text(value)?);
    }
    array.push(b']');
    Ok(Some(array.into()))
}

fn get_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (path, allowance) = (path_at(keys, args, args.len() - 1)?, &mut Allowance::default());
    reply.array(args.len() - 2);
    try_each(&args.0[1..args.len() - 1], |key| {
        match open(keys, key, &path, allowance) {
            Ok(Some(document)) => {
                let text = matches_as_json(
                    &path,
                    path.is_legacy,
                    &mut Reader::new(keys, &document, allowance),
                )?;
                reply.bulk_or_nil(text.as_deref());
            }
            Ok(None) => reply.nil(),
            Err(Stop::Refused(failure)) if failure == Failure::WRONG_TYPE => reply.nil(),
            Err(stop) => return Err(stop),
        }
        Ok(check_reply(reply)?)
    })
}

/// A read of the matches of one path.
struct Query<'a> {
    path: Path<'a>,
    /// `None` if the key is missing.
    document: Option<Document>,
    allowance: Allowance,
    /// The type that the command is about, if any.
    only: Option<Type>,
    /// Whether a legacy path without a match gets a null and not an error.
    may_miss: bool,
}

impl<'a> Query<'a> {
    /// Takes the key at this position, and the path after it.
    fn new(
        keys: &mut Keys<'_, '_>,
        args: &Args<'a>,
        key_at: usize,
        only: Option<Type>,
    ) -> Result<Self, Stop> {
        let (path, mut allowance) = (path_at(keys, args, key_at + 1)?, Allowance::default());
        let document = open(keys, args.get(key_at)?, &path, &mut allowance)?;
        Ok(Self {
            path,
            document,
            allowance,
            only,
            may_miss: only == Some(Type::Object),
        })
    }

    fn answer(
        mut self,
        keys: &Keys<'_, '_>,
        reply: &mut ReplyWriter,
        put: impl Fn(Span, &mut Reader<'_, '_, '_>, &mut ReplyWriter) -> Done,
    ) -> Done {
        let Some(document) = &self.document else {
            if self.only.is_some() && !self.path.is_legacy {
                return Err(NO_KEY.into());
            }
            reply.nil();
            return Ok(());
        };
        let reader = &mut Reader::new(keys, document, &mut self.allowance);
        let mut matches = reader.select(&self.path)?;
        match matches.len() {
            count if !self.path.is_legacy => reply.array(count),
            0 if self.may_miss => reply.nil(),
            0 => return Err(self.path.missing("").into()),
            _ => matches.truncate(1),
        }
        for value in matches {
            reader.visit(value)?;
            match self.only.filter(|only| *only != value.kind) {
                Some(only) if self.path.is_legacy => {
                    return Err(wrong_type(only.name(), type_name(value, reader)?).into());
                }
                Some(_) => reply.nil(),
                None => put(value, reader, reply)?,
            }
            check_reply(reply)?;
        }
        Ok(())
    }
}

fn as_replies(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Query::new(keys, args, 1, None)?.answer(keys, reply, |value, reader, reply| {
        put_nested(Node::root(&reader.text(value)?), reply, &mut reader.work)
    })
}

fn put_nested(node: Node<'_>, reply: &mut ReplyWriter, work: &mut Work<'_>) -> Done {
    work.visit(node.text.len())?;
    match node.kind() {
        Type::Null | Type::Number => put_number(reply, node.number()),
        Type::Boolean => reply.status(if node.text == b"true" { "true" } else { "false" }),
        Type::String => reply.bulk(node.string().as_bytes()),
        kind @ (Type::Array | Type::Object) => {
            let (array, mut count) = (reply.open_array(), 1);
            reply.status(if kind == Type::Array { "[" } else { "{" });
            for child in node.children() {
                if kind == Type::Object {
                    reply.bulk(Node::root(child.name).string().as_bytes());
                    count += 1;
                }
                put_nested(child, reply, work)?;
                count += 1;
            }
            reply.close(array, count);
        }
    }
    Ok(check_reply(reply)?)
}

fn types(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let mut types = ReplyWriter::default();
    let query = Query {
        may_miss: true,
        ..Query::new(keys, args, 1, None)?
    };
    query.answer(keys, &mut types, |value, reader, types| {
        types.bulk(type_name(value, reader)?.as_bytes());
        Ok(())
    })?;
    let types = types.finish();
    reply.versioned(
        |two| two.reply(&types),
        |three| {
            three.array(1);
            three.reply(&types);
        },
    );
    Ok(())
}

/// Only a number's text is read, which tells whether it is an integer.
fn type_name(value: Span, reader: &mut Reader<'_, '_, '_>) -> Result<&'static str, Stop> {
    Ok(match value.kind {
        Type::Number => Node::root(&reader.text(value)?).type_name(),
        kind => kind.name(),
    })
}

fn string_lengths(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Query::new(keys, args, 1, Some(Type::String))?.answer(keys, reply, put_length)
}

fn array_lengths(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Query::new(keys, args, 1, Some(Type::Array))?.answer(keys, reply, put_length)
}

fn object_lengths(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Query::new(keys, args, 1, Some(Type::Object))?.answer(keys, reply, put_length)
}

fn put_length(value: Span, reader: &mut Reader<'_, '_, '_>, reply: &mut ReplyWriter) -> Done {
    let length = if value.kind.is_container() {
        reader.child_count(value)?
    } else {
        Node::root(&reader.text(value)?).string().len()
    };
    reply.length(length as u64);
    Ok(())
}

fn names(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Query::new(keys, args, 1, Some(Type::Object))?.answer(keys, reply, |object, reader, reply| {
        reply.array(reader.child_count(object)?);
        Node::root(&reader.text(object)?)
            .children()
            .for_each(|member| reply.bulk(Node::root(member.name).string().as_bytes()));
        Ok(())
    })
}

fn indexes(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 6)?;
    let bound = |at| if at < args.len() { args.int(at) } else { Ok(0) };
    let (start, stop) = (bound(4)?, bound(5)?);
    let mut query = Query::new(keys, args, 1, Some(Type::Array))?;
    let wanted = Canonical::parse(args.get(3)?, &mut query.allowance.on(keys.txn))?;
    if query.document.is_none() {
        return Err(query.path.missing("").into());
    }
    query.answer(keys, reply, |array, reader, reply| {
        let (length, text) = (reader.child_count(array)? as i64, reader.text(array)?);
        // A start beyond the end means the last element, and a stop of 0 means the end.
        let start = from_end(start, length).min(length - 1);
        let stop = if stop == 0 { length } else { from_end(stop, length) };
        for (index, element) in (0..stop).zip(Node::root(&text).children()) {
            if index >= start && element.equals(Node::root(&wanted.text), &mut reader.work)? {
                reply.int(index);
                return Ok(());
            }
        }
        reply.int(-1);
        Ok(())
    })
}

fn sizes(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if !args.is(1, "memory") {
        return Err(args.unknown_subcommand()?.into());
    }
    let query = Query::new(keys, args, 2, None)?;
    match query.document {
        None if query.path.is_legacy => reply.int(0),
        None => reply.array(0),
        Some(_) => query.answer(keys, reply, |value, _, reply| {
            reply.length(value.bytes() as u64);
            Ok(())
        })?,
    }
    Ok(())
}
