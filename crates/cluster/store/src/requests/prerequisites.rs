//! Fetches what a request needs of the *home shard*, when its database has just moved from there to a *dedicated shard* of
//! its own (I7). The home shard has slot 0, and stores what Redis's databases 1 to 15 share, such as the code of scripts.
//!
//! The request waits at the head of its *ordering queue* (its connection's requests for these databases) meanwhile, so that
//! no later request of its connection overtakes it. That is why this is not left to the connection, which would learn of
//! the move only after those have run.
//!
//! Codes such as I7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::ForwardBody;

use super::ordering_queues::OrderingQueues;
use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester};
use crate::model::redis::Prerequisite;
use crate::pending::routed::OrderingQueueKey;
use crate::shards::Shards;

/// A fetch that takes longer is repeated, as long as its request has time left.
const TIMEOUT_MS: u32 = 1_000;

#[derive(Default)]
pub(super) struct Prerequisites {
    /// How many fetches have begun. It numbers their requests.
    sent: u64,
    under_way: BTreeMap<RequestId, Fetch>,
}

struct Fetch {
    /// Turns the answer into a function that adds the fetched data to a waiting request.
    prerequisite: Prerequisite,
    queue: OrderingQueueKey,
    /// The order of the last request that had arrived when the fetch began. For later ones the answer may be too old (X5).
    last_order: u64,
}

impl Prerequisites {
    /// Returns the read for the requests in an ordering queue.
    pub(super) fn begin(
        &mut self,
        (read, prerequisite): (ForwardBody, Prerequisite),
        queue: OrderingQueueKey,
        last_order: u64,
    ) -> ClientRequest {
        self.sent += 1;
        let id = Requester::Prerequisites.id(self.sent);
        // The requests of all databases name the home slot.
        let request = ClientRequest::own(id, queue.target, read, TIMEOUT_MS);
        self.under_way.insert(
            id,
            Fetch {
                prerequisite,
                queue,
                last_order,
            },
        );
        request
    }

    /// Takes the outcome of such a read, and lets its queue go on.
    pub(super) fn ended(
        &mut self,
        queues: &mut OrderingQueues,
        shards: &Shards,
        id: RequestId,
        outcome: &ClientOutcome,
    ) {
        let Some(Fetch {
            prerequisite,
            queue,
            last_order,
        }) = self.under_way.remove(&id)
        else {
            return;
        };
        let fetched = match outcome {
            ClientOutcome::Done(answer) => prerequisite(answer),
            _ => None,
        };
        // After a failure the queue waits for the next tick, so that a read which is refused at once does not spin.
        let waiting = queues.stop_awaiting_prerequisite(queue);
        let Some(complete) = fetched else { return };
        for routed in waiting {
            // A request for the home shard may change what the ones after it need.
            if routed.order > last_order || shards.dedicated_place(&routed.request.body).is_none() {
                break;
            }
            complete(&mut routed.request.body);
        }
        queues.release(queue);
    }
}
