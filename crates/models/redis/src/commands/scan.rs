//! What the commands on hashes, sets and sorted sets share: the pages of HSCAN, SSCAN and ZSCAN, and random
//! picks.
//!
//! `hold`, `release_reads` and `charge` count a command's memory and work against its limits. `is_corrected`, `is_extended`
//! and `follows_redis_8` tell which version of its behavior it must have, so that old log entries replay as before.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::txn::ROW_BYTES;
use quorate_proto::ReplyWriter;
use quorate_random::Rng;
use quorate_storage::engine::EngineError;

use super::limits::ReplyLimit;
use super::listing::parse_cursor;
use super::{Args, Failure, Stop};
use crate::collections::{Collection, Live};
use crate::keys::Keys;
use crate::text::glob::{glob_match_within, match_rows};

/// The default COUNT.
const COUNT: usize = 10;

/// The most picks if repeats are allowed. The size of the collection does not limit them.
const REPEATED_MAX: u64 = 1 << 20;
/// One random pick in a large collection costs about as much as scanning this many rows.
const ROWS_PER_PICK: u64 = 32;

/// The next cursor of a scan, and members with their values.
type Page = (u64, Vec<(Bytes, Bytes)>);

/// Replies with a page of a collection. `read` gets the cursor and the count. `put` writes what follows a member, and returns how many reply
/// elements that is.
pub(super) fn page<T: Collection>(
    keys: &mut Keys<'_, '_>,
    args: &Args<'_>,
    reply: &mut ReplyWriter,
    read: impl FnOnce(&Keys<'_, '_>, T, u64, usize) -> Result<Page, EngineError>,
    put: impl Fn(&Bytes, &mut ReplyWriter) -> usize,
) -> Result<(), Stop> {
    let cursor = cursor(keys, args.get(2)?).ok_or(Failure::new("ERR invalid cursor"))?;
    let opened = keys.open::<T>(args.get(1)?)?;
    if !opened.was_there() {
        // As in Redis, the options are not checked if the key is missing.
        reply.array(2);
        reply.bulk(b"0");
        reply.array(0);
        return Ok(());
    }
    let (mut pattern, mut count, mut has_values) = (None, COUNT, true);
    let mut at = 3;
    while at < args.len() {
        if args.is(at, "novalues") && keys.is_corrected() && args.is(0, "hscan")
            || args.is(at, "noscores") && keys.is_extended()
        {
            (has_values, at) = (false, at + 1);
            continue;
        }
        if args.is(at, "novalues") && keys.follows_redis_8() {
            return Err(Failure::new("ERR NOVALUES option can only be used in HSCAN").into());
        }
        if args.is(at, "match") && at + 1 < args.len() {
            pattern = Some(args.get(at + 1)?);
        } else if args.is(at, "count") && at + 1 < args.len() {
            let wanted = args.int(at + 1)?;
            count = usize::try_from(wanted)
                .ok()
                .filter(|count| *count > 0)
                .ok_or(Failure::SYNTAX)?;
        } else {
            return Err(Failure::SYNTAX.into());
        }
        at += 2;
    }
    let (next, page) = read(keys, opened.value, cursor, count)?;
    reply.array(2);
    reply.bulk(next.to_string().as_bytes());
    let array = reply.open_array();
    let (mut replies, mut steps) = (0, super::limits::MATCH_STEPS_MAX);
    for (member, value) in page {
        keys.txn
            .charge(pattern.map_or(0, |pattern| match_rows(pattern, &member)))?;
        let matches = pattern.map_or(Some(true), |pattern| {
            glob_match_within(pattern, &member, &mut steps)
        });
        if matches.ok_or(super::limits::MATCH_TOO_LONG)? {
            reply.bulk(&member);
            replies += 1 + if has_values { put(&value, reply) } else { 0 };
        }
    }
    reply.close(array, replies);
    Ok(())
}

fn cursor(keys: &Keys<'_, '_>, text: &[u8]) -> Option<u64> {
    if keys.follows_redis_8() {
        parse_cursor(text)
    } else {
        std::str::from_utf8(text).ok()?.parse().ok()
    }
}

/// Parses the optional last argument `word` (WITHVALUES or WITHSCORES) of a random pick.
pub(super) fn with_values(args: &Args<'_>, word: &str, wanted: Option<i64>) -> Result<bool, Failure> {
    match args.len() {
        2 | 3 => Ok(false),
        4 if args.is(3, word) => {
            if wanted.is_some_and(|wanted| wanted.unsigned_abs() > i64::MAX as u64 / 2) {
                return Err(Failure::new("ERR value is out of range"));
            }
            Ok(true)
        }
        _ => Err(Failure::SYNTAX),
    }
}

/// Picks `count` distinct members at random. A negative count allows repeats.
pub(super) fn pick(
    keys: &mut Keys<'_, '_>,
    members: Live<'_>,
    count: i64,
) -> Result<Vec<(Bytes, Bytes)>, Stop> {
    let (wanted, length) = (count.unsigned_abs(), members.count(keys)?);
    if length == 0 || wanted == 0 {
        return Ok(Vec::new());
    }
    let is_few = wanted < length / ROWS_PER_PICK;
    if count < 0 {
        return pick_any(keys, members, length, wanted, is_few);
    }
    let (mut picked, start) = (Vec::new(), keys.txn.mark());
    keys.txn.set_holds_reads(false);
    let hold = |keys: &Keys<'_, '_>, (member, value): &(Bytes, Bytes)| {
        keys.txn.hold(member.len() + value.len() + ROW_BYTES / 2)
    };
    if is_few {
        let mut seen = BTreeSet::new();
        // The attempts are bounded, since members whose hashes are close together are rarely hit. If they do not suffice,
        // the full scan below takes over.
        for _ in 0..4 * wanted {
            if let Some(member) = (members.random(keys)?).filter(|(member, _)| seen.insert(member.clone())) {
                hold(keys, &member)?;
                picked.push(member);
            }
            if picked.len() as u64 == wanted {
                return Ok(picked);
            }
        }
        picked.clear();
        keys.txn.release_reads(start);
    }
    // Selection sampling: one pass, which takes each member with probability (still wanted) / (still left).
    let mut random = Rng::new(keys.random.next_u64());
    for (left, member) in (1..=length).rev().zip(members.iter(keys)) {
        let member = member?;
        if random.below(left) < wanted - picked.len() as u64 {
            hold(keys, &member)?;
            picked.push(member);
        }
    }
    Ok(picked)
}

/// Picks `wanted` members, with repeats. Unless they are few, the collection is scanned once for all picks.
fn pick_any(
    keys: &mut Keys<'_, '_>,
    members: Live<'_>,
    length: u64,
    wanted: u64,
    is_few: bool,
) -> Result<Vec<(Bytes, Bytes)>, Stop> {
    if wanted > REPEATED_MAX {
        return Err(
            Failure::new("ERR value is out of range, a negative count must be at least -1048576").into(),
        );
    }
    keys.txn.charge(wanted)?;
    let (mut picked, mut bytes) = (Vec::new(), 0);
    let mut add = |(member, value): (Bytes, Bytes)| {
        bytes += member.len() + value.len();
        picked.push((member, value));
        ReplyLimit::of_client().check(bytes)
    };
    if is_few {
        for _ in 0..wanted {
            members.random(keys)?.map(&mut add).transpose()?;
        }
        return Ok(picked);
    }
    let mut places: Vec<u64> = (0..wanted).map(|_| keys.random.below(length)).collect();
    places.sort_unstable();
    let mut places = places.into_iter().peekable();
    for (place, member) in (0..).zip(members.iter(keys)) {
        let member = member?;
        while places.next_if_eq(&place).is_some() {
            add(member.clone())?;
        }
    }
    for at in 1..picked.len() {
        picked.swap(at, keys.random.below(at as u64 + 1) as usize);
    }
    Ok(picked)
}
