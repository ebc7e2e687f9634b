//! KEYS, SCAN and DBSIZE inside a transaction or a script. Otherwise a node serves them by asking
//! the shards page by page.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8` select the command's *revision*, so that old log entries replay as before.

use bytes::Bytes;
use quorate_proto::{Answer, ReplyWriter, ScanIn, ScanPosition};
use quorate_request::SLOTS;

use super::{Args, Done, Failure, Function, Stop, Words, commands};
use crate::key_stats;
use crate::keys::Keys;
use crate::ops::scan::{scan_fetched, scan_location};
use crate::text::integer;

commands! {
    for Function { is_inner: true, added: CrossShard }

    /// DBSIZE in a transaction or a script
    "dbsize" => dbsize {
        arity: 1, reach: Some(|_| Reach::OwnDatabase),
    }

    /// KEYS in a transaction or a script
    "keys" => all_keys {
        arity: 2, reach: Some(|_| Reach::OwnDatabase),
    }

    /// SCAN in a transaction or a script
    "scan" => scan {
        arity: -2, corrections: &[Redis8Behavior], reach: Some(|_| Reach::OwnDatabase),
    }
}

/// The most keys that one request for a page examines.
pub const PAGE_KEYS: u32 = 4096;
/// The number of keys that SCAN looks at by default, as in Redis.
pub const SCAN_COUNT: u32 = 10;

/// The most keys that KEYS examines here, and DBSIZE if there are no key counts. They cannot be interrupted.
const WALKED_MAX: u32 = 1 << 20;

const TOO_MANY: Failure =
    Failure::new("ERR the database has too many keys for this command in a script or transaction; use SCAN");
const SHARDED: Failure =
    Failure::new("ERR the database is spread over shards, and this command reaches only one");

pub(super) fn everything() -> ScanIn {
    ScanIn {
        database: 0,
        kind: None,
        from: ScanPosition::default(),
        end_slot: SLOTS,
        limit: WALKED_MAX,
        pattern: None,
        count_only: false,
    }
}

/// Scans one page. In database 0 only a coordinator of cross-shard transactions can (`spans_shards`). Returns the
/// next position, the keys, and their number.
pub(super) fn page(
    keys: &Keys<'_, '_>,
    asked: &ScanIn,
) -> Result<(Option<ScanPosition>, Vec<Bytes>, u64), Stop> {
    if keys.database == 0 && !keys.spans_shards {
        return Err(SHARDED.into());
    }
    let scan = if keys.spans_shards {
        scan_fetched
    } else {
        scan_location
    };
    match scan(
        keys.txn,
        keys.location,
        |key: &[u8]| keys.read_time_of(keys.location, key),
        asked,
    )? {
        Answer::Page { next, keys, count } => Ok((next, keys, count)),
        other => unreachable!("a scan answers {other:?}"),
    }
}

fn put_keys(reply: &mut ReplyWriter, keys: &[Bytes]) {
    reply.array(keys.len());
    keys.iter().for_each(|key| reply.bulk(key));
}

/// The number of keys in the selected database, if the key statistics tell it.
pub(super) fn known_count(keys: &Keys<'_, '_>) -> Result<Option<u64>, Stop> {
    if keys.database == 0 && !keys.spans_shards {
        return Ok(None);
    }
    Ok(key_stats::in_transaction(keys, 0..SLOTS)?)
}

fn dbsize(keys: &mut Keys<'_, '_>, _args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    if let Some(count) = known_count(keys)? {
        reply.length(count);
        return Ok(());
    }
    let asked = ScanIn {
        count_only: true,
        ..everything()
    };
    let (None, _, count) = page(keys, &asked)? else {
        return Err(TOO_MANY.into());
    };
    reply.length(count);
    Ok(())
}

fn all_keys(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let pattern = Some(args.get(1)?.clone()).filter(|pattern| pattern != "*");
    let asked = ScanIn {
        pattern,
        ..everything()
    };
    let (None, found, _) = page(keys, &asked)? else {
        return Err(TOO_MANY.into());
    };
    put_keys(reply, &found);
    Ok(())
}

fn scan(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let parse = if keys.follows_redis_8() {
        parse_cursor
    } else {
        parse_wrapping
    };
    let asked = options_after(parse(args.word(1)), args).map_err(Failure::new)?;
    let (next, found, _) = page(keys, &asked)?;
    reply.array(2);
    reply.bulk(next.map_or(0, cursor).to_string().as_bytes());
    put_keys(reply, &found);
    Ok(())
}

/// Parses `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]` into a request for database 0.
///
/// # Errors
///
/// Returns the text of the error reply.
pub fn scan_options(args: &dyn Words) -> Result<ScanIn, &'static str> {
    options_after(parse_cursor(args.word(1)), args)
}

fn options_after(cursor: Option<u64>, args: &dyn Words) -> Result<ScanIn, &'static str> {
    const SYNTAX: &str = "ERR syntax error";
    let from = position(cursor.ok_or("ERR invalid cursor")?);
    let mut asked = ScanIn {
        from,
        limit: SCAN_COUNT,
        ..everything()
    };
    for at in (2..args.count()).step_by(2) {
        match args.word(at).to_ascii_lowercase().as_slice() {
            _ if at + 1 == args.count() => return Err(SYNTAX),
            b"count" => match args.int(at + 1) {
                // COUNT is a hint, as in Redis. The limit bounds what one request costs its shard.
                Ok(count @ 1..) => asked.limit = count.min(PAGE_KEYS.into()) as u32,
                Ok(_) => return Err(SYNTAX),
                Err(_) => return Err("ERR value is not an integer or out of range"),
            },
            b"match" => asked.pattern = Some(args.shared(at + 1)).filter(|pattern| pattern != "*"),
            b"type" => asked.kind = Some(args.shared(at + 1)),
            _ => return Err(SYNTAX),
        }
    }
    Ok(asked)
}

/// Parses a cursor as Redis does. It refuses a plain negative number, and reads anything else with C's `strtoull`.
#[must_use]
pub fn parse_cursor(text: &[u8]) -> Option<u64> {
    let number = text.trim_ascii_start();
    if number.is_empty() || integer::parse(text).is_some_and(i64::is_negative) {
        return None;
    }
    parse_wrapping(number)
}

/// The cursor as revisions before Redis 8 parse it: signs are allowed, and an empty text is 0.
fn parse_wrapping(text: &[u8]) -> Option<u64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let number = match digits {
        [] => (text.is_empty()).then_some(0),
        digits => std::str::from_utf8(digits)
            .ok()
            .filter(|text| !text.starts_with('+'))
            .and_then(|text| text.parse::<u64>().ok()),
    }?;
    Some(if negative { number.wrapping_neg() } else { number })
}

/// The cursor of a position.
#[must_use]
pub fn cursor(position: ScanPosition) -> u64 {
    u64::from(position.slot) << 32 | u64::from(position.hash)
}

/// The position of a cursor. A cursor beyond the last slot maps to the end.
#[must_use]
pub fn position(cursor: u64) -> ScanPosition {
    ScanPosition {
        slot: u16::try_from(cursor >> 32).unwrap_or(SLOTS).min(SLOTS),
        hash: cursor as u32,
    }
}
