//! The schedulers, which decide which stores should hold and lead which shards.
//!
//! [`operators`] is a pure function from a [`ClusterView`] to a list of operators. As in TiKV's Placement Driver, an
//! *operator* is one change to one shard: new members, a new leader, a split or a merge. The schedulers run in order of
//! priority, and a shard gets at most one operator:
//!
//! 1. `replicas`: every shard has the right number of replicas, on live stores of its group;
//! 2. `free_space`: no replica stays on a disk that is filling;
//! 3. `spread_zones`: a shard's replicas are in different zones;
//! 4. `far_leaders`: no leader is much farther from its majority than it has to be;
//! 5. `splits`: there are enough shards to spread the load;
//! 6. `merges`: small neighbors become one shard if they are quiet, or if `borders` finds that commands use both;
//! 7. `follow_clients`: a shard is led where its commands arrive;
//! 8. `balance_work`: no store has much more load than the others;
//! 9. `balance_shards`: stores hold about equally many bytes, and equally many replicas;
//! 10. `balance_leaders`: stores lead equally many shards.
//!
//! No scheduler gives an earlier one a reason to act, and `averages` hides the noise of a steady load from them, so they
//! come to rest (docs/adr/0049). Each planned operator is counted as if it were done, so that one run does not send
//! everything to the same store. [`Limits`] bound the number of concurrent changes.
//!
//! The shard's leader carries an operator out step by step (M1), and rolls it back if that fails (M2). An operator is
//! valid for only one epoch of its shard. So it does no harm if the order is lost, late or duplicated, and a new leader
//! of the controller need not know its predecessor's operators.
//!
//! [`Operators`] tracks them between runs: their age, their outcome, and the backoff after a failure. `trends` keeps
//! the averages of loads, `traffic` the samples of commands, and `journal` what is shown to people.
//!
//! Codes such as M1 name rules in `docs/internals/rules.md`.

mod averages;
mod balance_leaders;
mod balance_shards;
mod balance_work;
mod borders;
mod capacity;
mod damper;
mod far_leaders;
mod figures;
mod follow_clients;
mod free_space;
mod journal;
mod load;
mod merges;
mod movable;
mod operators;
mod replicas;
mod round;
mod seen;
mod splits;
mod spread_zones;
mod traffic;
mod trends;
mod usage;
mod view;

use std::collections::BTreeSet;

use quorate_proto::{Epoch, Manage, OperationRow, OperationState, Order, Reason, Task, Unsplittable};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::Limits;

pub use borders::BorderPlan;
pub use figures::{Disk, RoundTrips, ShardFigures, StoreFigures};
pub(crate) use journal::Journal;
pub(crate) use merges::are_neighbors;
pub use operators::{BEGIN_US, END_US, Operators, REST_US, RETURN_US, Running};
pub use seen::{Cluster, StoreInfo, seen};
pub(crate) use seen::{SchedulerInputs, is_warm};
pub(crate) use trends::Trends;
pub(crate) use usage::IDLE_US;
pub use view::{ClusterView, Condition, MemberView, ShardView, StoreView, replicas_for};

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

/// What a run of the schedulers has found besides its operators.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Findings {
    /// Operations that are wanted but impossible.
    pub blocked: Vec<OperationRow>,
    /// The spans of the shards that have too much load to be merged.
    pub active: Vec<Span>,
    /// The stores that have clearly more work than the others of their group.
    pub overloaded: BTreeSet<StoreId>,
}

impl Operator {
    fn new(shard: ShardId, shard_view: &ShardView, task: Task, reason: Reason) -> Self {
        Self {
            shard,
            epoch: shard_view.epoch,
            task,
            reason,
        }
    }

    /// The order to the shard's leader.
    #[must_use]
    pub fn order(&self) -> Order {
        let wish = match self.task.clone() {
            Task::Members { add, remove } => Manage::Change { add, remove },
            Task::Leader { to } => Manage::Transfer { to },
            Task::Split { slot: None } => Manage::SplitByLoad,
            Task::Split { slot } => Manage::Split { slot, ids: None },
            Task::Merge { right } => Manage::Merge {
                right,
                is_automatic: self.reason != Reason::Requested,
            },
            Task::MoveDatabase { database } => Manage::SplitAt(Unsplittable::Database(database).address()),
        };
        Order {
            shard: self.shard,
            epoch: self.epoch,
            wish,
        }
    }

    /// The new member that is expected to take over from `leader`, if there is one.
    fn successor(&self, leader: StoreId) -> Option<StoreId> {
        let Task::Members { add, remove } = &self.task else {
            return None;
        };
        let takes_over = self.reason == Reason::HotLeader || remove.contains(&leader);
        add.first().copied().filter(|_| takes_over)
    }

    fn row(&self, leader: StoreId, state: OperationState) -> OperationRow {
        OperationRow {
            shard: self.shard,
            leader,
            task: self.task.clone(),
            reason: self.reason,
            state,
            new_shard: None,
            age_ms: 0,
        }
    }
}

/// Runs all schedulers once. A shard gets at most one operator, and none while its members are changing.
///
/// Nothing is scheduled while half or more of the stores appear to be down, since it is more likely that the
/// controller's leader is partitioned from them.
#[must_use]
pub fn operators(view: &ClusterView, limits: &Limits) -> Vec<Operator> {
    plan(view, limits).0
}

fn plan(view: &ClusterView, limits: &Limits) -> (Vec<Operator>, Findings) {
    if view.is_cut_off() {
        return Default::default();
    }
    round::run(view, limits)
}
