//! Keeps a store from running the rest of a pipeline whose first requests it has returned (O7 in
//! `docs/internals/rules.md`).
//!
//! A replica can be elected, or resume after an abandoned merge or transfer, between two forwarded requests of one
//! connection. If it ran the second, the first could not be retried any more. So the id of a forwarded request tells its
//! ordering queue:
//!
//! ```text
//! | 47 bits: a counter | 12 bits: a hash of the ordering queue | 5 bits: the sender's worker |
//! ```
//!
//! Order does not depend on the hash. If two queues collide, the sender at worst fails the request that was overtaken.

use std::hash::BuildHasher as _;

use quorate_proto::Request;
use quorate_storage::StoreId;
use rustc_hash::{FxBuildHasher, FxHashSet};

use crate::pending::routed::OrderingQueueKey;
use crate::workers::division::WORKERS_MAX;

const QUEUE_HASHES: u64 = 1 << 12;
/// What one step of the counter adds to an id.
const ID_STEP: u64 = QUEUE_HASHES * WORKERS_MAX as u64;
/// All queues are forgotten at this number. Most have long gone on at another store.
const QUEUES_MAX: usize = 1 << 16;

/// The id of a worker's next forwarded request.
#[inline]
pub(super) fn next_id(last: u64, queue: OrderingQueueKey) -> u64 {
    let (hash, worker) = (
        FxBuildHasher.hash_one(queue) % QUEUE_HASHES,
        last % WORKERS_MAX as u64,
    );
    (last - last % ID_STEP).wrapping_add(ID_STEP) + hash * WORKERS_MAX as u64 + worker
}

/// The other workers' ordering queues of which this worker has returned a request.
#[derive(Debug, Default)]
pub(crate) struct ReturnedQueues(FxHashSet<(StoreId, u64)>);

impl ReturnedQueues {
    pub(crate) fn insert(&mut self, from: StoreId, request: &Request) {
        if self.0.len() >= QUEUES_MAX {
            self.0.clear();
        }
        self.0.insert((from, request.id % ID_STEP));
    }

    /// Whether a request follows one that was returned. A request that follows none in flight starts its queue afresh.
    #[inline]
    pub(crate) fn would_overtake(&mut self, from: StoreId, request: &Request) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let queue = (from, request.id % ID_STEP);
        if !request.in_order {
            self.0.remove(&queue);
        }
        request.in_order && self.0.contains(&queue)
    }
}
