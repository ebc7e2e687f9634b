//! Shards of the ordered (TiKV and etcd) key spaces, which TiKV's clients call regions.

use quorate_raft::ReplicaId;
use quorate_request::{OnDemand, Span};
use quorate_storage::{ShardId, StoreId};

use crate::Epoch;
use crate::codec::wire;

/// What a client needs to know of a region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Region {
    /// The shard.
    pub shard: ShardId,
    /// Its keys.
    pub span: Span,
    /// The version of the shard that this describes.
    pub epoch: Epoch,
    /// Its replicas and their stores, sorted by replica.
    pub members: Vec<(ReplicaId, StoreId)>,
    /// The store that leads, if known.
    pub leader: Option<StoreId>,
}

wire! {
    /// The first shard of a key space that is created on demand. The controller logs it before any store acts on it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct FirstRegion {
        /// The key space.
        pub space: OnDemand,
        /// The shard.
        pub shard: ShardId,
        /// Its replicas and their stores, sorted by replica.
        pub members: Vec<(ReplicaId, StoreId)>,
    }
}
