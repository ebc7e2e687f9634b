//! Keeps a connection's pipelined requests in order across retries and leader changes.
//!
//! The requests of one stream (a connection) for one target (a slot) form an **ordering queue**. So do all requests of a
//! stream that keeps its order across slots (O8). The store numbers all requests as they arrive, which is their `order`.
//! They must take effect in that order, whichever route they take. Several may be in flight at once, because a leader
//! processes a connection's requests in order. But a request can *come back* for a retry, because it was not proposed (O1)
//! or because it has an exactly-once session and its outcome is unknown (O2). Six rules preserve the order:
//!
//! 1. All requests in flight are at the same store. A request for another store waits until they have completed,
//!    because neither store would know of the other's requests. A follower that serves reads counts as a separate store
//!    (R7). They are also for one shard, and routed by the same version of it: after a split or merge, the leader returns those with
//!    the old version, and would run a later one with the new version.
//! 2. A request that came back is resent only when no later one is in flight. It is refused if a later one has, or may
//!    have, taken effect.
//! 3. A new request queues behind those that are already waiting.
//! 4. A write waits for earlier reads, because a read takes effect when it is answered, which could be after the write.
//!    A read does not wait: it is sent with `in_order`, and the leader serves it after the earlier requests.
//! 5. A read is not answered while an earlier request is waiting for a retry, since rule 2 would then have to refuse
//!    that request. The read is repeated after it instead.
//! 6. A read whose answer is too large for its client comes back and is **deferred**: it keeps its position, but waits
//!    until the driver resumes it (see `deferring`).
//!
//! The requests that wait share the progress of those in flight (O5): a success, or a renewal by the leader. If the first
//! request is stuck, all fail in time.
//!
//! If a leader is lost with several writes in flight, rule 2 alone would allow only the last to be retried. So each
//! write under one of this node's sessions is turned into a **question**: the shard says whether the write was applied,
//! and if not, guarantees that it never will be. Questions are sent first, in reverse order, so that the applied writes
//! form a prefix. When all are answered, the remaining writes are sent again.
//!
//! Codes such as O1 name rules in `docs/internals/rules.md`.

mod coordinators;
mod cross_shard;
mod dedicated;
mod shard_version;

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, VecDeque};

use quorate_proto::{ForwardBody, Op, Unsplittable};
use quorate_storage::StoreId;

use super::follower_choice::Server;
use rustc_hash::FxHashMap;

use crate::api::Deferred;
use crate::pending::routed::{AnswerLimit, OrderingQueueKey, Routed, ShardVersion, Ticket};

pub(super) use shard_version::shard_version;

/// Builds the request that asks whether a write has been applied, if there is one.
pub(crate) type QuestionAbout = Box<dyn Fn(&Op) -> Option<Op> + Send>;

impl Routed {
    /// Turns a write that may have been applied into the question whether it was. Returns false if that is not
    /// possible.
    ///
    /// Never done under a client's own session: if the client retried the write, it would be refused forever.
    pub(crate) fn settle(&mut self, question_about: &QuestionAbout) -> bool {
        let ForwardBody::Write(op) = &self.request.body else {
            return false;
        };

        let Some(question) = question_about(op) else {
            return false;
        };
        if self.in_question.is_some() || self.unsure.is_none() || self.own_session.is_none() {
            return false;
        }
        self.in_question = Some(Box::new(self.request.body.clone()));
        self.request.body = ForwardBody::Write(question);
        true
    }

    /// The sort key of waiting requests: questions first and in reverse, then the others in arrival order.
    fn sort_key(&self) -> i128 {
        let order = i128::from(self.order);
        if self.in_question.is_some() { -order } else { order }
    }
}

/// Whether a request may be sent now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Clearance {
    /// Yes. `in_order` is set if earlier requests are in flight.
    Go { in_order: bool },
    /// Not yet.
    Wait,
    /// Never: a later request has taken effect.
    Overtaken,
}

/// The requests of one connection for one target.
///
/// Invariants: `waiting` is sorted by [`Routed::sort_key`], and no request with an order above `newest` is in flight,
/// except questions.
#[derive(Debug)]
#[allow(
    clippy::struct_excessive_bools,
    reason = "they are independent reasons to wait"
)]
pub(crate) struct OrderingQueue {
    waiting: VecDeque<Routed>,
    reads: u32,
    writes: u32,
    /// How many of the writes in flight are questions, which only ask whether an earlier attempt was applied.
    questions: u32,
    /// Where the requests in flight were sent (rule 1).
    at: Server,
    /// The [`Routed::shard_version`] of the requests in flight (rule 1).
    shard_version: Option<ShardVersion>,
    /// The highest order (sequence number) among the requests in flight.
    newest: u64,
    /// The highest order of a request that has taken effect, or may take effect.
    decided: u64,
    /// The leader, according to the store that returned the waiting requests. `None` if that named none.
    hint: Option<StoreId>,
    /// Set when an immediate retry would fail like the last attempt. The queue then waits for a tick or a new leader.
    held: bool,
    /// The order of the earliest read that has been deferred since [`OrderingQueues::renew`].
    deferred_from: Option<u64>,
    /// When a request in flight last made progress, and whether one has succeeded since.
    progress_us: u64,
    has_succeeded: bool,
    /// Set while no further request may join those in flight; see `cross_shard` and `dedicated`.
    is_exclusive: bool,
    /// The number of the coordinator to which the requests in flight were sent; see `cross_shard`.
    coordinator: u8,
    /// Whether a coordinator has sent a request back, so that all further ones go to the first.
    has_met_conflict: bool,
    /// The database (one of 1 to 15) for which the requests in flight are, if it has a shard of its own; see `dedicated`.
    dedicated: Option<Unsplittable>,
    /// Set while something is being fetched for the first waiting request; see `prerequisites`.
    awaits_prerequisite: bool,
}

impl OrderingQueue {
    fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            reads: 0,
            writes: 0,
            questions: 0,
            at: Server::Leader(StoreId(0)),
            shard_version: None,
            newest: 0,
            decided: 0,
            hint: None,
            held: false,
            deferred_from: None,
            progress_us: 0,
            has_succeeded: false,
            is_exclusive: false,
            coordinator: 0,
            has_met_conflict: false,
            dedicated: None,
            awaits_prerequisite: false,
        }
    }

    fn is_busy(&self) -> bool {
        self.reads > 0 || self.writes > 0
    }

    /// Whether the next waiting request may go to `to`, which is `None` while no leader is known. `ticket.settles` says
    /// that the request is a question.
    fn check(&self, ticket: &Ticket, to: Option<Server>) -> Clearance {
        if ticket.order < self.decided && !ticket.settles {
            return Clearance::Overtaken;
        }
        let Some(to) = to.filter(|_| !self.held) else {
            return Clearance::Wait;
        };
        let busy = self.is_busy();
        // Rule 2: a later request is in flight, or a question is not answered yet.
        let is_early = !ticket.settles && (ticket.order < self.newest || self.questions > 0);
        // Rule 1. A request without a version is in flight alone.
        let has_same_version = ticket.shard_version.is_some() && ticket.shard_version == self.shard_version;
        if busy && (self.at != to || !has_same_version || is_early || self.is_exclusive)
            || ticket.write && self.reads > 0
        {
            return Clearance::Wait;
        }
        Clearance::Go { in_order: busy }
    }
}

/// All ordering queues that have requests in flight or waiting.
pub(crate) struct OrderingQueues {
    pub(super) question_about: QuestionAbout,
    /// Nothing depends on the order of an iteration, so the hash order cannot break determinism.
    queues: FxHashMap<OrderingQueueKey, OrderingQueue>,
    /// The ordering queues with waiting requests.
    with_waiting: BTreeSet<OrderingQueueKey>,
    /// Queues in which a request has completed or come back, so that waiting ones may be sendable.
    ready: Vec<OrderingQueueKey>,
    coordinators: coordinators::Coordinators,
}

impl OrderingQueues {
    pub(crate) fn new(question_about: QuestionAbout) -> Self {
        Self {
            question_about,
            queues: FxHashMap::default(),
            with_waiting: BTreeSet::new(),
            ready: Vec::new(),
            coordinators: Default::default(),
        }
    }

    #[inline(always)]
    fn get_or_create(&mut self, key: OrderingQueueKey) -> &mut OrderingQueue {
        self.queues.entry(key).or_insert_with(OrderingQueue::new)
    }

    /// Whether a new request may be sent to its leader at `to`.
    #[inline]
    pub(crate) fn arrive(&mut self, ticket: &Ticket, to: Option<Server>) -> Clearance {
        let queue = self.get_or_create(ticket.ordering_queue);
        // Rule 3.
        if queue.waiting.is_empty() {
            queue.check(ticket, to)
        } else {
            Clearance::Wait
        }
    }

    /// If a new write may be sent to `to` now, records it as in flight and returns true.
    #[inline(always)]
    pub(crate) fn try_write(
        &mut self,
        ticket: &Ticket,
        to: StoreId,
        dedicated: Option<Unsplittable>,
    ) -> bool {
        let may_send = |queue: &OrderingQueue| {
            queue.waiting.is_empty()
                && queue.dedicated == dedicated
                && matches!(
                    queue.check(ticket, Some(Server::Leader(to))),
                    Clearance::Go { .. }
                )
        };
        let queue = match self.queues.entry(ticket.ordering_queue) {
            Entry::Vacant(free) => free.insert(OrderingQueue {
                dedicated,
                ..OrderingQueue::new()
            }),
            Entry::Occupied(found) if may_send(found.get()) => found.into_mut(),
            Entry::Occupied(_) => return false,
        };
        (queue.writes, queue.at, queue.newest) = (queue.writes + 1, Server::Leader(to), ticket.order);
        queue.shard_version = ticket.shard_version;
        true
    }

    #[inline]
    pub(crate) fn has(&self, key: OrderingQueueKey) -> bool {
        self.queues.contains_key(&key)
    }

    pub(crate) fn has_write_in_flight(&self, key: OrderingQueueKey) -> bool {
        self.queues.get(&key).is_some_and(|queue| queue.writes > 0)
    }

    /// Whether a write is in flight or waiting, except behind a read that waits for its client. Visits all queues.
    pub(crate) fn has_writes(&self) -> bool {
        self.queues.values().any(|queue| {
            let mut waiting =
                (queue.waiting.iter()).take_while(|routed| routed.room != AnswerLimit::Deferred);
            queue.writes > 0 || waiting.any(|routed| routed.ticket().write)
        })
    }

    pub(crate) fn free_buffers(&mut self) {
        self.queues.shrink_to_fit();
        self.ready.shrink_to_fit();
    }

    /// Whether no request of the ordering queue is under way.
    pub(crate) fn is_idle(&self, key: OrderingQueueKey) -> bool {
        self.queues.get(&key).is_none_or(|queue| !queue.is_busy())
    }

    /// The ordering queue's next waiting request.
    pub(crate) fn first(&self, key: OrderingQueueKey) -> Option<&Routed> {
        self.queues.get(&key)?.waiting.front()
    }

    /// Notes the [`Routed::shard_version`] of the next waiting request.
    pub(crate) fn route_first_by(&mut self, key: OrderingQueueKey, shard_version: Option<ShardVersion>) {
        if let Some(first) = self
            .queues
            .get_mut(&key)
            .and_then(|queue| queue.waiting.front_mut())
        {
            first.shard_version = shard_version;
        }
    }

    /// Whether this read must be repeated because an earlier request is waiting for a retry (rule 5).
    pub(crate) fn is_premature(&self, ticket: &Ticket) -> bool {
        !ticket.write
            && !self.with_waiting.is_empty()
            && self
                .first(ticket.ordering_queue)
                .is_some_and(|first| first.order < ticket.order)
    }

    /// The waiting requests of an ordering queue.
    pub(crate) fn waiting(&self, key: OrderingQueueKey) -> impl Iterator<Item = &Routed> {
        self.queues.get(&key).into_iter().flat_map(|queue| &queue.waiting)
    }

    pub(crate) fn hint(&self, key: OrderingQueueKey) -> Option<StoreId> {
        self.queues.get(&key)?.hint
    }

    /// Takes out the next waiting request, unless it must still wait. `to` is the store of its leader.
    pub(crate) fn take_first(
        &mut self,
        key: OrderingQueueKey,
        to: Option<Server>,
    ) -> Option<(Routed, Clearance)> {
        let queue = self
            .queues
            .get_mut(&key)
            .filter(|queue| !queue.awaits_prerequisite)?;
        let first = queue
            .waiting
            .front()
            .filter(|first| first.room != AnswerLimit::Deferred)?;
        let verdict = queue.check(&first.ticket(), to);
        if verdict == Clearance::Wait {
            return None;
        }
        let mut first = queue.waiting.pop_front()?;
        first.deadline.follow(queue.progress_us);
        Some((first, verdict))
    }

    /// Records that a request was sent to `to`.
    pub(crate) fn sent(&mut self, ticket: &Ticket, to: Server) {
        let queue = self.get_or_create(ticket.ordering_queue);
        debug_assert!(
            !queue.is_busy() || queue.at == to && (ticket.settles || queue.newest <= ticket.order),
            "request {} leaves its ordering queue's order",
            ticket.id.0
        );
        queue.writes += u32::from(ticket.write);
        queue.reads += u32::from(!ticket.write);
        (queue.at, queue.shard_version) = (to, ticket.shard_version);
        if ticket.settles {
            queue.questions += 1;
        } else {
            queue.newest = ticket.order;
        }
    }

    /// Records that a request is no longer in flight. `effect` is whether it has, or may have, taken effect.
    pub(crate) fn ended(&mut self, ticket: &Ticket, effect: bool) {
        let Entry::Occupied(mut found) = self.queues.entry(ticket.ordering_queue) else {
            debug_assert!(false, "request {} ends without an ordering queue", ticket.id.0);
            return;
        };
        let queue = found.get_mut();
        queue.writes -= u32::from(ticket.write);
        queue.reads -= u32::from(!ticket.write);
        queue.questions -= u32::from(ticket.settles);
        if effect && !ticket.shows_no_data {
            queue.decided = queue.decided.max(ticket.order);
        }
        if !queue.waiting.is_empty() {
            self.ready.push(ticket.ordering_queue);
        } else if !queue.is_busy() {
            found.remove();
        }
    }

    /// Records that a request has succeeded. The time follows by [`OrderingQueues::date_success`].
    #[inline]
    pub(crate) fn note_success(&mut self, ticket: &Ticket) {
        if !self.with_waiting.is_empty()
            && let Some(queue) = self.queues.get_mut(&ticket.ordering_queue)
        {
            queue.has_succeeded |= !queue.waiting.is_empty();
        }
    }

    /// Counts the successes since the last call as progress at `now_us`.
    pub(crate) fn date_success(&mut self, key: OrderingQueueKey, now_us: u64) {
        if let Some(queue) = self.queues.get_mut(&key)
            && std::mem::take(&mut queue.has_succeeded)
        {
            queue.progress_us = now_us;
        }
    }

    /// Returns whether this progress is the queue's latest.
    pub(crate) fn note_progress(&mut self, key: OrderingQueueKey, at_us: u64) -> bool {
        let queue = self
            .queues
            .get_mut(&key)
            .filter(|queue| queue.progress_us < at_us);
        queue.map(|queue| queue.progress_us = at_us).is_some()
    }

    /// O5: renews the deadlines of the waiting requests.
    pub(crate) fn follow_progress(&mut self, key: OrderingQueueKey) {
        if let Some(queue) = self.queues.get_mut(&key) {
            for routed in &mut queue.waiting {
                routed.deadline.follow(queue.progress_us);
            }
        }
    }

    /// Records that a waiting request was given up although it may have taken effect.
    pub(crate) fn decided(&mut self, ticket: &Ticket) {
        if let Some(queue) = self.queues.get_mut(&ticket.ordering_queue) {
            queue.decided = queue.decided.max(ticket.order);
        }
    }

    /// Adds a waiting request.
    pub(crate) fn wait(&mut self, routed: Routed) {
        let key = routed.ticket().ordering_queue;
        let queue = self.queues.entry(key).or_insert_with(OrderingQueue::new);
        let at = queue
            .waiting
            .partition_point(|other| other.sort_key() < routed.sort_key());
        queue.waiting.insert(at, routed);
        self.with_waiting.insert(key);
    }

    /// Requeues a request for a retry. `hint` is the leader, if the answer named one.
    pub(crate) fn returned(&mut self, routed: Routed, hint: Option<StoreId>) {
        let has_other_writes = self
            .queues
            .get(&routed.ticket().ordering_queue)
            .is_some_and(|queue| {
                queue.writes > 1
                    || queue
                        .waiting
                        .front()
                        .is_some_and(|first| first.sort_key() < routed.sort_key())
            });
        self.take_back(routed, hint, has_other_writes);
    }

    /// Requeues a request that had no effect. Unlike [`OrderingQueues::returned`], this allows an immediate retry.
    pub(crate) fn wait_again(&mut self, routed: Routed) {
        let ticket = routed.ticket();
        self.wait(routed);
        self.ended(&ticket, false);
    }

    /// Requeues a read until the driver (the server or the simulator) resumes it (rule 6).
    pub(crate) fn defer(&mut self, mut routed: Routed) {
        let ticket = routed.ticket();
        routed.room = AnswerLimit::Deferred;
        self.wait_again(routed);
        if let Some(queue) = self.queues.get_mut(&ticket.ordering_queue) {
            queue.deferred_from = Some(ticket.order.min(queue.deferred_from.unwrap_or(u64::MAX)));
        }
    }

    /// Resumes a deferred read, if it is still waiting.
    pub(crate) fn resume(&mut self, read: Deferred, bytes_max: u32) {
        let Deferred {
            id, stream, target, ..
        } = read;
        let key = OrderingQueueKey::of(stream, target);
        if let Some(queue) = self.queues.get_mut(&key)
            && let Some(routed) = queue.waiting.iter_mut().find(|routed| routed.request.id == id)
        {
            routed.room = AnswerLimit::Resumed(bytes_max);
            self.release(key);
        }
    }

    /// Restarts the timeouts of deferred reads and of the requests after them, which are only waiting for their own
    /// client. Returns whether a read is still deferred.
    pub(crate) fn renew(&mut self, key: OrderingQueueKey, now_us: u64) -> bool {
        let Some(queue) = self.queues.get_mut(&key) else {
            return false;
        };
        let Some(from) = queue.deferred_from.take() else {
            return false;
        };
        for routed in queue.waiting.iter_mut().filter(|routed| routed.order >= from) {
            routed.deadline.follow(now_us);
            if routed.room == AnswerLimit::Deferred {
                queue.deferred_from.get_or_insert(routed.order);
            }
        }
        queue.deferred_from.is_some()
    }

    /// Requeues a write as the question whether an earlier attempt was applied, because a retry would be refused.
    pub(crate) fn query_write_status(&mut self, routed: Routed) {
        self.take_back(routed, None, true);
    }

    fn take_back(&mut self, mut routed: Routed, hint: Option<StoreId>, as_question: bool) {
        let ticket = routed.ticket();
        if as_question {
            routed.settle(&self.question_about);
        }
        // If the request may have taken effect, earlier ones must not run after it. A question only delays them until
        // its answer is known.
        let effect = routed.unsure.is_some() && routed.in_question.is_none();
        self.wait(routed);
        self.ended(&ticket, effect);
        self.retry_at(ticket.ordering_queue, hint);
    }

    /// Names the store for the next attempt. Without one, the queue waits for a tick or a new leader.
    pub(crate) fn retry_at(&mut self, key: OrderingQueueKey, hint: Option<StoreId>) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.hint = hint;
            queue.held = hint.is_none();
            self.ready.push(key);
        }
    }

    /// Handles the answer to a question that the write was not applied, and never will be under its session. The write
    /// is requeued like a new one.
    pub(crate) fn never_ran(&mut self, mut routed: Routed) {
        let ticket = routed.ticket();
        routed.request.body = *routed.in_question.take().expect("it is a question");
        (routed.request.session, routed.own_session, routed.unsure) = (None, None, None);
        self.wait(routed);
        self.ended(&ticket, false);
    }

    /// Cleans up after an attempt to send a queue's waiting requests, and drops the queue if it is empty.
    pub(crate) fn examined(&mut self, key: OrderingQueueKey) {
        let Some(queue) = self.queues.get_mut(&key) else {
            return;
        };
        if !queue.is_busy() {
            // The hint is only used for one attempt.
            queue.hint = None;
        }
        if queue.waiting.is_empty() {
            self.with_waiting.remove(&key);
            if !queue.is_busy() {
                self.queues.remove(&key);
            }
        }
    }

    /// Allows another attempt, after a tick or a change of leader.
    pub(crate) fn release(&mut self, key: OrderingQueueKey) {
        if let Some(queue) = self.queues.get_mut(&key) {
            queue.held = false;
            self.ready.push(key);
        }
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn take_ready(&mut self) -> Vec<OrderingQueueKey> {
        let mut ready = std::mem::take(&mut self.ready);
        ready.sort_unstable();
        ready.dedup();
        ready
    }

    /// The ordering queues with waiting requests.
    pub(crate) fn waiting_keys(&self) -> Vec<OrderingQueueKey> {
        self.with_waiting.iter().copied().collect()
    }

    /// Takes out the waiting requests for which `which` holds.
    pub(crate) fn extract(&mut self, key: OrderingQueueKey, which: impl Fn(&Routed) -> bool) -> Vec<Routed> {
        let Some(queue) = self.queues.get_mut(&key) else {
            return Vec::new();
        };
        let (taken, kept): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut queue.waiting).into_iter().partition(which);
        queue.waiting = kept;
        self.examined(key);
        taken.into()
    }
}

#[cfg(test)]
mod tests;
