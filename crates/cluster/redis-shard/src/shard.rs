//! Implements `ShardModel` for Redis: the calls that the generic store makes on one replica of a shard, to
//! apply entries, serve reads and do background work. Most only delegate to the module that has their
//! subject. The trait documents each call. The `sequencer` is the leader's concurrency control, which makes
//! requests wait for locks, scripts and blocked clients. A *sweep* is a log entry that removes expired or
//! deleted data. `is_controller` marks the shard that manages the cluster.
//!
//! Codes such as V5 name rules in `docs/internals/rules.md`.

use std::any::Any;

use bytes::Bytes;
use quorate_model_common::{Budgeted, Spaces, Txn};
use quorate_model_redis::{self as kv, KeyCounts};
use quorate_proto::{Answer, Command, IntactWatch, Op, Outcome, Query, Unsplittable};
use quorate_raft::{Index, Term};
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View};
use quorate_store::redis_hooks::{
    Admission, Adoption, Backlog, Condition, Context, Execution, Held, Interception, Io, JobKind, Lookups,
    ModelNotes, Occasion, Opaque, Outdated, Pending, PendingRead, Released, Served, ShardEvent, ShardModel,
    ShardOutput, ShardState, Timeouts, WorkingShard,
};
use quorate_store::{Descriptor, Times};

use crate::databases::copying::database_of;
use crate::execution::Execute as _;
use crate::notes::{Note, Notes};
use crate::replica::Redis;
use crate::summary::Summary;
use crate::worker::state::Worker;

impl ShardModel for Redis {
    fn spillable_rows(&self) -> fn(&[u8]) -> bool {
        kv::is_spillable
    }

    fn preload(&self, txn: &mut Txn<'_>, descriptor: &Descriptor, commands: &[Command]) {
        if !self.is_controller {
            kv::preload(txn, descriptor.space, &self.generations, commands);
        }
    }

    fn prefetch(&self, view: &dyn View, descriptor: &Descriptor, keys: &[Bytes]) {
        let rows = Vec::from_iter(keys.iter().map(|key| kv::data_key(descriptor.space, key)));
        view.prefetch(&Vec::from_iter(rows.iter().map(Vec::as_slice)));
    }

    fn execute(
        &mut self,
        execution: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        command: &Command,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError> {
        // Only a cross-shard transaction creates an index.
        let may_index = !self.indexing.has_no_index() || matches!(command.op, Op::Finish(_));
        let mut written = (may_index && !execution.is_ahead).then(Vec::new);
        let (stamp_ms, flushes) = (shard.applied().stamp_ms, execution.flushes());
        let executed = execution.execute(stamp_ms, command, written.as_mut(), |state, command| {
            self.apply(state, shard, command)
        })?;
        if let Some(written) = written {
            let has_flushed = execution.flushes() != flushes;
            self.indexing
                .follow(&mut execution.txn, shard.descriptor(), written, has_flushed)?;
        }
        Ok(executed)
    }

    fn end_run(&self, txn: &mut Txn<'_>, spaces: Spaces) -> Result<(), EngineError> {
        kv::key_stats::settle(txn, spaces)
    }

    fn summarize(&self, rows: &[(Bytes, Option<Bytes>)], notes: &mut ModelNotes) {
        notes.edit::<Notes>().summary = Some(Box::new(Summary::of(rows)));
    }

    fn look_up(&self, descriptor: &Descriptor, notes: &ModelNotes) -> Option<Lookups> {
        let lookups = self.lookups(descriptor, notes).filter(|_| !self.is_controller)?;
        Some(Box::new(move |before, notes| {
            let note = Note::Before(lookups.run(before)?);
            notes.edit::<Notes>().list.push(note);
            Ok(())
        }))
    }

    fn adopt(
        &mut self,
        shard: &ShardState<'_>,
        worker: &mut dyn Any,
        run: Adoption<'_>,
    ) -> Result<usize, EngineError> {
        if let Some(notes) = run.notes.get_mut::<Notes>() {
            let outbox = &mut Worker::of(worker).outbox;
            outbox.proposed_in = run.proposed_in;
            for note in notes.list.drain(..) {
                self.take_note(outbox, shard, note);
            }
            if let Some(summary) = &mut notes.summary {
                self.note_summary(shard.descriptor, summary, run.has_flushed)?;
                return Ok(summary.key_count());
            }
        }
        let rows = run.rows.expect("a job's rows have a summary");
        self.note_rows(shard.descriptor, rows, run.has_flushed)
            .map(|()| 0)
    }

    fn forget(&mut self, descriptor: &Descriptor, what: Outdated) {
        match what {
            Outdated::CachedRows => self.forget_cached(descriptor),
            Outdated::Proposals => self.proposals_failed(),
            Outdated::Entries(applied) => self.snapshot_installed(descriptor, applied),
            Outdated::ClientsOf(store) => self.sequencer.peer_down(store),
            Outdated::Buffers(applied) => self.sequencer.free_buffers(applied),
        }
    }

    fn admit(&mut self, shard: &ShardState<'_>, now_us: u64, op: &Op) -> Admission {
        if !self.is_controller && kv::commands::functions::changes_libraries(op) {
            return self.sequencer.function_leases.admit_change(shard, now_us);
        }
        Admission::Now
    }

    fn is_awaited(&self, op: &Op) -> bool {
        (op.commands()).is_some_and(|(_, run)| self.sequencer.has_woken(run.seed))
    }

    fn intercepts_write(&self, term: Term, op: &Op) -> bool {
        self.sequencer.intercepts_write(term, op)
    }

    // The log gets absolute expiry times, so that all replicas agree.
    fn propose(&mut self, shard: &ShardState<'_>, op: Op, now_ms: u64) -> Op {
        let op = kv::resolve(op, now_ms);
        self.sequencer.proposed(shard, &op);
        op
    }

    fn blind_write_proposed(&mut self, slot: u16, key: &[u8], index: Index, applied: Index) {
        self.sequencer.blind_write_proposed(slot, key, index, applied);
    }

    fn intercepts_read(&mut self, shard: &ShardState<'_>, query: &Query, in_order: bool) -> Interception {
        self.sequencer.interception(shard, query, in_order)
    }

    fn last_write(
        &self,
        descriptor: &Descriptor,
        applied: Index,
        query: &Query,
        in_order: bool,
    ) -> Option<Index> {
        match query {
            _ if !in_order => self.sequencer.logged_write(query, applied),
            Query::LockSlots(lock) => self.sequencer.logged_write_of_slots(lock, descriptor),
            _ => None,
        }
    }

    fn read_at_once(
        &mut self,
        view: &dyn View,
        shard: &ShardState<'_>,
        wall_ms: u64,
        query: &Query,
        counts: &mut KeyCounts,
    ) -> Option<Answer> {
        self.read_now(view, shard, wall_ms, query, counts)
    }

    fn serve(
        &mut self,
        context: &mut Context<'_>,
        view: &Budgeted<'_>,
        read: &PendingRead,
    ) -> Result<Served, EngineError> {
        match self.serve_on_reactor(context, view, read) {
            Err(error) if error.is_would_block() => {
                Ok(Served::Job(self.reading(context, read), JobKind::after(view)))
            }
            served => served,
        }
    }

    fn conclude(
        &mut self,
        context: &mut Context<'_>,
        read: &PendingRead,
        found: Box<dyn Any + Send>,
    ) -> Served {
        self.take_finding(
            context,
            read,
            *found.downcast().expect("this model's read has found it"),
        )
    }

    fn read_renewed(&mut self, read: &PendingRead) {
        self.sequencer.locks.follow_deadline(read);
    }

    fn on(&mut self, io: &mut dyn Io, shard: &ShardState<'_>, event: ShardEvent) -> ShardOutput {
        let (sequencer, mut output) = (&mut self.sequencer, ShardOutput::default());
        match event {
            ShardEvent::Intercepted(request) => sequencer.push(shard, request),
            ShardEvent::Serve(read, times) => sequencer.serve(shard, times, read),
            ShardEvent::EndOptionalWaits(timeouts) => {
                output.reads = sequencer.take_reads(|read| read.has_waited_enough(timeouts))
            }
            ShardEvent::Timeouts(times, timeouts) => {
                sequencer.renew(
                    shard.progress_us,
                    timeouts,
                    &mut |waiter, deadline, progress_us| {
                        io.renew(waiter, deadline, progress_us, times.mono_us)
                    },
                );
                sequencer.tick(shard, times, timeouts);
                let (counts, counters) = (sequencer.locks.take_counts(), io.counters());
                counters.holds += counts.begun;
                counters.holds_timed_out += counts.timed_out;
                counters.requests_parked += counts.waited;
            }
            ShardEvent::Interrupted(cause) => sequencer.interrupt(cause),
            // This model releases no requests of its own.
            ShardEvent::Answered(..) => {}
            ShardEvent::HandOver(to) => sequencer.hand_over_watches(io, shard, to),
            ShardEvent::Inherited { index, parts, now_us } => {
                let intact = parts
                    .iter()
                    .filter_map(Opaque::get::<Vec<IntactWatch>>)
                    .flatten()
                    .cloned();
                sequencer.inherit_watches(shard, (index, intact.collect()), now_us);
            }
            ShardEvent::Move {
                moved,
                request,
                is_out_of_space,
            } => {
                let rows_max = (!is_out_of_space).then_some(io.options().work_rows_max);
                output = self.moving.request(database_of(moved), request, rows_max);
            }
        }
        self.sequencer.output.pass_on(io, &mut output);
        output
    }

    fn work(
        &mut self,
        io: &mut dyn Io,
        shard: &ShardState<'_>,
        times: Times,
        occasion: Occasion,
    ) -> Result<ShardOutput, EngineError> {
        let (sequencer, mut output) = (&mut self.sequencer, ShardOutput::default());
        match occasion {
            Occasion::BeforeRelease => sequencer.begin_release(io, shard)?,
            Occasion::EndOfTurn if sequencer.has_blocked() => {
                sequencer.wake(io, shard, times)?;
                output.wants_turn = sequencer.follow_ready_keys(shard);
            }
            Occasion::EndOfTurn => {}
            Occasion::Applied | Occasion::JobEnded => {
                let is_applied = matches!(occasion, Occasion::Applied);
                if is_applied {
                    sequencer.adopt_watches(shard, times.mono_us);
                }
                // T8: sweeps that have fallen behind do not wait for the next tick.
                if shard.takes_requests() && (!is_applied || self.has_sweep_backlog()) {
                    output.writes = self.further_sweeps(io, shard, times.wall_ms)?;
                }
                if shard.takes_requests() && self.indexing.is_filling() {
                    output.writes.extend(self.indexing.next_step(io, shard)?);
                }
            }
            Occasion::Tick(tick) => output.writes = self.sweeps(io, shard, tick)?,
        }
        self.sequencer.output.pass_on(io, &mut output);
        Ok(output)
    }

    fn release(
        &mut self,
        _: &mut dyn Io,
        shard: &ShardState<'_>,
        may_split: bool,
        output: &mut ShardOutput,
    ) -> Option<Released> {
        let released = self.sequencer.release(shard, may_split);
        output.answers.append(&mut self.sequencer.output.answers);
        released
    }

    fn pending(&self, term: Term) -> Pending {
        Pending {
            may_release: self.sequencer.may_release(),
            may_have_locks: !self.sequencer.locks.is_open(term),
            has_blocked: self.sequencer.has_blocked(),
            awaits_entries: self.sequencer.has_inheritance()
                || self.has_sweep_backlog()
                || self.indexing.is_filling(),
        }
    }

    fn condition(&self, shard: &ShardState<'_>) -> Condition {
        let (sequencer, copied) = (
            &self.sequencer,
            self.moving.current.filter(|current| current.is_copied),
        );
        Condition {
            is_busy: !sequencer.is_idle(),
            runs_script: sequencer.queue.awaits_thread(),
            // Any read may be a WATCH.
            hands_over: sequencer.has_watches() || !shard.raft.reads().is_empty(),
            copied: copied.map(|current| Unsplittable::Database(current.database)),
            lock_ticks: sequencer
                .locks
                .held(shard.descriptor)
                .map_or(0, |(_, ticks)| ticks),
            garbage_ticks: self.sweep_backlog_ticks(),
        }
    }

    fn held(&self, shard: &ShardState<'_>, timeouts: Timeouts) -> Held {
        self.sequencer.held(shard.progress_us, timeouts)
    }

    fn backlogs(&self) -> Vec<Backlog> {
        self.sequencer.backlogs()
    }

    fn next_work_ms(&self, shard: &ShardState<'_>) -> Option<u64> {
        self.next_sweep_ms(shard)
    }

    fn inheritance(&self, shard: &ShardState<'_>, span: &Span) -> Option<Opaque> {
        Some(Opaque::new(self.sequencer.intact_watches(shard, span)))
    }
}
