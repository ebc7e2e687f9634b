//! The RDB encodings of a hash whose fields may have deadlines. Redis keeps using them after the last
//! deadline is gone.

use bytes::Bytes;
use quorate_proto::Field;

use super::Input;
use super::payload::{VALKEY_VERSION, encoding_and_version, put_length, put_string};
use super::reader::Reader;
use crate::collections::FIELD_DEADLINE_MS_MAX;
use crate::text::integer;

/// Valkey's encoding. A Redis preview used the same number for another one.
pub const OF_VALKEY: u8 = 22;
/// Redis's hash table encoding, which DUMP writes.
pub const TABLE: u8 = 24;
const LISTPACK: u8 = 25;
/// All encodings of hashes with deadlines.
pub const ENCODINGS: [u8; 3] = [OF_VALKEY, TABLE, LISTPACK];

/// The table and the listpack of Redis 7.4's release candidates, which do not begin with the earliest deadline.
pub const PREVIEWS: [u8; 2] = [22, 23];

/// The version of Redis's format that brought [`TABLE`]: that of Redis 7.4.
pub const VERSION: u16 = 12;

/// What precedes the number of fields in a [`TABLE`]: a lower bound of all deadlines. Using 1 lets fields be
/// written before all deadlines are known.
pub const HEAD: [u8; 8] = 1u64.to_le_bytes();

/// Appends a field of a [`TABLE`].
pub(super) fn put_field(out: &mut Vec<u8>, field: &Field) {
    put_length(out, field.deadline_ms.unwrap_or(0));
    put_string(out, &field.name);
    put_string(out, &field.value);
}

/// Whether a RESTORE payload has one of these encodings, and a version of the server that uses that encoding.
pub(super) fn is_one(payload: &[u8]) -> bool {
    matches!(
        encoding_and_version(payload),
        Some((TABLE | LISTPACK, VERSION..VALKEY_VERSION) | (OF_VALKEY, VALKEY_VERSION..))
    )
}

/// A hash that is being read.
#[derive(Clone, Copy, Debug)]
pub struct TimedHash {
    encoding: u8,
    /// A table stores a deadline as its distance from this time, plus 1.
    earliest_ms: u64,
}

impl TimedHash {
    /// Starts reading a hash. Also returns how many pieces it has.
    pub fn begin(reader: &mut Reader<impl Input>, encoding: u8) -> Option<(Self, u64)> {
        let earliest_ms = if encoding == OF_VALKEY {
            0
        } else {
            reader.from.little(8)?
        };
        let pieces = if encoding == LISTPACK { 1 } else { reader.number()? };
        Some((
            Self {
                encoding,
                earliest_ms,
            },
            pieces,
        ))
    }

    /// Like [`TimedHash::begin`], for one of [`PREVIEWS`].
    pub fn begin_preview(reader: &mut Reader<impl Input>, encoding: u8) -> Option<(Self, u64)> {
        let (encoding, pieces) = if encoding == PREVIEWS[0] {
            (TABLE, reader.number()?)
        } else {
            (LISTPACK, 1)
        };
        let hash = Self {
            encoding,
            earliest_ms: 1,
        };
        Some((hash, pieces))
    }

    /// Reads the next piece: one field, or all fields of a listpack.
    pub fn piece(self, reader: &mut Reader<impl Input>) -> Option<Vec<Field>> {
        let field = |name, value, at_ms: Option<i64>| Field {
            name,
            value,
            deadline_ms: at_ms.map(|at_ms| at_ms.max(1).unsigned_abs().min(FIELD_DEADLINE_MS_MAX)),
        };
        match self.encoding {
            OF_VALKEY => {
                let (name, value, at_ms) =
                    (reader.string()?, reader.string()?, reader.from.little(8)? as i64);
                Some(vec![field(name, value, (at_ms != -1).then_some(at_ms))])
            }
            TABLE => {
                let at_ms = reader
                    .number()?
                    .checked_sub(1)
                    .map(|ms| ms.wrapping_add(self.earliest_ms) as i64);
                Some(vec![field(reader.string()?, reader.string()?, at_ms)])
            }
            _ => {
                let of = |three: &[Bytes]| {
                    let at_ms = integer::parse(three.get(2)?)?;
                    Some(field(
                        three[0].clone(),
                        three[1].clone(),
                        (at_ms != 0).then_some(at_ms),
                    ))
                };
                reader.listpack()?.chunks(3).map(of).collect()
            }
        }
    }
}
