//! Makes the requests at a shard's leader yield to blocked clients (BLPOP and the like), so that these are served before the
//! next command on their keys, as in Redis (W5, W6).
//!
//! A request that reaches the head of the leader's main queue is set aside if one of its keys is *ready*: it has had a write
//! that may wake clients, who are not served yet (see `ready_keys`). Then the queue moves on. Later requests that may be
//! from its connection follow it. Whenever the ready keys change, all of them return to the head of the queue, and are
//! checked again.
//!
//! Nothing deadlocks, because a woken client's command never yields, and a request holds no lock while it does. Nothing
//! starves, because a request yields only to clients that arrived before it, and only for a limited time.
//!
//! A command's random *seed* identifies it as that of a woken client. A request's *ordering queue* has the requests of its
//! connection that must keep their order, and `in_order` says that some of those came before it.
//!
//! Codes such as W5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_redis as kv;
use quorate_model_redis::scripts::awaited::{self, BURST_PUSHES};
use quorate_proto::{Op, Query, Ran, Run};
use quorate_store::redis_hooks::{
    OPTIONAL_WAIT_US, PendingRead, QueuedWrite, ShardState, Timeouts, Waiting, yields_until_us,
};

use crate::blocking::ready_keys::{UsedKeys, replaces_databases, visible_keys};
use crate::blocking::yield_queue::slots_of;
use crate::sequencer::Sequencer;

/// The commands of a read.
pub(crate) fn run_of(query: &Query) -> Option<&Run> {
    match query {
        Query::Run(run) => Some(run),
        Query::RunIn(run_in) => Some(&run_in.run),
        _ => None,
    }
}

/// Which requests yield.
impl Sequencer {
    /// Whether any request may have to yield now. If not, the other checks are skipped.
    #[inline(always)]
    pub(crate) fn may_yield(&self) -> bool {
        !self.waits.ready.is_empty() || !self.yielding.is_empty()
    }

    /// Whether a new write may have to yield, depending on its connection and its arrival.
    #[cold]
    pub(crate) fn write_may_yield(&self, op: &Op) -> bool {
        !self.yielding.is_empty() || self.first_client_for(op).is_some()
    }

    /// Whether a new read may have to yield to blocked clients.
    pub(crate) fn read_may_yield(&self, query: &Query, in_order: bool) -> bool {
        self.first_client_for_read(query).is_some() || in_order && !self.yielding.is_empty()
    }

    pub(crate) fn write_yields(&self, queued: &QueuedWrite) -> bool {
        self.may_yield()
            && (queued.in_order && self.yielding.has(queued.write.ordering_queue())
                || self.yields_to(self.first_client_for(&queued.op), queued) && !self.is_in_burst(queued))
    }

    /// Whether a script that has run must be discarded and yield. It may have written a key that it has not declared,
    /// or have run with a burst although it does more than push.
    pub(crate) fn script_yields(&self, queued: &QueuedWrite, ran: &Ran, has_only_pushed: bool) -> bool {
        let first_us = || match UsedKeys::of_rows(ran.changes.iter().map(|(row, _)| row)) {
            UsedKeys::These(keys) => self.waits.ready.first_on(keys.iter().chain(queued.op.keys())),
            UsedKeys::All => self.waits.ready.first(),
        };
        self.may_yield()
            && self.yields_to(first_us(), queued)
            && !(has_only_pushed && self.is_in_burst(queued))
    }

    pub(crate) fn read_yields(&self, read: &PendingRead) -> bool {
        if !self.may_yield() {
            return false;
        }
        // X5: a read that is sent through the queue again must come out after all earlier writes.
        let follows = read.in_order && self.yielding.precedes(read)
            || read.has_awaited_write && self.yielding.has_slot_of(&read.query);
        // R8: reads go on while writes stall.
        let until_us = yields_until_us(read.since_us, read.deadline).min(read.since_us + OPTIONAL_WAIT_US);
        follows
            || (self.first_client_for_read(&read.query)).is_some_and(|first_us| first_us <= read.since_us)
                && self.yielding.now_us < until_us
                && !run_of(&read.query).is_some_and(|run| self.waits.is_woken(run.seed))
    }

    /// Whether a write yields to a client that has arrived at `first_us`.
    fn yields_to(&self, first_us: Option<u64>, queued: &QueuedWrite) -> bool {
        // Its wait for other writes does not count, or a backlog would overtake all blocked clients.
        let now_us = self.yielding.now_us;
        first_us.is_some_and(|first_us| first_us <= queued.since_us)
            && now_us < yields_until_us(queued.yields_since_us.unwrap_or(now_us), queued.write.deadline)
            && !(queued.op.commands()).is_some_and(|(_, run)| self.waits.is_woken(run.seed))
    }

    /// Whether a write is a push in a *burst*: once `BURST_PUSHES` pushes are set aside, they go on together without
    /// yielding.
    fn is_in_burst(&self, queued: &QueuedWrite) -> bool {
        queued.since_us < self.yielding.burst_end_us && self.pushes_of(&queued.op) > 0
    }

    /// When the first client arrived that is to be served before this write.
    fn first_client_for(&self, op: &Op) -> Option<u64> {
        if replaces_databases(op) {
            return self.waits.ready.first();
        }
        self.waits.ready.first_on(visible_keys(op))
    }

    fn first_client_for_read(&self, query: &Query) -> Option<u64> {
        match query {
            // A blocking command does not yield: it queues behind the clients that are already blocked.
            Query::Wait(_) => None,
            query => self.waits.ready.first_on(kv::keys_of_query(query)),
        }
    }

    fn pushes_of(&self, op: &Op) -> usize {
        let is_ready = |key: &[u8]| self.waits.ready.contains(key);
        op.commands()
            .map_or(0, |(_, run)| awaited::pushes_for_burst(run, &is_ready))
    }
}

/// Setting requests aside, and taking them back.
impl Sequencer {
    pub(crate) fn set_aside(&mut self, mut request: Waiting) {
        if let Waiting::Write(queued) = &mut request {
            (queued.yields_since_us).get_or_insert(queued.since_us.max(self.yielding.now_us));
            if queued.since_us >= self.yielding.burst_end_us {
                self.yielding.pushes += self.pushes_of(&queued.op);
            }
        }
        self.yielding.push(request);
    }

    /// Returns the requests to the main queue that can now share a proposal with the pops
    /// before them, or with the rest of their burst. Returns whether there are any.
    pub(crate) fn refill_queue(&mut self, shard: &ShardState<'_>) -> bool {
        if self.yielding.pushes >= BURST_PUSHES {
            for request in &self.yielding.requests {
                if let Waiting::Write(queued) = request {
                    self.yielding.burst_end_us = self.yielding.burst_end_us.max(queued.since_us + 1);
                }
            }
            return self.retry_yielding();
        }
        // Waiting until all queued pops have left saves an update for each.
        self.waits.has_served && !self.queue.is_busy() && self.follow_ready_keys(shard)
    }

    /// Updates the ready keys. Returns whether requests have returned to the main queue.
    pub(crate) fn follow_ready_keys(&mut self, shard: &ShardState<'_>) -> bool {
        self.waits
            .update_ready_keys(shard.applied.index, shard.last_taken())
            && self.retry_yielding()
    }

    /// Returns the requests to the head of the main queue. Returns whether there were any.
    ///
    /// C1: a write stays if a batch has locked its keys meanwhile, and so do all requests of its slots, and those that follow
    /// them. The lock queue cannot take them, because later requests of their connections may be there already.
    pub(crate) fn retry_yielding(&mut self) -> bool {
        if self.yielding.is_empty() {
            return false;
        }
        let requests = self.yielding.take_all();
        let are_locked = Vec::from_iter(requests.iter().map(|request| match request {
            Waiting::Write(queued) => self.locks.delays_write(&queued.op, queued.session.as_ref()),
            Waiting::Read(_) => false,
        }));
        let locked = requests
            .iter()
            .zip(&are_locked)
            .filter(|(_, is_locked)| **is_locked);
        let slots = BTreeSet::from_iter(locked.flat_map(|(request, _)| slots_of(request)));
        let mut free = Vec::new();
        for (request, is_locked) in requests.into_iter().zip(are_locked) {
            let follows = request.is_in_order() && self.yielding.has(request.ordering_queue());
            if is_locked || follows || slots_of(&request).iter().any(|slot| slots.contains(slot)) {
                self.yielding.push(request);
            } else {
                free.push(request);
            }
        }
        let has_any = !free.is_empty();
        self.queue.put_back(free);
        has_any
    }

    /// Lets the requests go on that have yielded for long enough, and takes out those that have timed out.
    pub(crate) fn tick_yielding(&mut self, timeouts: Timeouts) -> Vec<Waiting> {
        self.yielding.now_us = timeouts.now_us;
        let (expired, left): (Vec<_>, _) =
            (self.yielding.take_all().into_iter()).partition(|request| request.has_expired(timeouts));
        self.yielding.requests = left;
        self.retry_yielding();
        expired
    }
}
