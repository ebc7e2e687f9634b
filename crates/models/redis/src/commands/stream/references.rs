//! Deleting entries with regard to consumer groups: XDELEX, XACKDEL, and the options KEEPREF, DELREF and
//! ACKED, which XADD and XTRIM have too.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `look_ahead` only
//! prefetches, for cross-shard transactions.

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::ids;
use crate::collections::stream::{Group, Id, Stream};
use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::{Class, Keys};

commands! {
    for Function { group: "stream", acl: "stream", flags: "write fast", frees: Always, added: NewerCommands }

    /// Delete entries of a stream, and say what that means for its groups
    "xdelex" "key [condition(KEEPREF | DELREF | ACKED)] IDS ids(numids:int id...)" => delete {
        arity: -5, keys: &[key(1, "RW delete")], order: Plain,
        since: "8.2.0", complexity: "O(N*G) for N ids and G groups; O(N) with KEEPREF",
    }

    /// Acknowledge entries for a group, and delete them from the stream
    "xackdel" "key group [condition(KEEPREF | DELREF | ACKED)] IDS ids(numids:int id...)" => delete {
        arity: -6, keys: &[key(1, "RW update delete")], order: Plain,
        since: "8.2.0", complexity: "O(N*G) for N ids and G groups; O(N) with KEEPREF",
    }
}

/// The status codes that are replied for each id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// How deleting an entry treats the references that groups have to it.
#[derive(Clone, Copy, PartialEq, Default)]
pub(super) enum References {
    /// KEEPREF: the entry stays pending.
    #[default]
    Keep,
    /// DELREF: the entry is removed from all pending lists.
    Delete,
    /// ACKED: the entry is deleted only if all groups have read and acknowledged it.
    Acknowledged,
}

/// The result of trying to delete an entry.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Removal {
    Done,
    /// A group has yet to read or acknowledge the entry.
    Refused,
    /// The entry was already deleted, but still pending.
    OnlyReferences,
    Nothing,
}

impl References {
    pub(super) fn parse(word: &[u8]) -> Option<Self> {
        let all = [
            ("keepref", Self::Keep),
            ("delref", Self::Delete),
            ("acked", Self::Acknowledged),
        ];
        all.into_iter()
            .find_map(|(name, meaning)| word.eq_ignore_ascii_case(name.as_bytes()).then_some(meaning))
    }

    pub(super) fn remove(
        self,
        keys: &mut Keys<'_, '_>,
        stream: &mut Stream,
        id: Id,
    ) -> Result<Removal, EngineError> {
        let groups = if self == Self::Keep {
            Vec::new()
        } else {
            groups(keys, stream)?
        };
        let mut otherwise = Removal::Nothing;
        for mut group in groups {
            if self == Self::Acknowledged
                && (id > group.last_id || stream.delivery(keys, &group, id)?.is_some())
            {
                return Ok(Removal::Refused);
            }
            if self == Self::Delete && stream.acknowledge(keys, &mut group, None, id)? {
                stream.save_group(keys, group)?;
                otherwise = Removal::OnlyReferences;
            }
        }
        Ok(if stream.delete(keys, id)? {
            Removal::Done
        } else {
            otherwise
        })
    }
}

pub(super) fn groups(keys: &Keys<'_, '_>, stream: &Stream) -> Result<Vec<Group>, EngineError> {
    stream.groups(keys).collect()
}

/// `[KEEPREF | DELREF | ACKED] IDS count id...`, in any order.
fn parse<'a>(args: &Args<'a>, mut at: usize) -> Result<(References, &'a [Bytes]), Failure> {
    let (mut references, mut listed) = (None, None);
    while at < args.len() {
        if args.is(at, "ids") && at + 1 < args.len() {
            let count = args.at_least(at + 1, 1, "ERR Number of IDs must be a positive integer")? as usize;
            let too_few = Failure::new("ERR The `numids` parameter must match the number of arguments");
            listed = Some(args.from(at + 2).get(..count).ok_or(too_few)?);
            at += 2 + count;
        } else {
            let named = References::parse(args.get(at)?).filter(|_| references.is_none());
            references = Some(named.ok_or(Failure::SYNTAX)?);
            at += 1;
        }
    }
    Ok((references.unwrap_or_default(), listed.ok_or(Failure::SYNTAX)?))
}

/// XDELEX, and XACKDEL, which takes only the entries that its group has pending.
fn delete(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (key, name, acknowledges) = (args.get(1)?, args.get(2)?, args.is(0, "xackdel"));
    let mut opened = keys.open::<Stream>(key)?;
    let (references, listed) = parse(args, 2 + usize::from(acknowledges))?;
    reply.array(listed.len());
    if !opened.was_there() || acknowledges && opened.value.group(keys, name)?.is_none() {
        listed.iter().for_each(|_| reply.int(NOT_FOUND));
        return Ok(());
    }
    let stream = &mut opened.value;
    let (length, mut has_changed) = (stream.entries.len(), false);
    let ids = listed.iter().filter_map(|id| ids::exact(id).ok());
    keys.look_ahead(ids, |id| stream.entry(keys, id))?;
    for id in listed {
        let id = ids::exact(id)?;
        if acknowledges && let Some(mut group) = stream.group(keys, name)? {
            if !stream.acknowledge(keys, &mut group, None, id)? {
                reply.int(NOT_FOUND);
                continue;
            }
            stream.save_group(keys, group)?;
        }
        let removal = references.remove(keys, stream, id)?;
        has_changed |= acknowledges || matches!(removal, Removal::Done | Removal::OnlyReferences);
        reply.int(match removal {
            Removal::Refused => STILL_NEEDED,
            Removal::OnlyReferences | Removal::Nothing if !acknowledges => NOT_FOUND,
            _ => DELETED,
        });
    }
    if stream.entries.len() < length {
        keys.notify(Class::Stream, "xdel", key);
    }
    if has_changed {
        keys.close_stream(key, opened)?;
    }
    Ok(())
}
