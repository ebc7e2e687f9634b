//! What a replica's in-memory state needs to know about the rows (key-value pairs of the storage engine) that applied log
//! entries have changed. It uses them to abort WATCHes, wake blocked clients, invalidate optimistic reads and schedule
//! expiry.
//!
//! `Changes` passes those rows on. A large write is applied by a background job, which also builds a `Summary`: the few rows
//! that matter for these purposes, so that the event loop need not scan them all.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::slot_of_key_row;
use quorate_model_redis::waits::{Changed, changed};
use quorate_model_redis::{self as kv, FutureGarbage, SweepCursor};

/// A changed row: its engine key, and its new value or `None` if it was deleted.
type Row = (Bytes, Option<Bytes>);

/// The part of a large write's rows that has the same effect on the replica's in-memory state as all of them.
#[derive(Default)]
pub(crate) struct Summary {
    /// The rows to pass on as `Changes`:
    ///
    /// - the table of databases, which changes when one is flushed or swapped, and so affects watches and blocked clients;
    /// - the first new rows of each kind that garbage collection searches with a cursor, so that it does not skip them;
    /// - the earliest new deadline in database 0, so that the search for expired keys resumes in time;
    /// - one key of each changed slot, because optimistic cross-shard reads are validated by slot.
    pub(crate) rows: Vec<Row>,
    /// The rows of all changed Redis keys, sorted by key name. `pick` passes on those that clients watch or are blocked on.
    keys: Vec<(Bytes, Row)>,
    /// How many of the written rows garbage collection may have to remove later. That sets its pace.
    pub(crate) future_garbage: FutureGarbage,
}

impl Summary {
    pub(crate) fn of(rows: &[Row]) -> Self {
        let mut summary = Self {
            future_garbage: FutureGarbage::of(rows),
            ..Self::default()
        };
        let (mut slots, mut to_sweep) = (BTreeSet::new(), Vec::new());
        // The expiry index is sorted by deadline, so its least new row has the earliest one.
        summary
            .rows
            .extend(rows.iter().filter(|row| kv::needs_sweep(row)).min().cloned());
        for row in rows {
            let is_kept = match changed(&row.0) {
                Some(Changed::Key(name)) => {
                    summary.keys.push((name, row.clone()));
                    slot_of_key_row(&row.0).is_some_and(|slot| slots.insert(slot))
                }
                Some(Changed::Database) => true,
                // A new garbage marker, or a new deadline in the databases 1 to 15.
                None if SweepCursor::must_hear_of(row) => {
                    to_sweep.push(row);
                    false
                }
                None => false,
            };
            if is_kept {
                summary.rows.push(row.clone());
            }
        }
        to_sweep.sort_unstable();
        to_sweep.dedup_by_key(|row| &row.0);
        // The first byte of an engine key is the kind of its row, and each kind has its own `SweepCursor`. A cursor
        // remembers `KNOWN_MAX` rows. One more makes it overflow, so that it reads the rest from the engine later.
        for of_kind in to_sweep.chunk_by(|one, other| one.0[0] == other.0[0]) {
            let first = of_kind.iter().take(SweepCursor::KNOWN_MAX + 1);
            summary.rows.extend(first.copied().cloned());
        }
        summary.keys.sort_by(|one, other| one.0.cmp(&other.0));
        summary
    }

    /// The number of changed key rows.
    pub(crate) fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Adds at least the keys with these names to `rows`, iterating over the shorter of the two lists.
    pub(crate) fn pick<'a>(&mut self, names: impl ExactSizeIterator<Item = &'a Bytes>) {
        if self.keys.len() <= names.len() {
            return self.rows.extend(self.keys.drain(..).map(|(_, row)| row));
        }
        for name in names {
            let from = self.keys.partition_point(|(other, _)| other < name);
            let named = self.keys[from..].iter().take_while(|(other, _)| other == name);
            self.rows.extend(named.map(|(_, row)| row.clone()));
        }
    }
}

/// The rows that consecutive log entries, which were applied together, have changed in a shard.
pub(crate) struct Changes<'a> {
    pub(crate) rows: &'a [(Bytes, Option<Bytes>)],
    /// Whether the entries have emptied the shard.
    pub(crate) has_flushed: bool,
    /// Whether the entries have given a key of database 0 an expiry deadline.
    pub(crate) needs_sweep: bool,
}

impl<'a> Changes<'a> {
    #[inline]
    pub(crate) fn new(rows: &'a [(Bytes, Option<Bytes>)], has_flushed: bool) -> Self {
        Self {
            rows,
            has_flushed,
            needs_sweep: rows.iter().any(kv::needs_sweep),
        }
    }
}
