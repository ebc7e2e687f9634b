//! `Need`: a row, a range or a lock that a cross-shard transaction requires from a shard. The transaction runs at a
//! coordinator, on copies of the shards' rows (key-value pairs of the storage engine). The coordinator collects the needs
//! into one `LockSlots` request for each shard, which takes the locks and returns the rows.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{Lock, LockSlots, RowRange, SessionWrite, WatchedKey};

use super::chain::Chain;
use super::locks;
use super::matching::Filter;
use super::participant::slots_of_range;
use super::rows;

/// The approximate overhead of a row, in memory or in a request.
pub(super) const ROW_BYTES: usize = 96;

/// A range with a limit above this is expected to be read to its end, so all its shards are asked at once. With a lower
/// limit, the first shard may well have enough rows.
pub(super) const SEQUENTIAL_ROWS_MAX: u32 = 1 << 16;

/// Something that a transaction needs from a shard. Asking for it also takes its [lock](Need::lock).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Need {
    /// Only the lock on a slot.
    Slot(u16),
    /// Locks on all slots of the shards that overlap this range.
    Shards(Range<u16>),
    /// A row.
    Row(Bytes),
    /// Rows of which each is named by the one before.
    Chain(Box<Chain>),
    /// The first rows of a range.
    Range(RowRange),
    /// Whether a write of an exactly-once session, whose answer is stored under this slot, has already run.
    Session(u16, SessionWrite),
    /// Whether a watched key, whose shard has this slot, has changed.
    Watch(u16, WatchedKey),
}

impl Need {
    /// Asks for a key's row without the payload of a string.
    pub(super) fn outline(row: Bytes) -> Self {
        Self::Range(RowRange {
            end: [&row[..], &[0]].concat().into(),
            start: row,
            is_descending: false,
            limit: 2,
            omits_strings: true,
        })
    }

    /// The slot whose shard is to be asked.
    #[must_use]
    pub fn slot(&self) -> u16 {
        match self {
            Self::Slot(slot)
            | Self::Shards(Range { start: slot, .. })
            | Self::Session(slot, _)
            | Self::Watch(slot, _) => *slot,
            Self::Row(row) | Self::Range(RowRange { start: row, .. }) => rows::slot_of(row),
            Self::Chain(chain) => rows::slot_of(&chain.row),
        }
    }

    /// The lock that comes with it; `None` for elements, which their key's lock protects.
    #[must_use]
    pub fn lock(&self) -> Option<Lock> {
        match self {
            Self::Slot(slot) => Some(Lock::Slot(*slot)),
            Self::Shards(_) => Some(Lock::Shard),
            Self::Row(row) => locks::of_row(row),
            Self::Chain(chain) => locks::of_row(&chain.row),
            Self::Range(range) => locks::of_range(range),
            Self::Session(_, write) => Some(locks::of_session(&write.session)),
            Self::Watch(_, watch) => Some(locks::of_watch(watch)),
        }
    }

    /// The slots whose shards can be asked for their parts of this need at once; `None` if only one shard is asked.
    #[must_use]
    pub fn parallel_slots(&self) -> Option<Range<u16>> {
        match self {
            Self::Shards(slots) => Some(slots.clone()),
            Self::Range(range) if range.limit > SEQUENTIAL_ROWS_MAX => {
                slots_of_range(range).filter(|slots| slots.len() > 1)
            }
            _ => None,
        }
    }

    /// The part of this need that lies in some of its [`Self::parallel_slots`]. A range's limit is shared in
    /// proportion.
    #[must_use]
    pub fn part_in(&self, slots: Range<u16>) -> Self {
        let (Self::Range(range), Some(all)) = (self, self.parallel_slots()) else {
            return Self::Shards(slots);
        };
        let (filter, start) = Filter::split(&range.start);
        let border = |slot: u16| filter.name([&start[..1], &slot.to_be_bytes()].concat().into());
        Self::Range(RowRange {
            start: range.start.clone().max(border(slots.start)),
            end: range.end.clone().min(border(slots.end)),
            limit: (u64::from(range.limit) * slots.len() as u64).div_ceil(all.len() as u64) as u32,
            ..*range
        })
    }

    /// Adds this need to a request. Returns roughly how many bytes that adds.
    pub fn add_to(&self, request: &mut LockSlots) -> usize {
        let bytes = match self {
            Self::Shards(_) => {
                request.is_whole = true;
                return 0;
            }
            Self::Slot(_) => 0,
            Self::Row(row) => {
                request.rows.push(row.clone());
                row.len()
            }
            Self::Chain(chain) => return Self::Row(chain.row.clone()).add_to(request),
            Self::Range(range) => {
                request.ranges.push(range.clone());
                range.start.len() + range.end.len()
            }
            Self::Session(slot, write) => {
                request.sessions.push((*slot, *write));
                0
            }
            Self::Watch(_, watch) => {
                request.watched.push(watch.clone());
                watch.key.len()
            }
        };
        if matches!(self.lock(), Some(Lock::Slot(_))) {
            request.slots.push(self.slot());
        }
        ROW_BYTES + bytes
    }
}
