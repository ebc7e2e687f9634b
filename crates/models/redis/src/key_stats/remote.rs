//! How the cross-shard coordinator gets a key count. It can only fetch rows, so it asks for a virtual row:
//! one that is not stored, and whose value the shard's leader computes.
//!
//! RANDOMKEY needs the counts of many ranges of slots. From cluster version 19 on the coordinator gets those from a *table*
//! of each shard, so that they take one round trip together. It has the running totals of the shard's slots, from 0 before
//! the first to the sum after the last, and includes the expired keys that are not removed yet.

use std::ops::Range;

use bytes::Bytes;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use crate::layout::{COUNT, Location, ReadTime, prefix_of, unsharded};

/// In database 0, the generation of the row that stands for a table.
const TABLE: u64 = u64::MAX;

/// A request for the number of live keys in a database at a given time.
#[derive(Debug)]
pub(crate) struct CountRequest {
    /// The generation of an unsharded database (the number in the keys of its rows); `None` for database 0.
    pub(super) generation: Option<u64>,
    /// The slots to count. In database 0 the row has them in place of a generation, as the numbers of slots that are
    /// left out before and after. Shards are only ever asked for all.
    pub(crate) slots: Range<u16>,
    pub(super) wants_table: bool,
    pub(super) time: ReadTime,
}

impl CountRequest {
    /// Reads the virtual row from the coordinator's view.
    pub(super) fn ask(
        view: &dyn View,
        location: Location,
        slots: &Range<u16>,
        time: ReadTime,
    ) -> Result<Option<i64>, EngineError> {
        let (mut row, generation) = match location {
            Location::Sharded(space) => (
                prefix_of(COUNT, space),
                u64::from(slots.start) << 16 | u64::from(SLOTS - slots.end),
            ),
            Location::Unsharded(space, generation) => (prefix_of(unsharded::COUNT, space), generation),
        };
        row.extend(0_u16.to_be_bytes());
        row.extend(
            [generation, time.shard_ms, time.wall_ms]
                .map(u64::to_be_bytes)
                .as_flattened(),
        );
        Ok(view.get(&row)?.as_ref().and_then(Self::number_in))
    }

    /// Decodes a row name without its space (a shard's row prefix); `None` if it is not a count request.
    pub(crate) fn of(row: &[u8]) -> Option<Self> {
        let [kind @ (COUNT | unsharded::COUNT), _, _, numbers @ ..] = row else {
            return None;
        };
        let [generation, shard_ms, wall_ms] =
            numbers.as_chunks().0.first_chunk::<3>()?.map(u64::from_be_bytes);
        let wants_table = *kind == COUNT && generation == TABLE;
        let left_out = if *kind == COUNT && !wants_table {
            generation
        } else {
            0
        };
        Some(Self {
            slots: (left_out >> 16) as u16..SLOTS.saturating_sub(left_out as u16),
            wants_table,
            generation: (*kind == unsharded::COUNT).then_some(generation),
            time: ReadTime { shard_ms, wall_ms },
        })
    }

    /// Rewrites the row name for the shard that has this slot, with that shard's time if it is known.
    pub(crate) fn for_slot(row: &[u8], slot: u16, time: Option<ReadTime>) -> Bytes {
        let mut row = [&row[..1], &slot.to_be_bytes(), &row[1 + size_of::<u16>()..]].concat();
        if let (Some(time), Some(end)) = (time, row.last_chunk_mut::<16>()) {
            end.copy_from_slice([time.shard_ms, time.wall_ms].map(u64::to_be_bytes).as_flattened());
        }
        row.into()
    }

    /// The name of the table of the shard that has this slot.
    pub(crate) fn table_row(slot: u16) -> Bytes {
        let numbers = [TABLE, 0, 0].map(u64::to_be_bytes);
        [&[COUNT], &slot.to_be_bytes()[..], numbers.as_flattened()]
            .concat()
            .into()
    }

    /// The table for the counts of a shard's slots. Its totals wrap around.
    pub(super) fn table_of(counts: &[u32]) -> Bytes {
        let (mut table, mut total) = (vec![0; size_of::<u32>()], 0u32);
        for count in counts {
            total = total.wrapping_add(*count);
            table.extend(total.to_le_bytes());
        }
        table.into()
    }

    /// The keys in some slots of a table, which are numbered from the shard's first.
    pub(crate) fn number_in_table(table: &[u8], slots: Range<u16>) -> Option<i64> {
        let total = |slot| Some(u32::from_le_bytes(*table.as_chunks().0.get(usize::from(slot))?));
        Some(total(slots.end)?.wrapping_sub(total(slots.start)?).into())
    }

    pub(crate) fn value_of(keys: i64) -> Bytes {
        keys.to_le_bytes().to_vec().into()
    }

    pub(crate) fn number_in(value: &Bytes) -> Option<i64> {
        value.first_chunk().copied().map(i64::from_le_bytes)
    }
}
