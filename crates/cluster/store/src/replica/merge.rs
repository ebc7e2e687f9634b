//! A replica's part in a merge: it applies the steps, and its last state becomes a part of the merged shard.
//! `membership::merge` describes the protocol.
//!
//! Codes such as F1 name rules in `docs/internals/rules.md`.

use quorate_model_common::Txn;
use quorate_proto::{
    Answer, CommandError, Epoch, Frozen, Merge, MergeSide, MergeState, MergeStep, SessionTotals,
};
use quorate_raft::ReplicaId;
use quorate_storage::engine::{EngineError, PreparedBatch, View};
use quorate_storage::{ShardId, StoreId};

use super::Replica;
use super::execute::Run;
use super::reconfiguration::{Gathered, MergePlan};
use super::steps::is_settled;
use crate::model::garbage::{Garbage, data_in, sessions_of};
use crate::model::{self, Note};
use crate::records::descriptor::{Applied, Descriptor};

/// The first state of a merged shard on one store.
#[derive(Debug)]
pub(crate) struct United {
    pub(crate) descriptor: Descriptor,
    pub(crate) applied: Applied,
    pub(crate) sessions: SessionTotals,
    /// The rows to write, except for the store's own records such as descriptors.
    pub(crate) rows: PreparedBatch,
    /// The rows of the two shards that the merged one does not use.
    pub(crate) garbage: Vec<Garbage>,
}

/// The stores of these replicas, ascending.
pub(crate) fn stores_of(replicas: &[(ReplicaId, StoreId)]) -> Vec<StoreId> {
    let mut stores: Vec<_> = replicas.iter().map(|(_, store)| *store).collect();
    stores.sort_unstable();
    stores
}

/// A shard as one side of a merge.
pub(crate) fn side_of(of: &Descriptor) -> MergeSide {
    MergeSide {
        shard: of.shard,
        span: of.span.clone(),
        epoch: of.epoch,
    }
}

/// Whether a shard is as the merge expects it to be.
pub(crate) fn fits(of: &Descriptor, merge: &Merge) -> bool {
    merge.side(of.shard) == Some(&side_of(of))
        && of.frozen().is_none()
        && is_settled(&of.conf_state, &of.membership)
        && stores_of(&of.membership.members) == stores_of(&merge.replicas)
}

impl Run<'_> {
    /// Applies a step of a merge. One that comes too late or twice changes nothing.
    #[cold]
    pub(super) fn merge_step(&mut self, step: &MergeStep) -> Result<Answer, EngineError> {
        let is_open = |merged: &ShardId| {
            let frozen = self.descriptor.frozen();
            frozen.is_some_and(|frozen| frozen.merge.merged == *merged && !frozen.is_decided)
        };
        let refusal = match step {
            MergeStep::Freeze(merge) if !fits(&self.descriptor, merge) => Some(CommandError::ShardChanged),
            MergeStep::Freeze(_) => {
                let is_at_rest = model::merge::is_at_rest(&self.state.txn, &self.descriptor)?;
                (!is_at_rest).then_some(CommandError::NotReady)
            }
            MergeStep::Commit(merged) | MergeStep::Rollback(merged) => {
                (!is_open(merged)).then_some(CommandError::ShardChanged)
            }
            MergeStep::KeepStart => self.descriptor.frozen().map(|_| CommandError::MergeUnderWay),
        };
        let Descriptor {
            epoch, merge_state, ..
        } = self.descriptor.to_mut();
        match step {
            _ if refusal.is_some() => {}
            MergeStep::Freeze(merge) => {
                merge_state.frozen = Some(Box::new(Frozen {
                    merge: (**merge).clone(),
                    index: self.applied.index.next(),
                    stamp_ms: self.applied.stamp_ms,
                    is_decided: false,
                }));
            }
            MergeStep::Commit(_) => merge_state
                .frozen
                .iter_mut()
                .for_each(|frozen| frozen.is_decided = true),
            MergeStep::Rollback(_) => {
                merge_state.frozen = None;
                epoch.version += 1;
            }
            MergeStep::KeepStart => {
                merge_state.is_start_automatic = false;
                epoch.version += 1;
            }
        }
        self.state
            .notes
            .push(Note::Merge(Box::new((*epoch, merge_state.clone()))));
        Ok(refusal.map_or(Answer::Ok, Answer::Error))
    }
}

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
            Some((_, MergePlan::Checking(..) | MergePlan::AwaitingIds(..)))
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

    /// The answers so far, if this replica is collecting them as the leader.
    pub(crate) fn gathered(&mut self) -> Option<&mut Gathered> {
        match &mut self.merge_plan {
            Some((term, MergePlan::Gathering(gathered))) if *term == self.raft.term() => Some(gathered),
            _ => None,
        }
    }

    /// Takes the state after a step. Returns whether the step has rolled a merge back.
    pub(super) fn adopt_merge_step(&mut self, (epoch, state): (Epoch, MergeState)) -> bool {
        let is_rollback = self.descriptor.frozen().is_some() && state.frozen.is_none();
        let has_changed = self.descriptor.merge_state.frozen != state.frozen;
        self.merge_plan.take_if(|(_, plan)| match plan {
            MergePlan::Checking(..) | MergePlan::AwaitingIds(..) => false,
            MergePlan::Freezing => true,
            MergePlan::Gathering(_) | MergePlan::Deciding(_) => has_changed,
        });
        (self.descriptor.epoch, self.descriptor.merge_state) = (epoch, state);
        is_rollback
    }
}

/// Computes the merged shard on the store `here`, from both frozen shards. Reads their session tables, and may copy the
/// smaller one's data, so it runs in a background job.
pub(crate) fn unite(
    view: &dyn View,
    (left, right): (&Descriptor, &Descriptor),
    here: StoreId,
) -> Result<United, EngineError> {
    let (Some(frozen), Some(other)) = (left.frozen(), right.frozen()) else {
        unreachable!(
            "shards {} and {} are merged while one is not frozen",
            left.shard, right.shard
        )
    };
    let merge = &frozen.merge;
    assert!(
        *merge == other.merge && merge.left.shard == left.shard,
        "{frozen:?} does not fit {other:?}"
    );

    let mut garbage = sessions_of(right.sessions);
    let mut keeper = left;
    if left.space != right.space {
        let smaller = model::merge::smaller(view, (left, right), u64::MAX)?.unwrap_or(right);
        garbage.extend(data_in(smaller.spaces(), &smaller.span));
        if smaller.shard == left.shard {
            keeper = right;
        }
    }
    let own = merge.replicas.iter().find(|(_, store)| *store == here);
    let own = own.map(|(replica, _)| *replica).unwrap_or_default();
    let descriptor = Descriptor {
        epoch: merge.epoch(),
        space: keeper.space,
        is_shared: keeper.is_shared,
        // The shard of slot 0 stores the databases that have no shard of their own, and is never a right one.
        given_away: left.given_away,
        merge_state: MergeState {
            is_start_automatic: left.merge_state.is_start_automatic,
            is_merged: true,
            frozen: None,
        },
        ..Descriptor::initial(
            (merge.merged, own),
            merge.span(),
            merge.replicas.clone(),
            left.sessions,
        )
    };
    let mut txn = Txn::new(view);
    let sessions = model::merge::join(&mut txn, view, (left, right), &descriptor)?;
    Ok(United {
        descriptor,
        applied: Applied::first(frozen.stamp_ms.max(other.stamp_ms)), // T1
        sessions,
        rows: PreparedBatch::new(txn.into_batch())?,
        garbage,
    })
}
