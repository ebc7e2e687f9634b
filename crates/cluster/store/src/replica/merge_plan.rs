//! What a replica knows of a merge of its shard with a neighbor, and the plan by which its leader drives that. The plan is
//! in memory, and valid for one term. `merge` outlines the protocol.

use quorate_proto::{Epoch, MergeState};

use super::Replica;
use super::reconfiguration::{Copying, Gathered, MergePlan};

impl Replica {
    /// Whether the shard is frozen for a merge, or this leader is preparing one.
    pub(crate) fn is_merging(&self) -> bool {
        self.merge_plan.is_some() || self.descriptor.frozen().is_some()
    }

    /// Whether an entry that changes the shard's span may precede the next one in the log.
    pub(crate) fn is_changing_span(&self) -> bool {
        self.is_splitting() || matches!(self.merge_plan, Some((_, MergePlan::Freezing)))
    }

    /// Whether the plan holds a request that is not answered yet.
    pub(crate) fn has_merge_request(&self) -> bool {
        matches!(
            self.merge_plan,
            Some((
                _,
                MergePlan::Checking(..) | MergePlan::AwaitingIds(..) | MergePlan::Copying(..)
            ))
        )
    }

    pub(crate) fn plan_merge(&mut self, plan: MergePlan) {
        self.merge_plan = Some((self.raft.term(), plan));
    }

    /// Takes the plan out, with whether this replica has led since it was made.
    pub(crate) fn take_merge_plan(&mut self) -> Option<(MergePlan, bool)> {
        let (term, plan) = self.merge_plan.take()?;
        Some((plan, term == self.raft.term() && self.serves()))
    }

    /// The replicas that are ready for the merge so far, if this replica is collecting their reports as the leader.
    pub(crate) fn gathered(&mut self) -> Option<&mut Gathered> {
        match &mut self.merge_plan {
            Some((term, MergePlan::Gathering(gathered))) if *term == self.raft.term() => Some(gathered),
            _ => None,
        }
    }

    /// The progress of the copies that this leader waits for before it freezes the shard.
    pub(crate) fn copying(&mut self) -> Option<&mut Copying> {
        match &mut self.merge_plan {
            Some((_, MergePlan::Copying(copying, _))) => Some(copying),
            _ => None,
        }
    }

    /// Lets a neighbor's rows be copied into this replica's data space. Returns whether the descriptor has changed.
    pub(crate) fn share_space(&mut self) -> bool {
        !std::mem::replace(&mut self.descriptor.is_shared, true)
    }

    /// Takes the state after a step. Returns whether the step has rolled a merge back.
    pub(super) fn adopt_merge_step(&mut self, (epoch, state): (Epoch, MergeState)) -> bool {
        let is_rollback = self.descriptor.frozen().is_some() && state.frozen.is_none();
        let has_changed = self.descriptor.merge_state.frozen != state.frozen;
        self.merge_plan.take_if(|(_, plan)| match plan {
            MergePlan::Checking(..) | MergePlan::AwaitingIds(..) | MergePlan::Copying(..) => false,
            MergePlan::Freezing => true,
            MergePlan::Gathering(_) | MergePlan::Deciding(_) => has_changed,
        });
        (self.descriptor.epoch, self.descriptor.merge_state) = (epoch, state);
        is_rollback
    }
}
