//! Placement: which group of stores is to hold which shard. Operators change it with join, leave and move commands, as
//! in the shard controller of MIT 6.5840, and the controller's schedulers move replicas to match.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};

use crate::Reason;
use crate::codec::{Added, ids, wire};

/// The number of a group: a set of stores that shards are placed on, not a Raft group. Operators choose it, from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct GroupId(pub u64);

ids!(GroupId(u64));

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Groups and the stores of each.
pub type Groups = BTreeMap<GroupId, BTreeSet<StoreId>>;

wire! {
    /// A change of the placement, for the controller.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum PlacementCommand {
        /// Adds groups. They get their share of the shards.
        Join(Groups) = 1,
        /// Removes groups. The others share their shards.
        Leave(BTreeSet<GroupId>) = 2,
        /// Moves a shard to a group, where it stays until the next join, leave or rebalance.
        Move {
            /// The shard.
            shard: ShardId,
            /// Its new group.
            group: GroupId,
        } = 3,
        /// Adds stores to a group and removes others. No shard changes its group. A repeated command changes nothing.
        Regroup {
            /// The group.
            group: GroupId,
            /// Stores that have no group yet.
            add: BTreeSet<StoreId>,
            /// Stores that have no group afterwards. The group must keep others.
            remove: BTreeSet<StoreId>,
        } = 6,
        /// Spreads all shards evenly over the groups.
        Rebalance = 4,
        /// Records that a shard was split. The new shard has the same group. A repeated command changes nothing.
        Split {
            /// The shard that was split.
            parent: ShardId,
            /// The new one.
            child: ShardId,
            /// The split key: the first slot or key of the new shard.
            border: Address,
        } = 5,
        /// Records that merges have made a shard. It replaces the shards that begin in its span, and has the group of
        /// its first address. A repeated command changes nothing.
        Merge {
            /// The new shard.
            shard: ShardId,
            /// Its slots or keys.
            span: Span,
        } = 212,
    }

    /// A shard's entry in a [`Config`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Place {
        /// The shard's key range.
        pub span: Span,
        /// The group that is to hold the shard; none while there are no groups.
        pub group: Option<GroupId>,
    }

    /// A numbered state of the placement. Replicas are moved until they match the newest one. A config never changes:
    /// each change makes a new one, with the next number.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Config {
        /// Counted from 0, the config without groups.
        pub num: u64,
        /// The groups. No store is in two of them.
        pub groups: Groups,
        /// All data shards; their spans cover every Redis hash slot once, and every key of those ordered key spaces
        /// (TiKV's `raw` and `txn`) that were created.
        pub shards: BTreeMap<ShardId, Place>,
    }

    /// The difference between a config and the one before it.
    #[derive(Clone, PartialEq, Eq, Debug, Default)]
    pub struct Delta {
        /// Groups that changed, with their stores; none if the group is gone.
        pub groups: BTreeMap<GroupId, Option<BTreeSet<StoreId>>>,
        /// Shards that changed, with their places. An empty span says that a merge has ended the shard.
        pub shards: BTreeMap<ShardId, Place>,
    }
}

impl Config {
    /// Turns this config into the next one.
    pub fn change(&mut self, delta: &Delta) {
        self.num += 1;
        for (group, stores) in &delta.groups {
            match stores {
                Some(stores) => self.groups.insert(*group, stores.clone()),
                None => self.groups.remove(group),
            };
        }
        for (shard, place) in &delta.shards {
            if place.span.is_empty() {
                self.shards.remove(shard);
            } else {
                self.shards.insert(*shard, place.clone());
            }
        }
    }
}

wire! {
    /// One result of a dry run: a shard that would change its group.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct PlannedMove {
        /// The shard.
        pub shard: ShardId,
        /// Its group so far; none while there are no groups.
        pub from: Option<GroupId>,
        /// Its group afterwards.
        pub to: Option<GroupId>,
        /// Bytes of keys and values, roughly, if its leader has reported them.
        pub bytes: Option<u64>,
    }

    /// One line in the report of moves in progress: a shard that is not where the config wants it, or whose membership
    /// is changing.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct MoveRow {
        /// The shard.
        pub shard: ShardId,
        /// The group that is to hold it; none for the controller's shard.
        pub group: Option<GroupId>,
        /// Why it moves. None for a change that was made by hand or ordered by an earlier leader of the controller.
        pub reason: Option<Reason> as Added,
        /// Stores that hold it and should not, in ascending order.
        pub from: Vec<StoreId>,
        /// Stores that will hold it, in ascending order; empty before the move has begun.
        pub to: Vec<StoreId>,
        /// The stores of `to` that have caught up.
        pub ready: Vec<StoreId>,
        /// Bytes of keys and values that each of them receives, roughly, if the shard's leader has reported them.
        pub bytes: Option<u64>,
    }
}
