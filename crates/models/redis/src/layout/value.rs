//! How a key's value is stored: `[flags u8][deadline_ms u64 LE, if flag bit 0][type u8, if flag bit
//! 2][payload]`.
//!
//! Flag bit 1 says that the deadline goes by the leader's wall clock, not by the shard's time. A value
//! without a type is a string. Flag bit 3 says that the string is stored in chunks.

use bytes::Bytes;
use quorate_storage::engine::EngineError;

use super::field_times::FieldTimes;
use super::string_head::Head;
use super::times::{Clock, ReadTime};
use super::{LARGE, malformed};

const HAS_DEADLINE: u8 = 1;
pub(crate) const BY_WALL_CLOCK: u8 = 2;
pub(crate) const HAS_TYPE: u8 = 4;
const IS_CHUNKED: u8 = 8;
const FLAGS_BYTES: usize = 1;
const DEADLINE_BYTES: usize = 8;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Kind {
    /// A string of bytes.
    #[default]
    String = 0,
    /// A list.
    List = 1,
    /// A set.
    Set = 2,
    /// A set whose members are ordered by their scores.
    SortedSet = 3,
    /// Fields with values.
    Hash = 4,
    /// Entries in the order of their ids, and groups that read them.
    Stream = 5,
    /// A JSON document.
    Json = 6,
    /// A Bloom filter.
    Bloom = 7,
}

impl Kind {
    /// All types.
    pub const ALL: [Self; 8] = [
        Self::String,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Hash,
        Self::Stream,
        Self::Json,
        Self::Bloom,
    ];

    /// What TYPE answers.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::SortedSet => "zset",
            Kind::Hash => "hash",
            Kind::Stream => "stream",
            Kind::Json => "ReJSON-RL",
            Kind::Bloom => "MBbloom--",
        }
    }
}

/// A stored value, decoded without copying.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stored {
    /// The deadline in milliseconds since the Unix epoch. The key does not exist from that millisecond on.
    pub deadline_ms: Option<u64>,
    /// The clock of the deadline.
    pub clock: Clock,
    /// The type.
    pub kind: Kind,
    /// Whether the value is a string that is stored in chunks.
    pub is_chunked: bool,
    /// The string that the client stored, the head of its chunks, or the encoded collection. It shares the engine's buffer.
    pub payload: Bytes,
}

impl Stored {
    /// Decodes a value of the engine.
    ///
    /// # Errors
    ///
    /// If the bytes do not come from [`Stored::encode`]: the engine is damaged, or a newer version wrote them.
    pub fn decode(bytes: &Bytes) -> Result<Self, EngineError> {
        let (flags, rest) = bytes
            .split_first()
            .ok_or_else(|| malformed("value without flags"))?;
        let clock = match flags & (HAS_DEADLINE | BY_WALL_CLOCK) {
            BY_WALL_CLOCK => return Err(malformed("value has a clock and no deadline")),
            0 | HAS_DEADLINE => Clock::Shard,
            _ => Clock::Wall,
        };
        let mut payload_at = FLAGS_BYTES;
        let mut deadline_ms = None;
        if flags & HAS_DEADLINE != 0 {
            let deadline = rest
                .first_chunk::<DEADLINE_BYTES>()
                .ok_or_else(|| malformed("value is shorter than its deadline"))?;
            deadline_ms = Some(u64::from_le_bytes(*deadline));
            payload_at += DEADLINE_BYTES;
        }
        let is_chunked = *flags >= IS_CHUNKED;
        if is_chunked && (*flags >= IS_CHUNKED | HAS_TYPE || Head::decode(&bytes[payload_at..]).is_none()) {
            return Err(malformed("value has unknown flags"));
        }
        let mut kind = Kind::String;
        if flags & HAS_TYPE != 0 {
            let known = Kind::ALL.into_iter().skip(1);
            kind = bytes
                .get(payload_at)
                .and_then(|tag| known.into_iter().find(|kind| *kind as u8 == *tag))
                .ok_or_else(|| malformed("value has an unknown type"))?;
            payload_at += 1;
        }
        Ok(Self {
            deadline_ms,
            clock,
            kind,
            is_chunked,
            payload: bytes.slice(payload_at..),
        })
    }

    /// Encodes the value for the engine.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut encoded = encode_header(self.clock, self.deadline_ms, self.payload.len() + 1);
        if self.kind != Kind::String {
            encoded[0] |= HAS_TYPE;
            encoded.push(self.kind as u8);
        } else if self.is_chunked {
            encoded[0] |= IS_CHUNKED;
        }
        encoded.extend_from_slice(&self.payload);
        encoded.into()
    }

    /// The length of a string, chunked or not.
    #[inline]
    pub(crate) fn string_len(&self) -> usize {
        Head::of(self).map_or(self.payload.len(), |head| head.length)
    }

    /// Whether the deadline has passed at this time.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
    }

    /// The summary of the field deadlines, if this is a hash that has any. They go by the wall clock.
    #[inline]
    pub(crate) fn field_times(&self) -> Option<FieldTimes> {
        if self.kind != Kind::Hash {
            return None;
        }
        FieldTimes::split(&self.payload).map(|(times, _)| times)
    }

    /// Whether this is a hash with a field whose deadline has passed, and which no log entry has expired yet.
    #[inline]
    pub(crate) fn has_fields_due(&self, now_ms: u64) -> bool {
        self.field_times().is_some_and(|times| times.next_ms <= now_ms)
    }

    /// Whether this is a hash all of whose fields are past their deadline.
    pub(crate) fn has_no_field_left(&self, now_ms: u64) -> bool {
        self.field_times().is_some_and(|times| times.all_end_by(now_ms))
    }

    /// The time under which the key is in the expiry index.
    #[inline]
    pub(crate) fn due_ms(&self) -> Option<u64> {
        match self.field_times() {
            None => self.deadline_ms,
            Some(times) => Some(times.due_ms().min(self.deadline_ms.unwrap_or(u64::MAX))),
        }
    }

    /// Whether the deadline has passed by its own clock.
    #[must_use]
    pub fn has_ended(&self, time: ReadTime) -> bool {
        self.is_expired(match self.clock {
            Clock::Shard => time.shard_ms,
            Clock::Wall => time.wall_ms,
        })
    }
}

/// Encodes a value for the engine.
pub(crate) fn encode(clock: Clock, deadline_ms: Option<u64>, payload: &[u8]) -> Vec<u8> {
    let mut encoded = encode_header(clock, deadline_ms, payload.len());
    encoded.extend_from_slice(payload);
    encoded
}

/// Encodes everything before the payload, and reserves capacity for exactly `payload_bytes` more.
#[inline(always)]
pub(crate) fn encode_header(clock: Clock, deadline_ms: Option<u64>, payload_bytes: usize) -> Vec<u8> {
    match deadline_ms {
        None => {
            let mut encoded = Vec::with_capacity(FLAGS_BYTES + payload_bytes);
            encoded.push(0);
            encoded
        }
        Some(deadline) => {
            let mut encoded = Vec::with_capacity(FLAGS_BYTES + DEADLINE_BYTES + payload_bytes);
            encoded.push(match clock {
                Clock::Shard => HAS_DEADLINE,
                Clock::Wall => HAS_DEADLINE | BY_WALL_CLOCK,
            });
            encoded.extend_from_slice(&deadline.to_le_bytes());
            encoded
        }
    }
}

/// Whether SCAN lists a key and DBSIZE counts it. SCAN guarantees nothing about keys that come and go
/// meanwhile, so it may hide keys that have expired only by the wall clock.
pub(crate) fn is_listed(stored: &Stored, time: ReadTime) -> bool {
    let time = ReadTime {
        shard_ms: time.shard_ms.max(time.wall_ms),
        wall_ms: time.wall_ms,
    };
    !stored.has_ended(time) && !stored.has_no_field_left(time.wall_ms)
}

/// Whether an encoded value is an unchunked string without a deadline. Reads only its first byte.
#[inline]
pub(crate) fn is_lasting_string(value: &[u8]) -> bool {
    value.first() == Some(&0)
}

/// The generations (unique numbers in row keys) under which a value has rows. Only a hash with deadlines can have two.
pub(crate) fn generations_of(stored: &Stored) -> impl Iterator<Item = u64> {
    generation_offsets(stored).map(|(_, generation)| generation)
}

/// Like [`generations_of`], with the offset of each generation in the payload.
pub(crate) fn generation_offsets(stored: &Stored) -> impl Iterator<Item = (usize, u64)> {
    let parts: [&[u8]; 2] = match stored.kind {
        Kind::String if !stored.is_chunked => [&[], &[]],
        _ => FieldTimes::split(&stored.payload).map_or([&stored.payload[..], &[]], |(_, parts)| parts),
    };
    let second = stored.payload.len() - parts[1].len();
    [second - parts[0].len(), second]
        .into_iter()
        .zip(parts)
        .filter_map(|(at, part)| {
            Some((
                at + 1,
                u64::from_le_bytes(*part.strip_prefix(&[LARGE])?.first_chunk()?),
            ))
        })
}

impl Head {
    /// The header in a value; `None` unless the value is a chunked string.
    #[inline]
    pub(crate) fn of(stored: &Stored) -> Option<Self> {
        stored.is_chunked.then(|| Self::decode(&stored.payload))?
    }

    pub(crate) fn stored(&self, clock: Clock, deadline_ms: Option<u64>) -> Stored {
        let numbers = [self.generation, self.writes, self.length as u64].map(u64::to_le_bytes);
        Stored {
            deadline_ms,
            clock,
            kind: Kind::String,
            is_chunked: true,
            payload: [&[LARGE], numbers.as_flattened()].concat().into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_and_share_the_buffer() {
        let deadlines = [None, Some(0), Some(u64::MAX)];
        let shards = deadlines.map(|deadline_ms| (Clock::Shard, deadline_ms));
        let walls = [Some(0), Some(7)].map(|deadline_ms| (Clock::Wall, deadline_ms));
        for (clock, deadline_ms) in shards.into_iter().chain(walls) {
            for payload in [&b""[..], b"v", &[0; 100]] {
                let bytes = Bytes::from(encode(clock, deadline_ms, payload));
                let stored = Stored::decode(&bytes).unwrap();
                assert_eq!((stored.clock, stored.deadline_ms), (clock, deadline_ms));
                assert_eq!(stored.payload[..], *payload);
                let shared = payload.is_empty() || bytes.as_ptr_range().contains(&stored.payload.as_ptr());
                assert!(shared);
                assert_eq!(stored.encode(), bytes);
            }
        }
    }

    #[test]
    fn damaged_values_are_errors_not_answers() {
        for bytes in [
            &b""[..],
            b"\x02v",
            b"\x01deadlin",
            b"\x03deadlin",
            b"\x05deadline",
            b"\x04",
            b"\x04\x00",
            b"\x04\x08",
            b"\x08v",
            b"\xff",
        ] {
            assert!(Stored::decode(&Bytes::copy_from_slice(bytes)).is_err());
        }
    }

    #[test]
    fn a_key_is_gone_at_its_deadline() {
        let mut stored = Stored {
            deadline_ms: Some(10),
            clock: Clock::Shard,
            kind: Kind::String,
            is_chunked: false,
            payload: Bytes::new(),
        };
        assert!(!stored.is_expired(9) && stored.is_expired(10));
        stored.deadline_ms = None;
        assert!(!stored.is_expired(u64::MAX));
    }
}
