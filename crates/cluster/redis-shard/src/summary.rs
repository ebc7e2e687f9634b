//! After a background job has applied a large write, the reactor must still break watches, wake blocked clients,
//! invalidate optimistic reads and schedule expiry. The job picks out the rows that matter for this, so that the
//! reactor need not scan them all.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::cross_shard::participant::slot_of_key_row;
use quorate_model_redis::waits::{Changed, changed};
use quorate_model_redis::{self as kv, FutureGarbage, SweepCursor};

type Row = (Bytes, Option<Bytes>);

#[derive(Default)]
pub(crate) struct Summary {
    /// The tables of databases, the first rows to sweep, the earliest deadline, and one key of each slot.
    pub(crate) rows: Vec<Row>,
    /// The rows of all keys, in the order of their names.
    keys: Vec<(Bytes, Row)>,
    pub(crate) future_garbage: FutureGarbage,
}

impl Summary {
    pub(crate) fn of(rows: &[Row]) -> Self {
        let mut summary = Self {
            future_garbage: FutureGarbage::of(rows),
            ..Self::default()
        };
        let (mut slots, mut to_sweep) = (BTreeSet::new(), Vec::new());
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

/// The rows that a run of entries changes in a shard.
pub(crate) struct Changes<'a> {
    pub(crate) rows: &'a [(Bytes, Option<Bytes>)],
    /// Whether the run has emptied the shard.
    pub(crate) has_flushed: bool,
    /// Whether the run has written expiry deadlines.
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
