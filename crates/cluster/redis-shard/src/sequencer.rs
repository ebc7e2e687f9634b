//! Concurrency control at the leader of a Redis shard: which requests must wait, and for what.
//!
//! Most requests are proposed or served as they come, and never enter the [`Sequencer`]. It intercepts those that would
//! break the isolation of something under way, and releases them in order:
//!
//! ```text
//! push --> lock queue ----------> reservations -----------> main queue --------------> release
//!          its key is locked by   a woken client's pop      behind a running script,
//!          a cross-shard batch    follows earlier pops      or until a WATCH is decided
//!          (rules C)              (rules W)                 (rules X, V)
//! ```
//!
//! A *batch* is a set of cross-shard transactions that commit together. A *round* is a set of scripts that run together on
//! another thread, and whose effects are then proposed. A request skips the stages that do not concern it. At the head of
//! the main queue it may still have to let blocked clients go first (see `blocking::yielding`).
//!
//! The sequencer also keeps the clients that are blocked on keys
//! (BLPOP and others), and the tables by which WATCH and optimistic reads are validated. All of this is in memory and
//! valid for one term. Nothing that waits here is in the log, so it can always be sent elsewhere: see [`Interruption`].
//!
//! The methods for each subject are in `participant::gate` (locks), `scripts::scheduling` (scripts), `blocking::waking` (blocked clients) and
//! `watches::table` and `watches::handover` (WATCH).
//!
//! Codes such as O4 name rules in `docs/internals/rules.md`.

use quorate_model_redis::cross_shard::locks::may_use_undeclared_keys;
use quorate_model_redis::scripts::scripted;
use quorate_model_redis::watches::Watches;
use quorate_model_redis::{EntryTime, key_of_query, slots_of_query};
use quorate_proto::{Answer, Delay, IntactWatch, LockSlots, Op, Outcome, Query};
use quorate_raft::{Index, Term};
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{
    Backlog, Held, Interception, Interruption, Io, PendingRead, QueuedWrite, Renew, ShardOutput, ShardState,
    Timeouts, Waiter, Waiting,
};
use quorate_store::{Descriptor, Times};

use crate::blocking::waits::Waits;
use crate::blocking::yield_queue::YieldQueue;
use crate::participant::locks::SlotLocks;
use crate::participant::optimistic_reads::OptimisticReads;
use crate::participant::written_slots::WrittenSlots;
use crate::reads::written_keys::WrittenKeys;
use crate::scripts::function_leases::FunctionLeases;
use crate::scripts::gathered_rest::{Leftovers, steps_of};
use crate::scripts::overlay::Overlay;
use crate::scripts::queue::Queue;
use crate::scripts::read_only::ScriptReads;

#[derive(Default)]
pub(crate) struct Sequencer {
    /// The locks of cross-shard batches, and the lock queue.
    pub(crate) locks: SlotLocks,
    /// The main queue.
    pub(crate) queue: Queue,
    pub(crate) leftovers: Leftovers,
    /// The rows that unapplied entries will write, which the last round of scripts has left for the next.
    pub(crate) overlay: Option<Overlay>,
    /// No round begins until this index is applied, because the entries up to it cannot be executed in advance.
    pub(crate) rounds_await: Index,
    pub(crate) script_reads: ScriptReads,
    pub(crate) function_leases: FunctionLeases,
    /// The blocked clients, and the reservations of those that were woken.
    pub(crate) waits: Waits,
    /// The requests that are set aside until blocked clients are served.
    pub(crate) yielding: YieldQueue,
    pub(crate) optimistic_reads: OptimisticReads,
    pub(crate) watches: Watches,
    /// The term in which this replica led when `watches` was last used. `None` if it did not lead.
    pub(crate) watches_term: Option<Term>,
    /// Another leader's watches and the index at which they are intact, until the replica has applied that.
    pub(crate) inheritance: Option<(Index, Vec<IntactWatch>)>,
    /// Since when the replica has had watches without leading.
    pub(crate) watches_unused_since_us: Option<u64>,
    /// The keys of the writes in the Raft log, with their indexes.
    pub(crate) logged: WrittenKeys,
    /// The same by slot, for the locks of batches (C2).
    pub(crate) logged_slots: WrittenSlots,
    /// `shard` passes this to the store after each call that may end a request.
    pub(crate) output: Output,
}

/// The requests that have ended in the sequencer.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) answers: Vec<(Waiter, Outcome)>,
    /// Panics that were contained during the dry run of a blocking command (O4).
    pub(crate) panics: Vec<EngineError>,
}

impl Output {
    /// Hands everything to the store.
    pub(crate) fn pass_on(&mut self, io: &mut dyn Io, output: &mut ShardOutput) {
        self.panics.drain(..).for_each(|panic| io.note_panic(panic));
        output.answers.append(&mut self.answers);
    }

    pub(crate) fn answer(&mut self, waiter: Waiter, answer: Answer) {
        self.answers.push((waiter, Outcome::Done(answer)));
    }

    pub(crate) fn interrupt(&mut self, requests: impl IntoIterator<Item = Waiting>, cause: Interruption) {
        self.answers
            .extend(requests.into_iter().map(|request| request.interrupt(cause)));
    }
}

impl Sequencer {
    /// Whether a write must go to [`Sequencer::push`], and not straight into the log.
    #[inline(always)]
    pub(crate) fn intercepts_write(&self, term: Term, op: &Op) -> bool {
        !self.locks.is_open(term)
            || matches!(
                op,
                Op::Stage(_) | Op::Prepare(_) | Op::Finish(_) | Op::Merge(_) | Op::Split(_)
            )
            || !self.waits.reservations.is_empty()
            || self.queue.is_busy()
            || scripted(op).is_some()
            || !op.watched().is_empty()
            || self.may_yield() && self.write_may_yield(op)
    }

    /// Whether a read must go to [`Sequencer::push`], or only had better (R8).
    #[inline(always)]
    pub(crate) fn interception(
        &mut self,
        shard: &ShardState<'_>,
        query: &Query,
        in_order: bool,
    ) -> Interception {
        if self.may_intercept_read(shard.raft.term(), query, in_order)
            && self.intercepts_read(shard, query, in_order)
        {
            Interception::Required
        } else if self.has_queued_write(query) {
            Interception::Optional
        } else {
            Interception::No
        }
    }

    /// A quick test that spares most reads the call of [`Sequencer::intercepts_read`].
    #[inline]
    pub(crate) fn may_intercept_read(&self, term: Term, query: &Query, in_order: bool) -> bool {
        in_order && !self.queue.is_empty()
            || !self.locks.is_open(term)
            || matches!(query, Query::LockSlots(_) | Query::ReadIndex)
            || self.may_yield()
    }

    /// Whether a read must go to [`Sequencer::push`]. `in_order` says that it must not overtake earlier requests.
    #[cold]
    pub(crate) fn intercepts_read(&mut self, shard: &ShardState<'_>, query: &Query, in_order: bool) -> bool {
        if matches!(query, Query::LockSlots(_)) {
            self.logged_slots.begin(shard.last_taken());
        }
        self.locks_intercept_read(shard, query, in_order)
            || in_order && !self.queue.is_empty()
            || self.may_yield() && self.read_may_yield(query, in_order)
    }

    /// A write goes into the log at the next index. Until it is applied, reads of its keys wait for it (R8), and their
    /// watches are in doubt (V2).
    #[inline]
    pub(crate) fn proposed(&mut self, shard: &ShardState<'_>, op: &Op) {
        let index = shard.last_taken().next();
        self.logged.add_write(op, index.0, shard.applied.index.0);
        self.logged_slots.add(op, index);
        // These write what an overlay cannot hold: key statistics, or the shard's descriptor.
        if matches!(op, Op::CountKeys | Op::Flush | Op::Merge(_) | Op::Split(_)) {
            self.rounds_await = index;
            if matches!(op, Op::Split(_)) {
                self.queue.awaited_split = Some(index);
            }
        }
        if !self.watches.is_empty() {
            self.watches.proposed(op, index.0);
        }
        if !self.waits.is_empty() {
            self.waits.proposed(op, index);
        }
    }

    /// Like [`Sequencer::proposed`], for a plain SET that goes into the log at `index`.
    #[inline(always)]
    pub(crate) fn blind_write_proposed(&mut self, slot: u16, key: &[u8], index: Index, applied: Index) {
        self.logged.add(key, index.0, applied.0);
        self.logged_slots.add_slot(slot, index);
        if !self.watches.is_empty() {
            self.watches.doubt(key, index.0);
        }
        if !self.waits.awaited.is_empty() {
            self.waits.key_proposed(key, index);
        }
    }

    /// R8: the index of the last unapplied entry that writes a key of this read.
    #[inline]
    pub(crate) fn logged_write(&self, query: &Query, applied: Index) -> Option<Index> {
        self.logged.last_write(query, applied.0).map(Index)
    }

    /// C2: the index of the last entry that may write a slot of this lock. `None` if that may be any entry.
    pub(crate) fn logged_write_of_slots(&self, lock: &LockSlots, descriptor: &Descriptor) -> Option<Index> {
        self.logged_slots.last_write(lock, descriptor)
    }

    /// C15: whether a read would combine a key from before a batch that has locked it with a later write to another one:
    /// in its own answer, or with that of the read before it.
    #[inline]
    pub(crate) fn would_tear(&self, read: &PendingRead, applied: Index) -> bool {
        let Some(granted_at) = self.locks.ahead_of(&read.query, applied) else {
            return false;
        };
        let has_several_keys = matches!(&read.query, Query::Run(run)
            if run.keys.len() + run.watched.len() > 1 || may_use_undeclared_keys(run));
        // The read before it may have been of any slot.
        read.in_order && key_of_query(&read.query).is_some() && applied > granted_at
            || has_several_keys && {
                let written = self.logged_slots.last_write_of(slots_of_query(&read.query));
                written.is_none_or(|written| written > granted_at)
            }
    }

    /// R8: whether a write to a key of this read waits in the main queue.
    #[inline]
    pub(crate) fn has_queued_write(&self, query: &Query) -> bool {
        self.queue.writes_key_of(query)
    }

    /// Takes the chosen reads out of the main queue.
    pub(crate) fn take_reads(&mut self, which: impl Fn(&PendingRead) -> bool) -> Vec<PendingRead> {
        self.queue.take_reads(which)
    }

    /// Whether [`Sequencer::release`] may have something.
    #[inline]
    pub(crate) fn may_release(&self) -> bool {
        !self.queue.is_empty() || !self.waits.reservations.is_empty() || !self.yielding.is_empty()
    }

    /// Whether it has nothing that needs ticks, so that the shard may hibernate (Z1).
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && !self.has_blocked() && self.watches.is_empty()
    }

    /// Whether a command is that of a blocked client which has been woken. Its random seed identifies it.
    pub(crate) fn has_woken(&self, seed: u64) -> bool {
        self.waits.is_woken(seed)
    }

    /// When the main queue last made progress, if the log did at `log_us`. A script that runs has a time limit of its own.
    pub(crate) fn queue_progress_us(&self, log_us: u64, timeouts: Timeouts) -> u64 {
        match self.queue.awaits_thread() {
            true => log_us.max(timeouts.running_us),
            false => log_us,
        }
    }

    /// The estimated cost of the writes that wait here, for admission control. Those in the main queue count against the
    /// whole shard, and those that wait for a lock or a blocked client only against their own client (A8).
    pub(crate) fn held(&self, log_us: u64, timeouts: Timeouts) -> Held {
        let mut held = Held::default();
        let running = self.queue.running.iter().flat_map(|round| &round.writes);
        for queued in running.chain(&self.queue.writes) {
            held.add_ahead(queued.write.cost);
        }
        let locks_us = self
            .locks
            .progress_us(self.queue_progress_us(log_us, timeouts), timeouts);
        for request in self.locks.parked().chain(&self.yielding.requests) {
            if let Waiting::Write(QueuedWrite { write, .. }) = request {
                held.add_aside(write.client, write.cost, locks_us);
            }
        }
        held
    }

    /// The writes that wait for a script, with the running one, whose client is the cause. Pipelined commands that were
    /// gathered into one request count singly, because the rest of a connection's backlog stays in that connection. Empty
    /// if a script holds up nobody.
    pub(crate) fn backlogs(&self) -> Vec<Backlog> {
        let Some(round) = &self.queue.running else {
            return Vec::new();
        };
        let backlog_of = |queued: &QueuedWrite| {
            let client = queued.write.client?;
            Some(Backlog {
                client,
                requests: steps_of(queued).max(1) as u64,
                rows: queued.write.cost.rows(),
                since_us: self.leftovers.since_us(client).unwrap_or(queued.since_us),
            })
        };
        let backlogs = Vec::from_iter(
            round
                .writes
                .iter()
                .chain(&self.queue.writes)
                .filter_map(backlog_of),
        );
        match backlogs[..] {
            [Backlog { requests: 1, .. }] => Vec::new(),
            _ => backlogs,
        }
    }

    /// Called at each tick, with the time at which the log last made progress. Blocked clients and their pops wait for a
    /// bounded time, and need no renewal.
    pub(crate) fn renew(&mut self, log_us: u64, timeouts: Timeouts, renew: &mut Renew<'_>) {
        let queue_us = self.queue_progress_us(log_us, timeouts);
        let locks_us = self.locks.progress_us(queue_us, timeouts);
        let running = self.queue.running.iter_mut().flat_map(|round| &mut round.writes);
        for QueuedWrite { write, .. } in running.chain(&mut self.queue.writes) {
            renew(&write.waiter, &mut write.deadline, queue_us);
        }
        for (_, read) in &mut self.queue.reads {
            renew(&read.waiter, &mut read.deadline, queue_us);
            self.locks.follow_deadline(read);
        }
        for request in self.locks.parked_mut().chain(&mut self.yielding.requests) {
            let (waiter, deadline) = request.wait_mut();
            renew(waiter, deadline, locks_us);
        }
    }

    /// Ends the locks, reservations and requests whose time is over.
    pub(crate) fn tick(&mut self, shard: &ShardState<'_>, times: Times, timeouts: Timeouts) {
        self.tick_locks(shard, timeouts);
        self.optimistic_reads.tick();
        self.leftovers.tick(times.mono_us);
        self.expire_unused_watches(shard, times.mono_us);
        self.drop_applied_overlay(shard.applied.index);
        self.script_reads.forget_ended();
        self.function_leases.follow_term(shard, times.mono_us);
        let cause = match self.queue.running {
            Some(_) => Interruption::Delayed(Delay::Script),
            None => Interruption::Timeout(None),
        };
        let queued = self.queue.take_expired(timeouts);
        self.output.interrupt(queued, cause);
        let mut expired = Vec::from_iter(self.waits.reservations.take_expired(timeouts).map(Waiting::Write));
        expired.extend(self.tick_yielding(timeouts));
        for waiter in self.waits.tick(times) {
            self.output.answer(waiter, Answer::Nil);
        }
        expired.extend(self.waits.take_expired(timeouts).map(Waiting::Read));
        self.output.interrupt(expired, Interruption::Timeout(None));
    }

    /// Ends the waits that `cause` makes pointless: after a split those of blocked clients, and otherwise all.
    pub(crate) fn interrupt(&mut self, cause: Interruption) {
        let output = &mut self.output;
        if cause != Interruption::Split {
            output.interrupt(self.yielding.take_all(), cause);
            output.interrupt(self.queue.take_all(), cause);
            output.interrupt(self.waits.reservations.take_all().map(Waiting::Write), cause);
            output.interrupt(self.locks.take_all(), cause);
            // Another leader may replace the entries, and put others at their indexes.
            self.logged = WrittenKeys::default();
            self.logged_slots = WrittenSlots::default();
            (self.overlay, self.rounds_await) = (None, Index(0));
        }
        output.interrupt(self.waits.take_all().map(Waiting::Read), cause);
        self.retry_yielding();
    }

    pub(crate) fn free_buffers(&mut self, applied: Index) {
        self.queue.free_buffers();
        self.drop_applied_overlay(applied);
        self.logged.free_buffers(applied.0);
    }
}

/// The times of an entry that is proposed now.
pub(crate) fn next_time(shard: &ShardState<'_>, times: Times) -> EntryTime {
    EntryTime {
        shard_ms: times.wall_ms.max(shard.stamp_ms).max(shard.applied.stamp_ms),
        wall_ms: Some(times.wall_ms),
    }
}
