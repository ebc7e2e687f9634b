//! HGETALL, HKEYS, HVALS, SMEMBERS and LRANGE. Their replies can be long, so they are written in a way that can stop
//! at a size limit and resume later. `whole` is their handler, and `parts.rs` calls `write` to get a long reply piece
//! by piece. A *position* is an index in a list, or a scan cursor in a hash or set.

use std::ops::Range;

use quorate_proto::ReplyWriter;
use quorate_storage::engine::EngineError;

use super::args::span;
use super::limits::{REPLY_TOO_LONG, ReplyLimit};
use super::{Args, Done, Stop};
use crate::collections::{Hash, List, Set};
use crate::keys::Keys;
use crate::txn::Order;

/// The data that a command replies with.
enum Source {
    /// Members, their values, or both. A set is treated as a hash.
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

/// Runs any of these commands, and writes its whole reply at once.
pub(super) fn whole(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let limit = ReplyLimit::of(reply);
    match write(keys, args, None, limit.bytes(), reply)? {
        None => Ok(()),
        Some(_) => Err(REPLY_TOO_LONG.into()),
    }
}

/// Writes the reply from a position on, until it has `limit` bytes. Returns the position at which to
/// continue.
pub(super) fn write(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    from: Option<u64>,
    limit: usize,
    reply: &mut ReplyWriter,
) -> Result<Option<u64>, Stop> {
    Ok(match source(keys, args)? {
        Source::Members(members, column) => {
            if from.is_none() {
                members.live().prefetch(keys);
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

/// Opens the collection that the command reads.
fn source(keys: &mut Keys<'_, '_>, args: &Args<'_>) -> Result<Source, Stop> {
    let key = args.get(1)?;
    if args.is(0, "lrange") {
        let (start, end) = (args.int(2)?, args.int(3)?);
        let list = keys.read::<List>(key)?;
        let range = span(start, end, list.len());
        return Ok(Source::Elements(list, range));
    }
    let (members, column) = if args.is(0, "smembers") {
        (
            keys.read::<Set>(key)?.for_listing(keys)?.0.into(),
            Column::Members,
        )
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
    let (mut last, mut next) = (from, None);
    hash.live().visit(keys, from, |position, member, value| {
        // Members with the same position stay together, because the next part begins at a position.
        if reply.len() >= limit && position != last {
            next = Some(position);
            return Ok(false);
        }
        last = position;
        if column != Column::Values {
            reply.bulk(member);
        }
        if column != Column::Members {
            reply.bulk(value);
        }
        Ok(true)
    })?;
    Ok(next)
}

/// Writes elements of a list. Returns the index of the next part.
fn put_elements(
    keys: &Keys<'_, '_>,
    list: &List,
    range: Range<u64>,
    limit: usize,
    reply: &mut ReplyWriter,
) -> Result<Option<u64>, EngineError> {
    let (mut index, mut next) = (range.start, None);
    list.visit(keys, (range, Order::Ascending), |element| {
        if reply.len() >= limit {
            next = Some(index);
            return false;
        }
        reply.bulk(element);
        index += 1;
        true
    })?;
    Ok(next)
}
