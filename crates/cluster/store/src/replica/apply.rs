//! Makes executed entries take effect in a replica.
//!
//! `execute` runs consecutive entries (a "run") without changing the replica. Here the replica adopts the result: it
//! advances its applied index, adds the rows to the engine's next write batch, and decides the outcome of the writes
//! that clients wait for. The applied index is written in the same atomic batch as the data, so no entry is applied
//! twice after a crash. Membership changes are applied here directly.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use std::any::Any;
use std::borrow::Cow;
use std::collections::VecDeque;

use bytes::Bytes;
use quorate_member::entry_bytes;
use quorate_model_common::{Spaces, sessions};
use quorate_proto::{Answer, CLUSTER_VERSION_MIN, CommandError, Outcome, decode_membership};
use quorate_raft::{ConfChange, ConfChangeKind, ConfChangeSingle, Entry, Index, Payload, ReplicaId, Term};
use quorate_storage::engine::{EngineError, View, WriteBatch};

use super::Replica;
use super::execute::{CommandResult, Executed, Limits, Run, can_be_undone};
use super::proposed::DecidedWrite;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::notes::Adoption;
use crate::model::rsm::StateMachine;
use crate::model::{Execution, FreshSpaces, Note, Notifications, WorkingShard};
use crate::replica::steps;

/// The version of the cluster that introduced this kind of entry.
pub(crate) fn version_of(entry: &Entry) -> u16 {
    match &entry.payload {
        Payload::Normal(data) => quorate_proto::version_of_entry(data),
        Payload::ConfChange(_) => CLUSTER_VERSION_MIN,
    }
}

/// The engine's next write batch, and the work to do once it is written. It is kept from turn to turn for its allocations.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) rows: WriteBatch,
    /// The highest cluster version that an entry in the batch requires.
    pub(crate) version: u16,
    /// The key prefixes that flushes have abandoned, to be garbage collected.
    pub(crate) dropped: Vec<Spaces>,
    /// Whether a model has had notes on any of the entries.
    pub(crate) has_notes: bool,
    /// The keys that each tracked command has changed, and the place in `ended` of its write.
    pub(crate) changed: Vec<(Option<Vec<Bytes>>, Option<usize>)>,
    pub(crate) ended: Vec<DecidedWrite>,
    /// The indexes of the replicas whose membership has changed.
    pub(crate) new_members: Vec<usize>,
    /// The indexes of the replicas that have applied a step of a merge, and whether that was a rollback.
    pub(crate) merge_steps: Vec<(usize, bool)>,
    /// An empty vector, kept so that runs can reuse its allocation.
    results: Vec<CommandResult>,
    /// An empty batch, whose allocation `rows` takes over once the engine has the current rows.
    spare_rows: WriteBatch,
}

impl Batch {
    /// Prepares an empty batch for a turn.
    #[inline]
    pub(crate) fn begin(&mut self) {
        debug_assert!(self.rows.changes.is_empty() && self.ended.is_empty());
        self.version = CLUSTER_VERSION_MIN;
    }

    #[inline]
    pub(crate) fn take_rows(&mut self) -> WriteBatch {
        std::mem::replace(&mut self.rows, std::mem::take(&mut self.spare_rows))
    }

    /// Adds the rows of a run after its replica has adopted it.
    #[inline]
    pub(crate) fn add(&mut self, mut rows: WriteBatch, executed: Executed) {
        // The shorter list is copied. The two have no key in common, so their order does not matter.
        if rows.changes.len() > self.rows.changes.len() {
            std::mem::swap(&mut rows, &mut self.rows);
        }
        self.rows.changes.append(&mut rows.changes);
        self.spare_rows.changes = rows.changes;
        self.results = executed.results;
        self.results.clear();
    }

    fn put(&mut self, (key, value): (Bytes, Bytes)) {
        self.rows.changes.push((key, Some(value)));
    }
}

impl Replica {
    /// The work limits for a run. A shard that cannot roll back runs one entry at a time, and always to its end.
    #[inline]
    pub(crate) fn limits(&self, entry_rows: u64, run_rows: u64) -> Limits {
        let (entry_rows, run_rows) = if can_be_undone(&self.descriptor) {
            (entry_rows, run_rows)
        } else {
            (u64::MAX, 0)
        };
        Limits { entry_rows, run_rows }
    }

    /// Starts a run on the reactor thread. Also returns the entries to apply.
    #[inline]
    pub(crate) fn begin_run<'a>(
        &'a mut self,
        view: &'a dyn View,
        machine: &'a mut dyn StateMachine,
        spaces: &'a FreshSpaces,
        notifications: Notifications,
        batch: &mut Batch,
    ) -> (Run<'a>, &'a VecDeque<Entry>) {
        let mut execution = Execution::new(view, &self.descriptor, self.sessions, notifications);
        execution.machine = Some(machine);
        let run = Run {
            execution,
            models: self.models,
            model: &mut *self.model,
            shard: WorkingShard::new(&self.descriptor, self.applied, spaces),
            keeps_results: notifications.tracks_keys || !self.proposed.is_empty(),
            results: std::mem::take(&mut batch.results),
            answers: None,
        };
        (run, &self.backlog.entries)
    }

    /// Advances the replica to the state after `run`, whose rows the caller writes with `batch`.
    ///
    /// Every write takes effect through this function. It queues the answers in `batch`, and shows the run to the model.
    /// `rows` is `None` for a job's run. Returns how many rows the model's notes still have.
    pub(crate) fn adopt(
        &mut self,
        (host, worker): (&mut Host, &mut dyn Any),
        run: &mut Executed,
        rows: Option<&[(Bytes, Option<Bytes>)]>,
        is_tracked: bool,
        batch: &mut Batch,
    ) -> Result<usize, EngineError> {
        let mut bytes = 0;
        for entry in self
            .backlog
            .entries
            .range(..(run.applied.index.0 - self.applied.index.0) as usize)
        {
            bytes += entry_bytes(entry);
            batch.version = batch.version.max(version_of(entry));
        }
        self.applied.stamp_ms = run.applied.stamp_ms;
        self.mark_applied((run.applied.index, run.applied.term), bytes);
        batch.put(self.applied.record(self.descriptor.shard));
        if std::mem::replace(&mut self.sessions, run.sessions) != run.sessions {
            batch.put(sessions::totals_record(self.descriptor.sessions, &self.sessions));
        }
        let has_flushed = !run.dropped.is_empty();
        if has_flushed {
            (self.descriptor.space, self.descriptor.is_shared) = (run.space, false);
            batch.dropped.append(&mut run.dropped);
            host.spaces.flushed(self.descriptor.shard);
        }
        let mut is_changed = has_flushed;
        for note in std::mem::take(&mut run.notes) {
            match note {
                Note::ExpiredSessions => {
                    self.session_expiry.unapplied = self.session_expiry.unapplied.saturating_sub(1)
                }
                Note::Needs(feature) => batch.version = batch.version.max(feature.since()),
                Note::Merge(state) => {
                    batch
                        .merge_steps
                        .push((self.replica_index, self.adopt_merge_step(*state)));
                    is_changed = true;
                }
            }
        }
        batch.has_notes |= !run.model_notes.is_empty();
        let adoption = Adoption {
            notes: &mut run.model_notes,
            rows,
            has_flushed,
            proposed_in: self.proposed.last_term(),
        };
        let (model, shard) = self.model_and_state();
        let noted_rows = model.adopt(&shard, worker, adoption)?;
        if is_changed {
            batch.put(self.descriptor.record());
        }
        if is_tracked || self.has_writes() {
            batch.ended.reserve(run.results.len());
            for result in &mut run.results {
                self.take_result(host, result, is_tracked, batch);
            }
        }
        Ok(noted_rows)
    }

    /// Moves the parts of a result that somebody waits for into the batch. The rest may be large, and is freed with the
    /// run.
    #[inline]
    fn take_result(
        &mut self,
        host: &mut Host,
        result: &mut CommandResult,
        is_tracked: bool,
        batch: &mut Batch,
    ) {
        if let Some(write) = self.proposed.first()
            && write.entry == result.entry
            && matches!(result.outcome, Outcome::Done(_))
        {
            host.costs.learn(write.cost, result.rows);
        }
        let outcome = std::mem::replace(&mut result.outcome, Outcome::Busy);
        let decided = batch.ended.len();
        self.proposed.decide(
            self.index(),
            result.entry,
            outcome,
            result.moved.take(),
            &mut batch.ended,
        );
        if result.spilled.is_some() {
            let is_done = |write: &&mut DecidedWrite| matches!(write.outcome, Outcome::Done(_));
            if let Some(write) = batch.ended[decided..].iter_mut().find(is_done) {
                write.spilled = result.spilled.take();
            }
        }
        if is_tracked {
            let is_done = |place: &usize| matches!(batch.ended[*place].outcome, Outcome::Done(_));
            let write = (decided..batch.ended.len()).find(is_done);
            batch.changed.push((result.changed.take(), write));
        }
    }
}

/// Applies a membership change. Configuration, members and epoch change together, in the batch of the entry (P4).
pub(super) fn apply_change(
    replica: &mut Replica,
    index: Index,
    change: &ConfChange,
) -> Result<Answer, StoreError> {
    let is_obsolete = replica.is_obsolete(index);
    let descriptor = &mut replica.descriptor;
    let shard = descriptor.shard;
    let mut change = Cow::Borrowed(change);
    let mut answer = Answer::Ok;
    if is_obsolete || descriptor.frozen().is_some() {
        change = Cow::Owned(no_op_change());
        answer = Answer::Error(CommandError::ShardChanged);
    } else if !change.context.is_empty() {
        let request = decode_membership(&change.context).map_err(|error| StoreError::Entry {
            shard,
            index,
            reason: error.to_string(),
        })?;
        let (conf, membership) = (&descriptor.conf_state, &mut descriptor.membership);
        if let Err(error) = steps::set_wanted(conf, membership, request.wanted) {
            answer = Answer::Error(error);
        }
    } else if !steps::is_allowed(&descriptor.membership, &change) {
        for single in &mut change.to_mut().changes {
            single.replica = ReplicaId(0);
        }
    }
    let conf_state = replica
        .raft
        .apply_conf_change(&change)
        .map_err(StoreError::raft(shard))?;
    replica.raft.snapshot_mut().conf_state = conf_state.clone();
    steps::update_members(&mut replica.descriptor.membership, &conf_state);
    replica.descriptor.conf_state = conf_state;
    replica.descriptor.epoch.conf_ver += 1;
    Ok(answer)
}

/// A membership change that changes no replica.
pub(crate) fn no_op_change() -> ConfChange {
    ConfChange {
        changes: vec![ConfChangeSingle {
            kind: ConfChangeKind::Update,
            replica: ReplicaId(0),
        }],
        ..ConfChange::default()
    }
}

impl Replica {
    /// The entry that is to be applied next.
    pub(crate) fn next_entry(&self) -> Entry {
        let next = self
            .backlog
            .first()
            .filter(|entry| entry.index == self.applied.index.next());
        let shard = self.descriptor.shard;
        next.cloned()
            .unwrap_or_else(|| unreachable!("shard {shard}: entries are applied in order and without gaps"))
    }

    /// Applies the next entry, which is a membership change.
    #[cold]
    pub(crate) fn apply_membership_change(&mut self, batch: &mut Batch) -> Result<(), StoreError> {
        let entry = self.next_entry();
        let Payload::ConfChange(change) = &entry.payload else {
            unreachable!("{entry:?} is no membership change")
        };
        let answer = apply_change(self, entry.index, change)?;
        let position = (entry.index, entry.term);
        self.mark_applied(position, entry_bytes(&entry));
        batch.put(self.applied.record(self.descriptor.shard));
        batch.put(self.descriptor.record());
        batch.new_members.push(self.replica_index);
        self.proposed.decide(
            self.index(),
            position,
            Outcome::Done(answer),
            None,
            &mut batch.ended,
        );
        Ok(())
    }

    /// Advances the applied index to `last`. `bytes` is the size of the entries applied.
    pub(super) fn mark_applied(&mut self, last: (Index, Term), bytes: u64) {
        (self.applied.index, self.applied.term) = last;
        let snapshot = self.raft.snapshot_mut();
        (snapshot.index, snapshot.term) = last;
        self.durability.applied(bytes);
        self.size.grow(bytes);
        self.load.counts.written_bytes += bytes;
        self.forget_early_answers();
    }

    /// Whether a membership change at `index` predates a forced recovery, and must therefore be ignored.
    fn is_obsolete(&self, index: Index) -> bool {
        self.recovery.forced.is_some_and(|forced| index <= forced.through)
    }
}
