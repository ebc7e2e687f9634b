//! Keeps a connection's order across databases that are in different shards (I6).
//!
//! Redis's databases 1 to 15 are not divided by slots, so the code calls each an *unsplittable key space*. It is in the
//! *home shard*, which has slot 0 (`HOME_SLOT`), until a split gives it a *dedicated shard* of its own. All requests for
//! these databases name slot 0, so those of one connection share an *ordering queue*, in which they must keep their order.
//!
//! A shard keeps the order of those that it gets, but two shards know nothing of each other, even if one store leads both.
//! So a request for another shard waits until those in flight have ended: it sets `is_exclusive` meanwhile.
//!
//! Codes such as I6 name rules in `docs/internals/rules.md`.

use quorate_request::Unsplittable;

use super::{OrderingQueue, OrderingQueues};
use crate::api::Target;
use crate::pending::routed::{OrderingQueueKey, Routed};
use crate::shards::Shards;

#[inline]
fn has_several_shards(shards: &Shards, target: Target) -> bool {
    target == Target::Slot(Unsplittable::HOME_SLOT) && shards.has_dedicated_shards()
}

impl OrderingQueues {
    /// Notes the shard of a new request, unless it has to wait for others.
    #[inline]
    pub(crate) fn choose_dedicated(&mut self, shards: &Shards, routed: &Routed) {
        if has_several_shards(shards, routed.request.target) {
            let queue = self.get_or_create(routed.ticket().ordering_queue);
            if queue.waiting.is_empty() {
                queue.choose_dedicated(shards.moved_key_space(&routed.request.body));
            }
        }
    }

    /// Like [`Self::choose_dedicated`], for the first request that waits in a queue.
    #[inline]
    pub(crate) fn choose_dedicated_of_first(&mut self, shards: &Shards, key: OrderingQueueKey) {
        if has_several_shards(shards, key.target)
            && let Some(queue) = self.queues.get_mut(&key)
            && let Some(first) = queue.waiting.front()
        {
            queue.choose_dedicated(shards.moved_key_space(&first.request.body));
        }
    }

    /// Adds a request that waits for something to be fetched, such as a script's code (see `prerequisites`). Sends nothing
    /// of its queue until [`Self::stop_awaiting_prerequisite`].
    pub(crate) fn await_prerequisite(&mut self, routed: Routed) {
        self.get_or_create(routed.ticket().ordering_queue)
            .awaits_prerequisite = true;
        self.wait(routed);
    }

    /// Lets a queue go on when it is next released. Returns its waiting requests.
    pub(crate) fn stop_awaiting_prerequisite(
        &mut self,
        key: OrderingQueueKey,
    ) -> impl Iterator<Item = &mut Routed> {
        let waiting = self.queues.get_mut(&key).map(|queue| {
            queue.awaits_prerequisite = false;
            &mut queue.waiting
        });
        waiting.into_iter().flatten()
    }
}

impl OrderingQueue {
    /// Prepares for a request to the dedicated shard of this key space, or with `None` to the home shard.
    fn choose_dedicated(&mut self, dedicated: Option<Unsplittable>) {
        let differs = self.dedicated != dedicated;
        self.is_exclusive = differs && self.is_busy();
        if differs && !self.is_busy() {
            // The hint names the leader of the other shard.
            (self.dedicated, self.hint) = (dedicated, None);
        }
    }
}
