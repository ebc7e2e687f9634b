//! How the cross-shard coordinator gets a key count. It can only fetch rows, so it asks for a virtual row:
//! one that is not stored, and whose value the shard's leader computes.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use crate::layout::{COUNT, Location, ReadTime, prefix_of, unsharded};

/// A request for the number of live keys in a database at a given time.
#[derive(Debug)]
pub(crate) struct CountRequest {
    /// The generation of an unsharded database (the number in the keys of its rows); `None` for database 0.
    pub(super) generation: Option<u64>,
    pub(super) time: ReadTime,
}

impl CountRequest {
    /// Reads the virtual row from the coordinator's view.
    pub(super) fn ask(
        view: &dyn View,
        location: Location,
        time: ReadTime,
    ) -> Result<Option<i64>, EngineError> {
        let (mut row, generation) = match location {
            Location::Sharded(space) => (prefix_of(COUNT, space), 0),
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
        Some(Self {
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

    pub(crate) fn value_of(keys: i64) -> Bytes {
        keys.to_le_bytes().to_vec().into()
    }

    pub(crate) fn number_in(value: &Bytes) -> Option<i64> {
        value.first_chunk().copied().map(i64::from_le_bytes)
    }
}
