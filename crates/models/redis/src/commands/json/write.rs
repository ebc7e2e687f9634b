//! The JSON commands that set and remove values of any type. Each replaces ranges of the document's text (`Edits`) at
//! the matches (`Span`s) of its path. An `Allowance` limits the command's work.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

use bytes::Bytes;
use quorate_proto::{ReplyWriter, SetCondition};

use super::{NO_KEY, check_at_most, open, path_at, save};
use crate::commands::{Args, Done, Failure, Function, Stop, commands};
use crate::json::{
    Allowance, Canonical, Document, Edits, Node, Path, Reader, Selector, Span, Type, merge_into_all,
    outermost,
};
use crate::keys::{Class, Keys};

commands! {
    for Function {
        group: "json", acl: "json", flags: "write denyoom", keys: &[key(1, "RW update")], order: Plain,
        added: ModuleTypes, corrections: &[Redis88Results],
        since: "8.0.0", complexity: "O(N), N being the size of the document"
    }

    /// Set the values at a path of a document, or create the document
    "json.set" "key path value [condition(NX | XX)] [FPHA precision(FP16 | BF16 | FP32 | FP64)@8.8.0]" => set { arity: -4, }

    /// Apply a JSON Merge Patch to the values at a path
    "json.merge" "key path value" => merge { arity: 4, }

    /// Delete the values at a path
    "json.del" "key [path]" => delete { arity: -2, flags: "write", keys: &[key(1, "RW delete")], frees: Always, }

    /// Delete the values at a path, like JSON.DEL
    "json.forget" "key [path]" => delete { arity: -2, flags: "write", keys: &[key(1, "RW delete")], frees: Always, }

    /// Empty the arrays and objects at a path, and set the numbers there to 0
    "json.clear" "key [path]" => clear { arity: -2, flags: "write", frees: Always, }
}

pub(super) const NOT_AT_ROOT: Failure = Failure::new("ERR new objects must be created at the root");

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (mut condition, mut at) = (SetCondition::Always, 4);
    while at < args.len() {
        if args.is(at, "nx") && condition == SetCondition::Always {
            condition = SetCondition::IfAbsent;
        } else if args.is(at, "xx") && condition == SetCondition::Always {
            condition = SetCondition::IfPresent;
        } else if args.is(at, "fpha")
            && ["fp16", "bf16", "fp32", "fp64"]
                .iter()
                .any(|name| args.is(at + 1, name))
        {
            // This lets Redis round arrays of floats to save memory. Here they keep their precision.
            at += 1;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 1;
    }
    Setter {
        condition,
        ..Setter::new("json.set")
    }
    .answer(keys, args, reply)
}

fn merge(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    Setter {
        merges: true,
        ..Setter::new("json.merge")
    }
    .answer(keys, args, reply)
}

/// Sets or merges a value at a path.
pub(super) struct Setter {
    condition: SetCondition,
    merges: bool,
    event: &'static str,
    pub(super) allowance: Allowance,
}

impl Setter {
    pub(super) fn new(event: &'static str) -> Self {
        Self {
            condition: SetCondition::Always,
            merges: false,
            event,
            allowance: Allowance::default(),
        }
    }

    fn answer(mut self, keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
        if self.set(keys, [args.get(1)?, args.get(2)?, args.get(3)?])? {
            reply.ok();
        } else {
            reply.nil();
        }
        Ok(())
    }

    /// Returns whether anything was set.
    pub(super) fn set(
        &mut self,
        keys: &mut Keys<'_, '_>,
        [key, path, value]: [&Bytes; 3],
    ) -> Result<bool, Stop> {
        let path = Path::parse(path, keys.revision)?;
        let value = Canonical::parse(value, &mut self.allowance.on(keys.txn))?;
        let (may_create, may_replace) = (
            self.condition != SetCondition::IfPresent,
            self.condition != SetCondition::IfAbsent,
        );
        if path.is_root() {
            let old = Document::open(keys, key)?;
            if old.is_none() && !may_create || old.is_some() && !may_replace {
                return Ok(false);
            }
            if old.is_none() || !self.merges {
                old.unwrap_or_default().replace(keys, key, value.text)?;
                keys.notify(Class::Module, self.event, key);
                return Ok(true);
            }
        }
        let document = match open(keys, key, &path, &mut self.allowance)? {
            Some(document) => document,
            None if may_create => return Err(NOT_AT_ROOT.into()),
            None => return Ok(false),
        };
        let reader = &mut Reader::new(keys, &document, &mut self.allowance);
        let (matches, mut edits) = (reader.select(&path)?, Edits::default());
        if matches.is_empty() {
            if may_create {
                let (parent, name) = parent_and_name(path)?;
                add_member(&reader.select(&parent)?, &name, &value, &mut edits)?;
            }
        } else if self.merges {
            edits = merge_into_all(reader, matches, &value)?;
        } else if may_replace {
            for old in outermost(matches) {
                edits.replace(old.range(), &[value.at_depth(old.depth)?])?;
            }
        }
        let is_set = !edits.is_empty();
        save(keys, key, document, edits, &mut self.allowance, self.event).map(|()| is_set)
    }
}

/// Splits a path without a match into the path of an object, and the name of the member to add there.
pub(super) fn parent_and_name(path: Path<'_>) -> Result<(Path<'_>, Vec<u8>), Failure> {
    let indefinite =
        Failure::new("ERR wrong static path: only a path of names and indexes can create a value");
    match path.into_parent().ok_or(indefinite)? {
        (parent, Selector::Name(name)) => Ok((parent, name)),
        _ => Err(Failure::new("ERR array index out of range")),
    }
}

/// Adds a member, if the path of its parent has matched an object.
pub(super) fn add_member(parents: &[Span], name: &[u8], value: &Canonical, edits: &mut Edits) -> Done {
    match *parents {
        [object] if object.kind == Type::Object => {
            edits.append(object, &[name, b":", value.at_depth(object.depth + 1)?].concat())
        }
        _ => Ok(()),
    }
}

fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 3)?;
    let (key, path, allowance) = (args.get(1)?, path_at(keys, args, 2)?, &mut Allowance::default());
    if path.is_root() {
        let exists = Document::open(keys, key)?.is_some();
        reply.int(exists.into());
        return if exists { delete_key(keys, key) } else { Ok(()) };
    }
    let Some(document) = open(keys, key, &path, allowance)? else {
        reply.int(0);
        return Ok(());
    };
    let matches = outermost(Reader::new(keys, &document, allowance).select(&path)?);
    let mut edits = Edits::default();
    reply.length(matches.len() as u64);
    match matches[..] {
        [] => return Ok(()),
        // In old log entries a filter can match a document that is a scalar.
        [root] if root.depth == 0 => return delete_key(keys, key),
        _ => edits.remove(&matches),
    }
    let rewrite = document.edit(keys, edits, &mut allowance.on(keys.txn))?;
    // A document that has become empty is deleted, as in Redis 8, and like the other collections.
    if rewrite.leaves_nothing() {
        return delete_key(keys, key);
    }
    document.write(keys, key, rewrite)?;
    keys.notify(Class::Module, "json.del", key);
    Ok(())
}

fn delete_key(keys: &mut Keys<'_, '_>, key: &[u8]) -> Done {
    keys.delete(key)?;
    keys.notify(Class::Module, "json.del", key);
    Ok(())
}

fn clear(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 3)?;
    let (key, path, allowance) = (args.get(1)?, path_at(keys, args, 2)?, &mut Allowance::default());
    let document = open(keys, key, &path, allowance)?.ok_or(NO_KEY)?;
    let (mut reader, mut edits, mut count) = (Reader::new(keys, &document, allowance), Edits::default(), 0);
    let is_nonzero = |text: &[u8]| {
        Node::root(text)
            .number()
            .is_some_and(|number| number.as_float() != 0.0)
    };
    for value in outermost(reader.select(&path)?) {
        if value.kind.is_container() && !value.inside().is_empty() {
            edits.replace(value.inside(), &[])?;
        } else if value.kind == Type::Number && is_nonzero(&reader.text(value)?) {
            edits.replace(value.range(), &[b"0"])?;
        } else {
            continue;
        }
        count += 1;
    }
    reply.int(count);
    save(keys, key, document, edits, allowance, "json.clear")
}
