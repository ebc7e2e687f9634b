//! A leader's writes, from their arrival until their entries are applied.
//!
//! A write is *taken* when it arrives: it is encoded, and stamped with the shard's time (the leader's wall clock, but never
//! going back). Its cost is estimated in *rows*, each about a microsecond of work. Writes are proposed together in each
//! event-loop iteration (a "turn"). Each then waits in `proposed`.
//!
//! Codes such as T1 name rules in `docs/internals/rules.md`.

use quorate_model_common::Budgeted;
use quorate_model_common::sessions::OpenSession;
use quorate_proto::{
    BlindWrite, Command, Expiry, Feature, ForwardBody, Op, Outcome, SessionWrite, properties,
};
use quorate_raft::{Index, ProposeError, StepError};
use quorate_storage::StoreId;
use quorate_storage::engine::{Engine, EngineError};

use super::Replica;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{Encoded, Extent, Outdated, demand};
use crate::pending::deadline::Deadline;
use crate::pending::routed::{Routed, Ticket};
use crate::pending::waiters::{NewWrite, QueuedWrite, Waiter};
use crate::pending::waiting::{Interruption, Progress};
use crate::time::Times;

/// What keeps a write that was admitted from going straight into the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WriteObstacle {
    /// It needs space, and the shard has none (H1).
    DiskFull,
    /// It is a flush, and a split or a merge is under way.
    SpanChanges,
    /// The shard's model makes it wait: for a lock, for example, or behind a script.
    Model,
}

impl Replica {
    /// What is in the way of a write. Every path from a client to the log asks this, so a new rule for writes belongs here.
    #[inline(always)]
    pub(crate) fn obstacle(&self, host: &Host, op: &Op) -> Option<WriteObstacle> {
        if host.health.may_lack_space() && self.is_out_of_space(host, op) {
            Some(WriteObstacle::DiskFull)
        } else if matches!(op, Op::Flush) && self.is_changing_span() {
            Some(WriteObstacle::SpanChanges)
        } else {
            self.intercepts_write(op).then_some(WriteObstacle::Model)
        }
    }

    /// Advances the shard's time for a write that is taken now. Returns it, and how far the wall clock is behind it: deadlines go
    /// by the wall clock, because a wrong clock may have driven the shard's time ahead.
    #[inline(always)]
    fn stamp(&mut self, times: Times) -> (u64, Option<u64>) {
        self.writes.stamp_ms = self.next_stamp_ms(times);
        (self.writes.stamp_ms, Some(self.writes.stamp_ms - times.wall_ms))
    }

    /// The shard's time for the next entry. It never goes back, whatever the wall clock does (T1).
    pub(crate) fn next_stamp_ms(&self, times: Times) -> u64 {
        times.wall_ms.max(self.writes.stamp_ms).max(self.applied.stamp_ms)
    }

    /// The recorded outcome of an exactly-once session's write, if the applied state has one (S4). It is final, so even
    /// a deposed leader may report it. Returns `None` also if the first attempt is still in flight or the session is
    /// not in memory. The write is then proposed again, and its entry finds the outcome of the first.
    pub(crate) fn known_outcome(
        &mut self,
        engine: &dyn Engine,
        times: Times,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        match self.look_up_session(engine, self.next_stamp_ms(times), write, op) {
            Err(error) if error.is_would_block() => Ok(None),
            found => found,
        }
    }

    pub(super) fn look_up_session(
        &mut self,
        engine: &dyn Engine,
        stamp_ms: u64,
        write: &SessionWrite,
        op: &Op,
    ) -> Result<Option<Outcome>, EngineError> {
        let (space, applied) = (self.descriptor.sessions, self.applied.index);
        let get = |key: &[u8]| engine.try_get(key);
        let (_, session) = match &mut self.writes.last_session {
            Some(last) if last.0 == applied && last.1.has(write) => last,
            last => last.insert((applied, OpenSession::load(get, space, write.session.client)?)),
        };
        session.outcome(get, space, &self.sessions, stamp_ms, write, op)
    }

    /// H1: Whether a leader here must refuse `op` for lack of space.
    pub(crate) fn is_out_of_space(&self, host: &Host, op: &Op) -> bool {
        self.lacks_space(host) && !host.models.frees_space(op)
    }

    /// Whether this store is full, or there is no quorum without a full one.
    pub(crate) fn lacks_space(&self, host: &Host) -> bool {
        if !host.health.may_lack_space() {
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
        mut write: NewWrite,
    ) {
        self.price(host, &op, &mut write);
        let is_own = matches!(write.waiter, Waiter::None);
        if !is_own {
            (self.load).sample_write(|| Extent::of_op(host.models, &self.descriptor.span, &op));
        }
        // The store's own writes are alone, so that it knows their indexes in advance. A long one would delay the others.
        let may_share = !is_own && !write.cost.is_long();
        let weight = properties::weight_in_shared_entry(&op).filter(|_| may_share);
        let (stamp_ms, behind_ms) = self.stamp(times);
        let mut command = Command::new(stamp_ms, session, Op::Noop);
        command.behind_ms = behind_ms;
        let entries_before = self.writes.new.make_room((stamp_ms, behind_ms), weight);
        // The model sees the log up to the entry before the write's.
        let (model, mut shard) = self.model_and_state();
        shard.unproposed = entries_before;
        command.op = model.propose(&shard, op, times.wall_ms);
        if properties::has_budget(&command.op) && host.knows(Feature::Budgets) {
            command.budget_bytes = Some(self.budget_bytes(host));
        }
        let queue = Self::forwarding_queue(&write);
        self.writes.new.add(&command, weight, write);
        self.note_taken(queue);
        self.mark_dirty(host);
    }

    #[inline]
    fn budget_bytes(&mut self, host: &Host) -> u64 {
        match self.writes.budget {
            Some((bytes, tick)) if tick == host.ticks() => bytes,
            _ => {
                let members = self.descriptor.membership.members.iter();
                let bytes = host.budget_bytes(members.map(|(_, store)| *store));
                self.writes.budget.insert((bytes, host.ticks())).0
            }
        }
    }

    /// Estimates the cost of a write that admission control has not priced, or that carries the effects of a request that
    /// the leader has already run, such as a script.
    #[inline]
    fn price(&self, host: &Host, op: &Op, write: &mut NewWrite) {
        if write.cost.rows() == 0 || properties::is_effects(op) {
            let view = Budgeted::new(&*host.engine, host.options.work_rows_max);
            write.cost = host
                .costs
                .estimate(demand::of_write(host.models, &view, &self.descriptor, op));
        }
    }

    /// The cost of the writes that were taken and are not applied yet.
    #[inline]
    pub(crate) fn log_rows(&self) -> u64 {
        self.proposed.rows() + self.writes.new.rows()
    }

    /// Whether a blind write (such as a plain SET) may be packed into one operation with others.
    ///
    /// Not before this leader has applied an entry of its own term. Until then the log may have an unapplied split of an
    /// earlier leader. The whole operation would be refused for one key that has moved, and later writes of its other keys
    /// would overtake it.
    #[inline]
    pub(crate) fn can_pack_blind_write(&self, deadline: Deadline) -> bool {
        let keeps_slots = self.applied.term == self.raft.term();
        keeps_slots && self.writes.new.can_add_blind_write(deadline)
    }

    /// Like [`Self::take_write`], for a [`BlindWrite`] of a key in `slot`, if [`Self::can_pack_blind_write`] holds.
    #[inline(always)]
    pub(crate) fn take_blind_write(
        &mut self,
        host: &mut Host,
        times: Times,
        (slot, mut blind): (u16, BlindWrite<'_>),
        ticket: Ticket,
        deadline: Deadline,
    ) {
        let stamp = self.stamp(times);
        let entries_before = self.writes.new.make_room(stamp, Some(1));
        blind.expiry = (blind.expiry).map(|expiry| Expiry::At(expiry.absolute_ms(times.wall_ms)));
        let index = Index(self.raft.last_index().0 + entries_before as u64).next();
        self.model
            .blind_write_proposed(slot, blind.key, index, self.applied.index);
        if self.writes.new.add_blind_write((slot, blind), ticket, deadline) {
            // The batch counts as one write when it is proposed.
            self.load.counts.writes += 1;
        }
        self.load.sample_write(|| Some(Extent::of_slot(slot)));
        self.mark_dirty(host);
    }

    /// Like [`Self::take_write`], for a large write that was encoded on another thread.
    #[cold]
    pub(crate) fn take_encoded(
        &mut self,
        host: &mut Host,
        times: Times,
        mut queued: QueuedWrite,
        entry: Encoded,
    ) {
        if entry.stamp_ms != self.stamp(times).0 {
            return self.take_write(host, times, queued.op, queued.session, queued.write);
        }
        self.price(host, &queued.op, &mut queued.write);
        (self.load).sample_write(|| Extent::of_op(host.models, &self.descriptor.span, &queued.op));
        let (model, shard) = self.model_and_state();
        host.discard(model.propose(&shard, queued.op, times.wall_ms));
        let queue = Self::forwarding_queue(&queued.write);
        self.writes.new.add_alone(entry.data, queued.write);
        self.note_taken(queue);
        self.mark_dirty(host);
    }

    /// Takes a write of the store itself. Returns the index after which it is applied.
    pub(crate) fn take_own_write(&mut self, host: &mut Host, times: Times, op: Op) -> Index {
        self.take_write(host, times, op, None, NewWrite::own());
        self.last_taken()
    }

    /// The index that the last write taken so far has, or will have. Later writes of this turn may share it.
    #[inline]
    pub(crate) fn last_taken(&self) -> Index {
        Index(self.raft.last_index().0 + self.writes.new.len() as u64)
    }

    /// Whether writes have been taken that Raft has not yet accepted.
    pub(crate) fn has_unproposed(&self) -> bool {
        !self.writes.new.is_empty()
    }

    /// Whether a proposed write has no outcome yet.
    pub(crate) fn has_writes(&self) -> bool {
        !self.proposed.is_empty()
    }

    /// Releases the spare capacity of the replica's queues.
    pub(crate) fn free_buffers(&mut self) {
        self.writes.new.free_buffers();
        self.proposed.free_buffers();
        self.writes.last_session = None;
        self.forget_served_queues();
        self.writes.awaited_by_queues.shrink_to_fit();
        self.model
            .forget(&self.descriptor, Outdated::Buffers(self.applied.index));
    }

    /// Hands the turn's writes to the core, as one proposal.
    pub(crate) fn propose_new(&mut self, host: &mut Host, times: Times) -> Result<(), StoreError> {
        if self.writes.new.is_empty() {
            return Ok(());
        }
        match self.raft.propose_batch(self.writes.new.payloads()) {
            Ok((term, first)) => {
                host.counters.proposals += self.writes.new.len() as u64;
                // Behind the entries of an earlier leader, whose cost is not known, a proposal would measure too much.
                if self.applied.term == term {
                    let last = (term, self.raft.last_index());
                    self.window.proposed(last, self.log_rows(), times.mono_us);
                }
                let writes = self.writes.new.take_proposed();
                self.load.counts.writes += writes.len() as u64;
                for (before, write) in writes {
                    let entry = (Index(first.0 + before as u64), term);
                    self.proposed.add(entry, write, times);
                }
                Ok(())
            }
            Err(StepError::Propose(reason)) => {
                self.refuse_new(host, &reason);
                Ok(())
            }
            Err(source) => Err(StoreError::Raft {
                shard: self.descriptor.shard,
                source,
            }),
        }
    }

    /// Sends back the writes of this turn. They were never appended (O1), so they can be tried again.
    fn refuse_new(&mut self, host: &mut Host, reason: &ProposeError) {
        for (write, op) in self.writes.new.take_refused() {
            // Writes on the fast path have kept no request.
            let tickets = match write.waiter {
                Waiter::BlindWrites(tickets) => tickets,
                Waiter::Client(ticket) if write.request.is_none() => vec![ticket],
                _ => {
                    self.refused(host, write, reason);
                    continue;
                }
            };
            for (ticket, op) in tickets.into_iter().zip(op.into_single_writes()) {
                let request = Routed::again(ticket, ForwardBody::Write(op), write.deadline);
                let single = NewWrite {
                    waiter: Waiter::Client(ticket),
                    deadline: write.deadline,
                    request: Some(Box::new(request)),
                    ..NewWrite::own()
                };
                self.refused(host, single, reason);
            }
        }
    }

    /// Answers a write whose proposal the Raft core refused, so that it is retried.
    pub(crate) fn refused(&mut self, host: &mut Host, write: NewWrite, reason: &ProposeError) {
        let cause = match reason {
            ProposeError::TooManyUncommittedBytes => Interruption::Busy,
            _ => self.not_leader(),
        };
        let waiter = write.waiter.retrying(write.request);
        self.answer_unproposed(host, waiter, cause.outcome(Progress::NotProposed));
    }

    /// Sends back the writes that were taken and not proposed, because the replica is removed.
    pub(crate) fn return_new_writes(&mut self, host: &mut Host) {
        self.refuse_new(host, &ProposeError::NotLeader { leader: None });
    }
}
