//! Puts requests into a replica's queue, and sends back those that will not have their turn (rules X).

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use quorate_model_redis as kv;
use quorate_model_redis::scripts::scripted;
use quorate_proto::{Answer, Op};
use quorate_raft::{Index, Term};

use super::Redis;
use super::queue::Queue;
use crate::model::context::ShardState;
use crate::model::verdicts::Returned;
use crate::pending::deadlines::Deadlines;
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::time::Times;

impl Redis {
    /// Whether a write has a script or a watch, whether such writes are before it, or whether it may be a pop that comes too early.
    /// Or whether it may concern a batch over shards, or is a split.
    #[inline]
    pub(crate) fn holds_back(&self, term: Term, op: &Op) -> bool {
        !self.holds.is_open(term)
            || matches!(op, Op::Prepare(_) | Op::Finish(_) | Op::Split(_))
            || !self.waits.promises.is_empty()
            || self.queue.is_busy()
            || scripted(op).is_some()
            || !op.watched().is_empty()
    }

    #[inline]
    pub(crate) fn holds_any(&self) -> bool {
        self.queue.holds_any()
    }

    #[inline]
    pub(crate) fn may_release(&self) -> bool {
        self.queue.holds_any() || !self.waits.promises.is_empty()
    }

    /// Puts the pops whose turn has come into the queue.
    pub(crate) fn queue_due_pops(&mut self) {
        for pop in self.waits.promises.take_due() {
            self.queue_pop(pop);
        }
    }

    /// Makes the deadlines of a write absolute. The watches of its keys are in doubt until it is applied (V2).
    #[inline]
    pub(crate) fn propose(&mut self, shard: &ShardState<'_>, op: Op, now_ms: u64) -> Op {
        let op = kv::resolve(op, now_ms);
        if !self.watches.is_empty() {
            self.watches.proposed(&op, shard.last_taken().next().0);
        }
        op
    }

    #[inline]
    pub(crate) fn set_proposed(&mut self, key: &[u8], index: Index) {
        if !self.watches.is_empty() {
            self.watches.doubt(key, index.0);
        }
    }

    /// Sends back all that is held, because this replica no longer leads. None of it was proposed.
    pub(crate) fn return_held(&mut self) -> Vec<Returned> {
        let Queue {
            running,
            writes,
            reads,
            ..
        } = std::mem::take(&mut self.queue);
        let running = running.into_iter().flat_map(|round| {
            round.is_killed.store(true, Ordering::Relaxed);
            round.writes
        });
        let writes = running.chain(writes).chain(self.waits.promises.take_all());
        let reads = reads.into_iter().map(|(_, read)| Returned::Read(read));
        writes
            .map(|queued| Returned::Write(queued.write))
            .chain(reads)
            .chain(self.holds.give_up())
            .collect()
    }

    /// Sends back what will not be proposed before its deadline. It is early, so that a store which has forwarded a write
    /// still hears that it was not applied. Waits whose time is over get nothing.
    pub(crate) fn return_late(
        &mut self,
        shard: &ShardState<'_>,
        deadlines: &Deadlines,
        times: Times,
        tick_us: u64,
    ) -> Vec<Returned> {
        let mut returned = Vec::new();
        let soon_us = times.mono_us + 2 * tick_us;
        self.tick_holds(shard, deadlines, times, soon_us);
        self.looks.tick();
        let is_late = |queued: &QueuedWrite| deadlines.is_late(queued.write.deadline_us, soon_us);
        for pop in self.waits.promises.take_late(is_late) {
            self.queue_pop(pop);
        }
        if let Some(round) = &mut self.queue.running
            && let Some(first) = round.writes.iter().position(is_late)
        {
            // The effects of those behind it would count on it, so they run again.
            for queued in round.writes.drain(first..).rev() {
                self.queue.writes.push_front(queued);
            }
            if let Some(round) = self.queue.running.take_if(|round| round.writes.is_empty()) {
                round.is_killed.store(true, Ordering::Relaxed);
            }
        }
        if self.queue.writes.iter().any(is_late) {
            let (late, kept): (VecDeque<_>, _) = std::mem::take(&mut self.queue.writes)
                .into_iter()
                .partition(is_late);
            // The reads must go on waiting for every write that is left.
            self.queue
                .reads
                .iter_mut()
                .for_each(|(after, _)| *after = self.queue.came);
            self.queue.writes = kept;
            returned.extend(late.into_iter().map(|queued| Returned::LateWrite(queued.write)));
        }
        let is_late = |read: &mut (u64, PendingRead)| deadlines.is_late(read.1.deadline_us, times.mono_us);
        let mut reads = Vec::from(std::mem::take(&mut self.queue.reads));
        returned.extend(
            reads
                .extract_if(.., is_late)
                .map(|(_, read)| Returned::Read(read)),
        );
        self.queue.reads = reads.into();
        let over = self.waits.tick(times).into_iter();
        returned.extend(over.map(|waiter| Returned::Answered(waiter, Answer::Nil)));
        returned
    }
}
