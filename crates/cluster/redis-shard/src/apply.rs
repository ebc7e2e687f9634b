//! Applies committed writes to Redis keys, and passes their effects on to watches, blocked clients, expiry and
//! subscribers.
//!
//! Codes such as A3 name rules in `docs/internals/rules.md`.
//!
//! `shard` calls this on every replica. The parameter `batch` is the transaction in which consecutive log
//! entries run; it is unrelated to a *cross-shard batch*, whose two-phase commit logs `Stage`, `Prepare` and
//! `Finish` here. A command does not change the replica's in-memory state. It leaves *notes*, which are
//! taken, along with its changed *rows* (key-value pairs of the engine), once those are written. A *sweep* is
//! an entry that removes expired or deleted data.

use bytes::Bytes;
use quorate_model_redis::watches::{Hidden, Lookups};
use quorate_model_redis::{self as kv, EntryTime, FutureGarbage, Generations, Keys};
use quorate_model_search::tasks;
use quorate_proto::{Answer, Command, Feature, Finish, Op, Publication, Ran};
use quorate_raft::Role;
use quorate_storage::engine::EngineError;
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Execution, ModelNotes, ShardState, WorkingShard};

use crate::databases::copying;
use crate::execution::Execute as _;
use crate::expiry::pace::Swept;
use crate::indexing::with_shard;
use crate::notes::{Note, Notes};
use crate::participant::prepared;
use crate::pubsub::Outbox;
use crate::replica::Redis;
use crate::summary::{Changes, Summary};

impl Redis {
    /// Applies an operation that has not run before.
    #[inline]
    pub(crate) fn apply(
        &mut self,
        batch: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        command: &Command,
    ) -> Result<Answer, EngineError> {
        let (op, time) = (&command.op, EntryTime::of(shard.applied().stamp_ms, command));
        match op {
            Op::Flush => shard.flush(batch),
            Op::Finish(finish) => return self.finish_batch(batch, shard, finish),
            _ => {}
        }
        let (txn, descriptor) = (&mut batch.txn, shard.descriptor());
        match op {
            Op::Stage(stage) => {
                return self
                    .stage(batch, descriptor, shard.applied(), stage)
                    .map(Answer::from);
            }
            Op::Prepare(prepare) => {
                return prepared::put(batch, descriptor, shard.applied(), prepare).map(Answer::from);
            }
            Op::Overdue(store) => {
                batch.publish(vec![Publication::Overdue(*store)]);
                return Ok(Answer::Ok);
            }
            Op::Sweep { .. } | Op::SweepElements { .. } | Op::SweepDatabases { .. } => {
                return self.apply_sweep(batch, descriptor, time, op);
            }
            Op::Flush | Op::RunIn(_) => batch.notes().list.extend(Hidden::of(op).map(Note::Hidden)),
            Op::Convert { database, key } => {
                let hidden = Hidden::of_conversion(txn, descriptor.spaces(), *database, key)?;
                batch.notes().list.extend(hidden.map(Note::Hidden));
                batch.notes().has_converted = true;
            }
            Op::Load { slot, records } => {
                let mut keys = Keys::for_write(txn, descriptor.space, time, &mut self.generations, 0);
                return kv::backup::load(&mut keys, &(*slot..descriptor.span.slots().end), records);
            }
            Op::CountKeys => {
                let slots = descriptor.span.slots();
                kv::key_stats::step(txn, descriptor.spaces(), slots, kv::key_stats::STEP_ROWS)?;
            }
            Op::IndexStep { fills } if !batch.is_ahead => {
                with_shard(descriptor, |shard| {
                    tasks::step(txn, shard, *fills, tasks::STEP_ROWS)
                })?;
            }
            Op::MoveDatabase { database, rows } => copying::apply_step(batch, descriptor, *database, *rows)?,
            Op::Ran(ran) => return self.apply_effects(batch, descriptor, ran),
            _ => {}
        }
        self.apply_to_keys(batch, descriptor, time, op)
    }

    /// Applies the second phase of a cross-shard batch.
    #[inline(never)]
    fn finish_batch(
        &mut self,
        batch: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        finish: &Finish,
    ) -> Result<Answer, EngineError> {
        if let Some(prepare) = prepared::take(&mut batch.txn, shard.descriptor(), finish)? {
            if prepare.flushes {
                shard.flush(batch);
            }
            self.commit(batch, shard.descriptor(), shard.applied().stamp_ms, prepare)?;
        }
        Ok(Answer::Ok)
    }

    /// Applies a sweep, and notes what it has done for the leader's next ones.
    #[inline(never)]
    fn apply_sweep(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        time: EntryTime,
        sweep: &Op,
    ) -> Result<Answer, EngineError> {
        let earlier_changes = batch.txn.as_layer().1.len();
        let is_ours = |due: &(u64, Bytes)| descriptor.has_slot(kv::slot_of(&due.1));
        // The search may have run before a split was applied.
        let answer = match sweep {
            Op::Sweep { due } if !due.iter().all(is_ours) => {
                let due = due.iter().filter(|due| is_ours(due)).cloned().collect();
                self.apply_to_keys(batch, descriptor, time, &Op::Sweep { due })?
            }
            Op::SweepElements { slot, .. } if !descriptor.has_slot(*slot) => Answer::Int(0),
            _ => self.apply_to_keys(batch, descriptor, time, sweep)?,
        };
        let marked_rows = match (sweep, &answer) {
            (Op::SweepElements { .. } | Op::SweepDatabases { due_from: None, .. }, Answer::Int(rows)) => {
                *rows as usize
            }
            _ => 0,
        };
        if !kv::is_removal(sweep) {
            let written = FutureGarbage::of(&batch.txn.as_layer().1[earlier_changes..]);
            batch
                .notes()
                .list
                .push(Note::Swept(Swept { marked_rows, written }));
        }
        Ok(answer)
    }

    /// Applies the recorded effects of scripts or a gathered pipeline, which the leader ran before it
    /// proposed them.
    pub(crate) fn apply_effects(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        ran: &Ran,
    ) -> Result<Answer, EngineError> {
        self.generations = Generations::new(descriptor.sessions);
        batch
            .notes()
            .list
            .extend(Hidden::of_effects(ran).map(Note::Hidden));
        if kv::scripts::calls_among(&ran.changes).is_some() {
            batch.needs(Feature::Budgets);
        }
        if !ran.publications.is_empty() {
            batch.publish(ran.publications.clone());
        }
        kv::scripts::apply(&mut batch.txn, descriptor.spaces(), ran)
    }

    #[inline]
    fn apply_to_keys(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        time: EntryTime,
        op: &Op,
    ) -> Result<Answer, EngineError> {
        let mut keys = Keys::for_write(&mut batch.txn, descriptor.space, time, &mut self.generations, 0);
        // The controller (the shard that manages the cluster) publishes no keyspace events. It grants
        // subscribers' nodes no delivery lease (see `pubsub::inbox`), so its events would hold up those of
        // other shards.
        if !self.is_controller {
            keys.key_events = batch.notifications.key_events;
        }
        let answer = kv::apply_to(&mut keys, op)?;
        let (counts, publications) = (keys.counts, keys.publications);
        if !counts.is_empty() {
            let term = batch.entry.term;
            batch.notes().list.push(Note::Counted(term, counts));
        }
        if !publications.is_empty() {
            batch.publish(publications);
        }
        Ok(answer)
    }

    /// Carries out a side effect of an applied command on the in-memory state.
    pub(crate) fn take_note(&mut self, outbox: &mut Outbox, shard: &ShardState<'_>, note: Note) {
        let leads = shard.raft.role() == Role::Leader;
        match note {
            Note::Swept(swept) => self.expiry.pace.applied(&swept),
            Note::Staged { database, is_copied } if leads => self.moving.stepped(database, is_copied),
            Note::Answered(seed) => self.sequencer.waits.applied(seed),
            Note::Hidden(hidden) if !self.sequencer.watches.is_empty() => {
                self.sequencer.watches.note_hidden(hidden)
            }
            Note::Before(before) if !self.sequencer.watches.is_empty() => {
                self.sequencer.watches.note_before(before)
            }
            Note::Counted(term, counts) if leads && term == shard.raft.term() => outbox.led_counts += counts,
            Note::Published(entry, publications) => outbox.add(
                shard.descriptor.shard,
                shard.raft,
                &mut self.last_published,
                entry,
                publications,
            ),
            Note::Hidden(_)
            | Note::Before(_)
            | Note::Decided(_)
            | Note::Counted(..)
            | Note::Staged { .. } => {}
        }
    }

    /// The reads that WATCH needs of the state before these entries; `None` if it needs none, or a note has
    /// their result.
    #[inline]
    pub(crate) fn lookups(&self, descriptor: &Descriptor, notes: &ModelNotes) -> Option<Lookups> {
        if !self.sequencer.watches.needs_lookups() {
            return None;
        }
        let mut notes = notes.get().into_iter().flat_map(|notes: &Notes| &notes.list);
        let swapped = notes.try_fold(0, |swapped, note| match note {
            Note::Before(_) => None,
            Note::Hidden(Hidden::Swapped(databases)) => Some(swapped | databases),
            _ => Some(swapped),
        })?;
        Some(self.sequencer.watches.lookups(descriptor.sessions, swapped))
    }

    /// Handles the rows that a background job has applied. Uses the current watches and blocked clients, some of which
    /// may have begun while the job ran (A3).
    pub(crate) fn note_summary(
        &mut self,
        descriptor: &Descriptor,
        summary: &mut Summary,
        has_flushed: bool,
    ) -> Result<(), EngineError> {
        self.expiry.pace.count(|| summary.future_garbage);
        summary.pick(self.sequencer.watches.names());
        summary.pick(self.sequencer.waits.names());
        self.note_changes(descriptor, &Changes::new(&summary.rows, has_flushed))
    }

    /// Handles the rows that were applied on the reactor.
    #[inline]
    pub(crate) fn note_rows(
        &mut self,
        descriptor: &Descriptor,
        rows: &[(Bytes, Option<Bytes>)],
        has_flushed: bool,
    ) -> Result<(), EngineError> {
        self.expiry.pace.count(|| FutureGarbage::of(rows));
        self.note_changes(descriptor, &Changes::new(rows, has_flushed))
    }

    fn note_changes(&mut self, descriptor: &Descriptor, changes: &Changes<'_>) -> Result<(), EngineError> {
        if changes.needs_sweep
            && let Some(known) = &mut self.expiry.no_keys_due
        {
            known.until_ms = known
                .until_ms
                .min(kv::earliest_deadline(changes.rows).unwrap_or(0));
        }
        self.expiry.frontiers.note(changes.rows);
        self.sequencer.optimistic_reads.note(changes);
        if !self.sequencer.watches.is_empty() {
            self.sequencer
                .watches
                .applied(descriptor.sessions, changes.rows)?;
        }
        if !self.sequencer.waits.is_empty() {
            self.sequencer.waits.note(changes.rows, changes.has_flushed);
        }
        Ok(())
    }
}
