//! What the controller's schedulers do to shards and why, as it is reported to administrators (*operators*). The
//! controller is the cluster's placement service. A *group* is the set of stores that a shard is assigned to, and a
//! *border* is where two shards meet.

use quorate_storage::{ShardId, StoreId};

use crate::codec::wire;

wire! {
    /// A change to one shard.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Task {
        /// Change the members.
        Members {
            /// Stores that get a replica.
            add: Vec<StoreId>,
            /// Stores whose replica is removed.
            remove: Vec<StoreId>,
        } = 1,
        /// Change the leader.
        Leader {
            /// The store that is to lead.
            to: StoreId,
        } = 2,
        /// Split the shard in two.
        Split {
            /// The new shard's first slot. With none, the shard's leader chooses the border.
            slot: Option<u16>,
        } = 3,
        /// Merge the shard with its right neighbor.
        Merge {
            /// That neighbor.
            right: ShardId,
        } = 4,
        /// Move one of the shard's databases to a dedicated shard.
        MoveDatabase {
            /// The database, by the cluster's own numbers.
            database: u8,
        } = 5,
    }

    /// Why a shard is changed.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum Reason {
        /// The shard has too few replicas.
        Missing = 1,
        /// The shard has too many replicas.
        Extra = 2,
        /// A replica's store has been down for too long.
        Down = 3,
        /// A replica's store is draining.
        Draining = 4,
        /// A replica's store is not in the shard's group.
        Misplaced = 5,
        /// A replica's disk is full, or soon will be.
        Space = 6,
        /// A zone has more of the shard's replicas than necessary.
        Crowded = 7,
        /// The leader is much farther from a majority of the replicas than another replica.
        Far = 8,
        /// A store has much more load than others.
        Hot = 9,
        /// The leader's store has much more load than others, and so have the other members. A store with less load
        /// gets a replica, so that it can lead the shard.
        HotLeader = 10,
        /// A store holds many more bytes than others.
        Bytes = 11,
        /// Some stores hold or lead more shards than others.
        Balance = 12,
        /// The shard is larger than `split_bytes`.
        Large = 13,
        /// The shard has too large a part of its group's load.
        Busy = 14,
        /// The group has load, and too few shards for its workers.
        Workers = 15,
        /// The shard and its neighbor are small and have had little load for long.
        Quiet = 16,
        /// An operator has asked for it.
        Requested = 17,
        /// Most of the shard's commands arrive at another store than its leader's.
        Clients = 18,
        /// Many commands use keys of both the shard and its neighbor.
        Crossing = 19,
    }

    /// How far an operation has got.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum OperationState {
        /// It is ordered or under way.
        Running = 1,
        /// It is complete.
        Done = 2,
        /// It was rolled back, or did not end in time.
        Failed = 3,
        /// It is wanted, but no store can take the replica.
        NoStore = 4,
        /// A split is wanted, but no border divides the shard's load.
        NoBorder = 5,
        /// A merge is wanted, but a replica is unavailable, or the last attempt has only just failed.
        NotReady = 6,
    }

    /// An operation that is running, has ended lately, or is wanted but impossible.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct OperationRow {
        /// The shard.
        pub shard: ShardId,
        /// The store that led the shard when the operation was planned.
        pub leader: StoreId,
        /// The change.
        pub task: Task,
        /// Why it is needed.
        pub reason: Reason,
        /// How far it has got.
        pub state: OperationState,
        /// The shard that it has created, if it is a split, a merge or the move of a database, and is done.
        pub new_shard: Option<ShardId>,
        /// Milliseconds since it was planned if it is running, or since it ended. 0 if it is impossible.
        pub age_ms: u64,
    }
}

impl Reason {
    /// Whether this is a repair, as opposed to an optimization.
    #[must_use]
    pub fn is_urgent(self) -> bool {
        matches!(
            self,
            Self::Missing | Self::Extra | Self::Down | Self::Draining | Self::Misplaced | Self::Space
        )
    }
}

impl OperationState {
    /// Whether the operation is wanted but impossible.
    #[must_use]
    pub fn is_blocked(self) -> bool {
        matches!(self, Self::NoStore | Self::NoBorder | Self::NotReady)
    }
}
