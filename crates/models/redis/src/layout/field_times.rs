//! The header of a hash whose fields have deadlines. It summarizes those deadlines, so that expiry can be checked
//! without reading any field. A *deadline* is an expiry time. Expired fields are hidden at once, and *sweeps* (log
//! entries for garbage collection) remove them later. Those find the hash in the *expiry index*, which lists keys by
//! deadline.

use super::WITH_DEADLINES;

pub(crate) const NEVER: u64 = u64::MAX;

/// The deadline under which a hash with a backlog (expired fields that still have rows) is in the expiry
/// index.
pub(crate) const ALWAYS_DUE: u64 = 1;
const HEAD_NUMBERS: usize = 5;

/// A summary of the deadlines of a hash's fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FieldTimes {
    /// The earliest deadline after `expired_ms`, or [`NEVER`].
    pub(crate) next_ms: u64,
    /// The latest deadline.
    pub(crate) last_ms: u64,
    /// The latest deadline among the expired fields that still have rows; 0 if there are none.
    pub(crate) expired_ms: u64,
    /// How many fields have no deadline.
    pub(crate) lasting: u64,
}

impl Default for FieldTimes {
    fn default() -> Self {
        Self {
            next_ms: NEVER,
            last_ms: 0,
            expired_ms: 0,
            lasting: 0,
        }
    }
}

impl FieldTimes {
    /// Splits the payload of a hash with deadlines into its header, its encoded fields, and the encoded sorted set of
    /// their deadlines.
    pub(crate) fn split(payload: &[u8]) -> Option<(Self, [&[u8]; 2])> {
        let (head, rest) = payload
            .strip_prefix(&[WITH_DEADLINES])?
            .split_at_checked(8 * HEAD_NUMBERS)?;
        let head: &[[u8; 8]; HEAD_NUMBERS] = head.as_chunks().0.first_chunk()?;
        let [next_ms, last_ms, expired_ms, lasting, length] = head.map(u64::from_le_bytes);
        let times = Self {
            next_ms,
            last_ms,
            expired_ms,
            lasting,
        };
        Some((times, rest.split_at_checked(length as usize)?.into()))
    }

    /// The time at which a sweep next has work on this hash.
    pub(crate) fn due_ms(self) -> u64 {
        if self.expired_ms > 0 {
            ALWAYS_DUE
        } else {
            self.next_ms
        }
    }

    /// Whether all fields expire by `now_ms`.
    pub(crate) fn all_end_by(self, now_ms: u64) -> bool {
        self.lasting == 0 && self.last_ms <= now_ms
    }
}
