//! Speeds up counting the expired keys, which DBSIZE must leave out. They are at the front of the *expiry index*, which
//! lists keys by deadline, but so are the tombstones of all keys that were removed. The *watermark* is a stored position in
//! that index before which there are only tombstones, so that a count can begin there.
//!
//! The watermark is the shard's first index entry, or the moment after its last sweep (a log entry that removes expired
//! keys) if that is earlier. So it does not depend on how entries are batched. Without the time, each short-lived key would
//! move it back and forth over the same tombstones.

use std::ops::Range;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pair, View};

use super::rows::{Change, Progress, row_of};
use crate::layout::{
    ALWAYS_DUE, EXPIRY, Location, Space, malformed, prefix_of, slot_of, split_expiry_key, unsharded,
};
use crate::txn::Txn;

/// The lowest watermark. Hashes with a backlog are indexed below it, and would otherwise reset it each time.
const LEAST: &[u8] = &(ALWAYS_DUE + 1).to_be_bytes();

/// An expiry index.
#[derive(Clone, Copy)]
pub(crate) enum Index {
    /// The index of database 0.
    Sharded(Space),
    /// The index that databases 1 to 15 share.
    Unsharded(Space),
}

impl Index {
    pub(crate) fn of(location: Location) -> Self {
        match location {
            Location::Sharded(space) => Self::Sharded(space),
            Location::Unsharded(space, _) => Self::Unsharded(space),
        }
    }

    /// Records the time of a sweep. The watermark moves when the batch is settled.
    pub(crate) fn note_sweep(
        self,
        txn: &mut Txn<'_>,
        sessions: Space,
        now_ms: u64,
    ) -> Result<(), EngineError> {
        if let Progress::Complete(slots) = Progress::load(txn, sessions)? {
            let row = self.mark_row(&slots);
            let old = txn.get(&row)?;
            let (_, mark) = time_and_mark(old.as_ref())?;
            txn.put(
                row,
                [LEAST.max(&now_ms.saturating_add(1).to_be_bytes()), mark].concat(),
            );
        }
        Ok(())
    }

    /// The change that a batch makes to the watermark of the shard that has these slots.
    pub(super) fn settle(self, txn: &Txn<'_>, slots: &Range<u16>) -> Result<Option<Change>, EngineError> {
        let (beneath, changes) = txn.as_layer();
        let (row, prefix) = (self.mark_row(slots), self.prefix());
        let changed = changes
            .iter()
            .filter_map(|(entry, _)| entry.strip_prefix(&prefix[..]));
        let first = changed.filter(|entry| *entry >= LEAST).min();
        let noted = changes.iter().rfind(|(changed, _)| *changed == row);
        let value = match (noted, first) {
            (Some((_, value)), _) => value.clone(),
            (None, Some(_)) => beneath.get(&row)?,
            (None, None) => None,
        };
        let (time, mark) = time_and_mark(value.as_ref())?;
        let first = first.filter(|first| *first <= mark);
        if value.is_none() || noted.is_none() && first.is_none() {
            return Ok(None);
        }
        for pair in self.entries(txn, [first.unwrap_or(mark), time]) {
            let (entry, _) = pair?;
            // Skip the entries of other shards in the same space (a shard's row prefix), which differ between replicas.
            if matches!(self, Self::Unsharded(_))
                || split_expiry_key(&entry).is_some_and(|(_, key)| slots.contains(&slot_of(&key)))
            {
                return Ok(Some((row, Some([time, &entry[prefix.len()..]].concat().into()))));
            }
        }
        Ok(Some((row, Some([time, time].concat().into()))))
    }

    /// The entries with deadlines up to and including `until_ms`, in a view that is settled.
    pub(super) fn due(
        self,
        view: &dyn View,
        sessions: Space,
        until_ms: u64,
    ) -> Result<impl Iterator<Item = Result<Pair, EngineError>>, EngineError> {
        let value = match Progress::load(view, sessions)? {
            Progress::Complete(slots) => view.get(&self.mark_row(&slots))?,
            Progress::Before(_) => None,
        };
        let (_, mark) = time_and_mark(value.as_ref())?;
        let end = &until_ms.saturating_add(1).to_be_bytes()[..];
        Ok(self
            .entries(view, [&[], LEAST.min(end)])
            .chain(self.entries(view, [mark, end])))
    }

    pub(super) fn mark_row(self, slots: &Range<u16>) -> Bytes {
        match self {
            Self::Sharded(space) => row_of(Location::Sharded(space), slots.start, &[2]),
            Self::Unsharded(space) => [prefix_of(unsharded::COUNT, space), vec![2]].concat().into(),
        }
    }

    fn prefix(self) -> Vec<u8> {
        match self {
            Self::Sharded(space) => prefix_of(EXPIRY, space),
            Self::Unsharded(space) => prefix_of(unsharded::EXPIRY, space),
        }
    }

    /// Scans the index between two bounds. Like a watermark, they lack the index's prefix.
    fn entries<'a>(
        self,
        view: &'a dyn View,
        bounds: [&[u8]; 2],
    ) -> impl Iterator<Item = Result<Pair, EngineError>> + use<'a> {
        let [start, end] = bounds.map(|body| [&self.prefix()[..], body].concat());
        (start < end)
            .then(|| view.scan(&start, &end))
            .into_iter()
            .flatten()
    }
}

fn time_and_mark(value: Option<&Bytes>) -> Result<(&[u8], &[u8]), EngineError> {
    let Some(value) = value else {
        return Ok((LEAST, LEAST));
    };
    value
        .split_at_checked(size_of::<u64>())
        .ok_or_else(|| malformed("mark of an expiry index"))
}
