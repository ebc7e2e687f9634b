//! Keeps a store from running the rest of a pipeline whose first requests it has returned (O7 in
//! `docs/internals/rules.md`).
//!
//! A replica can be elected, or resume after an abandoned merge or transfer, between two forwarded requests of one
//! connection. If it ran the second, the first could not be retried any more. A request is *returned* if it is sent back
//! unexecuted, to be retried. So that the store can return the later ones too, the id of a forwarded request tells its
//! *ordering queue* (the requests of one connection that must keep their order):
//!
//! ```text
//! | 35 bits: a counter | 24 bits: a hash of the ordering queue | 5 bits: the sender's worker |
//! ```
//!
//! Order does not depend on the hash. If two queues collide, the sender at worst fails the request that was overtaken. Under
//! load, thousands of requests lie between two of one queue, so the hash must be long.

use std::hash::BuildHasher as _;

use quorate_proto::Request;
use quorate_storage::StoreId;
use rustc_hash::{FxBuildHasher, FxHashSet};

use crate::pending::routed::OrderingQueueKey;
use crate::pending::waiters::{FORWARD_ID_STEP, WORKERS_MAX};

const QUEUE_HASHES: u64 = FORWARD_ID_STEP / WORKERS_MAX as u64;
/// The older half of the queues is forgotten at this number. They have long gone on at another store.
const QUEUES_MAX: usize = 1 << 16;

/// The id of a worker's next forwarded request.
#[inline]
pub(super) fn next_id(last: u64, queue: OrderingQueueKey) -> u64 {
    let (hash, worker) = (
        FxBuildHasher.hash_one(queue) % QUEUE_HASHES,
        last % WORKERS_MAX as u64,
    );
    (last - last % FORWARD_ID_STEP).wrapping_add(FORWARD_ID_STEP) + hash * WORKERS_MAX as u64 + worker
}

/// The sender's ordering queue, as far as the id of its request tells.
fn queue_of(from: StoreId, id: u64) -> (StoreId, u64) {
    (from, id % FORWARD_ID_STEP)
}

/// The other workers' ordering queues of which this worker has returned a request.
#[derive(Debug, Default)]
pub(crate) struct ReturnedQueues {
    newer: FxHashSet<(StoreId, u64)>,
    older: FxHashSet<(StoreId, u64)>,
}

impl ReturnedQueues {
    pub(crate) fn insert(&mut self, from: StoreId, id: u64) {
        if self.newer.len() >= QUEUES_MAX / 2 {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(queue_of(from, id));
    }

    /// Whether a request follows one that was returned. A request that follows none in flight starts its queue afresh.
    #[inline]
    pub(crate) fn would_overtake(&mut self, from: StoreId, request: &Request) -> bool {
        if self.newer.is_empty() && self.older.is_empty() {
            return false;
        }
        let queue = queue_of(from, request.id);
        if !request.in_order {
            self.newer.remove(&queue);
            self.older.remove(&queue);
        }
        request.in_order && (self.newer.contains(&queue) || self.older.contains(&queue))
    }
}
