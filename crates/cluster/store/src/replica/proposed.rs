//! The writes that a leader has proposed to Raft, and whose clients wait for an outcome (O1).
//!
//! The entry that is applied at a write's index decides it. If that has the write's term, the write gets its result.
//! Otherwise another leader has replaced the entry, so the write did not run and may be retried. A write that times out,
//! or that a snapshot skips, has an unknown outcome.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_proto::{Commands, Op, Outcome, UnknownReason, properties};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_request::Address;

use super::long_answers::SpilledAnswer;
use crate::host::Host;
use crate::outage::Outage;
use crate::pending::deadline::Deadline;
use crate::pending::waiters::{NewWrite, PendingWrite, Waiter};
use crate::pending::waiting::{Interruption, Progress, Timeouts};
use crate::time::Times;

#[derive(Default)]
pub(crate) struct ProposedWrites {
    /// Sorted by index and term, and then in the order that they have in their entry. An index alone is not enough: a replica
    /// that lost the end of its log and leads again may propose at an index at which an older write still waits. An entry has
    /// either all of its writes here, or none.
    pending: VecDeque<PendingWrite>,
    /// Their estimated cost, in rows (a row is about a microsecond of work).
    pending_rows: u64,
}

/// A write whose outcome is known. It is answered once the batch is written.
pub(crate) struct DecidedWrite {
    /// The index of the write's replica in `Shards`.
    pub(crate) replica_index: usize,
    pub(crate) waiter: Waiter,
    pub(crate) deadline: Deadline,
    pub(crate) outcome: Outcome,
    /// The operation, if it certainly did not run and can be tried again.
    pub(crate) retry: Option<Box<Retry>>,
    /// The real answer, if it is on disk.
    pub(crate) spilled: Option<Box<SpilledAnswer>>,
}

/// Why a write did not run, and its operation.
pub(crate) enum Retry {
    /// A split has moved the write's address to another shard.
    Moved(Address, Op),
    /// Another leader's entry was committed at the write's index.
    Superseded(Op),
}

impl ProposedWrites {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    #[inline]
    pub(super) fn rows(&self) -> u64 {
        self.pending_rows
    }

    /// The write whose entry comes first.
    #[inline]
    pub(super) fn first(&self) -> Option<&PendingWrite> {
        self.pending.front()
    }

    /// The term of the write whose entry comes last, or 0.
    #[inline]
    pub(super) fn last_term(&self) -> Term {
        self.pending.back().map_or(Term(0), |last| last.entry.1)
    }

    /// Takes the waiter of the `nth` write of an entry, to answer it before the entry is applied.
    pub(super) fn take_waiter(&mut self, entry: (Index, Term), nth: usize) -> Option<(Waiter, Deadline)> {
        let first = self.pending.partition_point(|write| write.entry < entry);
        let write = self
            .pending
            .get_mut(first + nth)
            .filter(|write| write.entry == entry)?;
        Some((write.waiter.take()?, write.deadline))
    }

    /// Inserts a proposed write after the earlier writes of its entry. That is at the end, unless writes of an earlier term
    /// wait at higher indexes.
    #[inline(always)]
    pub(crate) fn add(&mut self, entry: (Index, Term), write: NewWrite, times: Times) {
        self.pending_rows += write.cost.rows();
        let pending = &mut self.pending;
        let write = PendingWrite {
            entry,
            waiter: Some(write.waiter),
            deadline: write.deadline,
            cost: write.cost,
            since_us: times.mono_us,
            replaced: None,
        };
        if pending.back().is_none_or(|last| last.entry <= entry) {
            pending.push_back(write);
        } else {
            pending.insert(pending.partition_point(|other| other.entry <= entry), write);
        }
    }

    /// Takes out the first proposed write, which frees its part of the window.
    #[inline(always)]
    fn pop_pending(&mut self) -> Option<PendingWrite> {
        let write = self.pending.pop_front()?;
        self.pending_rows -= write.cost.rows();
        Some(write)
    }

    /// When the oldest write without an outcome was proposed.
    pub(crate) fn oldest_us(&self) -> Option<u64> {
        self.pending.front().map(|write| write.since_us)
    }

    /// Whether somebody waits for a write that is committed but not yet applied here.
    pub(crate) fn owes_answers(&self, commit: Index) -> bool {
        let mut decided = self.pending.range(..self.pending_through(commit));
        decided.any(|write| !matches!(write.waiter, None | Some(Waiter::None)))
    }

    /// The number of proposed writes whose entries are at `index` or before.
    fn pending_through(&self, index: Index) -> usize {
        self.pending.partition_point(|write| write.entry.0 <= index)
    }

    /// The first entry after the next to be applied whose write was proposed here, and is expected to take long.
    pub(super) fn later_long_entry(&self, applied: Index) -> Option<Index> {
        let mut later = (self.pending).range(self.pending_through(applied.next())..);
        later
            .find(|write| write.cost.is_long())
            .map(|write| write.entry.0)
    }

    /// Keeps the operations of entries that another leader's entries have replaced, for the writes that wait for them.
    pub(super) fn keep_replaced(&mut self, replaced: Vec<Entry>) {
        for entry in replaced {
            let Payload::Normal(data) = &entry.payload else {
                continue;
            };
            let (position, pending) = ((entry.index, entry.term), &mut self.pending);
            let first = pending.partition_point(|write| write.entry < position);
            let writes = pending
                .range_mut(first..)
                .take_while(|write| write.entry == position);
            for (write, command) in writes.zip(Commands::decode(data)) {
                write.replaced = command.ok().map(|command| Box::new(command.op));
            }
        }
    }

    /// Drops the writes up to `index`, which a snapshot skips. Returns their waiters.
    pub(super) fn skip(&mut self, index: Index) -> Vec<Waiter> {
        let count = self.pending_through(index);
        let skipped = std::iter::from_fn(|| self.pop_pending()).take(count);
        skipped.filter_map(|write| write.waiter).collect()
    }

    /// Answers all proposed writes as unknown: their outcome will not be known here.
    pub(crate) fn give_up(&mut self, host: &mut Host, reason: UnknownReason) {
        for waiter in std::iter::from_fn(|| self.pop_pending()).filter_map(|write| write.waiter) {
            host.answer(waiter, Outcome::Unknown(reason));
        }
    }

    /// Renews the deadlines of the proposed writes. Answers those whose deadline has passed, or that have waited too long for
    /// a leader.
    pub(super) fn end_late(
        &mut self,
        host: &mut Host,
        timeouts: Timeouts,
        progress_us: u64,
        outage: Option<Outage>,
    ) {
        for write in &mut self.pending {
            let Some(waiter) = &write.waiter else { continue };
            host.renew(waiter, &mut write.deadline, progress_us, timeouts.now_us);
            let since_us = write.since_us.max(progress_us);
            let is_over = |outage: &Outage| outage.ends_wait_of(since_us, &host.options, timeouts.now_us);
            let outcome = if timeouts.has_passed(write.deadline) {
                Interruption::Timeout(None).outcome(Progress::Proposed)
            } else if outage.as_ref().is_some_and(is_over) {
                Outcome::Unknown(UnknownReason::NoLeader)
            } else {
                continue;
            };
            if let Some(waiter) = write.waiter.take() {
                host.answer(waiter, outcome);
            }
        }
    }

    /// Takes the outcome of an applied entry's next command, and gives it to the first write that waits for that entry.
    /// Writes that were proposed at its index in other terms were overwritten and did not run (O1).
    #[inline(always)]
    pub(crate) fn decide(
        &mut self,
        replica_index: usize,
        (index, term): (Index, Term),
        outcome: Outcome,
        moved: Option<Box<(Address, Op)>>,
        ended: &mut Vec<DecidedWrite>,
    ) {
        let mut result = Some((outcome, moved));
        while let Some((proposed_at, proposed_in)) = self.pending.front().map(|write| write.entry)
            && proposed_at <= index
        {
            assert_eq!(proposed_at, index, "a write at {proposed_at} was skipped");
            let own = if proposed_in == term {
                // S8: the next write of this entry waits for the outcome of the next command.
                let Some(result) = result.take() else { break };
                Some(result)
            } else {
                None
            };
            let Some(PendingWrite {
                waiter: Some(waiter),
                deadline,
                replaced,
                ..
            }) = self.pop_pending()
            else {
                continue;
            };
            let (outcome, retry) = match own {
                Some((outcome, moved)) => (outcome, moved.map(|moved| Retry::Moved(moved.0, moved.1))),
                None => {
                    // Only writes on keys are tried again. Others were meant for the shard as it was.
                    let op = replaced.map(|op| *op).filter(properties::follows_its_keys);
                    (Outcome::Superseded, op.map(Retry::Superseded))
                }
            };
            ended.push(DecidedWrite {
                replica_index,
                waiter,
                deadline,
                outcome,
                spilled: None,
                retry: retry.map(Box::new),
            });
        }
    }

    pub(super) fn free_buffers(&mut self) {
        self.pending.shrink_to_fit();
    }

    pub(super) fn validate(&self) {
        let costs = self.pending.iter().map(|write| write.cost.rows());
        debug_assert_eq!(
            self.pending_rows,
            costs.sum(),
            "each write leaves the window once"
        );
    }
}
