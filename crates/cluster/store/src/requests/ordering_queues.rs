//! Keeps the requests of a connection in order.
//!
//! The requests of one stream (a connection) for one target (a slot) form a **ordering queue**. They take effect in the order in
//! which they came, whichever route they take. Several may be under way at once, because a leader takes the requests of
//! one connection in order. Where that is not enough, six rules keep the order:
//!
//! 1. All requests under way are at one store. A request for another store waits until they have ended, because neither
//!    store would know of the other's requests. A follower that serves reads counts as a store of its own (R7).
//! 2. A request that came back is sent again only if no later one is under way, has taken effect, or may have taken
//!    effect. Otherwise it is refused. (It came back because it was not proposed (O1), or because it has a session
//!    (O2).) So if a leader is lost with several writes under this node's sessions, each becomes a **question**: the
//!    shard says whether the write ran, and makes sure that it never will if it did not. Questions go first, and the
//!    last one first, so that the writes which ran are the earliest. When all are answered, the others are sent anew.
//! 3. A new request waits behind those that already wait.
//! 4. A write waits for the reads before it. A read takes effect when it is answered, which may be after the next
//!    write. A read need not wait: the leader takes it `in_order`, behind the earlier requests.
//! 5. A read is not answered while an earlier request waits that came back. It is made again behind that one, which
//!    rule 2 would otherwise have to refuse.
//! 6. A read whose answer is too long for its client comes back, and is **deferred**: it keeps its place, but waits until
//!    the driver resumes it (`deferring`).

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, VecDeque};

use quorate_proto::ForwardBody;
use quorate_storage::StoreId;
use rustc_hash::FxHashMap;

use crate::api::Deferred;
use crate::model;
use crate::pending::routed::{OrderingQueueKey, Room, Routed, Ticket};

impl Routed {
    /// Turns a write that may have run into the question whether it did. Returns false if that is not possible. It
    /// must not be done under a client's own session: if the client sent the write again, it would be refused for ever.
    pub(crate) fn settle(&mut self) -> bool {
        let ForwardBody::Write(op) = &self.request.body else {
            return false;
        };

        let Some(question) = model::question_about(op) else {
            return false;
        };
        if self.in_question.is_some() || self.unsure.is_none() || self.own_session.is_none() {
            return false;
        }
        self.in_question = Some(Box::new(self.request.body.clone()));
        self.request.body = ForwardBody::Write(question);
        true
    }

    /// Sorts the requests that wait (rule 2).
    fn turn(&self) -> i128 {
        let order = i128::from(self.order);
        if self.in_question.is_some() { -order } else { order }
    }
}

/// Whether a request may be sent now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// Yes. `in_order`: earlier ones are under way.
    Go { in_order: bool },
    /// Not yet.
    Wait,
    /// Never: a later request has taken effect.
    Overtaken,
}

/// Invariants: `waiting` is sorted by [`Routed::turn`]; nothing above `newest` is under way, except questions.
#[derive(Debug)]
pub(crate) struct OrderingQueue {
    waiting: VecDeque<Routed>,
    reads: u32,
    writes: u32,
    /// Those of the writes that are questions.
    questions: u32,
    /// The store that has the requests under way (rule 1).
    at: StoreId,
    /// The highest order among them.
    newest: u64,
    /// The highest order of a request that has taken effect, or may take effect.
    decided: u64,
    /// The leader, according to the store that returned the waiting requests.
    hint: Option<StoreId>,
    /// Whether the waiting requests wait for a tick, or for a new leader, because another attempt would end like the
    /// last one.
    held: bool,
    /// The order of the earliest read that has been deferred since [`OrderingQueues::renew`].
    deferred_from: Option<u64>,
}

impl OrderingQueue {
    fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            reads: 0,
            writes: 0,
            questions: 0,
            at: StoreId(0),
            newest: 0,
            decided: 0,
            hint: None,
            held: false,
            deferred_from: None,
        }
    }

    fn is_busy(&self) -> bool {
        self.reads > 0 || self.writes > 0
    }

    /// Whether the next waiting request may go to `to`.
    fn judge(&self, ticket: &Ticket, to: Option<StoreId>) -> Verdict {
        if ticket.order < self.decided && !ticket.settles {
            return Verdict::Overtaken;
        }
        let Some(to) = to.filter(|_| !self.held) else {
            return Verdict::Wait;
        };
        let busy = self.is_busy();
        let is_early = !ticket.settles && (ticket.order < self.newest || self.questions > 0);
        if busy && (self.at != to || is_early) || ticket.write && self.reads > 0 {
            return Verdict::Wait;
        }
        Verdict::Go { in_order: busy }
    }
}

/// All ordering queues with requests that are under way or wait.
#[derive(Debug, Default)]
pub(crate) struct OrderingQueues {
    /// Never iterated, so its order shows nowhere.
    ordering_queues: FxHashMap<OrderingQueueKey, OrderingQueue>,
    /// The ordering queues with waiting requests.
    with_waiting: BTreeSet<OrderingQueueKey>,
    /// Ordering queues of which a request has ended or come back, so that others may be sent.
    ready: Vec<OrderingQueueKey>,
}

impl OrderingQueues {
    /// Whether a new request may be sent to its leader at `to`.
    #[inline]
    pub(crate) fn arrive(&mut self, ticket: &Ticket, to: Option<StoreId>) -> Verdict {
        let ordering_queue = self
            .ordering_queues
            .entry(ticket.ordering_queue)
            .or_insert_with(OrderingQueue::new);
        // Rule 3.
        if ordering_queue.waiting.is_empty() {
            ordering_queue.judge(ticket, to)
        } else {
            Verdict::Wait
        }
    }

    /// Records that a new write is sent to `to`, if it may be. Returns whether it is.
    #[inline]
    pub(crate) fn try_write(&mut self, ticket: &Ticket, to: StoreId) -> bool {
        let ordering_queue = self
            .ordering_queues
            .entry(ticket.ordering_queue)
            .or_insert_with(OrderingQueue::new);
        let goes = ordering_queue.waiting.is_empty()
            && matches!(ordering_queue.judge(ticket, Some(to)), Verdict::Go { .. });
        if goes {
            (ordering_queue.writes, ordering_queue.at, ordering_queue.newest) =
                (ordering_queue.writes + 1, to, ticket.order);
        }
        goes
    }

    #[inline]
    pub(crate) fn has(&self, key: OrderingQueueKey) -> bool {
        self.ordering_queues.contains_key(&key)
    }

    pub(crate) fn free_buffers(&mut self) {
        self.ordering_queues.shrink_to_fit();
        self.ready.shrink_to_fit();
    }

    /// Whether no request of the ordering queue is under way.
    pub(crate) fn is_idle(&self, key: OrderingQueueKey) -> bool {
        self.ordering_queues
            .get(&key)
            .is_none_or(|ordering_queue| !ordering_queue.is_busy())
    }

    /// The ordering queue's next waiting request.
    pub(crate) fn first(&self, key: OrderingQueueKey) -> Option<&Routed> {
        self.ordering_queues.get(&key)?.waiting.front()
    }

    /// Whether this is a read under way that must be made again (rule 5).
    pub(crate) fn is_premature(&self, ticket: &Ticket) -> bool {
        !ticket.write
            && !self.with_waiting.is_empty()
            && self
                .first(ticket.ordering_queue)
                .is_some_and(|first| first.order < ticket.order)
    }

    /// The waiting requests of an ordering queue.
    pub(crate) fn waiting(&self, key: OrderingQueueKey) -> impl Iterator<Item = &Routed> {
        self.ordering_queues
            .get(&key)
            .into_iter()
            .flat_map(|ordering_queue| &ordering_queue.waiting)
    }

    pub(crate) fn hint(&self, key: OrderingQueueKey) -> Option<StoreId> {
        self.ordering_queues.get(&key)?.hint
    }

    /// Takes out the next waiting request, unless it must still wait. `to` is the store of its leader.
    pub(crate) fn take_first(
        &mut self,
        key: OrderingQueueKey,
        to: Option<StoreId>,
    ) -> Option<(Routed, Verdict)> {
        let ordering_queue = self.ordering_queues.get_mut(&key)?;
        let first = ordering_queue
            .waiting
            .front()
            .filter(|first| first.room != Room::Deferred)?;
        let verdict = ordering_queue.judge(&first.ticket(), to);
        if verdict == Verdict::Wait {
            return None;
        }
        let first = ordering_queue.waiting.pop_front()?;
        Some((first, verdict))
    }

    /// Records that a request was sent to `to`.
    pub(crate) fn sent(&mut self, ticket: &Ticket, to: StoreId) {
        let ordering_queue = self
            .ordering_queues
            .entry(ticket.ordering_queue)
            .or_insert_with(OrderingQueue::new);
        debug_assert!(
            !ordering_queue.is_busy()
                || ordering_queue.at == to && (ticket.settles || ordering_queue.newest <= ticket.order),
            "request {} leaves its ordering queue's order",
            ticket.id.0
        );
        *(if ticket.write {
            &mut ordering_queue.writes
        } else {
            &mut ordering_queue.reads
        }) += 1;
        ordering_queue.at = to;
        if ticket.settles {
            ordering_queue.questions += 1;
        } else {
            ordering_queue.newest = ticket.order;
        }
    }

    /// Records that a request under way has ended. `effect`: it has taken effect, or may take effect.
    pub(crate) fn ended(&mut self, ticket: &Ticket, effect: bool) {
        let Entry::Occupied(mut found) = self.ordering_queues.entry(ticket.ordering_queue) else {
            debug_assert!(false, "request {} ends without an ordering queue", ticket.id.0);
            return;
        };
        let ordering_queue = found.get_mut();
        *(if ticket.write {
            &mut ordering_queue.writes
        } else {
            &mut ordering_queue.reads
        }) -= 1;
        ordering_queue.questions -= u32::from(ticket.settles);
        if effect {
            ordering_queue.decided = ordering_queue.decided.max(ticket.order);
        }
        if !ordering_queue.waiting.is_empty() {
            self.ready.push(ticket.ordering_queue);
        } else if !ordering_queue.is_busy() {
            found.remove();
        }
    }

    /// Records that a waiting request has ended and may take effect.
    pub(crate) fn decided(&mut self, ticket: &Ticket) {
        if let Some(ordering_queue) = self.ordering_queues.get_mut(&ticket.ordering_queue) {
            ordering_queue.decided = ordering_queue.decided.max(ticket.order);
        }
    }

    /// Adds a waiting request.
    pub(crate) fn wait(&mut self, routed: Routed) {
        let key = routed.ticket().ordering_queue;
        let ordering_queue = self.ordering_queues.entry(key).or_insert_with(OrderingQueue::new);
        let at = ordering_queue
            .waiting
            .partition_point(|other| other.turn() < routed.turn());
        ordering_queue.waiting.insert(at, routed);
        self.with_waiting.insert(key);
    }

    /// Takes back a request that was under way, to try it again. `hint` is the leader, if the answer named it.
    pub(crate) fn returned(&mut self, routed: Routed, hint: Option<StoreId>) {
        let has_company = self
            .ordering_queues
            .get(&routed.ticket().ordering_queue)
            .is_some_and(|ordering_queue| {
                ordering_queue.writes > 1
                    || ordering_queue
                        .waiting
                        .front()
                        .is_some_and(|first| first.turn() < routed.turn())
            });
        self.take_back(routed, hint, has_company);
    }

    /// Takes back a request that was under way and has had no effect. Nothing speaks against another attempt, so unlike
    /// [`OrderingQueues::returned`] this does not make the ordering queue wait for a tick.
    pub(crate) fn wait_again(&mut self, routed: Routed) {
        let ticket = routed.ticket();
        self.wait(routed);
        self.ended(&ticket, false);
    }

    /// Takes back a read that was under way, until it is resumed (rule 6).
    pub(crate) fn defer(&mut self, mut routed: Routed) {
        let ticket = routed.ticket();
        routed.room = Room::Deferred;
        self.wait_again(routed);
        if let Some(ordering_queue) = self.ordering_queues.get_mut(&ticket.ordering_queue) {
            ordering_queue.deferred_from =
                Some(ticket.order.min(ordering_queue.deferred_from.unwrap_or(u64::MAX)));
        }
    }

    /// Lets a deferred read go on, unless it has ended.
    pub(crate) fn resume(&mut self, read: Deferred, bytes_max: u32) {
        let Deferred {
            id, stream, target, ..
        } = read;
        let key = OrderingQueueKey { stream, target };
        if let Some(ordering_queue) = self.ordering_queues.get_mut(&key)
            && let Some(routed) = ordering_queue
                .waiting
                .iter_mut()
                .find(|routed| routed.request.id == id)
        {
            routed.room = Room::Resumed(bytes_max);
            self.release(key);
        }
    }

    /// Gives all their time anew to the requests that have waited for their own client: deferred reads, and those behind
    /// them. Returns whether a read is still deferred.
    pub(crate) fn renew(&mut self, key: OrderingQueueKey, now_us: u64) -> bool {
        let Some(ordering_queue) = self.ordering_queues.get_mut(&key) else {
            return false;
        };
        let Some(from) = ordering_queue.deferred_from.take() else {
            return false;
        };
        for routed in ordering_queue
            .waiting
            .iter_mut()
            .filter(|routed| routed.order >= from)
        {
            routed.since_us = now_us;
            routed.deadline_us = now_us.saturating_add(u64::from(routed.request.timeout_ms) * 1000);
            if routed.room == Room::Deferred {
                ordering_queue.deferred_from.get_or_insert(routed.order);
            }
        }
        ordering_queue.deferred_from.is_some()
    }

    /// Takes back a write that may have run and would be refused now, to ask whether it did.
    pub(crate) fn returned_as_question(&mut self, routed: Routed) {
        self.take_back(routed, None, true);
    }

    fn take_back(&mut self, mut routed: Routed, hint: Option<StoreId>, asks: bool) {
        let ticket = routed.ticket();
        if asks {
            routed.settle();
        }
        // If it may have taken effect, earlier requests must not run after it. A question holds them back until it knows.
        let effect = routed.unsure.is_some() && routed.in_question.is_none();
        self.wait(routed);
        self.ended(&ticket, effect);
        if let Some(ordering_queue) = self.ordering_queues.get_mut(&ticket.ordering_queue) {
            ordering_queue.hint = hint;
            ordering_queue.held = hint.is_none();
        }
    }

    /// A question was answered: the write has not run, and never will under its session. It waits again like a new one.
    pub(crate) fn never_ran(&mut self, mut routed: Routed) {
        let ticket = routed.ticket();
        routed.request.body = *routed.in_question.take().expect("it is a question");
        (routed.request.session, routed.own_session, routed.unsure) = (None, None, None);
        self.wait(routed);
        self.ended(&ticket, false);
    }

    /// Cleans up after the waiting requests of an ordering queue were examined.
    pub(crate) fn examined(&mut self, key: OrderingQueueKey) {
        let Some(ordering_queue) = self.ordering_queues.get_mut(&key) else {
            return;
        };
        if !ordering_queue.is_busy() {
            // The hint is only used for one attempt.
            ordering_queue.hint = None;
        }
        if ordering_queue.waiting.is_empty() {
            self.with_waiting.remove(&key);
            if !ordering_queue.is_busy() {
                self.ordering_queues.remove(&key);
            }
        }
    }

    /// Allows another attempt, because something has changed.
    pub(crate) fn release(&mut self, key: OrderingQueueKey) {
        if let Some(ordering_queue) = self.ordering_queues.get_mut(&key) {
            ordering_queue.held = false;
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
    pub(crate) fn waiting_ordering_queues(&self) -> Vec<OrderingQueueKey> {
        self.with_waiting.iter().copied().collect()
    }

    /// Takes out the waiting requests for which `which` holds.
    pub(crate) fn extract(&mut self, key: OrderingQueueKey, which: impl Fn(&Routed) -> bool) -> Vec<Routed> {
        let Some(ordering_queue) = self.ordering_queues.get_mut(&key) else {
            return Vec::new();
        };
        let (taken, kept): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut ordering_queue.waiting)
            .into_iter()
            .partition(which);
        ordering_queue.waiting = kept;
        self.examined(key);
        taken.into()
    }
}

#[cfg(test)]
mod tests;
