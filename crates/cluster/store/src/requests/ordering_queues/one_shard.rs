//! Sends a request for the coordinator to a shard instead, if that shard has all its keys (C15). It then takes one log
//! entry, or none if it only reads.
//!
//! Connections know slots, but not shards, so they address every command on several slots to the coordinator. Here its
//! body gets the form for a shard (`model::one_shard`). It is changed back if the shard turns out not to have all keys:
//! after a split, or because a script uses others. The request keeps its session and its target, and so its place in
//! the connection's ordering queue for the coordinator.
//!
//! The coordinator runs the requests of a connection in order. A shard does not do that for requests on several slots,
//! since one may wait for a lock, or be sent back, while the next one runs. So the shard is tried only for a request
//! that is alone in its queue, and the next one waits until it has ended.
//!
//! Codes such as C15 name rules in `docs/internals/rules.md`.

use quorate_proto::{COORDINATOR_SLOT, Feature};

use super::{OrderingQueue, OrderingQueues};
use crate::api::Target;
use crate::host::Host;
use crate::model::one_shard;
use crate::pending::routed::{OrderingQueueKey, Routed};
use crate::shards::Shards;

const COORDINATOR: Target = Target::Slot(COORDINATOR_SLOT);

impl OrderingQueues {
    /// Chooses between the coordinator and a shard for a new request, unless it has to wait for others.
    #[inline]
    pub(crate) fn choose_route(&mut self, host: &mut Host, shards: &Shards, routed: &mut Routed) {
        if routed.request.target == COORDINATOR {
            self.coordinators.note_transaction();
            let queue =
                (self.queues.entry(routed.ticket().ordering_queue)).or_insert_with(OrderingQueue::new);
            if queue.waiting.is_empty() {
                queue.choose_route(host, shards, routed);
                queue.choose_coordinator(host, shards, &mut self.coordinators, routed);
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
            queue.choose_route(host, shards, &mut first);
            queue.choose_coordinator(host, shards, &mut self.coordinators, &mut first);
            queue.waiting.push_front(first);
        }
    }
}

impl OrderingQueue {
    /// Chooses the route of the request that is to be sent next. It is not among the waiting ones.
    fn choose_route(&mut self, host: &mut Host, shards: &Shards, routed: &mut Routed) {
        // A question follows the route of its write.
        if self.is_busy() && self.is_exclusive || routed.in_question.is_some() {
            return;
        }
        let tries_shard = !self.is_busy()
            && self.waiting.is_empty()
            && !routed.needs_coordinator
            && host.knows(Feature::OneShardCommands)
            && one_shard::fits(&routed.request.body, |slot| shards.place_of_slot(slot));
        if tries_shard {
            one_shard::for_shard(&mut routed.request.body);
        } else {
            routed.leave_to_coordinator(host);
        }
        if std::mem::replace(&mut self.is_exclusive, tries_shard) != tries_shard {
            // It names the leader of the other route.
            self.hint = None;
        }
    }
}

impl Routed {
    /// Whether this is a request for the coordinator that is being tried at a shard.
    pub(crate) fn tries_shard(&self) -> bool {
        self.request.target == COORDINATOR && one_shard::slot_of(&self.request.body).is_some()
    }

    /// Chooses the coordinator for all further attempts.
    pub(crate) fn leave_to_coordinator(&mut self, host: &mut Host) {
        one_shard::for_coordinator(&mut self.request.body, self.request.stream);
        if !std::mem::replace(&mut self.needs_coordinator, true) && !self.request.id.is_own() {
            host.counters.commands_across_shards += 1;
        }
    }
}
