//! Commands and queries of the controller, the state machine of shard 0.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_raft::Term;
use quorate_storage::{ClusterId, ShardId, StoreId};

use crate::codec::wire;
use crate::{
    Edition, Epoch, Feature, FirstRegion, OnDemand, PlacementCommand, Recovery, SafePointCommand, Service,
    StoreRecord,
};

wire! {
    /// A write on the controller's state, as shard 0's log carries it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ControlCommand {
        /// Starts the cluster. Answers Ok; refused if the cluster has started already (PS-08).
        Bootstrap(FirstState) = 1,
        /// Allocates consecutive ids that were never given out before, for shards and replicas. Answers the first
        /// ([`Answer::Int`](crate::Answer::Int)).
        AllocateIds {
            /// How many, 1 to [`IDS_MAX`].
            count: u32,
        } = 2,
        /// Allocates ids for a split, like [`ControlCommand::AllocateIds`]. Sent by the shard's leader. Refused if
        /// the controller's leader knows a later version of the shard: then the sender was deposed, and its split
        /// would fail.
        NameSplit {
            /// The shard to split.
            shard: ShardId,
            /// Its version, as its leader knows it.
            epoch: Epoch,
            /// How many, 1 to [`IDS_MAX`]: for the new shard and each of its replicas.
            count: u32,
        } = 17,
        /// A store reports its identity and its addresses, at each start and now and then. Answers all registered
        /// stores in the order of their ids (removed ones without addresses) and the version of the cluster: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_registered`](crate::decode_registered). Refused for a store
        /// without an id of this cluster, for an id that was first seen with another incarnation (P7), and for a
        /// removed store.
        Register(StoreRecord) = 3,
        /// A new store asks for an id. The id is for good: the same incarnation gets the same one again. The record's
        /// [`store`](StoreRecord::store) is 0, because the store has no id yet. If there is exactly one group, a
        /// store with the store role joins it. Answers an [`Admission`](crate::Admission)
        /// ([`Answer::Bulk`](crate::Answer::Bulk)).
        Admit(StoreRecord) = 4,
        /// Changes what a store is used for. Answers Ok, also if nothing changes. Refused for a removed store. Only a
        /// draining store can be removed; that takes it out of its group for good.
        SetStore {
            /// The store.
            store: StoreId,
            /// Its new use.
            service: Service,
        } = 5,
        /// Reserves timestamps that the controller's leader may give out in its term, above all that were given
        /// before. Answers their end, exclusive ([`Answer::Int`](crate::Answer::Int)). Proposed by that leader only.
        ReserveTimestamps {
            /// The leader's term.
            term: Term,
            /// The end of the reserved timestamps as the leader knows it. If it has changed, nothing is reserved.
            above: u64,
        } = 8,
        /// Stores are lost for good without having been drained, so these shards have no majority. They continue as
        /// [`ControlQuery::Losses`] said. Answers Ok, also if that was done before. Refused while a named store is
        /// heard, while a store that is not named is silent, and if the answer to the query no longer holds.
        Recover {
            /// The lost stores. They are removed, and their ids are never used again.
            lost: BTreeSet<StoreId>,
            /// The shards.
            shards: Vec<Recovery>,
        } = 18,
        /// Switches the cluster to a version that every remaining store supports. Only then may nodes write what is
        /// new in that version. Answers the version in force ([`Answer::Int`](crate::Answer::Int)), which never
        /// falls. Proposed by the controller's leader only.
        Switch {
            /// The version, up to [`CLUSTER_VERSION_MAX`](crate::CLUSTER_VERSION_MAX).
            version: u16,
        } = 6,
        /// Changes which group holds which shard. Answers the number of the newest config
        /// ([`Answer::Int`](crate::Answer::Int)).
        Place(PlacementCommand) = 16,
        /// Raises or holds the safe point.
        SafePoint(SafePointCommand) = 64,
        /// Replaces the users. Answers them, a [`Bulk`](crate::Answer::Bulk) for [`decode_users`](crate::decode_users), or
        /// Nil if another change has this number.
        SetUsers {
            /// One more than that of the users from which the table was made.
            change: u64,
            /// See [`Users::table`](crate::Users::table).
            table: Bytes,
        } = 19,
        /// Makes the first shard of a key space. Answers Ok, also if the key space exists.
        MakeKeySpace {
            /// The key space.
            space: OnDemand,
            /// The stores of its replicas, in one group. The controller's leader fills them in.
            stores: Vec<StoreId>,
        } = 56,
        /// Records a key space that heartbeats report and the config lacks, because the controller has lost entries in a
        /// recovery. Answers Ok. Proposed by the controller's leader only.
        RecordKeySpace(FirstRegion) = 57,
        /// Makes all later timestamps greater than one of another cluster, for a restore. Answers the least one that may
        /// follow ([`Answer::Int`](crate::Answer::Int)).
        RaiseTimestamps {
            /// That timestamp.
            above: u64,
        } = 58,
        /// Says whether `MSET`, `DEL`, `UNLINK` and flushes over several slots are atomic. Answers Ok.
        SetAtomic {
            /// Whether they are.
            is_on: bool,
            /// It counts only if nothing was said before.
            is_default: bool,
        } = 88,
    }

    /// A read of the controller's state.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ControlQuery {
        /// Every registered store and its last heartbeat, in the order of their ids: a [`Bulk`](crate::Answer::Bulk)
        /// for [`decode_store_rows`](crate::decode_store_rows).
        Stores = 1,
        /// Every shard whose leader has sent a heartbeat since the controller's leader was elected, by slot: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_shards`](crate::decode_shards).
        Shards = 2,
        /// Those of these shards that match, by slot: a [`Bulk`](crate::Answer::Bulk) for
        /// [`decode_shards`](crate::decode_shards), empty if there is none.
        FindShards(ShardLookup) = 6,
        /// One store, if it is registered: a [`Bulk`](crate::Answer::Bulk) for
        /// [`decode_store_rows`](crate::decode_store_rows).
        FindStore(StoreId) = 7,
        /// A config: a [`Bulk`](crate::Answer::Bulk) for [`decode_config`](crate::decode_config).
        Config {
            /// Its number; -1 or a number that is too high means the newest.
            num: i64,
        } = 3,
        /// Which shards the command would move to another group, in ascending order: a [`Bulk`](crate::Answer::Bulk)
        /// for [`decode_plan`](crate::decode_plan), or the error that it would end with. Changes nothing.
        Plan(PlacementCommand) = 4,
        /// What would become of the shards that have no majority without these stores and the removed ones: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_losses`](crate::decode_losses), or the error that
        /// [`ControlCommand::Recover`] would end with. Changes nothing.
        Losses {
            /// The lost stores.
            lost: BTreeSet<StoreId>,
        } = 8,
        /// Shards that are not where the config wants them, or whose membership is changing: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_moves`](crate::decode_moves).
        Moves = 5,
        /// The safe point, as an integer.
        SafePoint = 64,
        /// The users if they are newer, a [`Bulk`](crate::Answer::Bulk) for [`decode_users`](crate::decode_users); else Ok.
        Users {
            /// What the asking store has.
            has: Edition,
        } = 9,
    }

    /// Which shards to look for.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum ShardLookup {
        /// The shard with this id.
        Id(ShardId) = 1,
        /// The shard that has this slot.
        At {
            /// The slot.
            slot: u16,
        } = 2,
        /// The shard that ends where the one with this slot begins.
        Before {
            /// The slot.
            slot: u16,
        } = 3,
        /// The shard that has this slot, and those after it.
        From {
            /// The slot.
            slot: u16,
            /// How many at most.
            limit: u16,
        } = 4,
    }
}

impl ControlCommand {
    /// The feature without which a cluster must not have it.
    #[must_use]
    pub fn feature(&self) -> Option<Feature> {
        match self {
            Self::SetUsers { .. } => Some(Feature::Users),
            Self::SetAtomic { .. } => Some(Feature::CrossShard),
            Self::MakeKeySpace { space, .. } | Self::RecordKeySpace(FirstRegion { space, .. }) => {
                Some(Feature::of_key_space(*space))
            }
            Self::SafePoint(_) | Self::RaiseTimestamps { .. } => Some(Feature::OrderedKeys),
            Self::Place(PlacementCommand::Split { border, .. }) => {
                border.key_space().map(|_| Feature::OrderedKeys)
            }
            Self::Recover { shards, .. } => shards
                .iter()
                .filter_map(|of| OnDemand::of(&of.span))
                .map(Feature::of_key_space)
                .max_by_key(|feature| feature.since()),
            _ => None,
        }
    }
}

/// The low bits of a timestamp, which count within a millisecond. The bits above them are roughly milliseconds since
/// the Unix epoch.
pub const TIMESTAMP_COUNT_BITS: u32 = 18;

/// The most timestamps that one query may take: those of a millisecond.
pub const TIMESTAMPS_MAX: u32 = 1 << TIMESTAMP_COUNT_BITS;

/// The most ids that one command may take.
pub const IDS_MAX: u32 = 1 << 16;

wire! {
    /// What a cluster starts with.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct FirstState {
        /// The cluster.
        pub cluster: ClusterId,
        /// Its stores, in ascending order.
        pub stores: Vec<StoreId>,
        /// Data shards, 1 to 16384.
        pub shards: u16,
        /// Replicas of each of them, 1 to 9.
        pub replicas: u8,
        /// The lowest id that no shard, replica or store has.
        pub next_id: u64,
    }
}
