//! JSON.MSET. As in RedisJSON, all paths refer to the documents as they were before the command. A change is skipped if
//! an earlier one has removed its place, or has already added its member.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8_8` select the command's *revision*, so that old log entries replay as before.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::write::{NOT_AT_ROOT, Setter, add_member, parent_and_name};
use crate::commands::{Args, Done, Function, Stop, commands};
use crate::json::{
    Allowance, Canonical, Document, Edits, Path, Selection, Span, Work, counterparts, outermost,
};
use crate::keys::misses::try_each;
use crate::keys::{Class, Keys};

commands! {
    for Function {
        group: "json", acl: "json", flags: "write denyoom", order: Plain,
        added: ModuleTypes, corrections: &[Redis88Results],
        since: "8.0.0", complexity: "O(N), N being the size of the document"
    }

    /// Atomically set values in several documents
    "json.mset" "change(key path value)..." => set_many { arity: -4, keys: &[key_range(1, -1, 3, "RW update")], }
}

const EVENT: &str = "json.mset";

/// A key, a path and a value.
type Change = [Bytes; 3];

fn set_many(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (changes, []) = args.from(1).as_chunks::<3>() else {
        return Err(args.wrong_number().into());
    };
    if keys.spans_shards {
        // The first missing document ends the command, so the coordinator would fetch them one by one.
        let allowance = &mut Allowance::default();
        try_each(changes, |[key, path, _]| match &path[..] {
            b"$" | b"." => keys.find(key).map(drop),
            _ => match Document::open_for(keys, key, &[], allowance) {
                Err(Stop::Refused(_)) => Ok(()),
                read => read.map(drop),
            },
        })?;
    }
    if keys.follows_redis_8_8() {
        set_together(keys, changes)?;
    } else {
        // In earlier revisions each path sees the changes before it.
        let mut setter = Setter::new(EVENT);
        for change in changes {
            setter.set(keys, change.each_ref())?;
        }
    }
    reply.ok();
    Ok(())
}

fn set_together(keys: &mut Keys<'_, '_>, changes: &[Change]) -> Done {
    let mut by_key = BTreeMap::<&[u8], Vec<&Change>>::new();
    for change in changes {
        by_key.entry(&change[0]).or_default().push(change);
    }
    // Documents are handled one after the other, so that only one is in memory.
    let setter = &mut Setter::new(EVENT);
    for [key, ..] in changes {
        if let Some(own) = by_key.remove(&key[..]) {
            set_in_document(keys, key, &own, setter)?;
        }
    }
    Ok(())
}

fn set_in_document(keys: &mut Keys<'_, '_>, key: &[u8], changes: &[&Change], setter: &mut Setter) -> Done {
    let mut document = Document::open(keys, key)?;
    // A single change has no others to mind, so it need not load the whole text.
    if let [change] = changes
        && document.as_ref().is_some_and(Document::has_summaries)
    {
        return setter.set(keys, change.each_ref()).map(drop);
    }
    let is_root = |[_, path, _]: &&Change| Path::parse(path, keys.revision).is_ok_and(|path| path.is_root());
    let old = match &mut document {
        Some(document) if !changes.iter().all(is_root) => Some(document.load(keys)?),
        _ => None,
    };
    let mut draft = Draft::new(old.as_deref().unwrap_or_default());
    let mut made = 0;
    for [_, path, value] in changes {
        let (path, work) = (
            Path::parse(path, keys.revision)?,
            &mut setter.allowance.on(keys.txn),
        );
        let value = Canonical::parse(value, work)?;
        if document.is_none() && !path.is_root() {
            return Err(NOT_AT_ROOT.into());
        }
        made += usize::from(draft.set(path, value, work)?);
    }
    if made > 0 {
        (document.unwrap_or_default()).replace(keys, key, draft.text.into_owned())?;
        (0..made).for_each(|_| keys.notify(Class::Module, EVENT, key));
    }
    Ok(())
}

/// A document's text between two changes.
struct Draft<'a> {
    /// The text before the command, and the search in it.
    old: &'a [u8],
    selection: Selection<'a>,
    text: Cow<'a, [u8]>,
}

impl<'a> Draft<'a> {
    fn new(old: &'a [u8]) -> Self {
        Self {
            old,
            selection: Selection::new(old),
            text: old.into(),
        }
    }

    /// Returns whether anything was set.
    fn set(&mut self, path: Path<'_>, value: Canonical, work: &mut Work<'_>) -> Result<bool, Stop> {
        if path.is_root() {
            self.text = value.text.into();
            return Ok(true);
        }
        work.take_input(self.old.len().max(self.text.len()))?;
        let (mut targets, mut new_name) = (outermost(self.selection.select(&path, work)?), None);
        if targets.is_empty() {
            let (parent, name) = parent_and_name(path)?;
            (targets, new_name) = (self.selection.select(&parent, work)?, Some(name));
        }
        if let Cow::Owned(text) = &self.text {
            targets = counterparts(self.old, &targets, text, work)?;
        }
        let mut edits = Edits::default();
        match new_name {
            Some(name) => {
                targets.retain(|parent| parent.children().all(|member| member.name != name));
                add_member(
                    &Vec::from_iter(targets.into_iter().map(Span::from)),
                    &name,
                    &value,
                    &mut edits,
                )?;
            }
            None => {
                for node in targets {
                    edits.replace(Span::from(node).range(), &[value.at_depth(node.depth)?])?;
                }
            }
        }
        if edits.is_empty() {
            return Ok(false);
        }
        self.text = edits.finish(&self.text, 0, work)?.into();
        Ok(true)
    }
}
