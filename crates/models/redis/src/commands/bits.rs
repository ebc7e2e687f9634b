//! Bitmap commands. Bit 0 is the highest bit of a string's first byte.
//!
//! `commands!` declares each command and names its handler; `commands/spec/mod.rs` explains the fields. A handler's
//! `keys` is a transaction on the shard's data, which is rolled back if the handler fails. `hold` counts memory
//! against the request's limit. Tests such as `follows_redis_8` select the command's *revision*, so that old log
//! entries replay as before.

pub(super) mod field;
pub(super) mod scan;

use bytes::Bytes;
use quorate_proto::ReplyWriter;

use super::{Args, Done, Failure, Function, Stop, Words, commands, limits};
use crate::keys::{Class, Edit, Keys};
use crate::layout::{Stored, fits_value};
use crate::text::integer;

commands! {
    for Function { group: "bitmap", acl: "bitmap" }

    /// Sets or clears the bit at offset in the string value stored at key
    "setbit" "key offset:int value:int" => set {
        arity: 4, flags: "write denyoom", keys: &[key(1, "RW access update")], order: Plain,
        added: Databases, since: "2.2.0", complexity: "O(1)",
    }

    /// Perform bitwise operations between strings
    "bitop" "operation(AND | OR | XOR | NOT | DIFF@8.2.0 | DIFF1@8.2.0 | ANDOR@8.2.0 | ONE@8.2.0) destkey:key key#1..." => combine {
        arity: -4, flags: "write denyoom", keys: &[key(2, "OW update"), keys_from(3, "RO access")], order: Plain,
        later_options: &[(Redis8Behavior, |args| Operation::parse(args).is_some_and(Operation::is_later))],
        added: Databases, since: "2.6.0", complexity: "O(N)",
    }

    /// Returns the bit value at offset in the string value stored at key
    "getbit" "key offset:int" => get {
        arity: 3, flags: "readonly fast", keys: &[key(1, "RO access")],
        added: Databases, since: "2.2.0", complexity: "O(1)",
    }
}

/// Redis's limit for bit offsets: 512 MiB. Our strings are shorter, but reads up to this offset return zeros,
/// as in Redis.
const OFFSETS_END: i64 = 1 << 32;

/// Parses an offset that counts in units of `unit` bits.
fn parse_offset(text: &[u8], unit: i64) -> Result<usize, Failure> {
    integer::parse(text)
        .and_then(|offset| offset.checked_mul(unit))
        .filter(|offset| (0..OFFSETS_END).contains(offset))
        .map(|offset| offset as usize)
        .ok_or(Failure::new("ERR bit offset is not an integer or out of range"))
}

/// The index of the byte that holds a bit, and the bit's mask.
fn place(offset: usize) -> (usize, u8) {
    (offset / 8, 0x80 >> (offset % 8))
}

/// A byte of a string; `None` past its end.
fn byte_at(keys: &Keys<'_, '_>, key: &[u8], stored: Option<&Stored>, at: usize) -> Result<Option<u8>, Stop> {
    let bytes = stored
        .map(|stored| keys.part(key, stored, at..at + 1))
        .transpose()?;
    Ok(bytes.and_then(|bytes| bytes.first().copied()))
}

/// Starts editing a string, padding it to at least `bytes_min` bytes.
fn edit<'a>(
    keys: &mut Keys<'_, '_>,
    key: &'a [u8],
    old: Option<&'a Stored>,
    bytes_min: usize,
) -> Result<Edit<'a>, Stop> {
    if !fits_value(bytes_min as u64) {
        return Err(Failure::TOO_LONG.into());
    }
    Ok(Edit::begin(keys, key, old, bytes_min)?)
}

fn set(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let key = args.get(1)?;
    let (at, bit) = place(parse_offset(args.get(2)?, 1)?);
    let wanted = match integer::parse(args.get(3)?) {
        Some(0) => 0,
        Some(1) => bit,
        _ => return Err(Failure::new("ERR bit is not an integer or out of range").into()),
    };
    let old = keys.string(key)?;
    let byte = byte_at(keys, key, old.as_ref(), at)?;
    let before = byte.unwrap_or(0) & bit;
    // If the bit already has the wanted value, the string need not be copied.
    if byte.is_none() || before != wanted {
        let (mut edit, row) = (edit(keys, key, old.as_ref(), at + 1)?, keys.at(key));
        edit.write(keys, at, &[byte.unwrap_or(0) & !bit | wanted])?;
        edit.finish(keys, row)?;
        keys.notify(Class::String, "setbit", key);
    }
    reply.int((before != 0).into());
    Ok(())
}

fn get(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let (at, bit) = place(parse_offset(args.get(2)?, 1)?);
    let key = args.get(1)?;
    let stored = keys.string(key)?;
    let byte = byte_at(keys, key, stored.as_ref(), at)?;
    reply.int(byte.is_some_and(|byte| byte & bit != 0).into());
    Ok(())
}

// ---- several strings ----

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first source that no other has.
    Diff,
    /// The bits of the other sources that the first lacks.
    Diff1,
    /// The bits of the first source that another has too.
    AndOr,
    /// The bits that exactly one source has.
    One,
}

impl Operation {
    fn parse(args: &dyn Words) -> Option<Self> {
        let words = [
            ("and", Self::And),
            ("or", Self::Or),
            ("xor", Self::Xor),
            ("not", Self::Not),
            ("diff", Self::Diff),
            ("diff1", Self::Diff1),
            ("andor", Self::AndOr),
            ("one", Self::One),
        ];
        let found = words.into_iter().find(|(word, _)| args.is(1, word));
        found.map(|(_, operation)| operation)
    }

    /// Whether Redis 7.0 lacks it.
    fn is_later(self) -> bool {
        matches!(self, Self::Diff | Self::Diff1 | Self::AndOr | Self::One)
    }

    /// Combines strings. Shorter ones are padded with zeros.
    fn apply(self, sources: &[Bytes]) -> Vec<u8> {
        let Some((first, others)) = sources.split_first() else {
            return Vec::new();
        };
        let length = sources.iter().map(Bytes::len).max().unwrap_or(0);
        let mut result = first.to_vec();
        result.resize(length, 0);
        let union_of_others = || {
            let mut union = vec![0; length];
            merge(&mut union, others, |byte, other| byte | other);
            [union]
        };
        match self {
            Self::And => {
                result[sources.iter().map(Bytes::len).min().unwrap_or(0)..].fill(0);
                merge(&mut result, others, |byte, other| byte & other);
            }
            Self::Or => merge(&mut result, others, |byte, other| byte | other),
            Self::Xor => merge(&mut result, others, |byte, other| byte ^ other),
            Self::Not => result.iter_mut().for_each(|byte| *byte = !*byte),
            Self::Diff => merge(&mut result, others, |byte, other| byte & !other),
            Self::Diff1 => merge(&mut result, &union_of_others(), |byte, any| !byte & any),
            Self::AndOr => merge(&mut result, &union_of_others(), |byte, any| byte & any),
            Self::One => {
                let mut seen = result.clone();
                for other in others {
                    for ((once, seen), other) in result.iter_mut().zip(&mut seen).zip(other) {
                        (*once, *seen) = (*once & !other | other & !*seen, *seen | other);
                    }
                }
            }
        }
        result
    }
}

/// Combines each byte of `result` with the one at its position in each of the sources that are long enough.
fn merge(result: &mut [u8], sources: &[impl AsRef<[u8]>], combine: impl Fn(u8, u8) -> u8) {
    for source in sources {
        for (byte, other) in result.iter_mut().zip(source.as_ref()) {
            *byte = combine(*byte, *other);
        }
    }
}

/// BITOP combines so many bytes of its sources at a time.
const PIECE_BYTES: usize = 64 << 10;

/// BITOP: replaces the target by a combination of strings. An empty result deletes it.
fn combine(keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
    let operation =
        Operation::parse(args).filter(|operation| keys.follows_redis_8() || !operation.is_later());
    let operation = operation.ok_or(Failure::SYNTAX)?;
    if matches!(operation, Operation::Diff | Operation::Diff1 | Operation::AndOr) && args.len() < 5 {
        let name = args.get(1)?.to_ascii_uppercase();
        let text = [
            b"ERR BITOP ",
            &name[..],
            b" must be called with at least two source keys.",
        ];
        return Err(Failure::from(text.concat()).into());
    }
    if operation == Operation::Not && args.len() != 4 {
        return Err(Failure::new("ERR BITOP NOT must be called with a single source key.").into());
    }
    let (mut sources, mut bytes) = (Vec::new(), 0);
    for key in args.from(3) {
        let source = keys.string(key)?;
        bytes += source.as_ref().map_or(0, Stored::string_len);
        limits::check_sources(bytes)?;
        sources.push((key, source));
    }
    let lengths = sources
        .iter()
        .flat_map(|(_, source)| source)
        .map(Stored::string_len);
    let length = lengths.max().unwrap_or(0);
    keys.txn.hold(length)?;
    // The sources are read piece by piece. The coordinator of a cross-shard transaction reads them whole, to fetch
    // all their chunks at once.
    let piece_bytes = if keys.spans_shards {
        length.max(1)
    } else {
        PIECE_BYTES
    };
    let (mut result, start) = (Vec::with_capacity(length), keys.txn.mark());
    for from in (0..length).step_by(piece_bytes) {
        let piece = |(key, source): &(&Bytes, Option<Stored>)| match source {
            Some(source) => keys.part(key, source, from..from + piece_bytes),
            None => Ok(Bytes::new()),
        };
        let pieces: Vec<_> = sources.iter().map(piece).collect::<Result<_, _>>()?;
        result.extend(operation.apply(&pieces));
        keys.txn.release_reads(start);
    }
    let result = Bytes::from(result);
    let target = args.get(2)?;
    if keys.needs_chunks(result.len())? {
        let at = keys.at(target);
        let old = keys.load(target, &at)?;
        keys.put_string(target, at, old.as_ref(), None, &result)?;
        keys.notify(Class::String, "set", target);
        reply.length(result.len() as u64);
        return Ok(());
    }
    let was_there = keys.delete(target)?;
    if !result.is_empty() {
        let (at, encoded) = (keys.at(target), keys.encode(None, &result));
        keys.txn.put(at, encoded);
    }
    keys.notify_stored(
        target,
        was_there,
        (!result.is_empty()).then_some((Class::String, "set")),
    );
    reply.length(result.len() as u64);
    Ok(())
}
