//! Commands and queries of the controller, the counterpart of TiKV's Placement Driver. It is the state machine of shard
//! 0, so its commands are entries in that shard's Raft log. Stores send them on their own behalf, or for an operator.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_raft::Term;
use quorate_request::Address;
use quorate_storage::{ClusterId, ShardId, StoreId};

use crate::codec::wire;
use crate::{
    ArchiveReport, CopyReport, Edition, Epoch, FirstRegion, Format, OnDemand, PlacementCommand, Recovery,
    SafePointCommand, Service, StoreRecord,
};

wire! {
    /// A write to the controller's state: an entry in shard 0's log.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum ControlCommand {
        /// Initializes the controller's state for a new cluster. Answers Ok; refused if the cluster is bootstrapped
        /// already (PS-08).
        Bootstrap(FirstState) = 1,
        /// Allocates consecutive, never used ids for shards and replicas. Answers the first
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
            /// The shard's epoch, as its leader knows it.
            epoch: Epoch,
            /// How many, 1 to [`IDS_MAX`]: for the new shard and each of its replicas.
            count: u32,
        } = 17,
        /// Sent by every store at each start and periodically, to report its identity and addresses. Answers with the
        /// cluster version and all registered stores in id order, removed ones without addresses: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_registered`](crate::decode_registered). Refused for a store
        /// without an id of this cluster, for an id that was first seen with another incarnation (P7), and for a
        /// removed store.
        Register(StoreRecord) = 3,
        /// Sent for a new store that joins the cluster, to get its id. A retry with the same incarnation gets the same
        /// id. The record's [`store`](StoreRecord::store) is 0. If there is exactly one group, a store with the store
        /// role joins it. Answers with an [`Admission`](crate::Admission) in an [`Answer::Bulk`](crate::Answer::Bulk).
        Admit(StoreRecord) = 4,
        /// An operator drains, reactivates or removes a store. Answers Ok, even if nothing changes. Refused for a
        /// removed store. Only a draining store can be removed, which takes it out of its group for good.
        SetStore {
            /// The store.
            store: StoreId,
            /// The store's new state.
            service: Service,
        } = 5,
        /// Reserves a window of timestamps for the timestamp oracle, above all earlier ones. The controller's leader
        /// then hands them out from memory during its term. Answers the window's exclusive end
        /// ([`Answer::Int`](crate::Answer::Int)). Proposed by that leader only.
        ReserveTimestamps {
            /// The leader's term.
            term: Term,
            /// The end of the reserved timestamps as the leader knows it. If it has changed, nothing is reserved.
            above: u64,
        } = 8,
        /// Unsafe recovery, requested by an operator: stores were lost for good without being drained, so these shards
        /// have no majority. They continue as [`ControlQuery::Losses`] proposed. Answers Ok, also when repeated.
        /// Refused while a named store is alive, while an unnamed store is silent, and if the query's answer is out of
        /// date.
        Recover {
            /// The lost stores. They are removed, and their ids are never used again.
            lost: BTreeSet<StoreId>,
            /// How each affected shard continues.
            shards: Vec<Recovery>,
        } = 18,
        /// Raises the cluster version at the end of a rolling upgrade, once every remaining store supports it. Only
        /// then may nodes write the formats that are new in it. Answers the version in force
        /// ([`Answer::Int`](crate::Answer::Int)), which never falls. Proposed by the controller's leader only.
        Switch {
            /// The version, up to [`CLUSTER_VERSION_MAX`](crate::CLUSTER_VERSION_MAX).
            version: u16,
        } = 6,
        /// Changes which group holds which shard. Answers the number of the newest config
        /// ([`Answer::Int`](crate::Answer::Int)).
        Place(PlacementCommand) = 16,
        /// Raises the safe point of MVCC garbage collection, or holds it back.
        SafePoint(SafePointCommand) = 64,
        /// Replaces the ACL users, as a compare-and-swap on `change`. Answers the new users in a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_users`](crate::decode_users), or Nil if another change already
        /// has this number.
        SetUsers {
            /// One more than [`Edition::change`] of the users from which the new table was derived.
            change: u64,
            /// See [`Users::table`](crate::Users::table).
            table: Bytes,
        } = 19,
        /// Creates the first shard of a key space that is made on demand. Answers Ok, even if the key space exists.
        MakeKeySpace {
            /// The key space.
            space: OnDemand,
            /// The stores of its replicas, in one group. The controller's leader fills them in.
            stores: Vec<StoreId>,
        } = 56,
        /// Records a key space that heartbeats report and the config lacks, because the controller has lost entries in a
        /// recovery. Answers Ok. Proposed by the controller's leader only.
        RecordKeySpace(FirstRegion) = 57,
        /// For a restore: makes all future timestamps greater than one from another cluster. Answers the lowest
        /// timestamp that may follow ([`Answer::Int`](crate::Answer::Int)).
        RaiseTimestamps {
            /// The other cluster's timestamp.
            above: u64,
        } = 58,
        /// An archiver or a backup tool reports how recent its copy of the data is. Answers Ok.
        Copied(CopyReport) = 96,
        /// An archiver reports on its archive. Answers Ok.
        TrackArchive(ArchiveReport) = 220,
        /// The archives at this destination are given up. Answers how many there were.
        ForgetArchive(Bytes) = 221,
        /// Records the borders that the scheduler removes because commands cross them, each by the slot after it.
        /// Answers Ok.
        SetRemovedBorders(Vec<u16>) = 222,
        /// Sets whether `MSET`, `DEL`, `UNLINK` and flushes over several slots are atomic. Answers Ok.
        SetAtomic {
            /// The new setting.
            is_on: bool,
            /// Apply it only if the setting has never been set.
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
        /// Like [`ControlQuery::Shards`], but only the matching shards. The list may be empty.
        FindShards(ShardLookup) = 6,
        /// One store, if it is registered: a [`Bulk`](crate::Answer::Bulk) for
        /// [`decode_store_rows`](crate::decode_store_rows).
        FindStore(StoreId) = 7,
        /// A placement config: a [`Bulk`](crate::Answer::Bulk) for [`decode_config`](crate::decode_config).
        Config {
            /// Its number; -1 or a number that is too high means the newest.
            num: i64,
        } = 3,
        /// A dry run of the command. Answers the shards that it would move to another group, in ascending order, in a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_plan`](crate::decode_plan), or else the command's error.
        Plan(PlacementCommand) = 4,
        /// A dry run of [`ControlCommand::Recover`]. Answers what would become of the shards that have no majority
        /// without these stores and the removed ones, in a [`Bulk`](crate::Answer::Bulk) for
        /// [`decode_losses`](crate::decode_losses), or else the command's error.
        Losses {
            /// The lost stores.
            lost: BTreeSet<StoreId>,
        } = 8,
        /// Shards that are not where the config wants them, or whose membership is changing: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_moves`](crate::decode_moves).
        Moves = 5,
        /// The scheduling operations that are impossible, running, or have ended lately: a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_operations`](crate::decode_operations).
        Operations = 205,
        /// Asks for the merge of the two shards that meet at this address. Answers Nil while they do, and then the id
        /// of the shard that has the address ([`Answer::Int`](crate::Answer::Int)). Only the controller's leader
        /// remembers the request, so the sender repeats it until it gets the id.
        Merge(Address) = 206,
        /// Answers an [`ArchiveAnswer::Controller`](crate::ArchiveAnswer::Controller).
        ForArchiver = 96,
        /// A [`Bulk`](crate::Answer::Bulk) for [`decode_tracked_archives`](crate::decode_tracked_archives).
        Archives = 220,
        /// The safe point with its holds: a [`Bulk`](crate::Answer::Bulk) for [`decode_safe_point`](crate::decode_safe_point).
        Holds = 221,
        /// The safe point, as an integer.
        SafePoint = 64,
        /// A store checks whether its ACL users are current. Answers Ok if so, and otherwise the newer users in a
        /// [`Bulk`](crate::Answer::Bulk) for [`decode_users`](crate::decode_users).
        Users {
            /// The edition that the asking store has.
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
    /// See [`Op::format`](crate::Op::format).
    #[must_use]
    pub(crate) fn format(&self) -> Option<Format> {
        match self {
            Self::SetUsers { .. } => Some(Format::Users),
            Self::SetRemovedBorders(_) => Some(Format::Modules),
            Self::Copied(_) => Some(Format::Archives),
            Self::TrackArchive(_) | Self::ForgetArchive(_) => Some(Format::Modules),
            Self::Place(PlacementCommand::Merge { .. }) => Some(Format::Merges),
            Self::SetAtomic { .. } => Some(Format::CrossShard),
            Self::MakeKeySpace { space, .. } | Self::RecordKeySpace(FirstRegion { space, .. }) => {
                Some(Format::of_key_space(*space))
            }
            Self::SafePoint(_) | Self::RaiseTimestamps { .. } => Some(Format::OrderedKeys),
            Self::Place(PlacementCommand::Split { border, .. }) => {
                border.key_space().map(|_| Format::OrderedKeys)
            }
            Self::Recover { shards, .. } => shards
                .iter()
                .filter_map(|of| OnDemand::of(&of.span))
                .map(Format::of_key_space)
                .max(),
            _ => None,
        }
    }
}

/// The width of a timestamp's logical counter, its low bits. The bits above are roughly milliseconds since the Unix
/// epoch.
pub const TIMESTAMP_COUNT_BITS: u32 = 18;

/// The most timestamps that one query may take: one millisecond's worth.
pub const TIMESTAMPS_MAX: u32 = 1 << TIMESTAMP_COUNT_BITS;

/// The most ids that one command may take.
pub const IDS_MAX: u32 = 1 << 16;

wire! {
    /// The initial state of a cluster, as given to [`ControlCommand::Bootstrap`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct FirstState {
        /// The cluster.
        pub cluster: ClusterId,
        /// Its stores, in ascending order.
        pub stores: Vec<StoreId>,
        /// Data shards, 1 to 16384.
        pub shards: u16,
        /// Replicas per shard, 1 to 9.
        pub replicas: u8,
        /// The lowest id that no shard, replica or store has.
        pub next_id: u64,
    }
}
