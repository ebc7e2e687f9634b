//! A replica's part in a merge: it applies the steps, and its last state becomes a part of the merged shard.
//!
//! Two adjacent shards, *left* and *right*, have their replicas on the same stores. Each logs a `Freeze`, after which its
//! rows no longer change. The left leader collects the replicas' reports that they are ready, and logs `Commit` or
//! `Rollback`. After a commit, each store builds the merged shard from its two replicas ([`unite`]).
//! `membership::merge` has the details.
//!
//! Codes such as F1 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Space, Txn};
use quorate_proto::{Answer, CommandError, Frozen, Merge, MergeSide, MergeState, MergeStep, SessionTotals};
use quorate_raft::ReplicaId;
use quorate_storage::engine::{EngineError, PreparedBatch, View};
use quorate_storage::{ShardId, StoreId};

use super::steps::is_settled;
use crate::model::garbage::Garbage;
use crate::model::shard_rows::{data_in, sessions_of};
use crate::model::{self, Execution, Models, Note};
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
pub(crate) fn side_of(descriptor: &Descriptor) -> MergeSide {
    MergeSide {
        shard: descriptor.shard,
        span: descriptor.span.clone(),
        epoch: descriptor.epoch,
    }
}

/// Whether a shard is as the merge expects it to be.
pub(crate) fn fits(descriptor: &Descriptor, merge: &Merge) -> bool {
    merge.side(descriptor.shard) == Some(&side_of(descriptor))
        && descriptor.frozen().is_none()
        && is_settled(&descriptor.conf_state, &descriptor.membership)
        && stores_of(&descriptor.membership.members) == stores_of(&merge.replicas)
}

/// Applies a step of a merge. One that comes too late or twice changes nothing.
#[cold]
pub(super) fn apply_merge_step(
    models: Models,
    state: &mut Execution<'_>,
    descriptor: &mut Descriptor,
    applied: Applied,
    step: &MergeStep,
) -> Result<Answer, EngineError> {
    let is_open = |merged: &ShardId| {
        let frozen = descriptor.frozen();
        frozen.is_some_and(|frozen| frozen.merge.merged == *merged && !frozen.is_decided)
    };
    let refusal = match step {
        MergeStep::Freeze(merge) if !fits(descriptor, merge) => Some(CommandError::ShardChanged),
        MergeStep::Freeze(_) => {
            // The state of a two-phase commit (C6) or of a migration could not be joined with another shard's.
            let model = models.of(&descriptor.span);
            let is_at_rest =
                !model.has_prepared(&state.txn, descriptor)? && model.is_migrated(&state.txn, descriptor)?;
            (!is_at_rest).then_some(CommandError::NotReady)
        }
        MergeStep::Commit(merged) | MergeStep::Rollback(merged) => {
            (!is_open(merged)).then_some(CommandError::ShardChanged)
        }
        MergeStep::KeepStart | MergeStep::ReleaseStart => {
            descriptor.frozen().map(|_| CommandError::MergeUnderWay)
        }
    };
    let Descriptor {
        epoch, merge_state, ..
    } = descriptor;
    match step {
        _ if refusal.is_some() => {}
        MergeStep::Freeze(merge) => {
            merge_state.frozen = Some(Box::new(Frozen {
                merge: (**merge).clone(),
                index: applied.index.next(),
                stamp_ms: applied.stamp_ms,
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
        MergeStep::ReleaseStart => merge_state.is_start_automatic = true,
        // An operator wants the border at the shard's start. The new version stops the merges that are already planned.
        MergeStep::KeepStart => {
            merge_state.is_start_automatic = false;
            epoch.version += 1;
        }
    }
    state
        .notes
        .push(Note::Merge(Box::new((*epoch, merge_state.clone()))));
    Ok(refusal.map_or(Answer::Ok, Answer::Error))
}

/// Computes the merged shard on the store `here`, from both frozen shards. The data space `space` must have the rows of both.
/// Reads their session tables, so it runs in a background job.
pub(crate) fn unite(
    models: Models,
    view: &dyn View,
    (left, right): (&Descriptor, &Descriptor),
    space: Space,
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

    let mut garbage = sessions_of(models, right.sessions);
    for copied in [left, right].into_iter().filter(|of| of.space != space) {
        garbage.extend(data_in(models, copied.spaces(), &copied.span));
    }
    let own = merge.replicas.iter().find(|(_, store)| *store == here);
    let own = own.map(|(replica, _)| *replica).unwrap_or_default();
    let descriptor = Descriptor {
        epoch: merge.epoch(),
        space,
        is_shared: true,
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
    let sessions = model::merge::join(
        models.of(&descriptor.span),
        &mut txn,
        view,
        (left, right),
        &descriptor,
    )?;
    Ok(United {
        descriptor,
        applied: Applied::first(frozen.stamp_ms.max(other.stamp_ms)), // T1
        sessions,
        rows: PreparedBatch::new(txn.into_batch())?,
        garbage,
    })
}
