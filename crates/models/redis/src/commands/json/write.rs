//! The JSON commands that set and remove values of any type.

use bytes::Bytes;
use quorate_proto::{ReplyWriter, SetCondition};

use super::{Loaded, NO_KEY, check_at_most, path_at};
use crate::commands::{Args, Done, Failure, Function, Stop, commands};
use crate::json::{
    Allowance, Canonical, Document, Edits, Path, Selector, Type, Work, merge_into_all, outermost, select,
};
use crate::keys::misses::try_each;
use crate::keys::{Class, Keys};

commands! {
    for Function {
        group: "json", acl: "json", flags: "write denyoom", keys: &[key(1, "RW update")], order: Plain,
        feature: ModuleTypes, since: "8.0.0", complexity: "O(N), N being the size of the document"
    }

    /// Set the values at a path of a document, or create the document
    "json.set" "key path value [condition(NX | XX)] [FPHA precision(FP16 | BF16 | FP32 | FP64)@8.8.0]" => set { arity: -4, }

    /// Atomically set values in several documents
    "json.mset" "change(key path value)..." => set_many { arity: -4, keys: &[key_range(1, -1, 3, "RW update")], }

    /// Apply a JSON Merge Patch to the values at a path
    "json.merge" "key path value" => merge { arity: 4, }

    /// Delete the values at a path
    "json.del" "key [path]" => delete { arity: -2, flags: "write", keys: &[key(1, "RW delete")], frees: Always, }

    /// Delete the values at a path, like JSON.DEL
    "json.forget" "key [path]" => delete { arity: -2, flags: "write", keys: &[key(1, "RW delete")], frees: Always, }

    /// Empty the arrays and objects at a path, and set the numbers there to 0
    "json.clear" "key [path]" => clear { arity: -2, flags: "write", frees: Always, }
}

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

fn set_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (changes, []) = args.from(1).as_chunks::<3>() else {
        return Err(args.wrong_number().into());
    };
    if keys.spans_shards {
        // The first missing document ends the command, so the coordinator would fetch them one by one.
        let allowance = &mut Allowance::default();
        try_each(changes, |[key, path, _]| match &path[..] {
            b"$" | b"." => keys.find(key).map(drop),
            _ => match Loaded::read(keys, key, allowance) {
                Err(Stop::Refused(_)) => Ok(()),
                read => read.map(drop),
            },
        })?;
    }
    let mut setter = Setter::new("json.mset");
    for change in changes {
        setter.set(keys, change.each_ref())?;
    }
    reply.ok();
    Ok(())
}

struct Setter {
    condition: SetCondition,
    merges: bool,
    event: &'static str,
    allowance: Allowance,
}

impl Setter {
    fn new(event: &'static str) -> Self {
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
    fn set(&mut self, keys: &mut Keys<'_, '_>, [key, path, value]: [&Bytes; 3]) -> Result<bool, Stop> {
        let path = Path::parse(path)?;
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
                old.unwrap_or_default().write(keys, key, None, &value.text)?;
                keys.notify(Class::Module, self.event, key);
                return Ok(true);
            }
        }
        let loaded = match Loaded::read(keys, key, &mut self.allowance)? {
            Some(loaded) => loaded,
            None if may_create => {
                return Err(Failure::new("ERR new objects must be created at the root").into());
            }
            None => return Ok(false),
        };
        let work = &mut self.allowance.on(keys.txn);
        let (matches, mut edits) = (select(&path, &loaded.text, work)?, Edits::new(&loaded.text));
        if matches.is_empty() {
            if may_create {
                add_member(&loaded.text, path, &value, &mut edits, work)?;
            }
        } else if self.merges {
            let text = merge_into_all(&loaded.text, matches, &value, work)?;
            return loaded.save(keys, &text, self.event).map(|()| true);
        } else if may_replace {
            for node in outermost(matches) {
                edits.replace(node.range(), &[value.at_depth(node.depth)?])?;
            }
        }
        if edits.is_empty() {
            return Ok(false);
        }
        let text = edits.finish(work)?;
        loaded.save(keys, &text, self.event).map(|()| true)
    }
}

/// Adds the member that a path names, if its object exists.
fn add_member(
    document: &[u8],
    path: Path<'_>,
    value: &Canonical,
    edits: &mut Edits<'_>,
    work: &mut Work<'_>,
) -> Done {
    let indefinite =
        Failure::new("ERR wrong static path: only a path of names and indexes can create a value");
    let (parent, Selector::Name(name)) = path.into_parent().ok_or(indefinite)? else {
        return Err(Failure::new("ERR array index out of range").into());
    };
    match select(&parent, document, work)?[..] {
        [object] if object.kind() == Type::Object => edits.append(
            object,
            &[&name[..], b":", value.at_depth(object.depth + 1)?].concat(),
        ),
        _ => Ok(()),
    }
}

fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 3)?;
    let (key, path, allowance) = (args.get(1)?, path_at(args, 2)?, &mut Allowance::default());
    if path.is_root() {
        let exists = Document::open(keys, key)?.is_some();
        reply.int(exists.into());
        return if exists { delete_key(keys, key) } else { Ok(()) };
    }
    let Some(loaded) = Loaded::read(keys, key, allowance)? else {
        reply.int(0);
        return Ok(());
    };
    let (work, mut edits) = (&mut allowance.on(keys.txn), Edits::new(&loaded.text));
    let matches = outermost(select(&path, &loaded.text, work)?);
    reply.length(matches.len() as u64);
    match matches[..] {
        [] => return Ok(()),
        // A filter can match a document that is a scalar.
        [root] if root.depth == 0 => return delete_key(keys, key),
        _ => edits.remove(&matches),
    }
    match &edits.finish(work)?[..] {
        // As in Redis 8, and as for the other collections.
        b"{}" | b"[]" => delete_key(keys, key),
        text => loaded.save(keys, text, "json.del"),
    }
}

fn delete_key(keys: &mut Keys<'_, '_>, key: &[u8]) -> Done {
    keys.delete(key)?;
    keys.notify(Class::Module, "json.del", key);
    Ok(())
}

fn clear(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    check_at_most(args, 3)?;
    let (path, allowance) = (path_at(args, 2)?, &mut Allowance::default());
    let loaded = Loaded::read(keys, args.get(1)?, allowance)?.ok_or(NO_KEY)?;
    let (work, mut edits, mut count) = (&mut allowance.on(keys.txn), Edits::new(&loaded.text), 0);
    for node in outermost(select(&path, &loaded.text, work)?) {
        if node.is_container() && !node.inside().is_empty() {
            edits.replace(node.inside(), &[])?;
        } else if node.number().is_some_and(|number| number.as_float() != 0.0) {
            edits.replace(node.range(), &[b"0"])?;
        } else {
            continue;
        }
        count += 1;
    }
    reply.int(count);
    if edits.is_empty() {
        return Ok(());
    }
    let text = edits.finish(work)?;
    loaded.save(keys, &text, "json.clear")
}
