//! Keeps a connection's cross-shard requests in order, wherever the router sends each of them.
//!
//! A connection does not route a command on several slots. It addresses all these to the pseudo-slot `COORDINATOR_SLOT`,
//! which puts them into one *ordering queue*, whose requests must keep their order. Here, before each attempt, the router
//! chooses a coordinator (C20), or a shard that has all the keys (C15). The queue limits that choice in two ways:
//!
//! - A coordinator keeps the order of the requests that it gets, so all that are in flight must be at the same one.
//! - A shard does not keep the order of requests on several slots, since one may wait for a lock, or be returned, while the
//!   next one runs. So a shard is tried only for a request that is alone in its queue, and the next one waits until it has
//!   ended.
//!
//! A *coordinator* runs such commands with two-phase commit. A cluster may have several, numbered from 0. The others return
//! a transaction that meets a locked key, and it then goes to the first.
//!
//! Codes such as C15 name rules in `docs/internals/rules.md`.

use quorate_proto::{Attempt, COORDINATOR_SLOT, Destination};

use super::coordinators::Coordinators;
use super::{OrderingQueue, OrderingQueues};
use crate::api::Target;
use crate::host::Host;
use crate::pending::routed::{OrderingQueueKey, Routed};
use crate::shards::Shards;

const COORDINATOR: Target = Target::Slot(COORDINATOR_SLOT);

impl OrderingQueues {
    /// Routes a new cross-shard request, unless it has to wait for others.
    #[inline]
    pub(crate) fn choose_route(&mut self, host: &mut Host, shards: &Shards, routed: &mut Routed) {
        if routed.request.target == COORDINATOR {
            self.coordinators.note_transaction();
            let queue =
                (self.queues.entry(routed.ticket().ordering_queue)).or_insert_with(OrderingQueue::new);
            if queue.waiting.is_empty() {
                queue.choose_route(host, shards, &mut self.coordinators, routed);
            }
        }
    }

    /// Like [`Self::choose_route`], for the first request that waits in a queue.
    #[inline]
    pub(crate) fn choose_route_of_first(&mut self, host: &mut Host, shards: &Shards, key: OrderingQueueKey) {
        if key.target == COORDINATOR
            && let Some(queue) = self.queues.get_mut(&key)
            && let Some(mut first) = queue.waiting.pop_front()
        {
            queue.choose_route(host, shards, &mut self.coordinators, &mut first);
            queue.waiting.push_front(first);
        }
    }

    /// Records that a further coordinator has returned a transaction. The rest of its queue follows it to the first one.
    pub(crate) fn note_conflict(&mut self, host: &Host, key: OrderingQueueKey) {
        // Only one conflict counts, because the later transactions come back just to keep their order.
        if !std::mem::replace(&mut self.get_or_create(key).has_met_conflict, true) {
            self.coordinators.note_conflict(host);
        }
    }
}

impl OrderingQueue {
    /// Routes the request that is to be sent next. It is not among the waiting ones.
    fn choose_route(
        &mut self,
        host: &mut Host,
        shards: &Shards,
        coordinators: &mut Coordinators,
        routed: &mut Routed,
    ) {
        if self.is_busy() && self.is_exclusive {
            return;
        }
        coordinators.list(host, shards);
        let attempt = Attempt {
            is_one_shard: &|slots| {
                let mut places = slots.map(|slot| shards.place_of_slot(slot));
                let first = places.next().flatten();
                first.is_some() && places.all(|place| place == first)
            },
            may_try_shard: !self.is_busy() && self.waiting.is_empty() && !routed.needs_coordinator,
            coordinators: coordinators.reachable(),
            required_coordinator: self.required_coordinator(routed, coordinators.is_contended(host)),
        };
        let destination = host.models.redis.route(&routed.request.body, &attempt);
        let tries_shard = matches!(destination, Some(Destination::Shard(_)));
        // `is_exclusive` keeps later requests waiting while this one tries a shard. A request that only asks whether a
        // write was applied (`in_question`) goes where that write went, so it leaves the flag as it is.
        if routed.in_question.is_none()
            && std::mem::replace(&mut self.is_exclusive, tries_shard) != tries_shard
        {
            // The hint names the leader of the other route.
            self.hint = None;
        }
        // The queue changes to another coordinator only when nothing is in flight. Until then this request waits.
        if let Some(Destination::Coordinator(number)) = destination
            && number != self.coordinator
        {
            if self.is_busy() {
                self.is_exclusive = true;
            } else {
                (self.coordinator, self.hint) = (number, None);
            }
        }
        if let Some(destination) = destination {
            routed.readdress(host, destination);
        }
    }

    /// The coordinator that the next request must use if it needs one. `None` if the router may choose.
    fn required_coordinator(&self, routed: &Routed, is_contended: bool) -> Option<u8> {
        match () {
            () if self.has_met_conflict => Some(0),
            // Earlier attempts at this and other transactions may still be waiting there, in their order.
            () if routed.unsure.is_some() => Some(self.coordinator),
            () if is_contended => Some(0),
            () => self.is_busy().then_some(self.coordinator),
        }
    }
}

impl Routed {
    /// Addresses the next attempt. A request that was once given to a coordinator is never tried at a shard again.
    pub(crate) fn readdress(&mut self, host: &mut Host, destination: Destination) {
        host.models.redis.readdress(&mut self.request, destination);
        let is_new = destination.is_coordinator() && !std::mem::replace(&mut self.needs_coordinator, true);
        if is_new && self.request.target == COORDINATOR && !self.request.id.is_own() {
            host.counters.commands_across_shards += 1;
        }
    }
}
