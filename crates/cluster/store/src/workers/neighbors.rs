//! What a worker knows of the replicas of the others: enough to send requests where that replica would send them.

use quorate_proto::ShardInfo;
use quorate_storage::{ShardId, StoreId};

use crate::outage::Outage;
use crate::records::descriptor::Descriptor;

/// A replica of another worker, as that has last told of it.
#[derive(Clone, Debug)]
pub(crate) struct Neighbor {
    pub(crate) descriptor: Descriptor,
    pub(crate) leader: Option<StoreId>,
    pub(crate) outage: Option<Outage>,
}

/// A replica has changed.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) shard: ShardId,
    /// `None` if it was removed.
    pub(crate) now: Option<Neighbor>,
    /// What it, or its tombstone, would report to another store.
    pub(crate) info: Option<ShardInfo>,
}
