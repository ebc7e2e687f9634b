//! The merge of two neighboring shards into a new one (rules F): its log entries, the state that they leave in a shard,
//! and the messages between the two shards.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_raft::{Index, ReplicaId};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};

use crate::Epoch;
use crate::codec::{Fixed, wire};

/// The most bytes of rows that the smaller shard of a merge may have, unless they are copied before the shards freeze.
pub const MERGE_BYTES_MAX: u64 = 16 << 20;

wire! {
    /// One attempt to merge two shards. No other attempt has the same `merged`.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Merge {
        /// The shard with the lower addresses. Its log decides whether the merge happens.
        pub left: MergeSide,
        /// The shard that begins where the left one ends.
        pub right: MergeSide,
        /// The new shard. Its id is higher than both of theirs.
        pub merged: ShardId,
        /// Its replicas, one on each store of the two shards, sorted by replica.
        pub replicas: Vec<(ReplicaId, StoreId)>,
    }

    /// One of the two shards of a [`Merge`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct MergeSide {
        /// The shard.
        pub shard: ShardId,
        /// Its slots or keys.
        pub span: Span,
        /// Its epoch. It does not freeze in any other.
        pub epoch: Epoch,
    }

    /// A log entry of a merge.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum MergeStep {
        /// From here on no entry changes the shard's rows, span or members (F1).
        Freeze(Box<Merge>) = 1,
        /// The merge into this shard happens. Only the left shard has this entry.
        Commit(ShardId) = 2,
        /// The merge into this shard does not happen, and the shard serves again with a higher version.
        Rollback(ShardId) = 3,
        /// An operator has asked for the border at which the shard begins, so it is no longer automatic. Raises the
        /// version, which stops the merges that were planned before.
        KeepStart = 4,
        /// The border at which the shard begins becomes automatic.
        ReleaseStart = 5,
    }

    /// The part of a shard's replicated state that concerns merges.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct MergeState {
        /// Whether the shard begins at a border that no operator has asked for, so that the scheduler may remove it.
        pub is_start_automatic: bool,
        /// Whether a merge has made the shard.
        pub is_merged: bool,
        /// Set from a [`MergeStep::Freeze`] until its rollback.
        pub frozen: Option<Box<Frozen>>,
    }

    /// The merge for which a shard is frozen.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Frozen {
        /// The merge.
        pub merge: Merge,
        /// The index of the entry that froze the shard.
        pub index: Index,
        /// The shard's time at that entry (T1).
        pub stamp_ms: u64 as Fixed,
        /// Whether the shard has applied [`MergeStep::Commit`].
        pub is_decided: bool,
    }

    /// A message between the replicas of a merge's two shards. A lost one is made up for at the next tick.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct MergeMessage {
        /// The merge.
        pub merge: Merge,
        /// The shard whose replica gets the message.
        pub to: ShardId,
        /// What it says.
        pub body: MergeBody,
    }

    /// The content of a [`MergeMessage`].
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum MergeBody {
        /// From the left shard's leader, once that shard is frozen: asks every replica whether it is ready, and the right
        /// shard's leader to freeze.
        Prepare = 1,
        /// The sender's replica is durably frozen (F2).
        Ready {
            /// The replica's shard.
            shard: ShardId,
            /// Whether it leads, and all that the shard has published is delivered.
            leads: bool,
        } = 2,
        /// The right shard's leader will not freeze for this merge, or a store will not copy for it.
        Refused = 3,
        /// From the left shard's leader, before the freeze: asks every store to bring the rows of two large shards into one
        /// data space.
        Copy = 4,
        /// The answer of the replica of [`Merge::copied`].
        Copying {
            /// Whether so little is left that the shards may freeze.
            is_done: bool,
        } = 5,
    }
}

impl Merge {
    /// The side that is this shard, if any.
    #[must_use]
    pub fn side(&self, shard: ShardId) -> Option<&MergeSide> {
        [&self.left, &self.right]
            .into_iter()
            .find(|side| side.shard == shard)
    }

    /// If both shards are large: the one whose rows are copied, and the one that stays where it is. Keys are spread evenly
    /// over slots, so the shard with fewer slots is probably smaller.
    #[must_use]
    pub fn copied(&self) -> (&MergeSide, &MergeSide) {
        let (left, right) = (&self.left, &self.right);
        if left.span.has_hash_slots() && left.span.slot_count() < right.span.slot_count() {
            (left, right)
        } else {
            (right, left)
        }
    }

    /// The new shard's slots or keys.
    #[must_use]
    pub fn span(&self) -> Span {
        self.left.span.ending_at(self.right.span.end())
    }

    /// The new shard's first epoch. Its version is above those of both shards, so it wins in every routing table.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        let (left, right) = (self.left.epoch, self.right.epoch);
        Epoch {
            conf_ver: left.conf_ver.max(right.conf_ver),
            version: left.version.max(right.version) + 1,
        }
    }
}

/// Whether the shard `new` proves that a merge has ended the shard `old`, provided that it also has a higher version.
///
/// A shard keeps its first address for as long as it exists. So another shard with that address is an ancestor, with a
/// lower version, or comes from a merge. A forced recovery can give an ancestor a higher version, but not a higher id.
#[must_use]
pub fn replaces(new: (ShardId, &Span), old: (ShardId, &Span)) -> bool {
    new.0 > old.0 && !old.1.is_empty() && new.1.contains(old.1.start())
}
