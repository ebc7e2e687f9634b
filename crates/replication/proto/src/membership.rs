//! The members and epoch of a shard, and requests to change them. A shard is a range of keys with its own Raft group.
//! A *store* is a node, a *border* is where two shards meet, and the *controller* is the placement service in shard 0.
//!
//! Codes such as M1 name rules in `docs/internals/rules.md`.

use quorate_raft::{ReplicaId, Term};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};

use crate::codec::{Fixed, wire};

wire! {
    /// The version of a shard, like TiKV's region epoch. It detects requests that were made for an outdated state.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct Epoch {
        /// Raised by membership changes.
        pub conf_ver: u64,
        /// Raised by splits and merges, also by a merge that is rolled back.
        pub version: u64,
    }

    /// A replica of a shard.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct ShardMember {
        /// The replica.
        pub replica: ReplicaId,
        /// The store that holds it.
        pub store: StoreId,
        /// Its role in the configuration.
        pub role: MemberRole,
        /// The leader cannot count on it: it is unreachable, new, silent or far behind, or receives a snapshot.
        pub is_pending: bool,
    }

    /// The role of a replica in its shard's configuration.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum MemberRole {
        /// It votes.
        Voter = 1,
        /// It does not vote.
        Learner = 2,
        /// It votes in the incoming half of a joint configuration only.
        Incoming = 3,
        /// It votes in the outgoing half of a joint configuration only. Afterwards it is a learner or removed.
        Outgoing = 4,
    }

    /// The members of a shard, now and after the change under way. It is replicated state, changed only by the
    /// shard's log.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Membership {
        /// The replicas of the configuration and their stores, sorted by replica.
        pub members: Vec<(ReplicaId, StoreId)>,
        /// The voters that the shard is to have, sorted by replica. Every leader works towards them (M1).
        pub wanted: Vec<(ReplicaId, StoreId)>,
        /// The voters when `wanted` was set. A change that fails returns to them (M2).
        pub before: Vec<(ReplicaId, StoreId)>,
        /// The highest replica id that the shard ever had. New replicas get higher ones (M3).
        pub last_replica: ReplicaId,
    }
}

impl Membership {
    /// Whether a replica was removed for good. Ids only rise (M3), so a replica whose id is not above the highest
    /// one, and that is neither a member nor wanted, cannot come back.
    #[must_use]
    pub fn has_removed(&self, replica: ReplicaId) -> bool {
        let has = |places: &[(ReplicaId, StoreId)]| places.iter().any(|(id, _)| *id == replica);
        replica <= self.last_replica && !has(&self.members) && !has(&self.wanted)
    }
}

wire! {
    /// Ids for a new shard and its replicas. They are never used again.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct SplitIds {
        /// The new shard's id.
        pub child: ShardId,
        /// The ids of its replicas, one for each voter of the shard that is split.
        pub replicas: Vec<ReplicaId>,
    }

    /// An administrative request to a shard's leader, from an operator or the controller's schedulers.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Manage {
        /// Moves replicas to other stores. Answers Ok once the shard's log has the request; the change itself takes
        /// time.
        Change {
            /// Stores that get a replica.
            add: Vec<StoreId>,
            /// Stores whose replica is removed.
            remove: Vec<StoreId>,
        } = 1,
        /// Aborts the change in progress, and returns to the previous voters (M2). Answers Ok once the shard's log has
        /// the request.
        Abort = 2,
        /// Splits the shard in two. Answers Ok once that is done.
        Split {
            /// The new shard's first slot. With none, the leader chooses one that halves the data.
            slot: Option<u16>,
            /// The new shard's ids. With none, the leader asks the controller for them.
            ids: Option<SplitIds>,
        } = 4,
        /// Splits the shard that has this key of an ordered key space. Answers Ok once a shard begins there.
        SplitAt(Address) = 56,
        /// Splits the shard at the border that divides its requests, if the leader knows one (see
        /// [`ShardUsage::has_load_border`](crate::ShardUsage::has_load_border)). Only sent as an
        /// [`Order`](crate::Order).
        SplitByLoad = 200,
        /// Merges the shard with its right neighbor, whose replicas must be on the same stores. Answers Ok once this
        /// shard is frozen; the merge itself takes a moment, and may still be rolled back.
        Merge {
            /// The shard that begins where this one ends.
            right: ShardId,
            /// Whether no operator has asked for it. It is then refused if the border was made by hand.
            is_automatic: bool,
        } = 212,
        /// Lets the scheduler remove the border at the shard's start. Answers Ok.
        ReleaseStart = 222,
        /// Transfers leadership to a store. Answers Ok once the transfer has begun.
        Transfer {
            /// A store with a voter of the shard.
            to: StoreId,
        } = 3,
    }

    /// One store's knowledge of a shard, sent to a store whose knowledge may be out of date.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ShardInfo {
        /// The shard.
        pub shard: ShardId,
        /// The shard's key range; empty for shard 0.
        pub span: Span,
        /// The version of the shard that this describes.
        pub epoch: Epoch,
        /// Its members. A replica that [was removed](Membership::has_removed) erases itself (M4).
        pub membership: Membership,
        /// The store that leads, if known.
        pub leader: Option<StoreId>,
        /// The term of that leader.
        pub term: Term,
        /// A time in milliseconds at which an exactly-once write session may be opened: the shard's time (T1), but
        /// later than the sessions that it has forgotten (S3).
        pub session_ms: u64 as Fixed,
    }
}

impl ShardInfo {
    /// Whether this describes a shard that a merge has ended. Only such a shard has a span and no members.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !self.span.is_empty() && self.membership.members.is_empty()
    }
}
