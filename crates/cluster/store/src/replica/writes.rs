//! A leader's writes, from their arrival until their entries are applied.
//!
//! Writes are stamped with the shard's time and encoded as they arrive, and proposed together at the end of the
//! event-loop iteration. Each then waits under its index and term, until `apply` decides its outcome or its deadline
//! passes.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use quorate_model_common::sessions::{self, Standing};
use quorate_proto::{Command, Feature, Op, Outcome, SessionWrite, UnknownReason};
use quorate_raft::{Entry, Index, Payload, ProposeError, StepError, Term};
use quorate_storage::StoreId;
use quorate_storage::engine::{Engine, EngineError};

use super::Replica;
use crate::api::{ClientOutcome, Refusal};
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{self, Encoded};
use crate::outage::Outage;
use crate::pending::waiters::{NewWrite, PendingWrite, QueuedWrite, Waiter};
use crate::pending::waiting::{Interruption, Progress, Timeouts};
use crate::time::Times;

impl Replica {
    /// The shard's time for the next entry. It never goes back, whatever the wall clock does (T1).
    pub(crate) fn next_stamp_ms(&self, times: Times) -> u64 {
        times.wall_ms.max(self.writes.stamp_ms).max(self.applied.stamp_ms)
    }

    /// The recorded outcome of an exactly-once session's write, if the applied state has one (S4). It is final, so even
    /// a deposed leader may report it. Returns `None` also if the first attempt is still in flight or the session is
    /// not in memory. The write is then proposed again, and its entry finds the outcome of the first.
    pub(crate) fn known_outcome(
        &self,
        engine: &dyn Engine,
        times: Times,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        let stamp_ms = self.next_stamp_ms(times);
        let get = |key: &[u8]| engine.try_get(key);
        match sessions::standing(get, self.descriptor.sessions, &self.sessions, stamp_ms, write, op) {
            Ok(Standing::New(_)) => Ok(None),
            Ok(Standing::Settled(outcome)) => Ok(Some(outcome)),
            Err(error) if error.is_would_block() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// H1: Whether a leader here must refuse `op`, because this store is full or there is no quorum without a full one.
    pub(crate) fn is_out_of_space(&self, host: &Host, op: &Op, wall_ms: u64) -> bool {
        if !host.health.may_lack_space() || model::frees_space(op, wall_ms) {
            return false;
        }
        let store_of = |id| self.descriptor.store_of(id);
        let has_space = |store: StoreId| {
            store == host.id() || host.peers.is_up(store) && !host.health.is_peer_full(store)
        };
        let members = &self.descriptor.membership.members;
        let full_peer = members.iter().any(|(_, store)| host.health.is_peer_full(*store));
        host.health.is_full() || full_peer && !self.raft.is_quorum(&|id| store_of(id).is_some_and(has_space))
    }

    /// Stamps and encodes a write, to be proposed with the others of this turn.
    pub(crate) fn take_write(
        &mut self,
        host: &mut Host,
        times: Times,
        op: Op,
        session: Option<SessionWrite>,
        write: NewWrite,
    ) {
        self.end_set_batch();
        let stamp_ms = self.next_stamp_ms(times);
        self.writes.stamp_ms = stamp_ms;
        let mut command = Command::new(stamp_ms, session, Op::Noop);
        // Deadlines go by the wall clock, not by the shard's time, which a wrong clock may have driven ahead.
        let knows_wall_clock = host.knows(Feature::WallClockDeadlines);
        command.behind_ms = knows_wall_clock.then(|| stamp_ms - times.wall_ms);
        let now_ms = command.wall_ms().unwrap_or(stamp_ms);
        let (model, shard) = self.lend();
        command.op = model.propose(&shard, op, now_ms);
        self.writes.payloads.push(command.encode_to_bytes());
        self.writes.new.push(write);
        self.mark_dirty(host);
    }

    /// Like [`Self::take_write`], for a large write that was encoded on another thread.
    #[cold]
    pub(crate) fn take_encoded(
        &mut self,
        host: &mut Host,
        times: Times,
        queued: QueuedWrite,
        entry: Encoded,
    ) {
        if entry.stamp_ms != self.next_stamp_ms(times) {
            return self.take_write(host, times, queued.op, queued.session, queued.write);
        }
        self.end_set_batch();
        self.writes.stamp_ms = entry.stamp_ms;
        let (model, shard) = self.lend();
        host.discard(model.propose(&shard, queued.op, times.wall_ms));
        self.writes.payloads.push(entry.data);
        self.writes.new.push(queued.write);
        self.mark_dirty(host);
    }

    /// Takes a write of the store itself. Returns the index after which it is applied.
    pub(crate) fn take_own_write(&mut self, host: &mut Host, times: Times, op: Op) -> Index {
        self.take_write(host, times, op, None, NewWrite::own());
        self.last_taken()
    }

    /// The index that the last write taken so far has, or will have.
    #[inline]
    pub(crate) fn last_taken(&self) -> Index {
        Index(self.raft.last_index().0 + self.writes.payloads.len() as u64)
    }

    /// Whether a proposed write has no outcome yet.
    pub(crate) fn has_writes(&self) -> bool {
        !self.writes.pending.is_empty()
    }

    /// Releases the spare capacity of the replica's queues.
    pub(crate) fn free_buffers(&mut self) {
        self.writes.new.shrink_to_fit();
        self.writes.set_batch.sets.free_buffer();
        if let Some(sequencer) = self.model.sequencer_mut() {
            sequencer.free_buffers(self.applied.index);
        }
    }

    /// Whether somebody waits for a write that is committed but not yet applied here.
    pub(crate) fn owes_answers(&self) -> bool {
        let mut decided = self.writes.pending.range(..(self.raft.commit().next(), Term(0)));
        decided.any(|(_, write)| !matches!(write.waiter, None | Some(Waiter::None)))
    }

    /// Hands the turn's writes to the core, as one proposal.
    pub(crate) fn propose_new(&mut self, host: &mut Host, times: Times) -> Result<(), StoreError> {
        if self.writes.payloads.is_empty() {
            return Ok(());
        }
        self.end_set_batch();
        let payloads = std::mem::take(&mut self.writes.payloads);
        let mut writes = std::mem::take(&mut self.writes.new);
        match self.raft.propose_batch(payloads) {
            Ok((term, first)) => {
                host.counters.proposals += writes.len() as u64;
                self.load.serve(writes.len() as u64);
                for (i, write) in writes.drain(..).enumerate() {
                    self.await_entry((Index(first.0 + i as u64), term), write, times);
                }
                self.writes.new = writes; // keeps its allocation
                Ok(())
            }
            Err(StepError::Propose(reason)) => {
                // They were never appended (O1), so they can be tried again.
                for write in writes {
                    self.refused(host, write, &reason);
                }
                Ok(())
            }
            Err(source) => Err(StoreError::Raft {
                shard: self.descriptor.shard,
                source,
            }),
        }
    }

    /// Lets a proposed write wait for the entry at its index, which decides its outcome.
    #[inline(always)]
    pub(crate) fn await_entry(&mut self, position: (Index, Term), write: NewWrite, times: Times) {
        let pending = PendingWrite {
            waiter: Some(write.waiter),
            deadline_us: write.deadline_us,
            since_us: times.mono_us,
            replaced: None,
        };
        self.writes.pending.insert(position, pending);
    }

    /// Answers a write whose proposal the Raft core refused, so that it is retried or reported as not applied.
    pub(crate) fn refused(&mut self, host: &mut Host, write: NewWrite, reason: &ProposeError) {
        let cause = match (reason, &write.request) {
            (ProposeError::TooManyUncommittedBytes, Some(request)) => {
                return host.finish(request.ticket(), ClientOutcome::NotApplied(Refusal::Busy));
            }
            (ProposeError::TooManyUncommittedBytes, None) => Interruption::Busy,
            _ => self.not_leader(),
        };
        let waiter = write.waiter.retrying(write.request);
        self.answer_unproposed(host, waiter, cause.outcome(Progress::NotProposed));
    }

    /// Keeps the data of entries that another leader's entries have replaced, for the writes that wait for them.
    pub(super) fn keep_replaced(&mut self, replaced: Vec<Entry>) {
        for entry in replaced {
            if let Payload::Normal(data) = entry.payload
                && let Some(write) = self.writes.pending.get_mut(&(entry.index, entry.term))
            {
                write.replaced = Some(data);
            }
        }
    }

    /// Drops the writes up to `index`, which a snapshot skips. Returns their waiters.
    pub(super) fn skip_writes(&mut self, index: Index) -> Vec<Waiter> {
        let behind = self.writes.pending.split_off(&(index.next(), Term(0)));
        let skipped = std::mem::replace(&mut self.writes.pending, behind);
        skipped.into_values().filter_map(|write| write.waiter).collect()
    }

    /// Answers all proposed writes as unknown: their outcome will not be known here.
    pub(crate) fn give_up_writes(&mut self, host: &mut Host, reason: UnknownReason) {
        for write in std::mem::take(&mut self.writes.pending).into_values() {
            if let Some(waiter) = write.waiter {
                host.answer(waiter, Outcome::Unknown(reason));
            }
        }
    }

    /// Sends back the writes that were taken and not proposed, because the replica is removed.
    pub(crate) fn return_new_writes(&mut self, host: &mut Host) {
        self.end_set_batch();
        self.writes.payloads.clear();
        for write in std::mem::take(&mut self.writes.new) {
            self.refused(host, write, &ProposeError::NotLeader { leader: None });
        }
    }

    /// Extends the deadlines of writes that are committed and only wait to be applied (A5).
    pub(super) fn prolong_committed(&mut self, host: &mut Host, times: Times) {
        for (_, write) in self
            .writes
            .pending
            .range_mut(..(self.raft.commit().next(), Term(0)))
        {
            if let Some(waiter) = &write.waiter {
                host.prolong(waiter, &mut write.deadline_us, times.mono_us);
            }
        }
    }

    /// Answers the writes whose deadline has passed, or that have waited too long for a leader.
    pub(super) fn end_late_writes(&mut self, host: &mut Host, timeouts: Timeouts) {
        for write in self.writes.pending.values_mut() {
            let is_over = |outage: &Outage| {
                outage.ends_wait_of(write.since_us, &host.options, &host.deadlines, timeouts.now_us)
            };
            let outcome = if timeouts.has_passed(write.deadline_us) {
                Interruption::Timeout(None).outcome(Progress::Proposed)
            } else if self.outage.as_ref().is_some_and(is_over) {
                Outcome::Unknown(UnknownReason::NoLeader)
            } else {
                continue;
            };
            if let Some(waiter) = write.waiter.take() {
                host.answer(waiter, outcome);
            }
        }
    }
}
