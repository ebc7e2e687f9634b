//! The schedulers decide which stores are to hold and lead which shards. [`operators`] is a pure function from a
//! [`ClusterView`] to operators; an operator is one change to one shard.
//!
//! Five checks run in this order, and a shard gets at most one operator:
//!
//! 1. `replicas`: every shard has enough replicas, on the right stores;
//! 2. `spread_zones`: a shard's replicas are in different zones;
//! 3. `balance_shards`: stores hold equally many replicas;
//! 4. `hot_shards`: no leader serves much more than the others;
//! 5. `balance_leaders`: stores lead equally many shards.
//!
//! The shard's leader carries an operator out step by step (M1), and rolls it back if that fails (M2). An operator
//! holds for one epoch of its shard. So it does no harm if the order to the leader is lost, late or sent twice, and a
//! new leader of the controller can start without knowing the old one's operators.
//!
//! [`Operators`] remembers them while one leader leads: how old each is, how it ended, and which shards are left alone
//! for a while because their last operator failed.

mod balance_leaders;
mod balance_shards;
mod hot_shards;
mod operators;
mod replicas;
mod seen;
mod spread_zones;
mod view;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use quorate_proto::{Epoch, Manage, Order};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::Limits;

pub(crate) use hot_shards::COLD;
pub use operators::{BEGIN_US, END_US, Operators, REST_US, RETURN_US, Running};
pub(crate) use seen::{Circumstances, is_warm};
pub use seen::{Cluster, Kept, seen};
use view::Load;
pub use view::{ClusterView, Condition, MemberView, ShardView, StoreView, replicas_for};

/// Why a shard is changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The shard has too few replicas.
    Missing,
    /// It has too many.
    Extra,
    /// A replica's store has been down for too long.
    Down,
    /// A replica's store is draining.
    Draining,
    /// A replica's store is not in the shard's group.
    Misplaced,
    /// A zone has more of its replicas than it must.
    Crowded,
    /// Stores hold or lead more than others.
    Balance,
    /// A store serves much more than another that could lead the shard.
    Hot,
}

impl Reason {
    /// Whether something is wrong with the shard. Otherwise it could only be placed better.
    fn is_urgent(self) -> bool {
        !matches!(self, Self::Crowded | Self::Balance | Self::Hot)
    }
}

/// A change to one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operator {
    /// The shard.
    pub shard: ShardId,
    /// The epoch for which it was made. It is void for any other.
    pub epoch: Epoch,
    /// What.
    pub task: Task,
    /// Why.
    pub reason: Reason,
}

/// What is to be done about a shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    /// Change the members.
    Members {
        /// Stores that get a replica.
        add: Vec<StoreId>,
        /// Stores whose replica is removed.
        remove: Vec<StoreId>,
    },
    /// Change the leader.
    Leader {
        /// The store that is to lead.
        to: StoreId,
    },
}

impl Operator {
    /// The order to the shard's leader.
    #[must_use]
    pub fn order(&self) -> Order {
        let wish = match &self.task {
            Task::Members { add, remove } => Manage::Change {
                add: add.clone(),
                remove: remove.clone(),
            },
            Task::Leader { to } => Manage::Transfer { to: *to },
        };
        Order {
            shard: self.shard,
            epoch: self.epoch,
            wish,
        }
    }
}

/// Decides what is to be done now. A shard gets at most one operator, and none while its members are changing.
///
/// Nothing is done while half of the stores or more look down: more likely the controller's leader is cut off from
/// them.
#[must_use]
pub fn operators(view: &ClusterView, limits: &Limits) -> Vec<Operator> {
    if view.is_cut_off() {
        return Vec::new();
    }
    let mut round = Round {
        view,
        limits,
        load: Load::of(view),
        incoming: BTreeMap::new(),
        changes: 0,
        operators: BTreeMap::new(),
    };
    for shard in view.shards.values().filter(|shard| shard.is_changing) {
        round.changes += 1;
        for member in shard.members.iter().filter(|member| member.is_joining) {
            *round.incoming.entry(member.store).or_default() += 1;
        }
    }
    round.count_fewest();
    let shards = round.shards();
    round.run(&shards, replicas::check);
    round.run(&shards, spread_zones::check);
    round.run(&shards, balance_shards::check);
    round.run(&shards, hot_shards::check);
    round.run(&shards, balance_leaders::check);
    round.operators.into_values().collect()
}

type Check = fn(&ClusterView, &Load, ShardId, &ShardView) -> Option<Operator>;

/// One run of the schedulers.
struct Round<'a> {
    view: &'a ClusterView,
    limits: &'a Limits,
    load: Load,
    /// Replicas on their way to each store, those of the operators so far included.
    incoming: BTreeMap<StoreId, usize>,
    /// Shards whose members are changing, those of the operators so far included.
    changes: usize,
    operators: BTreeMap<ShardId, Operator>,
}

impl<'a> Round<'a> {
    /// The shards that may be changed. Those with lagging or lost replicas come first, since they are nearest to losing
    /// their majority; then those on the fullest stores.
    fn shards(&self) -> Vec<(ShardId, &'a ShardView)> {
        let free = self.view.shards.iter();
        let free = free.filter(|(_, of)| !of.is_changing && !of.is_resting);
        let mut shards: Vec<_> = free.map(|(shard, of)| (*shard, of)).collect();
        shards
            .sort_by_cached_key(|(shard, of)| (Reverse(self.at_risk(of)), Reverse(self.fullest(of)), *shard));
        shards
    }

    fn run(&mut self, shards: &[(ShardId, &ShardView)], check: Check) {
        for (shard, of) in shards {
            if !self.operators.contains_key(shard)
                && let Some(operator) = check(self.view, &self.load, *shard, of)
                && !self.take(operator, of)
            {
                return;
            }
        }
    }

    fn count_fewest(&mut self) {
        let (view, incoming) = (self.view, &self.incoming);
        let is_full =
            |store: StoreId| incoming.get(&store).copied().unwrap_or_default() >= self.limits.incoming;
        self.load
            .count_fewest(|store| view.condition(store) == Condition::Up && !is_full(store));
    }

    /// How many replicas are missing, lagging, or on a store that is not up.
    fn at_risk(&self, of: &ShardView) -> usize {
        let is_of_use =
            |member: &&MemberView| !member.is_pending && self.view.condition(member.store) == Condition::Up;
        self.view
            .replicas
            .saturating_sub(of.members.iter().filter(is_of_use).count())
    }

    /// The number of replicas on the fullest of its stores.
    fn fullest(&self, of: &ShardView) -> usize {
        let replicas = of.members.iter().map(|member| self.load.replicas(member.store));
        replicas.max().unwrap_or(0)
    }

    /// Adds the operator if the limits allow it. Returns whether they allow any others.
    fn take(&mut self, operator: Operator, of: &ShardView) -> bool {
        match &operator.task {
            Task::Members { add, remove } => {
                let is_full = |store: &StoreId| {
                    let incoming = self.incoming.get(store).copied().unwrap_or_default();
                    incoming >= self.limits.incoming
                };
                if self.changes >= self.limits.changes {
                    return false;
                }
                if add.iter().any(is_full) {
                    return true;
                }
                self.changes += 1;
                for store in add {
                    self.load.comes(*store);
                    *self.incoming.entry(*store).or_default() += 1;
                }
                remove.iter().for_each(|store| self.load.goes(*store));
                self.count_fewest();
            }
            Task::Leader { to } => {
                let leaders = self.operators.values();
                let leaders = leaders.filter(|operator| matches!(operator.task, Task::Leader { .. }));
                if leaders.count() >= self.limits.leaders {
                    return false;
                }
                self.load.leads(of, *to);
            }
        }
        self.operators.insert(operator.shard, operator);
        true
    }
}
