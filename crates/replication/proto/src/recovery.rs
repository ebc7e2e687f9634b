//! Unsafe recovery of shards that have lost their majority for good (docs/adr/0006).
//!
//! Replicas that hear no leader report their logs to the controller as [`Survivor`]s. When an operator declares stores
//! lost, the controller picks one survivor per shard and logs a [`Recovery`]. That replica then continues as the
//! shard's only voter. Acknowledged writes may be lost.
//!
//! Codes such as M4 name rules in `docs/internals/rules.md`.

use quorate_raft::{Index, ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};

use crate::codec::wire;
use crate::{Epoch, ShardMember};

/// The most survivors in one message. The rest follow in later ones.
pub const SURVIVORS_MAX: usize = 128;
/// The most terms in [`Survivor::runs`].
pub const RUNS_MAX: usize = 32;
/// How far a recovered shard's term, epoch and replica ids are raised above the known ones: further than the lost
/// replicas can have raised them unseen.
pub const RECOVERY_STRIDE: u64 = 1 << 20;

wire! {
    /// The durable state of a replica that hears no leader. Its store reports it to the controller's leader repeatedly.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Survivor {
        /// The shard.
        pub shard: ShardId,
        /// The replica.
        pub replica: ReplicaId,
        /// The shard's key range, according to the log that the replica has applied.
        pub span: Span,
        /// The shard's version, according to the log that it has applied.
        pub epoch: Epoch,
        /// The newest version of the shard that its store was told of.
        pub known: Epoch,
        /// The shard's members, according to the log that it has applied, sorted by replica.
        pub members: Vec<ShardMember>,
        /// The `members` that its store knows to be removed (M4), in ascending order. If there are any, the replica's
        /// membership is out of date.
        pub removed: Vec<ReplicaId>,
        /// The highest replica id that it knows of (M3).
        pub last_replica: ReplicaId,
        /// Its term.
        pub term: Term,
        /// Its commit index.
        pub commit: Index,
        /// Its last log index.
        pub last: Index,
        /// The terms of its log and the index at which each begins, in ascending order, from the term at `commit` on;
        /// the newest [`RUNS_MAX`] if there are more. The first term may begin earlier than its index says.
        pub runs: Vec<(Index, Term)>,
        /// The highest log index that this process has heard of from a leader.
        pub heard: Option<Index>,
        /// Milliseconds since this process last heard a leader, if it ever did.
        pub silent_ms: Option<u64>,
        /// Sessions in its table (S).
        pub sessions: u64,
        /// It cannot continue alone: its log is damaged, or it is installing a snapshot.
        pub is_unfit: bool,
    }
}

impl Survivor {
    /// The term of an entry of its log from `commit` on, if it has the entry and reports its term.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        let is_told = index <= self.last && self.runs.first().is_some_and(|(first, _)| *first <= index);
        let run = self.runs.iter().rev().find(|(first, _)| *first <= index);
        run.filter(|_| is_told).map(|(_, term)| *term)
    }

    /// The term of its last log entry.
    #[must_use]
    pub fn last_term(&self) -> Term {
        self.runs.last().map_or(Term(0), |(_, term)| *term)
    }
}

wire! {
    /// How a shard that lost its majority continues: with one replica, whose epoch and term are higher than any that
    /// the lost replicas can have reached. The controller's log has the recovery before any store acts on it, and
    /// never has two for replicas that may both be alive.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Recovery {
        /// The shard.
        pub shard: ShardId,
        /// The replica that continues.
        pub replica: ReplicaId,
        /// Its store.
        pub store: StoreId,
        /// The shard's key range, without what a later split gave away, even if the replica does not know of that
        /// split.
        pub span: Span,
        /// The shard's new version.
        pub epoch: Epoch,
        /// The shard's next election has a higher term than this.
        pub term: Term,
        /// New replicas get ids above this (M3).
        pub last_replica: ReplicaId,
        /// The surviving log. `None`: no data is left, and the shard starts empty.
        pub left: Option<Left>,
    }

    /// The log of the replica that continues.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Left {
        /// The highest commit index that a survivor knows.
        pub commit: Index,
        /// The last entry. Entries after `commit` are kept, although it is unknown whether they were acknowledged.
        pub last: (Index, Term),
    }

    /// What becomes of a shard that lost its majority, as shown to operators.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct LossRow {
        /// How it continues, if it can.
        pub recovery: Option<Recovery>,
        /// The shard.
        pub shard: ShardId,
        /// The shard's key range.
        pub span: Span,
        /// The stores that hold a replica and were heard, in ascending order.
        pub survivors: Vec<StoreId>,
        /// The highest log index that any of these stores has heard of from a leader since it started.
        pub heard: Option<Index>,
        /// Milliseconds since one of them last heard a leader, if any has since it started.
        pub silent_ms: Option<u64>,
        /// Sessions that are kept.
        pub sessions: u64,
        /// The version of the membership that the survivors have applied, if there are survivors.
        pub conf_ver: Option<u64>,
        /// The newest known version of the membership. If it is above `conf_ver`, the shard continued without the
        /// survivors, and its later writes are lost.
        pub known_conf_ver: Option<u64>,
    }
}
