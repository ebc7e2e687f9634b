//! The schedulers, which decide which stores should hold and lead which shards.
//!
//! [`operators`] is a pure function from a [`ClusterView`] to a list of operators. As in TiKV's Placement Driver, an
//! *operator* is one change to one shard: new members, or a new leader. Five schedulers run in order of priority, and a
//! shard gets at most one operator:
//!
//! 1. `replicas`: every shard has the right number of replicas, on live stores of its group;
//! 2. `spread_zones`: a shard's replicas are in different zones;
//! 3. `balance_shards`: stores hold equally many replicas;
//! 4. `hot_shards`: no store serves much more traffic than the others;
//! 5. `balance_leaders`: stores lead equally many shards.
//!
//! Each planned operator is counted as if it were done, so that one run does not send everything to the same store.
//! [`Limits`] bound the number of concurrent changes.
//!
//! The shard's leader carries an operator out step by step (M1), and rolls it back if that fails (M2). An operator is
//! valid for only one epoch of its shard. So it does no harm if the order is lost, late or duplicated, and a new leader
//! of the controller need not know its predecessor's operators.
//!
//! [`Operators`] tracks them between runs: their age, their outcome, and the backoff after a failure.
//!
//! Codes such as M1 name rules in `docs/internals/rules.md`.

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
pub use seen::{Cluster, StoreInfo, seen};
pub(crate) use seen::{SchedulerInputs, is_warm};
use view::Load;
pub use view::{ClusterView, Condition, MemberView, ShardView, StoreView, replicas_for};

/// Why a shard is changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The shard has too few replicas.
    Missing,
    /// The shard has too many replicas.
    Extra,
    /// A replica's store has been down for too long.
    Down,
    /// A replica's store is draining.
    Draining,
    /// A replica's store is not in the shard's group.
    Misplaced,
    /// A zone has more of the shard's replicas than necessary.
    Crowded,
    /// Some stores hold or lead more shards than others.
    Balance,
    /// A store serves much more than another that could lead the shard.
    Hot,
}

impl Reason {
    /// Whether this is a repair, as opposed to an optimization.
    fn is_urgent(self) -> bool {
        !matches!(self, Self::Crowded | Self::Balance | Self::Hot)
    }
}

/// A change to one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operator {
    /// The shard.
    pub shard: ShardId,
    /// The shard's epoch when the operator was made. The operator is invalid in any other.
    pub epoch: Epoch,
    /// The change to make.
    pub task: Task,
    /// Why the change is needed.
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

/// Runs all schedulers once. A shard gets at most one operator, and none while its members are changing.
///
/// Nothing is scheduled while half or more of the stores appear to be down, since it is more likely that the
/// controller's leader is partitioned from them.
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
    /// The number of replicas being moved to each store, including those planned in this run.
    incoming: BTreeMap<StoreId, usize>,
    /// The number of shards whose members are changing, including those planned in this run.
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

    /// Adds the operator if the limits allow it. Returns false if the limit for its kind is reached, so that the
    /// scheduler can stop.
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
                    self.load.add_replica(*store);
                    *self.incoming.entry(*store).or_default() += 1;
                }
                remove.iter().for_each(|store| self.load.remove_replica(*store));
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
