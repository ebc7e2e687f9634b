//! Merges two neighboring shards into a new one (rules F; docs/adr/0050). This file has the steps up to the first log
//! entry, `store::merges` those up to the decision, and `assembly` the rest.
//!
//! Both shards must have their replicas on the same stores, so that no data crosses the network. The left shard's leader
//! drives the merge, and its log decides it:
//!
//! ```text
//! left leader                    right leader           every store
//! checks both, gets ids
//! Copy, if both are large ----------------------------> copies one shard's rows while it serves (F8)
//!         <-------------------------------------------- Copying, until it is done
//! Freeze in its log
//! Prepare ---------------------> Freeze in its log
//!         <-------------------------------------------- Ready, for each replica that is durably frozen (F2)
//! Commit in its log ----------------------------------> replaces both replicas by one of the new shard (F3)
//! ```
//!
//! If a replica is not ready in time, the left leader proposes Rollback in place of Commit, which raises the shard's
//! version. The right leader rolls back once it learns of that version. Nothing but these entries is durable, and a new
//! leader goes on from them.
//!
//! A *frozen* shard takes no requests, and no entry changes its rows. The left leader keeps its progress up to the freeze
//! in memory, as a `MergePlan`. It gets the ids of the new shard and its replicas from the *controller*, the shard that
//! manages the cluster. A *space* is the key prefix of a shard's rows in the engine; the merged shard needs both parts in
//! one.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError, ControlCommand, Merge, MergeStep, Op, Outcome};
use quorate_raft::ReplicaId;
use quorate_storage::engine::{EngineError, View};
use quorate_storage::{ShardId, StoreId};

use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::Purpose;
use crate::model::Model;
use crate::model::merge::{are_neighbors, smaller};
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::waiters::NewWrite;
use crate::records::descriptor::Descriptor;
use crate::replica::Replica;
use crate::replica::members::is_pending;
use crate::replica::merge::{fits, side_of, stores_of};
use crate::replica::reconfiguration::{Checked, Copying, MergePlan};
use crate::replica::steps::is_settled;
use crate::shards::Shards;
use crate::time::Times;

/// A merge is given up if a store says nothing about its copy for so many election timeouts.
const COPY_SILENCE_TIMEOUTS: u64 = 10;
/// It is also given up after this time, because the left shard can neither split nor change its members meanwhile.
const COPY_US_MAX: u64 = 1_800_000_000;

/// Takes a request to merge a shard that this store leads with its right neighbor. `is_automatic` says that the scheduler
/// asks, which may not remove a border that an operator has asked for.
pub(crate) fn request_merge(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    (right, is_automatic): (ShardId, bool),
    write: NewWrite,
) {
    let left = shards[replica_index].descriptor().clone();
    // The shards would freeze in vain, since a space takes the rows of one shard at a time (F4).
    let has_copy = |of: &Descriptor| host.spaces.undeleted.is_claimed(of.space);
    let checked = match shards.shard_with(left.span.end()) {
        _ if has_copy(&left) || shards.descriptor_of(right).is_some_and(has_copy) => {
            Err(CommandError::MergeUnderWay)
        }
        Some(next) if next == right => can_freeze(host, &shards[replica_index]),
        _ => Err(CommandError::NotNeighbors),
    };
    if let Err(error) = checked {
        return refuse(host, write, error);
    }
    // The other replica may be another worker's, so it is read from the engine.
    let small_bytes = host.options.frozen_copy_bytes_max;
    let model = host.models.of(&left.span);
    let search = host
        .searcher()
        .begin_search(JobKind::Background, Wake::Nobody, move |rows| {
            check(model, rows, &left, (right, is_automatic), small_bytes)
        });
    shards[replica_index].plan_merge(MergePlan::Checking(search, write));
    // Wakes the replica if it is hibernating.
    shards[replica_index].mark_dirty(host);
}

fn refuse(host: &mut Host, write: NewWrite, error: CommandError) {
    host.answer(write.waiter, Outcome::Done(Answer::Error(error)));
}

/// Checks whether a leader may freeze its shard now. It does not if the merge is likely to be rolled back, because
/// requests would wait in vain.
pub(crate) fn can_freeze(host: &Host, replica: &Replica) -> Result<(), CommandError> {
    let of = replica.descriptor();
    let members = &of.membership.members;
    let is_behind = |id: ReplicaId| id != of.replica && is_pending(replica, id);
    Err(if replica.is_merging() {
        CommandError::MergeUnderWay
    } else if replica.is_splitting() {
        CommandError::SplitUnderWay
    } else if !is_settled(&of.conf_state, &of.membership) {
        CommandError::ChangeUnderWay
    } else if members.iter().any(|(_, store)| !host.is_reachable(*store)) {
        CommandError::StoreAway
    } else if replica.lacks_space(host) || members.iter().any(|(id, _)| is_behind(*id)) {
        CommandError::NotReady
    } else {
        return Ok(());
    })
}

/// Checks whether this store's replicas of two shards can be merged.
fn check(
    model: &dyn Model,
    view: &dyn View,
    left: &Descriptor,
    (right, is_automatic): (ShardId, bool),
    small_bytes: u64,
) -> Result<Result<Checked, CommandError>, EngineError> {
    let Some(right) = Descriptor::load(view, right)?.filter(|right| !right.span.is_empty()) else {
        return Ok(Err(CommandError::NotAligned));
    };
    Ok(Err(if !are_neighbors(left, &right) {
        CommandError::NotNeighbors
    } else if is_automatic && !right.merge_state.is_start_automatic {
        CommandError::ShardChanged
    } else if model.owns_borders() && !right.merge_state.is_start_automatic {
        CommandError::BorderInUse
    } else if right.frozen().is_some() {
        CommandError::MergeUnderWay
    } else if !is_settled(&right.conf_state, &right.membership)
        || stores_of(&left.membership.members) != stores_of(&right.membership.members)
    {
        CommandError::NotAligned
    } else if !model.is_migrated(view, left)? || !model.is_migrated(view, &right)? {
        // A shard still has rows in an old format. Prepared cross-shard transactions are no obstacle here: a busy shard
        // nearly always has one, and the freeze waits for it.
        CommandError::NotReady
    } else {
        return Ok(Ok(Checked {
            are_large: smaller(model, view, (left, &right), small_bytes)?.is_none(),
            right: side_of(&right),
        }));
    }))
}

/// Asks for ids once the check has passed, freezes the shard once all copies are done, and drops a plan whose leader or request has ended.
pub(crate) fn plan_tick(host: &mut Host, replica: &mut Replica, times: Times) -> Result<(), StoreError> {
    let Some((plan, still_leads)) = replica.take_merge_plan() else {
        return Ok(());
    };
    match plan {
        MergePlan::Checking(_, write) | MergePlan::AwaitingIds(_, write) | MergePlan::Copying(_, write)
            if !still_leads || write.deadline.has_passed(times.mono_us) =>
        {
            host.answer(write.waiter.retrying(write.request), Outcome::Busy);
        }
        _ if !still_leads => {}
        MergePlan::Checking(mut search, write) => match search.take()? {
            None => replica.plan_merge(MergePlan::Checking(search, write)),
            Some(Err(error)) => refuse(host, write, error),
            Some(Ok(checked)) => {
                let of = replica.descriptor();
                let count = 1 + of.membership.members.len() as u32;
                host.actions
                    .ask_controller(ControlCommand::AllocateIds { count }, Purpose::Merge(of.shard));
                replica.plan_merge(MergePlan::AwaitingIds(checked, write));
            }
        },
        MergePlan::Copying(copying, mut write) => {
            let silence_ticks = COPY_SILENCE_TIMEOUTS * u64::from(host.options.election_ticks);
            let is_away = |(store, (heard, _)): (&StoreId, &(u64, bool))| {
                !host.is_reachable(*store) || host.ticks() > heard + silence_ticks
            };
            if !fits(replica.descriptor(), &copying.merge) {
                refuse(host, write, CommandError::ShardChanged);
            } else if copying.stores.iter().any(is_away) {
                refuse(host, write, CommandError::StoreAway);
            } else if times.mono_us > copying.since_us + COPY_US_MAX {
                refuse(host, write, CommandError::NotReady);
            } else if copying.stores.values().all(|(_, is_done)| *is_done)
                && can_freeze(host, replica).is_ok()
            {
                freeze(host, replica, times, copying.merge, write);
            } else {
                host.renew(&write.waiter, &mut write.deadline, times.mono_us, times.mono_us);
                replica.plan_merge(MergePlan::Copying(copying, write));
            }
        }
        // The entry has timed out in the model, or Raft has refused it.
        MergePlan::Freezing if !replica.has_writes() && !replica.pending().may_release => {}
        plan => replica.plan_merge(plan),
    }
    Ok(())
}

/// Takes the controller's answer, and goes on if the merge is still wanted.
pub(crate) fn ids_for_merge(host: &mut Host, replica: &mut Replica, times: Times, answer: &Answer) {
    let (Checked { right, are_large }, write) = match replica.take_merge_plan() {
        Some((MergePlan::AwaitingIds(checked, write), true)) => (checked, write),
        Some((plan, true)) => return replica.plan_merge(plan),
        Some((plan, false)) => return end_plan(host, plan, Outcome::Busy),
        None => return,
    };
    let of = replica.descriptor();
    // The answer may be for an earlier request, and so be lower than the id of a newer neighbor.
    let first = match answer {
        Answer::Int(first) if *first as u64 > of.shard.max(right.shard).0 => *first as u64,
        _ => return refuse(host, write, CommandError::WrongIds),
    };
    if of.span.end() != right.span.start() {
        return refuse(host, write, CommandError::NotNeighbors);
    }
    if let Err(error) = can_freeze(host, replica) {
        return refuse(host, write, error);
    }
    let stores = stores_of(&of.membership.members);
    let merge = Merge {
        left: side_of(of),
        right,
        merged: ShardId(first),
        replicas: (first + 1..).map(ReplicaId).zip(stores).collect(),
    };
    if !are_large {
        return freeze(host, replica, times, merge, write);
    }
    // For each store: the tick in which it was last heard of, and whether its copy is done.
    let stores = merge
        .replicas
        .iter()
        .map(|(_, store)| (*store, (host.ticks(), false)));
    let stores = stores.collect();
    replica.plan_merge(MergePlan::Copying(
        Box::new(Copying {
            merge,
            stores,
            since_us: times.mono_us,
        }),
        write,
    ));
}

/// Proposes to freeze a shard. Like a split, that waits for locked slots (C1) and for messages in flight (E12).
pub(crate) fn freeze(host: &mut Host, replica: &mut Replica, times: Times, merge: Merge, write: NewWrite) {
    replica.plan_merge(MergePlan::Freezing);
    replica.take_or_queue_write(
        host,
        times,
        Op::Merge(MergeStep::Freeze(Box::new(merge))),
        None,
        write,
    );
}

/// Gives up the merge that a leader is driving, and answers its request.
pub(crate) fn drop_merge_plan(host: &mut Host, replica: &mut Replica, outcome: Outcome) {
    if let Some((plan, _)) = replica.take_merge_plan() {
        end_plan(host, plan, outcome);
    }
}

fn end_plan(host: &mut Host, plan: MergePlan, outcome: Outcome) {
    if let MergePlan::Checking(_, write) | MergePlan::AwaitingIds(_, write) | MergePlan::Copying(_, write) =
        plan
    {
        host.answer(write.waiter.retrying(write.request), outcome);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_model_common::{Space, Txn};
    use quorate_proto::Call;
    use quorate_proto::MERGE_BYTES_MAX;
    use quorate_request::{KeySpace, Span};
    use quorate_storage::engine::{Engine as _, ModelDisk, ModelEngine, WriteBatch};

    use super::*;
    use crate::model::data_model::{DataModel, KeyRanges, ReadAnswer, ShardData};
    use crate::model::garbage::Garbage;

    /// Has a row for each key. The check only measures shards.
    struct Plain;

    #[rustfmt::skip]
    impl DataModel for Plain {
        fn ranges(&self, shard: ShardData<'_>) -> KeyRanges {
            let row = |key: &[u8]| [&shard.prefix(), key].concat();
            vec![(row(shard.span.start_key()), row(shard.span.end_key()))]
        }
        fn apply(&self, _: &mut Txn<'_>, _: ShardData<'_>, _: u64, _: Call<'_>) -> Result<Answer, EngineError> { unreachable!() }
        fn read(&self, _: &dyn View, _: ShardData<'_>, _: Call<'_>) -> Result<ReadAnswer, EngineError> { unreachable!() }
        fn key_of_row(&self, _: &[u8]) -> Option<Vec<u8>> { unreachable!() }
        fn split(&self, _: &mut Txn<'_>, _: ShardData<'_>, _: ShardData<'_>) -> Result<(), EngineError> { unreachable!() }
        fn merge(&self, _: &mut Txn<'_>, _: ShardData<'_>, _: ShardData<'_>) -> Result<(), EngineError> { unreachable!() }
        fn backup_page(&self, _: &dyn View, _: ShardData<'_>, _: &Bytes) -> Result<(Bytes, Option<Bytes>), EngineError> { unreachable!() }
    }

    /// Checks the merge of two shards of raw keys, each of which has one value of the given size.
    fn check_sizes(left_bytes: u64, right_bytes: u64) -> Result<bool, CommandError> {
        let mut engine = ModelEngine::open(&ModelDisk::new()).unwrap();
        let mut create = |id: u64, span: Span, bytes: u64| {
            let members = vec![(ReplicaId(1), StoreId(1))];
            let of = Descriptor::initial((ShardId(id), ReplicaId(1)), span, members, Space(1));
            let first_row = Plain
                .data(of.spaces(), &of.span)
                .into_iter()
                .find_map(|range| match range {
                    Garbage::Keys(_, (start, end)) if start < end => Some(start),
                    _ => None,
                });
            let (key, value) = of.record();
            let changes = vec![
                (key, Some(value)),
                (first_row.unwrap().into(), Some(vec![0_u8; bytes as usize].into())),
            ];
            engine.write(WriteBatch { changes }).unwrap();
            of
        };
        let left = create(1, Span::from_keys(KeySpace::Raw, b"a", b"m"), left_bytes);
        let right = create(2, Span::from_keys(KeySpace::Raw, b"m", b"z"), right_bytes);
        let checked = check(&Plain, &engine, &left, (right.shard, false), MERGE_BYTES_MAX).unwrap();
        checked.map(|checked| checked.are_large)
    }

    #[test]
    fn a_merge_is_large_only_if_both_shards_are() {
        let (small, large) = (MERGE_BYTES_MAX - 1_000, MERGE_BYTES_MAX + 1);
        assert_eq!(check_sizes(small, large), Ok(false));
        assert_eq!(check_sizes(large, small), Ok(false));
        assert_eq!(check_sizes(large, large), Ok(true));
    }
}
