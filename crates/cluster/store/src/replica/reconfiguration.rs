//! A replica's in-memory state for splits, merges and membership changes in progress. The logic that drives them is in
//! `membership`.
//!
//! Codes such as L3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{CommandError, Merge, MergeSide};
use quorate_raft::{Index, Term};
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};

use crate::model::Measurement;
use crate::pending::search::Search;
use crate::pending::waiters::{NewWrite, Waiter};

/// How far a leader has come with a merge.
#[derive(Debug)]
pub(crate) enum MergePlan {
    /// A job checks both shards.
    Checking(Search<Result<Checked, CommandError>>, NewWrite),
    /// Waiting for ids from the controller.
    AwaitingIds(Checked, NewWrite),
    /// Both shards are large, and the stores copy one of them (F8).
    Copying(Box<Copying>, NewWrite),
    /// The entry that freezes the shard is proposed, or waits in the model.
    Freezing,
    /// The left shard is frozen, and its leader collects the answers of all replicas (F2).
    Gathering(Gathered),
    /// The entry that commits the merge or rolls it back was proposed in this tick.
    Deciding(u64),
}

/// What the check of a merge has found.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) right: MergeSide,
    /// Whether both shards are too large to be copied while they are frozen.
    pub(crate) are_large: bool,
}

/// How far the stores have copied for a merge.
#[derive(Debug)]
pub(crate) struct Copying {
    pub(crate) merge: Merge,
    /// For each store: the tick of its last answer, and whether it was done.
    pub(crate) stores: BTreeMap<StoreId, (u64, bool)>,
    pub(crate) since_us: u64,
}

/// The replicas that are ready for a merge.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    pub(crate) since_tick: u64,
    pub(crate) replicas: BTreeSet<(ShardId, StoreId)>,
    /// The shards whose leaders are among them.
    pub(crate) leaders: BTreeSet<ShardId>,
}

/// A split that a leader is preparing.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) term: Term,
    pub(crate) stage: Stage,
    /// The request that asked for the split. Nobody waits for an automatic one.
    pub(crate) write: NewWrite,
}

impl Plan {
    /// Whether a manual split may replace this plan: only one that the controller has ordered, while it is still
    /// measuring the shard.
    pub(crate) fn can_be_replaced(&self) -> bool {
        matches!(self.write.waiter, Waiter::None) && matches!(self.stage, Stage::Measuring(_))
    }
}

#[derive(Debug)]
pub(crate) enum Stage {
    /// The shard is being measured, to find its middle.
    Measuring(Search<Measurement>),
    /// Waiting for ids from the controller.
    AwaitingIds { border: Address },
}

/// The state of a replica's splits and membership changes.
#[derive(Default)]
pub(crate) struct Reconfiguration {
    /// The term and index at which this leader has proposed a split (L3).
    proposed: Option<(Term, Index)>,
    /// The split that this leader is preparing.
    plan: Option<Plan>,
    /// Remaining ticks in which the replica of a new shard keeps campaigning, because this store led the parent.
    campaign_ticks: u64,
    /// Ticks for which new voters could not be reached (M2).
    unreachable_ticks: u64,
    /// Until when the leader waits for a replica that is to be removed.
    removal_deadline_us: Option<u64>,
}

impl Reconfiguration {
    pub(crate) fn proposed_split(&self) -> Option<(Term, Index)> {
        self.proposed
    }

    pub(crate) fn split_proposed(&mut self, at: (Term, Index)) {
        self.proposed = Some(at);
    }

    pub(crate) fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    pub(crate) fn plan_mut(&mut self) -> Option<&mut Plan> {
        self.plan.as_mut()
    }

    pub(crate) fn begin_plan(&mut self, plan: Plan) {
        self.plan = Some(plan);
    }

    pub(crate) fn take_plan(&mut self) -> Option<Plan> {
        self.plan.take()
    }

    pub(crate) fn campaign_for(&mut self, ticks: u64) {
        self.campaign_ticks = ticks;
    }

    /// Uses up a tick of campaigning. Returns false if none was left.
    pub(crate) fn take_campaign_tick(&mut self) -> bool {
        let is_left = self.campaign_ticks > 0;
        self.campaign_ticks -= u64::from(is_left);
        is_left
    }

    pub(crate) fn is_campaigning(&self) -> bool {
        self.campaign_ticks > 0
    }

    /// Counts a tick in which new voters are unreachable. Returns the number of such ticks so far.
    pub(crate) fn count_unreachable_tick(&mut self) -> u64 {
        self.unreachable_ticks += 1;
        self.unreachable_ticks
    }

    pub(crate) fn reset_unreachable_ticks(&mut self) {
        self.unreachable_ticks = 0;
    }

    /// The deadline for waiting on a replica that is being removed. The first call sets it to `until_us`.
    pub(crate) fn removal_deadline_us(&mut self, until_us: u64) -> u64 {
        *self.removal_deadline_us.get_or_insert(until_us)
    }

    /// Clears the timers, because this replica is not driving a membership change.
    pub(crate) fn reset_timers(&mut self) {
        self.unreachable_ticks = 0;
        self.removal_deadline_us = None;
    }
}
