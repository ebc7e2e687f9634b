//! Applies committed entries to a shard's state that belongs to no Raft group, with the code that replicas
//! use. A restore from an archive (a continuous backup) needs that: see `replay.rs`. A *run* is a series of
//! entries that are executed together, a *row* a key-value pair of the engine, and a *space* a key prefix
//! there.

use quorate_model_common::txn::Spilling;
use quorate_model_common::{Budgeted, sessions};
use quorate_proto::SessionTotals;
use quorate_raft::{ConfChange, Entry, HardState, ReplicaId};
use quorate_storage::engine::{Engine, PreparedBatch};

use super::Replica;
use super::apply::apply_change;
use super::consensus::new_core;
use super::execute::{Attempt, Limits, Run};
use super::split::{Halves, narrow};
use crate::error::StoreError;
use crate::model::{FreshSpaces, Models, Note, WorkingShard};
use crate::options::StoreOptions;
use crate::records::descriptor::{Applied, Descriptor};

/// A run starts no further entry after this many rows, which bounds the memory of its batch.
const ROWS_MAX: u64 = 8192;
/// The rows of one entry go to disk from this size on.
const SPILL_FROM_BYTES: usize = 16 << 20;

/// The part of a shard's replicated state that a replica keeps in memory.
#[derive(Clone, Debug)]
pub(crate) struct Detached {
    pub(crate) descriptor: Descriptor,
    pub(crate) applied: Applied,
    pub(crate) sessions: SessionTotals,
}

impl Detached {
    /// Applies the first entry, which must be neither a split nor a membership change, and perhaps further ones. Returns
    /// the rows to write.
    pub(crate) fn execute(
        &mut self,
        models: Models,
        engine: &dyn Engine,
        spaces: &FreshSpaces,
        entries: &[Entry],
    ) -> Result<PreparedBatch, StoreError> {
        let (view, mut model) = (
            Budgeted::waiting(engine, 0),
            models
                .of(&self.descriptor.span)
                .open(&self.descriptor, self.applied),
        );
        let shard = WorkingShard::new(&self.descriptor, self.applied, spaces);
        let mut run = Run::without_results(
            &view,
            (&self.descriptor, self.sessions),
            shard,
            (models, &mut *model),
        );
        run.spill_to(engine.temporaries().map(|temporaries| Spilling {
            temporaries,
            from_bytes: SPILL_FROM_BYTES,
        }));
        let limits = Limits {
            entry_rows: u64::MAX,
            run_rows: ROWS_MAX,
        };
        let Attempt::Done(executed, mut batch) = run.attempt(&view, entries.iter(), limits, &mut 0)? else {
            return Err(StoreError::Entry {
                shard: self.descriptor.shard,
                index: self.applied.index.next(),
                reason: "only the controller can apply it".into(),
            });
        };
        self.applied = executed.applied;
        for note in executed.notes {
            if let Note::Merge(state) = note {
                (self.descriptor.epoch, self.descriptor.merge_state) = *state;
            }
        }
        if std::mem::replace(&mut self.sessions, executed.sessions) != executed.sessions {
            let (key, value) = sessions::totals_record(self.descriptor.sessions, &self.sessions);
            batch.changes.push((key, Some(value)));
        }
        // A flush has switched the shard to a new space.
        if !executed.dropped.is_empty() {
            (self.descriptor.space, self.descriptor.is_shared) = (executed.space, false);
        }
        Ok(PreparedBatch::with_spill(
            batch,
            executed.spill.map(|spill| *spill),
        )?)
    }

    /// Applies a membership change. It touches no rows, but whether a later split takes effect depends on it.
    pub(crate) fn change_members(
        &mut self,
        models: Models,
        entry: &Entry,
        change: &ConfChange,
    ) -> Result<(), StoreError> {
        // The new configuration comes from a Raft core. This one is a follower that is no member.
        let descriptor = Descriptor {
            replica: ReplicaId(u64::MAX),
            ..self.descriptor.clone()
        };
        let Applied { index, term, .. } = self.applied;
        let state = HardState {
            term,
            commit: index,
            ..HardState::default()
        };
        let options = StoreOptions::default();
        let core = new_core(
            &options,
            &descriptor,
            self.applied,
            state,
            (index, term),
            Vec::new(),
        )?;
        let mut replica = Replica::new(models, core, descriptor, self.applied, self.sessions);
        apply_change(&mut replica, entry.index, change)?;
        self.descriptor = replica.descriptor;
        (self.applied.index, self.applied.term) = (entry.index, entry.term);
        Ok(())
    }

    /// Shrinks the shard by the child of a split, and returns the child.
    pub(crate) fn split_off(&mut self, halves: &Halves) -> Self {
        narrow(&mut self.descriptor, &halves.child);
        self.sessions = halves.kept;
        Self {
            descriptor: halves.child.clone(),
            applied: Applied::first(self.applied.stamp_ms),
            sessions: halves.given,
        }
    }
}
