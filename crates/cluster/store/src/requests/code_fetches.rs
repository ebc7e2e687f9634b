//! Fetches the code for a call of a script or function whose database has just moved to a dedicated shard (I7).
//!
//! The call waits at the head of its ordering queue meanwhile, so that no later request of its connection overtakes it.
//! That is why this is not left to the connection, which would learn of the move only after those have run.
//!
//! Codes such as I7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::Answer;

use super::ordering_queues::OrderingQueues;
use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester};
use crate::model::CodeFetch;
use crate::pending::routed::OrderingQueueKey;
use crate::shards::Shards;

/// A fetch that takes longer is repeated, as long as its call has time left.
const TIMEOUT_MS: u32 = 1_000;

#[derive(Debug, Default)]
pub(super) struct CodeFetches {
    sent: u64,
    under_way: BTreeMap<RequestId, Fetch>,
}

#[derive(Debug)]
struct Fetch {
    code: CodeFetch,
    queue: OrderingQueueKey,
    /// The order of the last request that had arrived when the fetch began. For later ones the code may be too old (X5).
    last_order: u64,
}

impl CodeFetches {
    /// Returns the read that fetches code for the calls in an ordering queue.
    pub(super) fn begin(
        &mut self,
        code: CodeFetch,
        queue: OrderingQueueKey,
        last_order: u64,
    ) -> ClientRequest {
        self.sent += 1;
        let id = Requester::CodeFetches.id(self.sent);
        // The requests of all databases from 1 on name slot 0, whose shard has the code.
        let request = ClientRequest::own(id, queue.target, code.request(), TIMEOUT_MS);
        self.under_way.insert(
            id,
            Fetch {
                code,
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
            code,
            queue,
            last_order,
        }) = self.under_way.remove(&id)
        else {
            return;
        };
        let fetched = match outcome {
            ClientOutcome::Done(Answer::Reply(reply)) => code.decode(reply),
            _ => None,
        };
        // After a failure the queue waits for the next tick, so that a read which is refused at once does not spin.
        let waiting = queues.stop_awaiting_code(queue);
        let Some(fetched) = fetched else { return };
        for routed in waiting {
            // A request for the shard of slot 0 may change the code for the calls after it.
            if routed.order > last_order || shards.dedicated_place(&routed.request.body).is_none() {
                break;
            }
            fetched.add_to(&mut routed.request.body);
        }
        queues.release(queue);
    }
}
