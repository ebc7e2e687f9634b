//! LCS: the longest common subsequence of two strings.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails.

mod table;

use bytes::Bytes;
use quorate_proto::ReplyWriter;
use quorate_storage::claims;

use self::table::Match;
use super::{Args, Done, Failure, Function, Stop, commands};
use crate::keys::Keys;

commands! {
    for Function { group: "string", acl: "string" }

    /// Find longest common substring
    "lcs" "key1:key key2:key [LEN] [IDX] [MINMATCHLEN len:int] [WITHMATCHLEN]" => longest_common {
        arity: -3, flags: "readonly", keys: &[key_range(1, 2, 1, "RO access")],
        added: Databases, since: "7.0.0",
        complexity: "O(N*M) where N and M are the lengths of s1 and s2, respectively",
    }
}

/// The most pairs of prefixes that are compared. Redis has the same limit: it keeps four bytes for each one, in at most
/// 512 MiB.
const CELLS_MAX: u64 = (512 << 20) / 4;

/// Computing this many cells takes about as long as reading a row.
const CELLS_PER_ROW: u64 = 4096;

/// The longest string. Redis has no such limit, but each byte of a long one takes a step even if the other one is short.
const STRING_BYTES_MAX: usize = 8 << 20;

struct Options {
    length: bool,
    matches: bool,
    match_lengths: bool,
    /// The shortest match to report.
    length_min: u64,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Failure> {
        let mut options = Self {
            length: false,
            matches: false,
            match_lengths: false,
            length_min: 0,
        };
        let mut at = 3;
        while at < args.len() {
            if args.is(at, "idx") {
                options.matches = true;
            } else if args.is(at, "len") {
                options.length = true;
            } else if args.is(at, "withmatchlen") {
                options.match_lengths = true;
            } else if args.is(at, "minmatchlen") && at + 1 < args.len() {
                at += 1;
                options.length_min = args.int(at)?.max(0).cast_unsigned();
            } else {
                return Err(Failure::SYNTAX);
            }
            at += 1;
        }
        if options.length && options.matches {
            return Err(Failure::new(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        Ok(options)
    }

    /// Replies with the positions of the matches, last match first.
    fn reply(&self, matches: &[Match], reply: &mut ReplyWriter) {
        reply.map(2);
        reply.bulk(b"matches");
        let told = matches
            .iter()
            .filter(|found| found.length as u64 >= self.length_min);
        reply.array(told.clone().count());
        for found in told {
            reply.array(if self.match_lengths { 3 } else { 2 });
            for start in [found.in_a, found.in_b] {
                reply.array(2);
                reply.length(start as u64);
                reply.length((start + found.length - 1) as u64);
            }
            if self.match_lengths {
                reply.length(found.length as u64);
            }
        }
        reply.bulk(b"len");
        reply.length(matches.iter().map(|found| found.length as u64).sum());
    }
}

fn longest_common(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (a, b) = (value(keys, args.get(1)?)?, value(keys, args.get(2)?)?);
    let options = Options::parse(*args)?;
    if a.len().max(b.len()) > STRING_BYTES_MAX {
        return Err(Failure::new("ERR String too long for LCS").into());
    }
    if (a.len() as u64 + 1) * (b.len() as u64 + 1) > CELLS_MAX {
        return Err(Failure::new(
            "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        )
        .into());
    }
    keys.txn
        .charge((a.len() as u64 + 64) * (b.len() as u64 + 64) / CELLS_PER_ROW)?;
    // The table has a bit for each cell, and a few words for each byte.
    claims::block((a.len() * (b.len() / 8 + 1) + 16 * (a.len() + b.len())) as u64);
    if options.length {
        reply.length(table::length(&a, &b));
        return Ok(());
    }
    let matches = table::matches(&a, &b);
    if options.matches {
        options.reply(&matches, reply);
    } else {
        let parts = matches.iter().rev();
        let parts = parts.map(|found| &a[found.in_a..found.in_a + found.length]);
        reply.bulk(&parts.collect::<Vec<_>>().concat());
    }
    Ok(())
}

fn value(keys: &mut Keys<'_, '_>, key: &[u8]) -> Result<Bytes, Stop> {
    match crate::keys::strings::value(keys, key) {
        Err(Stop::Refused(_)) => {
            Err(Failure::new("ERR The specified keys must contain string values").into())
        }
        found => Ok(found?.unwrap_or_default()),
    }
}
