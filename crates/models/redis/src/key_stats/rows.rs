//! How a shard's counts of keys, which answer DBSIZE, are stored as *rows* (key-value pairs of the storage
//! engine). A count of zero has no row, so a flush, which switches to an empty space (row prefix), resets all
//! counts.

use std::ops::{AddAssign, Range, Sub};

use bytes::Bytes;
use quorate_proto::Tally;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use crate::layout::value::is_lasting_string;
use crate::layout::{
    COUNT, HEADER_BYTES, Location, Space, Stored, malformed, prefix_of, range_of, unsharded,
};
use crate::txn::Txn;

/// A row and its new value.
pub(super) type Change = (Bytes, Option<Bytes>);

pub(super) fn write(txn: &mut Txn<'_>, changes: impl IntoIterator<Item = Change>) {
    for (row, value) in changes {
        match value {
            Some(value) => txn.put(row, value),
            None => txn.delete(row),
        }
    }
}

/// Totals over a set of keys, or the difference between two such totals.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Count {
    pub(crate) keys: i64,
    /// The keys in the expiry index: they or their fields have deadlines.
    pub(super) indexed: i64,
    /// The keys with a deadline of their own. `deadlines_ms` is the sum of those deadlines.
    expiring: i64,
    deadlines_ms: i128,
}

impl Count {
    /// One key without a deadline.
    pub(super) const LASTING: Self = Self {
        keys: 1,
        ..Self::ZERO
    };
    pub(super) const ZERO: Self = Self {
        keys: 0,
        indexed: 0,
        expiring: 0,
        deadlines_ms: 0,
    };

    pub(super) fn of(stored: &Stored) -> Self {
        Self {
            keys: 1,
            indexed: stored.due_ms().is_some().into(),
            expiring: stored.deadline_ms.is_some().into(),
            deadlines_ms: stored.deadline_ms.unwrap_or(0).into(),
        }
    }

    /// The count for a single key's row; zero if there is no row.
    #[inline]
    pub(super) fn of_row(value: Option<&Bytes>) -> Result<Self, EngineError> {
        match value {
            None => Ok(Self::ZERO),
            Some(value) if is_lasting_string(value) => Ok(Self::LASTING),
            Some(value) => Ok(Self::of(&Stored::decode(value)?)),
        }
    }

    pub(crate) fn tally(self, now_ms: u64) -> Tally {
        let left_ms = self.deadlines_ms - i128::from(self.expiring) * i128::from(now_ms);
        Tally {
            expiring: self.expiring as u64,
            left_ms: left_ms.clamp(0, u64::MAX.into()) as u64,
        }
    }

    pub(super) fn load(view: &dyn View, row: &[u8]) -> Result<Self, EngineError> {
        view.get(row)?
            .map_or(Ok(Self::ZERO), |value| Self::decode(&value))
    }

    pub(super) fn decode(value: &[u8]) -> Result<Self, EngineError> {
        let number = i64::from_le_bytes;
        match value.as_chunks() {
            (&[keys], []) => Ok(Self {
                keys: number(keys),
                ..Self::ZERO
            }),
            (&[keys, indexed, expiring, low, high], []) => Ok(Self {
                keys: number(keys),
                indexed: number(indexed),
                expiring: number(expiring),
                deadlines_ms: i128::from(number(high)) << 64 | i128::from(u64::from_le_bytes(low)),
            }),
            _ => Err(malformed("count of keys")),
        }
    }

    pub(super) fn save(self, txn: &mut Txn<'_>, row: Bytes) {
        write(txn, [(row, self.encode())]);
    }

    pub(super) fn encode(self) -> Option<Bytes> {
        debug_assert!(
            [0, self.expiring, self.indexed, self.keys].is_sorted(),
            "the counts of keys are those of a scan, so none is {self:?}"
        );
        let [keys, indexed, expiring] = [self.keys, self.indexed, self.expiring].map(i64::to_le_bytes);
        match (self.keys, self.indexed) {
            (0, _) => None,
            (_, 0) => Some(keys.to_vec().into()),
            _ => Some(
                [&keys[..], &indexed, &expiring, &self.deadlines_ms.to_le_bytes()]
                    .concat()
                    .into(),
            ),
        }
    }
}

impl AddAssign for Count {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.indexed += other.indexed;
        self.expiring += other.expiring;
        self.deadlines_ms += other.deadlines_ms;
    }
}

impl Sub for Count {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            keys: self.keys - other.keys,
            indexed: self.indexed - other.indexed,
            expiring: self.expiring - other.expiring,
            deadlines_ms: self.deadlines_ms - other.deadlines_ms,
        }
    }
}

/// Which of a shard's keys are counted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Progress {
    /// The keys before this row, which is named without its space. Empty before the first step.
    Before(Bytes),
    /// All keys. The shard has these slots, and a row with their total.
    Complete(Range<u16>),
}

impl Progress {
    const BEFORE: u8 = 0;
    const COMPLETE: u8 = 1;

    /// Reads the progress of the shard whose session space (the row prefix that a flush keeps) is `space`.
    pub(super) fn load(view: &dyn View, space: Space) -> Result<Self, EngineError> {
        let Some(value) = view.get(&prefix_of(unsharded::COUNT, space))? else {
            return Ok(Self::Before(Bytes::new()));
        };
        match value[..] {
            [Self::BEFORE, ..] => Ok(Self::Before(value.slice(1..))),
            [Self::COMPLETE, a, b, c, d] => Ok(Self::Complete(
                u16::from_le_bytes([a, b])..u16::from_le_bytes([c, d]),
            )),
            _ => Err(malformed("progress of the count of keys")),
        }
    }

    pub(super) fn save(&self, txn: &mut Txn<'_>, space: Space) {
        let value = match self {
            Self::Before(row) if row.is_empty() => return,
            Self::Before(row) => [&[Self::BEFORE], &row[..]].concat(),
            Self::Complete(slots) => [
                &[Self::COMPLETE][..],
                &slots.start.to_le_bytes(),
                &slots.end.to_le_bytes(),
            ]
            .concat(),
        };
        txn.put(prefix_of(unsharded::COUNT, space), value);
    }

    /// The shard's buckets of a database, if a total and a bitmap are maintained for them.
    pub(super) fn buckets(&self, location: Location) -> Option<Range<u16>> {
        match (location, self) {
            (Location::Unsharded(..), _) => Some(0..SLOTS),
            (Location::Sharded(_), Self::Complete(slots)) => Some(slots.clone()),
            (Location::Sharded(_), Self::Before(_)) => None,
        }
    }

    pub(super) fn covers(&self, key_row: &[u8]) -> bool {
        match self {
            Self::Before(row) => Some((&key_row[0], &key_row[HEADER_BYTES..])) < row.split_first(),
            Self::Complete(_) => true,
        }
    }
}

/// The key of a statistics row. Without a suffix, it is the row that counts the keys of a bucket.
pub(super) fn row_of(location: Location, bucket: u16, suffix: &[u8]) -> Bytes {
    let (kind, space, generation): (_, _, &[u8]) = match location {
        Location::Sharded(space) => (COUNT, space, &[]),
        Location::Unsharded(space, generation) => (unsharded::COUNT, space, &generation.to_be_bytes()),
    };
    [
        &[kind][..],
        &space.0.to_be_bytes(),
        generation,
        &bucket.to_be_bytes(),
        suffix,
    ]
    .concat()
    .into()
}

/// The row with the total of the shard that has these buckets. Other shards may have theirs in the same space.
pub(super) fn total_row(location: Location, buckets: &Range<u16>) -> Bytes {
    row_of(location, buckets.start, &[0])
}

/// The non-empty slots in a range, with their counts.
pub(super) fn by_slot(
    view: &dyn View,
    space: Space,
    slots: Range<u16>,
) -> impl Iterator<Item = Result<(u16, Count), EngineError>> {
    let [start, end] = [slots.start, slots.end].map(|slot| row_of(Location::Sharded(space), slot, &[]));
    let rows = view.scan(&start, &end);
    rows.filter_map(|pair| match pair {
        Ok((row, value)) => {
            // The rows of totals and pages are longer.
            let slot = u16::from_be_bytes(row[HEADER_BYTES..].try_into().ok()?);
            Some(Count::decode(&value).map(|count| (slot, count)))
        }
        Err(error) => Some(Err(error)),
    })
}

pub(super) fn sum(view: &dyn View, space: Space, slots: Range<u16>) -> Result<Count, EngineError> {
    let mut sum = Count::ZERO;
    for found in by_slot(view, space, slots) {
        sum += found?.1;
    }
    Ok(sum)
}

/// `[start, end)` of the counts of database 0.
#[must_use]
pub fn slot_counts_range(space: Space) -> (Vec<u8>, Vec<u8>) {
    range_of(COUNT, space)
}
