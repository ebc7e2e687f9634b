//! BITCOUNT and BITPOS.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. Tests such as
//! `follows_redis_8` select the command's *revision*, so that old log entries replay as before.

use std::ops::Range;

use quorate_proto::ReplyWriter;

use crate::commands::{Args, Done, Failure, Function, commands};
use crate::keys::Keys;
use crate::layout::CHUNK_BYTES;

commands! {
    for Function { group: "bitmap", acl: "bitmap" }

    /// Count set bits in a string
    "bitcount" "key [index(start:int end:int [index_unit(BYTE | BIT)@7.0.0])]" => count {
        later_options: &[(ValkeyOptions, |args| args.count() == 3 && args.int(2).is_ok())],
        arity: -2, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "2.6.0", complexity: "O(N)",
    }

    /// Find first bit set or clear in a string
    "bitpos" "key bit:int [index(start:int [end_index(end:int [index_unit(BYTE | BIT)@7.0.0])])]" => position {
        arity: -3, flags: "readonly", keys: &[key(1, "RO access")],
        corrections: &[Redis8Behavior],
        added: Databases, since: "2.8.7", complexity: "O(N)",
    }
}

/// The unit of a range's bounds.
#[derive(Clone, Copy)]
enum Unit {
    Byte = 8,
    Bit = 1,
}

impl Unit {
    /// Parses the argument at this position. The default is bytes.
    fn parse(args: Args<'_>, at: usize) -> Result<Self, Failure> {
        if at >= args.len() || args.is(at, "byte") {
            Ok(Self::Byte)
        } else if args.is(at, "bit") {
            Ok(Self::Bit)
        } else {
            Err(Failure::SYNTAX)
        }
    }

    /// The bits from `start` to `end`, inclusive. Negative bounds count from the end of the string.
    fn range(self, bytes: usize, start: i64, end: i64) -> Range<usize> {
        let unit = self as usize;
        let length = (bytes * 8 / unit) as i64;
        let clamp = |at: i64| if at < 0 { (length + at).max(0) } else { at };
        let (start, end) = (clamp(start).min(length), clamp(end).min(length - 1));
        start as usize * unit..(end + 1) as usize * unit
    }
}

/// How many bits of a range are set.
fn ones(bytes: &[u8], range: Range<usize>) -> u64 {
    if range.is_empty() {
        return 0;
    }
    let bytes = &bytes[range.start / 8..range.end.div_ceil(8)];
    let (words, rest) = bytes.as_chunks::<8>();
    let in_words: u64 = words
        .iter()
        .map(|word| u64::from(u64::from_ne_bytes(*word).count_ones()))
        .sum();
    let in_rest: u32 = rest.iter().map(|byte| byte.count_ones()).sum();
    // The first and the last byte may hold bits that are not in the range.
    let before = bytes[0] & !(0xff >> (range.start % 8));
    let after = match range.end % 8 {
        0 => 0,
        inside => bytes[bytes.len() - 1] & 0xff >> inside,
    };
    in_words + u64::from(in_rest) - u64::from(before.count_ones() + after.count_ones())
}

/// The position of the first bit in a range that equals `set`.
fn find(bytes: &[u8], range: Range<usize>, set: bool) -> Option<usize> {
    if range.is_empty() {
        return None;
    }
    // A byte without such a bit.
    let without = if set { 0 } else { 0xff };
    let first = range.start / 8;
    let bytes = &bytes[first..range.end.div_ceil(8)];
    let head = (bytes[0] ^ without) & 0xff >> (range.start % 8);
    let (at, found) = if head == 0 {
        let (words, _) = bytes[1..].as_chunks::<8>();
        let skipped = 1 + 8 * words.iter().take_while(|word| **word == [without; 8]).count();
        let at = skipped + bytes[skipped..].iter().position(|byte| *byte != without)?;
        (at, bytes[at] ^ without)
    } else {
        (0, head)
    };
    let at = 8 * (first + at) + found.leading_zeros() as usize;
    (at < range.end).then_some(at)
}

/// Splits a range of bits at chunk boundaries. Each piece is a range of bytes, and the range of bits within
/// those.
fn pieces(range: Range<usize>) -> impl Iterator<Item = (Range<usize>, Range<usize>)> {
    const BITS: usize = 8 * CHUNK_BYTES;
    let starts = std::iter::successors(Some(range.start), |start| Some((start / BITS + 1) * BITS));
    let end = range.end;
    starts.take_while(move |start| *start < end).map(move |start| {
        let (first, end) = (start / 8, end.min((start / BITS + 1) * BITS));
        (first..end.div_ceil(8), start % 8..end - 8 * first)
    })
}

fn count(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    // Redis 7.0 looks at the key first, and checks no more arguments than it needs.
    if keys.follows_redis_8() {
        match args.len() {
            2 => {}
            3 if keys.is_extended() => {}
            4 | 5 => args
                .int(2)
                .and(args.int(3))
                .and(Unit::parse(*args, 4))
                .map(drop)?,
            _ => return Err(Failure::SYNTAX.into()),
        }
    }
    let Some(stored) = keys.string(args.get(1)?)? else {
        reply.int(0);
        return Ok(());
    };
    let range = match args.len() {
        2 => 0..stored.string_len() * 8,
        3 if keys.is_extended() => Unit::Byte.range(stored.string_len(), args.int(2)?, -1),
        4 | 5 => {
            let (start, end) = (args.int(2)?, args.int(3)?);
            if start < 0 && end < 0 && start > end {
                reply.int(0);
                return Ok(());
            }
            Unit::parse(*args, 4)?.range(stored.string_len(), start, end)
        }
        _ => return Err(Failure::SYNTAX.into()),
    };
    let mut count = 0;
    for (bytes, bits) in pieces(range) {
        count += ones(&keys.part(args.get(1)?, &stored, bytes)?, bits);
    }
    reply.length(count);
    Ok(())
}

fn position(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let set = match args.int(2)? {
        0 => false,
        1 => true,
        _ => return Err(Failure::new("ERR The bit argument must be 1 or 0.").into()),
    };
    let bounds = || {
        if args.len() > 6 && keys.follows_redis_8() {
            return Err(Failure::SYNTAX);
        }
        let start = if args.len() > 3 { args.int(3)? } else { 0 };
        let unit = Unit::parse(*args, 5)?;
        let end = (args.len() > 4).then(|| args.int(4)).transpose()?;
        (args.len() <= 6)
            .then_some((start, end, unit))
            .ok_or(Failure::SYNTAX)
    };
    let bounds = match bounds() {
        // Redis 7.0 looks at the key first.
        Err(failure) if keys.follows_redis_8() => return Err(failure.into()),
        bounds => bounds,
    };
    let Some(stored) = keys.string(args.get(1)?)? else {
        reply.int(if set { -1 } else { 0 });
        return Ok(());
    };
    let (start, end, unit) = bounds?;
    let range = unit.range(stored.string_len(), start, end.unwrap_or(-1));
    // Without an end argument, the string counts as padded with zeros.
    let otherwise = (!set && end.is_none() && !range.is_empty()).then_some(range.end);
    for (bytes, bits) in pieces(range) {
        if let Some(at) = find(&keys.part(args.get(1)?, &stored, bytes.clone())?, bits, set) {
            reply.length((8 * bytes.start + at) as u64);
            return Ok(());
        }
    }
    match otherwise {
        Some(at) => reply.length(at as u64),
        None => reply.int(-1),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_random::Rng;

    use super::*;

    #[test]
    fn ranges_are_searched_as_bit_by_bit() {
        let mut rng = Rng::new(3);
        for _ in 0..20_000 {
            // Long runs of equal bytes, so that whole words are skipped.
            let mut bytes = vec![*rng.pick(&[0, 0xff]); rng.below(40) as usize];
            if let Some(last) = bytes.len().checked_sub(1) {
                bytes[rng.below(last as u64 + 1) as usize] = rng.below(256) as u8;
            }
            let bits: Vec<bool> = (0..8 * bytes.len())
                .map(|at| bytes[at / 8] & 0x80 >> (at % 8) != 0)
                .collect();
            let start = rng.below(bits.len() as u64 + 1) as usize;
            let end = start + rng.below((bits.len() - start) as u64 + 1) as usize;
            let slice = &bits[start..end];
            let set = slice.iter().filter(|bit| **bit).count() as u64;
            assert_eq!(ones(&bytes, start..end), set, "{bytes:?} {start}..{end}");
            for wanted in [false, true] {
                let at = slice.iter().position(|bit| *bit == wanted);
                let found = find(&bytes, start..end, wanted);
                assert_eq!(found, at.map(|at| start + at), "{bytes:?} {start}..{end}");
            }
        }
    }
}
