//! What a worker knows about the replicas of the other workers: just enough to route requests as their owner would.

use quorate_proto::ShardInfo;
use quorate_storage::{ShardId, StoreId};

use crate::outage::Outage;
use crate::records::descriptor::Descriptor;

/// A replica of another worker, as last reported by that worker.
#[derive(Clone, Debug)]
pub(crate) struct Neighbor {
    /// The shard's range, members and epoch.
    pub(crate) descriptor: Descriptor,
    /// The store that leads the shard; `None` if no leader is known.
    pub(crate) leader: Option<StoreId>,
    /// Set while the shard has no reachable leader.
    pub(crate) outage: Option<Outage>,
}

/// A worker's notice that one of its replicas has changed.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) shard: ShardId,
    /// The new state; `None` if the replica was removed.
    pub(crate) now: Option<Neighbor>,
    /// What the replica, or the record of its removal, would report to another store.
    pub(crate) info: Option<ShardInfo>,
}
