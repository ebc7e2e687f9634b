//! Decides whether and where to split a shard, on its leader, and proposes the split.
//!
//! 1. A *border* is chosen: the first slot or key of the new shard. For a shard that is too large, the last measurement has
//!    one (`replica/size.rs`), and for a split by load the sample of requests (`replica/load_sample.rs`). Any other request
//!    names it, or else the shard is measured now, so that about half of the data is on either side.
//! 2. The controller (the shard that manages the cluster) allocates ids for the new shard and its replicas.
//! 3. The leader proposes the split, which `split` applies.
//!
//! The leader keeps its progress through these steps in memory, as a `Plan`.
//!
//! Codes such as C1 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError, ControlCommand, Op, Outcome, Split, SplitIds};
use quorate_raft::ReplicaId;
use quorate_request::Address;
use quorate_storage::ShardId;

use super::split::check;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::pending_actions::{Purpose, RequestEvent};
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::{Measurement, databases};
use crate::pending::deadline::Deadline;
use crate::pending::search::{Rows, Search};
use crate::pending::waiters::{NewWrite, Waiter};
use crate::replica::Replica;
use crate::replica::reconfiguration::{Plan, Stage};
use crate::replica::steps::is_settled;
use crate::shards::Shards;
use crate::time::Times;

/// Milliseconds that an automatic split may take from the moment its border is known. After that it is abandoned.
const OWN_TIMEOUT_MS: u32 = 30_000;

/// Takes a request to split a shard that this store leads. With a border and ids it proposes the split. Without ids it
/// begins a plan, which calls this again once it has both.
pub(crate) fn request_split(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    border: Option<&Address>,
    ids: Option<&SplitIds>,
    write: NewWrite,
) -> Result<(), StoreError> {
    let refusal = match (border, ids) {
        (Some(border), Some(ids)) => {
            match split_at(host, shards, replica_index, border, ids, &write.waiter) {
                // Like a write to all slots, the split waits for the locks of cross-shard transactions (C1). It also waits
                // until the shard's earlier pub/sub messages are delivered (E12).
                Ok(split)
                    if shards[replica_index].pending().may_have_locks
                        || host.model_status.awaits_deliveries
                            && shards[replica_index].descriptor().span.key_space().is_none() =>
                {
                    shards[replica_index].take_or_queue_write(
                        host,
                        times,
                        Op::Split(Box::new(split)),
                        None,
                        write,
                    );
                    return Ok(());
                }
                Ok(split) => return propose_split(host, shards, times, replica_index, split, write),
                Err(error) => error,
            }
        }
        (None, Some(_)) => CommandError::SlotNotInside,
        (border, None) => match can_split(shards, replica_index, border) {
            Ok(()) => {
                plan_split(shards, replica_index, border, write);
                // Wakes the replica if it is hibernating.
                shards[replica_index].mark_dirty(host);
                return border.map_or(Ok(()), |border| {
                    request_split_ids(host, shards, times, replica_index, border)
                });
            }
            Err(error) => error,
        },
    };
    host.answer(write.waiter, Outcome::Done(Answer::Error(refusal)));
    Ok(())
}

/// Checks whether a split could be proposed now.
fn can_split(shards: &Shards, replica_index: usize, border: Option<&Address>) -> Result<(), CommandError> {
    let replica = &shards[replica_index];
    let descriptor = replica.descriptor();
    let is_planned = replica
        .reconfiguration
        .plan()
        .is_some_and(|plan| !plan.can_be_replaced());
    if replica.is_splitting() || is_planned {
        return Err(CommandError::SplitUnderWay);
    }
    if replica.is_merging() {
        return Err(CommandError::MergeUnderWay);
    }
    if !is_settled(&descriptor.conf_state, &descriptor.membership) {
        return Err(CommandError::ChangeUnderWay);
    }
    let border = border.cloned().unwrap_or_else(|| descriptor.span.middle());
    if descriptor.span.split_at(&border).is_none() && databases::split_off_at(descriptor, &border).is_none() {
        return Err(CommandError::SlotNotInside);
    }
    Ok(())
}

/// The split at `border` with these ids, if it can be made now.
fn split_at(
    host: &Host,
    shards: &Shards,
    replica_index: usize,
    border: &Address,
    ids: &SplitIds,
    waiter: &Waiter,
) -> Result<Split, CommandError> {
    can_split(shards, replica_index, Some(border))?;
    let descriptor = shards[replica_index].descriptor();
    let members = &descriptor.membership.members;
    let is_known = host.registry().lock().knows(ids.child) || shards.reported(ids.child).is_some();
    if ids.replicas.len() != members.len() || is_known {
        return Err(CommandError::WrongIds);
    }
    let mut sorted = ids.replicas.clone();
    sorted.sort_unstable();
    let stores = members.iter().map(|(_, store)| *store);
    let split = Split {
        border: border.clone(),
        child: ids.child,
        replicas: sorted.into_iter().zip(stores).collect(),
        // Nobody waits for a split that the store has begun by itself. The scheduler may merge such shards again.
        is_automatic: matches!(waiter, Waiter::None),
        epoch: descriptor.epoch,
    };
    check(descriptor, &split)?;
    Ok(split)
}

/// Continues a split that is being prepared, or begins one if the shard is too large.
pub(crate) fn split_tick(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    if let Some(plan) = replica.reconfiguration.plan() {
        let is_over = plan.write.deadline.has_passed(times.mono_us) || plan.term != replica.raft.term();
        if !is_ready(replica) || is_over {
            drop_split_plan(host, shards, replica_index, Outcome::Busy);
            return Ok(());
        }
        return measure(host, shards, times, replica_index);
    }
    // Another attempt, in case the one after the measurement has failed.
    if host.ticks().is_multiple_of(HEARTBEAT_EVERY_TICKS) {
        split_if_too_large(host, shards, times, replica_index)?;
    }
    Ok(())
}

/// Whether the replica leads, and nothing else is changing the shard.
fn is_ready(replica: &Replica) -> bool {
    let descriptor = replica.descriptor();
    replica.serves()
        && replica.raft.transferring_to().is_none()
        && !replica.is_splitting()
        && is_settled(&descriptor.conf_state, &descriptor.membership)
}

/// Begins a split if the last measurement has found the shard too large.
pub(crate) fn split_if_too_large(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    match replica.size.border(replica.size_subject()).cloned() {
        Some(border) if is_ready(replica) => request_split(
            host,
            shards,
            times,
            replica_index,
            Some(&border),
            None,
            NewWrite::own(),
        ),
        _ => Ok(()),
    }
}

/// Begins to prepare a split, at `border` or halfway.
pub(crate) fn plan_split(
    shards: &mut Shards,
    replica_index: usize,
    border: Option<&Address>,
    write: NewWrite,
) {
    let replica = &mut shards[replica_index];
    replica.reconfiguration.begin_plan(Plan {
        term: replica.raft.term(),
        stage: match border {
            None => Stage::Measuring(Search::default()),
            Some(border) => Stage::AwaitingIds {
                border: border.clone(),
            },
        },
        write,
    });
}

/// Continues a plan that has no border yet. Once the shard is measured, chooses the middle of its data.
fn measure(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    let (descriptor, middle) = (replica.descriptor().clone(), replica.descriptor().span.middle());
    let Some(Stage::Measuring(search)) = replica.reconfiguration.plan_mut().map(|plan| &mut plan.stage)
    else {
        return Ok(());
    };
    let models = host.models;
    match search.run(host, move |rows: &Rows<'_>| {
        Measurement::take(models, rows, &descriptor)
    })? {
        Some(found) => request_split_ids(
            host,
            shards,
            times,
            replica_index,
            &found.middle().unwrap_or(middle),
        ),
        None => Ok(()),
    }
}

/// Asks the controller for the ids of the new shard and its replicas, once the border is known.
pub(crate) fn request_split_ids(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    border: &Address,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    let shard = replica.descriptor().shard;
    let Some(plan) = replica.reconfiguration.plan_mut() else {
        return Ok(());
    };
    plan.stage = Stage::AwaitingIds {
        border: border.clone(),
    };
    if matches!(plan.write.waiter, Waiter::None) {
        plan.write.deadline = Deadline::new(times.mono_us, OWN_TIMEOUT_MS, Some(OWN_TIMEOUT_MS));
    }
    let command = ControlCommand::NameSplit {
        shard,
        epoch: replica.descriptor().epoch,
        count: 1 + replica.descriptor().membership.members.len() as u32,
    };
    host.actions.ask_controller(command, Purpose::Split(shard));
    Ok(())
}

/// Takes the controller's answer, and proposes the split if it is still wanted.
pub(crate) fn ids_for_split(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    shard: ShardId,
    answer: &Answer,
) -> Result<(), StoreError> {
    let Some(replica_index) = shards.find(shard) else {
        return Ok(());
    };
    let replica = &mut shards[replica_index];
    let (term, serves) = (replica.raft.term(), replica.serves());
    let is_named = |plan: &Plan| plan.term == term && matches!(plan.stage, Stage::AwaitingIds { .. });
    if !serves || !replica.reconfiguration.plan().is_some_and(is_named) {
        return Ok(());
    }
    let Some(plan) = replica.reconfiguration.take_plan() else {
        return Ok(());
    };
    let (Stage::AwaitingIds { border }, Answer::Int(first)) = (plan.stage, answer) else {
        // The controller refused, or did not answer with an id.
        let refusal = match answer {
            Answer::Error(reason) => *reason,
            _ => CommandError::WrongIds,
        };
        host.answer(plan.write.waiter, Outcome::Done(Answer::Error(refusal)));
        return Ok(());
    };
    let first = *first as u64;
    let voters = replica.descriptor().membership.members.len() as u64;
    let ids = SplitIds {
        child: ShardId(first),
        replicas: (first + 1..=first + voters).map(ReplicaId).collect(),
    };
    request_split(
        host,
        shards,
        times,
        replica_index,
        Some(&border),
        Some(&ids),
        plan.write,
    )
}

/// Gives up a split that is being prepared, and answers its request.
pub(crate) fn drop_split_plan(host: &mut Host, shards: &mut Shards, replica_index: usize, outcome: Outcome) {
    if let Some(plan) = shards[replica_index].reconfiguration.take_plan() {
        match plan.write.request {
            Some(request) => host.actions.tell_requests(RequestEvent::NotProposed(request)),
            None => host.answer(plan.write.waiter, outcome),
        }
    }
}

/// Proposes a split.
pub(crate) fn propose_split(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    split: Split,
    write: NewWrite,
) -> Result<(), StoreError> {
    // Writes that arrived earlier must precede the split in the log.
    shards[replica_index].propose_new(host, times)?;
    shards[replica_index].take_write(host, times, Op::Split(Box::new(split)), None, write);
    let before = shards[replica_index].raft.last_index();
    shards[replica_index].propose_new(host, times)?;
    let replica = &mut shards[replica_index];
    let last = replica.raft.last_index();
    if last > before {
        replica
            .reconfiguration
            .split_proposed((replica.raft.term(), last));
    }
    Ok(())
}
