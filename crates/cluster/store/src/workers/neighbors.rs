//! What a worker knows about the replicas of the other workers: just enough to route requests as their owner would.

use quorate_proto::ShardInfo;
use quorate_storage::{ShardId, StoreId};

use crate::outage::Outage;
use crate::records::descriptor::Descriptor;

/// A replica of another worker, as last reported by that worker.
#[derive(Clone, Debug)]
pub(crate) struct Neighbor {
    pub(crate) descriptor: Descriptor,
    pub(crate) leader: Option<StoreId>,
    pub(crate) outage: Option<Outage>,
}

/// A worker's notice that one of its replicas has changed.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) shard: ShardId,
    /// The new state; `None` if the replica was removed.
    pub(crate) now: Option<Neighbor>,
    /// What the replica, or its tombstone, would report to another store.
    pub(crate) info: Option<ShardInfo>,
}
