//! Commands whose replies may be long, and are read in parts then: HGETALL, HKEYS, HVALS, SMEMBERS and LRANGE.

use std::ops::Range;

use quorate_proto::{Query, Reply, ReplyWriter, Run};
use quorate_storage::engine::{EngineError, View};

use super::limits::{REPLY_BYTES_MAX, REPLY_TOO_LONG};
use super::list::span;
use super::{Args, Done, Stop};
use crate::collections::{Generations, Hash, List, Set};
use crate::counts::KeyCounts;
use crate::keys::Keys;
use crate::layout::Spaces;
use crate::times::ReadTime;
use crate::txn::{Order, Txn};

/// Bytes after which a part ends.
const PART_BYTES: usize = 1 << 20;

/// A part of a reply.
#[derive(Debug)]
pub struct Part {
    /// The next tokens of the reply.
    pub tokens: Reply,
    /// Where the next part begins; `None` behind the last one.
    pub next: Option<u64>,
    /// Whether the key was found.
    pub counts: KeyCounts,
}

/// What is replied.
enum Source {
    /// Members with their values, or one of the two. A set passes for a hash.
    Members(Hash, Column),
    /// Elements of a list.
    Elements(List, Range<u64>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Members,
    Values,
    Both,
}

/// The part of a reply that begins at `from`, or its beginning. All parts have to be read from one snapshot. `None` if the
/// reply is not one that is read in parts; then [`query`](crate::query()) has it.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn part(
    view: &dyn View,
    spaces: Spaces,
    time: ReadTime,
    query: &Query,
    from: Option<u64>,
) -> Result<Option<Part>, EngineError> {
    let (database, run) = match query {
        Query::Run(run) => (0, run),
        Query::RunIn(run_in) => (run_in.database, &run_in.run),
        _ => return Ok(None),
    };
    let Some(args) = command(run) else {
        return Ok(None);
    };
    let mut txn = Txn::new(view);
    let mut generations = Generations::new(spaces.sessions);
    let mut keys = Keys::for_read(&mut txn, spaces.data, time, &mut generations, run.seed);
    if database > 0 {
        keys.enter(database)?;
    }
    let mut reply = ReplyWriter::default();
    keys.counts_lookups = true;
    let next = match write(&mut keys, &args, from, PART_BYTES, &mut reply) {
        Ok(next) => next,
        Err(Stop::Engine(error)) => return Err(error),
        // The command itself says why it is refused.
        Err(_) => return Ok(None),
    };
    let tokens = reply.finish();
    Ok(Some(Part {
        tokens,
        next,
        counts: keys.counts,
    }))
}

/// Runs any of these commands, with its whole reply.
pub(super) fn whole(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    match write(keys, args, None, REPLY_BYTES_MAX, reply)? {
        None => Ok(()),
        Some(_) => Err(REPLY_TOO_LONG.into()),
    }
}

/// Writes the reply from a position on, until it has `limit` bytes. Returns where it goes on.
fn write(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    from: Option<u64>,
    limit: usize,
    reply: &mut ReplyWriter,
) -> Result<Option<u64>, Stop> {
    Ok(match source(keys, args)? {
        Source::Members(members, column) => {
            if from.is_none() {
                let count = members.live().count(keys)? as usize;
                match column {
                    Column::Both => reply.map(count),
                    Column::Members if args.is(0, "smembers") => reply.set(count),
                    Column::Members | Column::Values => reply.array(count),
                }
            }
            put_members(keys, &members, column, from.unwrap_or_default(), limit, reply)?
        }
        Source::Elements(list, range) => {
            if from.is_none() {
                reply.array((range.end - range.start) as usize);
            }
            let range = from.unwrap_or(range.start)..range.end;
            put_elements(keys, &list, range, limit, reply)?
        }
    })
}

/// The command, if it may have a long reply and is the only one.
fn command(run: &Run) -> Option<Args<'_>> {
    let [words] = &run.commands[..] else {
        return None;
    };
    let args = Args(words);
    let spec = super::find(words.first()?)?;
    let is_one = spec.has_parts && spec.arity_fits(args.len());
    (is_one && !run.is_transaction).then_some(args)
}

/// What the command reads.
fn source(keys: &mut Keys<'_, '_>, args: &Args<'_>) -> Result<Source, Stop> {
    let key = args.get(1)?;
    if args.is(0, "lrange") {
        let (start, end) = (args.int(2)?, args.int(3)?);
        let list = keys.read::<List>(key)?;
        let range = span(start, end, list.len());
        return Ok(Source::Elements(list, range));
    }
    let (members, column) = if args.is(0, "smembers") {
        (keys.read::<Set>(key)?.0.into(), Column::Members)
    } else {
        let column = match () {
            () if args.is(0, "hkeys") => Column::Members,
            () if args.is(0, "hvals") => Column::Values,
            () => Column::Both,
        };
        (keys.read::<Hash>(key)?, column)
    };
    Ok(Source::Members(members, column))
}

/// Writes members from a position on. Returns the position of the next part.
fn put_members(
    keys: &Keys<'_, '_>,
    hash: &Hash,
    column: Column,
    from: u64,
    limit: usize,
    reply: &mut ReplyWriter,
) -> Result<Option<u64>, EngineError> {
    let mut last = from;
    for found in hash.live().positions(keys, from)? {
        let (position, members) = found?;
        // Members at one position are never parted, because the next part begins at a position.
        if reply.len() >= limit && position != last {
            return Ok(Some(position));
        }
        last = position;
        for (member, value) in members {
            if column != Column::Values {
                reply.bulk(&member);
            }
            if column != Column::Members {
                reply.bulk(&value);
            }
        }
    }
    Ok(None)
}

/// Writes elements of a list. Returns the index of the next part.
fn put_elements(
    keys: &Keys<'_, '_>,
    list: &List,
    range: Range<u64>,
    limit: usize,
    reply: &mut ReplyWriter,
) -> Result<Option<u64>, EngineError> {
    for (index, element) in range.clone().zip(list.range(keys, range, Order::Ascending)) {
        if reply.len() >= limit {
            return Ok(Some(index));
        }
        reply.bulk(&element?);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::{Resp, Token};
    use quorate_storage::engine::{Engine as _, ModelDisk, ModelEngine};

    use super::*;
    use crate::commands::run_all;
    use crate::layout::Space;

    fn run(line: &[&[u8]]) -> Run {
        let words: Vec<Bytes> = line.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        Run {
            keys: vec![words[1].clone()],
            commands: vec![words],
            is_transaction: false,
            watched: Vec::new(),
            seed: 1,
        }
    }

    /// The reply in parts and as one whole are the same bytes.
    #[test]
    fn parts_make_up_the_whole_reply() {
        let spaces = Spaces::from(Space(1));
        let time = ReadTime {
            shard_ms: 1,
            wall_ms: 1,
        };
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let element = [b'e'; 700];
        for n in 0..6000u32 {
            let name = n.to_string();
            let member = [name.as_bytes(), &element].concat();
            for line in [
                &[&b"rpush"[..], b"list", &member][..],
                &[b"sadd", b"set", &member],
                &[b"hset", b"hash", name.as_bytes(), &element],
            ] {
                let mut txn = Txn::new(&engine);
                let mut generations = Generations::new(Space(1));
                let mut keys = Keys::for_write(&mut txn, Space(1), 1, &mut generations, 1);
                run_all(&mut keys, &run(line)).unwrap();
                let batch = txn.into_batch();
                engine.write(batch).unwrap();
            }
        }
        for (line, parts) in [
            (&[&b"LRANGE"[..], b"list", b"0", b"-1"][..], 5),
            (&[b"lrange", b"list", b"100", b"1700"], 2),
            (&[b"lrange", b"list", b"5", b"4"], 1),
            (&[b"SMEMBERS", b"set"], 5),
            (&[b"hgetall", b"hash"], 5),
            (&[b"hkeys", b"hash"], 1),
            (&[b"hvals", b"hash"], 5),
        ] {
            let query = Query::Run(run(line));
            let (mut found, mut from, mut count) = (Vec::new(), None, 0);
            loop {
                let part = part(&engine, spaces, time, &query, from).unwrap().unwrap();
                part.tokens.write(Resp::Three, &mut found);
                count += 1;
                from = part.next;
                if from.is_none() {
                    break;
                }
            }
            assert_eq!(count, parts, "{line:?}");
            let crate::Read::Answer(quorate_proto::Answer::Reply(whole)) =
                crate::query(&engine, spaces, time, &query).unwrap()
            else {
                panic!("a reply")
            };
            let mut wanted = Vec::new();
            whole.write(Resp::Three, &mut wanted);
            assert!(found == wanted, "{line:?}");
            assert!(!matches!(whole.tokens().next(), Some(Token::Error(_))));
        }
        // Others are not read in parts.
        for line in [&[&b"lrange"[..], b"set", b"0", b"-1"][..], &[b"llen", b"list"]] {
            let query = Query::Run(run(line));
            assert!(part(&engine, spaces, time, &query, None).unwrap().is_none());
        }
    }
}
