//! The *main queue* of a shard's leader: the Lua scripts that run or are next, and the requests that wait behind them (rules
//! X).
//!
//! Waiting scripts run together on another thread, as a *round*. A script must see the state after all log entries before
//! its own, so nothing is proposed between the beginning of its round and its entry. A transaction with a WATCH waits here
//! too, until its watches can be checked (V2).
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_proto::Query;
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;
use quorate_store::Times;
use quorate_store::redis_hooks::{PendingRead, QueuedWrite, Searcher, Timeouts, Waiting};

use crate::pubsub::audience::Audience;
use crate::pubsub::receivers::Receivers;
use crate::reads::written_keys::WrittenKeys;

/// The round of scripts that the driver (the server or the simulator) is running.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) number: u64,
    /// The end of the log when the round began.
    pub(crate) log_end: (Term, Index),
    pub(crate) began: Times,
    pub(crate) is_killed: Arc<AtomicBool>,
    pub(crate) writes: Vec<QueuedWrite>,
    /// For each write, the verdicts on its watches with which the round runs it. The write keeps its marks, since it may
    /// have to run again.
    pub(crate) verdicts: Vec<Vec<(Bytes, u128)>>,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) running: Option<Running>,
    /// The writes that wait after those of the running round, in order.
    pub(crate) writes: VecDeque<QueuedWrite>,
    /// Reads, each with the number of writes that must have left the queue before it. No later write of a read's connection
    /// is under way, so it holds up none.
    pub(crate) reads: VecDeque<(u64, PendingRead)>,
    /// The number of writes that have ever entered the queue.
    pub(crate) came: u64,
    /// The index of an unapplied split. All writes wait for it (O8, I8).
    pub(crate) awaited_split: Option<Index>,
    pub(crate) receivers: Receivers,
    /// The keys of the queued writes. A write's position is the value of `came` after it has entered.
    written: WrittenKeys,
}

impl Queue {
    /// Whether a new write must queue after others.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        !self.writes.is_empty() || self.running.is_some() || self.awaited_split.is_some()
    }

    /// Whether the queue waits for work on another thread, which takes a bounded time.
    pub(crate) fn awaits_thread(&self) -> bool {
        self.running.is_some() || self.writes.front().is_some_and(|first| first.is_incomplete)
    }

    /// Completes the first writes, or begins the next job for them.
    pub(crate) fn count_receivers(
        &mut self,
        searcher: &mut dyn Searcher,
        shard: ShardId,
        audience: &Audience,
    ) {
        let start = self.came - self.writes.len() as u64;
        (self.receivers).count(searcher, (shard, audience), (start, &mut self.writes));
    }

    /// Whether no request waits and no round runs.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_busy() && self.reads.is_empty()
    }

    pub(crate) fn push(&mut self, request: Waiting) {
        match request {
            Waiting::Read(read) => self.reads.push_back((self.came, read)),
            Waiting::Write(write) => {
                self.written.add_write(&write.op, self.came + 1, self.left());
                self.writes.push_back(write);
                self.came += 1;
            }
        }
    }

    /// Puts requests that have left the queue back at its head, behind the running round.
    pub(crate) fn put_back(&mut self, requests: Vec<Waiting>) {
        let mut position = self.came - self.writes.len() as u64;
        if requests
            .iter()
            .any(|request| matches!(request, Waiting::Write(_)))
        {
            self.reads
                .iter_mut()
                .for_each(|(after, _)| *after = position.max(*after));
        }
        for request in requests.into_iter().rev() {
            match request {
                Waiting::Read(read) => self.reads.push_front((position, read)),
                Waiting::Write(write) => {
                    self.writes.push_front(write);
                    position -= 1;
                }
            }
        }
    }

    /// The number of writes that have left the queue.
    fn left(&self) -> u64 {
        let queued = self.writes.len() + self.running.as_ref().map_or(0, |round| round.writes.len());
        self.came - queued as u64
    }

    /// Whether a queued write names a key of this read.
    #[inline]
    pub(crate) fn writes_key_of(&self, query: &Query) -> bool {
        self.is_busy() && self.written.last_write(query, self.left()).is_some()
    }

    /// Takes out the chosen reads, wherever they are in the queue.
    pub(crate) fn take_reads(&mut self, which: impl Fn(&PendingRead) -> bool) -> Vec<PendingRead> {
        let taken = extract(&mut self.reads, |(_, read)| which(read));
        taken.into_iter().map(|(_, read)| read).collect()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.writes.shrink_to_fit();
        self.reads.shrink_to_fit();
        self.written.free_buffers(self.left());
    }

    /// Takes out the requests that have timed out, also from the running round.
    pub(crate) fn take_expired(&mut self, timeouts: Timeouts) -> Vec<Waiting> {
        let has_expired = |queued: &QueuedWrite| queued.has_expired(timeouts);
        if let Some(round) = &mut self.running
            && let Some(first) = round.writes.iter().position(has_expired)
        {
            // The later writes may depend on the expired one's effects, so they run again.
            for queued in round.writes.drain(first..).rev() {
                self.writes.push_front(queued);
            }
            if let Some(round) = self.running.take_if(|round| round.writes.is_empty()) {
                round.is_killed.store(true, Ordering::Relaxed);
            }
        }
        let writes = extract(&mut self.writes, has_expired);
        if !writes.is_empty() {
            // The count of writes that have left is off now, so the reads wait for every write that remains.
            self.reads.iter_mut().for_each(|(after, _)| *after = self.came);
        }
        let reads = extract(&mut self.reads, |(_, read)| read.has_expired(timeouts));
        in_order(writes, reads).collect()
    }

    /// Takes out all requests, and stops the running round.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Waiting> + use<> {
        let Self {
            running,
            writes,
            reads,
            ..
        } = std::mem::take(self);
        let running = running.map_or(Vec::new(), |round| {
            round.is_killed.store(true, Ordering::Relaxed);
            round.writes
        });
        in_order(running.into_iter().chain(writes), reads)
    }

    /// Takes out the next read, if all writes before it have left.
    pub(crate) fn next_read(&mut self) -> Option<PendingRead> {
        if self.reads.front()?.0 > self.left() {
            return None;
        }
        self.reads.pop_front().map(|(_, read)| read)
    }
}

fn extract<T>(from: &mut VecDeque<T>, which: impl Fn(&T) -> bool) -> Vec<T> {
    let mut rest = Vec::from(std::mem::take(from));
    let taken = rest.extract_if(.., |item| which(item)).collect();
    *from = rest.into();
    taken
}

fn in_order(
    writes: impl IntoIterator<Item = QueuedWrite>,
    reads: impl IntoIterator<Item = (u64, PendingRead)>,
) -> impl Iterator<Item = Waiting> {
    let reads = reads.into_iter().map(|(_, read)| Waiting::Read(read));
    writes.into_iter().map(Waiting::Write).chain(reads)
}
