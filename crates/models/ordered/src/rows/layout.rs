//! The engine keys of this model: `kind | space | family | key`. In families with several rows per key, the key is
//! encoded (see `key`) and followed by an inverted timestamp, so that the newest row sorts first.

use bytes::Buf;
use quorate_model_common::Space;
use quorate_model_common::layout::{HEADER_BYTES, malformed};
use quorate_model_common::txn::Order;
use quorate_proto::ordered::{Column, KEY_BYTES_MAX};
use quorate_storage::engine::{EngineError, Pair, View};

use super::key::{decode_key, encoded_len, put_encoded};
use crate::Shard;

/// The first byte of every row of this model.
pub const KIND: u8 = quorate_model_common::layout::ORDERED;

const PREFIX_BYTES: usize = HEADER_BYTES + 1;
const TS_BYTES: usize = 8;

/// A group of rows with the same meaning, like a column family.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Family {
    RawDefault = 0,
    RawWrite = 1,
    RawLock = 2,
    /// A key's [`Head`].
    Head = 3,
    /// An index of locked keys, for finding locks without reading all heads. The value is the lock's start timestamp.
    Lock = 4,
    /// A [`Version`](super::record::Version) that is no longer the newest, keyed by commit timestamp.
    Version = 5,
    /// An [`Ending`](super::record::Ending), keyed by start timestamp. Written for a transaction that left no version,
    /// or whose version is not the first after its start.
    Mark = 6,
    /// A value that is too long to be inline, keyed by its transaction's start timestamp.
    Value = 7,
    /// A shard's safe point, keyed by the shard's first key.
    SafePoint = 8,
}

/// The ranges `[start, end)` of engine keys that belong to a shard, in ascending order.
pub fn ranges(shard: Shard<'_>) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
    Family::ALL.into_iter().map(move |family| family.range(shard))
}

/// Whether `body`, the part of an engine key after the kind and the space, is well-formed for this model.
#[must_use]
pub fn is_row_body(body: &[u8]) -> bool {
    let Some((family, rest)) = body.split_first() else {
        return false;
    };
    match Family::ALL.get(usize::from(*family)) {
        Some(family) if family.has_timestamps() => decode_key(rest)
            .is_some_and(|key| key.len() <= KEY_BYTES_MAX && rest.len() == encoded_len(&key) + TS_BYTES),
        Some(_) => rest.len() <= KEY_BYTES_MAX,
        None => false,
    }
}

/// The key to which an engine key of this model belongs. `None` if it is not well-formed.
#[must_use]
pub fn key_of_row(row: &[u8]) -> Option<Vec<u8>> {
    let family = Family::ALL.get(usize::from(*row.get(HEADER_BYTES)?))?;
    family.key_of(row).ok()
}

impl Family {
    pub(crate) const ALL: [Self; 9] = [
        Self::RawDefault,
        Self::RawWrite,
        Self::RawLock,
        Self::Head,
        Self::Lock,
        Self::Version,
        Self::Mark,
        Self::Value,
        Self::SafePoint,
    ];

    fn has_timestamps(self) -> bool {
        matches!(self, Self::Version | Self::Mark | Self::Value)
    }

    /// The engine key for `key`. In a family with timestamps, the common prefix of its rows.
    pub(crate) fn row(self, space: Space, key: &[u8]) -> Vec<u8> {
        if !self.has_timestamps() {
            return [&prefix(space, self as u8), key].concat();
        }
        let mut row = Vec::with_capacity(PREFIX_BYTES + encoded_len(key) + TS_BYTES);
        row.extend_from_slice(&prefix(space, self as u8));
        put_encoded(&mut row, key);
        row
    }

    /// The engine key for `key` at a timestamp.
    pub(crate) fn row_at(self, space: Space, key: &[u8], ts: u64) -> Vec<u8> {
        debug_assert!(self.has_timestamps());
        let mut row = self.row(space, key);
        row.extend_from_slice(&(!ts).to_be_bytes());
        row
    }

    /// `[start, end)` of a key's rows from `newest_ts` down to `oldest_ts`, both inclusive.
    pub(crate) fn between(
        self,
        space: Space,
        key: &[u8],
        newest_ts: u64,
        oldest_ts: u64,
    ) -> (Vec<u8>, Vec<u8>) {
        let mut end = self.row_at(space, key, oldest_ts);
        end.push(0);
        (self.row_at(space, key, newest_ts), end)
    }

    /// `[start, end)` of a shard's rows.
    pub(crate) fn range(self, shard: Shard<'_>) -> (Vec<u8>, Vec<u8>) {
        let end = match shard.end {
            [] => prefix(shard.space, self as u8 + 1).to_vec(),
            end => self.row(shard.space, end),
        };
        (self.row(shard.space, shard.start), end)
    }

    /// The key that a row belongs to.
    pub(crate) fn key_of(self, row: &[u8]) -> Result<Vec<u8>, EngineError> {
        match &row[PREFIX_BYTES..] {
            encoded if self.has_timestamps() => decode_key(encoded).ok_or_else(|| malformed("encoded key")),
            key => Ok(key.to_vec()),
        }
    }

    /// Iterates over a shard's keys and row values, in a family with one row per key.
    pub(crate) fn pairs<'v>(
        self,
        view: &'v dyn View,
        shard: Shard<'_>,
        order: Order,
    ) -> impl Iterator<Item = Result<Pair, EngineError>> + use<'v> {
        debug_assert!(!self.has_timestamps());
        let (start, end) = self.range(shard);
        let rows = match order {
            Order::Ascending => view.scan(&start, &end),
            Order::Descending => view.scan_reverse(&start, &end),
        };
        rows.map(|pair| {
            let (mut key, value) = pair?;
            key.advance(PREFIX_BYTES);
            Ok((key, value))
        })
    }
}

impl From<Column> for Family {
    fn from(column: Column) -> Self {
        match column {
            Column::Default => Self::RawDefault,
            Column::Write => Self::RawWrite,
            Column::Lock => Self::RawLock,
        }
    }
}

fn prefix(space: Space, family: u8) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = space.0.to_be_bytes();
    [KIND, a, b, c, d, family]
}
