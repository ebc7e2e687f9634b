//! Orders multi-step changes on disk, so that a crash at any point leaves a state that the store can recover from.
//!
//! The storage engine and the Raft log become durable independently and asynchronously, and no write spans both. If a
//! change took its steps without waiting, a crash could undo the first and keep the second: for example, reset the log
//! to a snapshot that the engine has lost.
//!
//! So each later step is queued here as a [`Next`], under the engine batch or log write that must be durable first.
//! When the driver (the server or the simulator) reports that, `Store::take_step` runs the step. The queue is only in
//! memory; after a crash `store::open` works out the remaining steps from what it finds on disk.
//!
//! | sequence | steps |
//! | --- | --- |
//! | a replica is created (P4) | its descriptor in the engine, [`Next::WriteFirstRecords`] to the log, [`Next::FinishCreation`] |
//! | a snapshot is installed (P5) | the new state in the engine, [`Next::ResetLog`], then the leader is told |
//! | a replica is removed (M4) | the tombstone in the engine, [`Next::Erase`]: first the data, then the log |
//! | a damaged replica is rebuilt (P3) | a mark in the engine, [`Next::StartLogOver`], [`Next::Follow`], and at last [`Next::Trust`] |
//! | a shard continues without its majority | the new configuration and a mark in the engine, [`Next::LeadAlone`] |
//! | data is dropped | a batch after which nothing refers to it, [`Next::Drop`] |
//! | the cluster switches its version | a record of that in the engine, [`Next::UseVersion`] |
//! | the users change | their copy in the engine, [`Next::TellOfUsers`] |
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_member::LogToken;
use quorate_raft::{ReplicaId, Term};
use quorate_storage::ShardId;
use quorate_storage::engine::BatchSeq;

use crate::model::garbage::Garbage;

/// An apply job that has run for this many ticks causes a flush.
const SLOW_JOB_TICKS: u64 = 2;
/// The least time between two such flushes. Each adds a run to the engine, which makes the next jobs slower still.
const JOB_FLUSH_PAUSE_TICKS: u64 = 40;

/// A step that waits for durability. It is skipped if it names a replica that is gone by then, except for `Erase`.
#[derive(Clone, Debug)]
pub(crate) enum Next {
    /// The replica begins to take part, and its first records go to the log.
    WriteFirstRecords(ReplicaId),
    /// The log has the first records, so clear the descriptor's `is_new` flag.
    FinishCreation(ReplicaId),
    /// Reset the log to the position of the snapshot in the engine.
    ResetLog(ReplicaId),
    /// Restart the log after the engine's applied index, in a term above all those in which data may have been lost.
    StartLogOver(ReplicaId, Term),
    /// The new log exists, so the replica follows leaders, without a vote.
    Follow(ReplicaId, Term),
    /// The replica has caught up with everything that it may have lost, and may vote again.
    Trust(ReplicaId),
    /// The replica is its shard's only member, so let it elect itself.
    LeadAlone(ReplicaId),
    /// Erase the data and the log of a removed replica.
    Erase(ReplicaId, Vec<Garbage>),
    /// Remove data that nothing refers to.
    Drop(Vec<Garbage>),
    /// The store may write what this version of the cluster introduced.
    UseVersion(u16),
    /// Tell the other stores that this edition of the users is durable here.
    TellOfUsers(quorate_proto::Edition),
}

/// How far the engine is durable, and the steps that wait for it or for the log.
#[derive(Debug, Default)]
pub(crate) struct Durability {
    batch: BatchSeq,
    requested: BatchSeq,
    /// Durability was requested for another reason than a step: to free memory or log space.
    is_wanted: bool,
    /// The tick at which a slow job last caused a flush.
    job_flush_tick: Option<u64>,
    /// Sorted by batch.
    after_batch: VecDeque<(BatchSeq, ShardId, Next)>,
    /// In the order of the log's writes.
    after_log: Vec<(LogToken, ShardId, Next)>,
}

impl Durability {
    /// Whether the engine has made a batch durable.
    pub(crate) fn has(&self, batch: BatchSeq) -> bool {
        batch <= self.batch
    }

    /// Queues `next` until `batch` is durable. The engine is asked to flush at the end of the current input.
    pub(crate) fn after_batch(&mut self, batch: BatchSeq, shard: ShardId, next: Next) {
        let at = self.after_batch.partition_point(|(other, ..)| *other <= batch);
        self.after_batch.insert(at, (batch, shard, next));
    }

    /// Queues `next` until the log write `token` is durable.
    pub(crate) fn after_log(&mut self, token: LogToken, shard: ShardId, next: Next) {
        self.after_log.push((token, shard, next));
    }

    /// Requests that the engine becomes durable although no step waits for it.
    pub(crate) fn request(&mut self) {
        self.is_wanted = true;
    }

    /// Requests a flush if the apply job that began at `since_tick` is slow. That gives writes a new memtable. In the one
    /// that the job reads they would wait for its locks, which it keeps even while its thread is descheduled.
    pub(crate) fn note_running_job(&mut self, since_tick: u64, now_tick: u64) {
        let is_due = |last| last <= since_tick && now_tick >= last + JOB_FLUSH_PAUSE_TICKS;
        if now_tick >= since_tick + SLOW_JOB_TICKS && self.job_flush_tick.is_none_or(is_due) {
            self.job_flush_tick = Some(now_tick);
            self.request();
        }
    }

    /// Whether anything waits for the engine.
    pub(crate) fn is_wanted(&self) -> bool {
        self.is_wanted || !self.after_batch.is_empty()
    }

    /// The batch up to which the engine is to become durable now, if any. `last` is its newest batch. There is one
    /// request at a time.
    pub(crate) fn next_request(&mut self, last: BatchSeq) -> Option<BatchSeq> {
        let is_wanted = self.is_wanted();
        self.is_wanted = false;
        if !is_wanted || self.is_requested() || last <= self.batch {
            return None;
        }
        self.requested = last;
        Some(last)
    }

    /// Whether a request is under way.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested > self.batch
    }

    /// Records that the engine is durable up to `batch`. Returns whether that is progress.
    pub(crate) fn engine_reached(&mut self, batch: BatchSeq) -> bool {
        let is_news = batch > self.batch;
        self.batch = self.batch.max(batch);
        is_news
    }

    /// Whether nothing waits for the engine.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.after_batch.is_empty() && !self.is_wanted()
    }

    /// Whether any step waits for the log.
    #[inline]
    pub(crate) fn awaits_log(&self) -> bool {
        !self.after_log.is_empty()
    }

    /// The next step whose batch is durable.
    #[inline]
    pub(crate) fn next_after_batch(&mut self) -> Option<(ShardId, Next)> {
        let (batch, ..) = self.after_batch.front()?;
        if *batch > self.batch {
            return None;
        }
        self.after_batch.pop_front().map(|(_, shard, next)| (shard, next))
    }

    /// Takes out the steps that waited for log writes up to `token`: those of one shard, or of all.
    pub(crate) fn log_reached(&mut self, token: LogToken, of: Option<ShardId>) -> Vec<(ShardId, Next)> {
        let is_due = |waiting: &mut (LogToken, ShardId, Next)| {
            waiting.0 <= token && of.is_none_or(|shard| shard == waiting.1)
        };
        let due = self.after_log.extract_if(.., is_due);
        due.map(|(_, shard, next)| (shard, next)).collect()
    }

    /// The log write that a new replica of this shard waits for.
    pub(crate) fn first_records_in(&self, shard: ShardId) -> Option<LogToken> {
        let mut waiting = self.after_log.iter();
        let step = waiting.find(|(_, of, next)| *of == shard && matches!(next, Next::FinishCreation(_)));
        step.map(|(token, ..)| *token)
    }

    /// Whether the data of a removed replica of this shard is still to be erased.
    pub(crate) fn is_erasing(&self, shard: ShardId) -> bool {
        let mut waiting = self.after_batch.iter();
        waiting.any(|(_, of, next)| *of == shard && matches!(next, Next::Erase(..)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ticks, of the first 100, at which consecutive jobs of this length request a flush.
    fn flushes(job_ticks: u64) -> Vec<u64> {
        let mut durability = Durability::default();
        let is_flush = |tick: &u64| {
            durability.note_running_job(tick - tick % job_ticks, *tick);
            std::mem::take(&mut durability.is_wanted)
        };
        (0..100).filter(is_flush).collect()
    }

    #[test]
    fn a_slow_job_causes_one_flush_and_a_series_of_them_few() {
        assert!(flushes(2).is_empty());
        assert_eq!(flushes(100), [2]);
        assert_eq!(flushes(4), [2, 42, 82]);
    }
}
