//! Decides whether and where to split a shard, on its leader, and proposes the split.
//!
//! 1. When enough has been written since the last check, background jobs measure the shard, one slice per tick.
//! 2. If the shard is too large, the border is chosen so that about half of the data is on either side.
//! 3. The controller allocates ids for the new shard and its replicas.
//! 4. The leader proposes the split, which `split` applies.
//!
//! A manual split takes the same path. It skips the size limit, and also the measurement if it names a border.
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
use crate::model::SplitSearch;
use crate::model::unsplittables;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Searcher;
use crate::pending::waiters::{NewWrite, Waiter};
use crate::replica::reconfiguration::{Plan, Stage};
use crate::replica::steps::is_settled;
use crate::shards::Shards;
use crate::time::Times;

/// A shard is measured once `split_bytes` divided by this has been written to it.
const CHECK_DIVISOR: u64 = 4;
/// Microseconds that an automatic split may take from the moment its border is known. After that it is abandoned, and
/// the shard is measured again.
const OWN_TIMEOUT_US: u64 = 30_000_000;

/// Takes a request to split a shard that this store leads.
pub(crate) fn request_split(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    at: usize,
    border: Option<&Address>,
    ids: Option<&SplitIds>,
    write: NewWrite,
) -> Result<(), StoreError> {
    let refusal = match (border, ids) {
        (Some(border), Some(ids)) => match split_at(host, shards, at, border, ids) {
            // The split queues like a write to all slots (C1), and also until subscribers have acknowledged earlier
            // messages (E12).
            Ok(split)
                if shards[at].is_guarded()
                    || host.has_subscribers && shards[at].model.sequencer().is_some() =>
            {
                shards[at].take_or_queue_write(host, times, Op::Split(Box::new(split)), None, write);
                return Ok(());
            }
            Ok(split) => return propose_split(host, shards, times, at, split, write),
            Err(error) => error,
        },
        (None, Some(_)) => CommandError::SlotNotInside,
        (border, None) => match can_split(shards, at, border) {
            Ok(()) => {
                plan_split(shards, at, border, write);
                // Wakes the replica if it is hibernating.
                shards[at].mark_dirty(host);
                return border.map_or(Ok(()), |border| {
                    request_split_ids(host, shards, times, at, border)
                });
            }
            Err(error) => error,
        },
    };
    host.answer(write.waiter, Outcome::Done(Answer::Error(refusal)));
    Ok(())
}

/// Checks whether a split could be proposed now.
fn can_split(shards: &Shards, at: usize, border: Option<&Address>) -> Result<(), CommandError> {
    let replica = &shards[at];
    let descriptor = replica.descriptor();
    let is_planned = replica
        .reconfiguration
        .plan()
        .is_some_and(|plan| !plan.can_be_replaced());
    if replica.is_splitting() || is_planned {
        return Err(CommandError::SplitUnderWay);
    }
    if !is_settled(&descriptor.conf_state, &descriptor.membership) {
        return Err(CommandError::ChangeUnderWay);
    }
    let border = border.cloned().unwrap_or_else(|| descriptor.span.middle());
    if descriptor.span.split_at(&border).is_none() && !unsplittables::lies_in(descriptor, &border) {
        return Err(CommandError::SlotNotInside);
    }
    Ok(())
}

/// The split at `border` with these ids, if it can be made now.
fn split_at(
    host: &Host,
    shards: &Shards,
    at: usize,
    border: &Address,
    ids: &SplitIds,
) -> Result<Split, CommandError> {
    can_split(shards, at, Some(border))?;
    let descriptor = shards[at].descriptor();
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
        epoch: descriptor.epoch,
    };
    check(descriptor, &split)?;
    Ok(split)
}

/// Continues a split that is being prepared, or begins to measure the shard.
pub(crate) fn split_tick(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    at: usize,
) -> Result<(), StoreError> {
    let replica = &shards[at];
    let descriptor = replica.descriptor();
    let is_ready = replica.serves()
        && replica.raft.transferring_to().is_none()
        && !replica.is_splitting()
        && is_settled(&descriptor.conf_state, &descriptor.membership);
    if let Some(plan) = replica.reconfiguration.plan() {
        let is_over = plan.write.deadline_us <= times.mono_us || plan.term != replica.raft.term();
        if !is_ready || is_over {
            drop_split_plan(host, shards, at, Outcome::Busy);
            return Ok(());
        }
        return measure(host, shards, times, at);
    }
    let bound = host.options.split_bytes;
    if bound > 0
        && is_ready
        && descriptor.span.can_split()
        && replica.reconfiguration.written() >= bound / CHECK_DIVISOR
    {
        // Without a deadline, because it takes minutes to measure a large shard.
        plan_split(shards, at, None, NewWrite::own());
    }
    Ok(())
}

/// Begins to prepare a split, at `border` or halfway.
pub(crate) fn plan_split(shards: &mut Shards, at: usize, border: Option<&Address>, write: NewWrite) {
    let replica = &mut shards[at];
    replica.reconfiguration.begin_plan(Plan {
        term: replica.raft.term(),
        stage: match border {
            None => Stage::Measuring,
            Some(border) => Stage::AwaitingIds {
                border: border.clone(),
            },
        },
        write,
    });
}

/// Starts a job that measures the next slice. After the last slice, chooses the border (split key) if the shard should
/// be split.
fn measure(host: &mut Host, shards: &mut Shards, times: Times, at: usize) -> Result<(), StoreError> {
    let replica = &mut shards[at];
    let descriptor = replica.descriptor().clone();
    let Some(Plan { stage, write, .. }) = replica.reconfiguration.plan_mut() else {
        return Ok(());
    };
    let is_own = matches!(write.waiter, Waiter::None);
    let sliced = match stage {
        Stage::Measuring => Some((SplitSearch::new(descriptor.span.key_space()), false)),
        Stage::Slicing(search) => search.take()?,
        Stage::AwaitingIds { .. } => None,
    };
    let Some((mut sizes, has_ended)) = sliced else {
        return Ok(());
    };
    if !has_ended {
        *stage = Stage::Slicing(host.begin_search(JobKind::Background, Wake::Nobody, move |rows| {
            loop {
                // For a manual split somebody is waiting, so the whole shard is measured in one job.
                let has_ended = sizes.slice(rows, &descriptor, !is_own)?;
                if has_ended || is_own {
                    return Ok((sizes, has_ended));
                }
            }
        }));
        return Ok(());
    }
    let border = sizes.halfway();
    let border = if is_own {
        border.filter(|_| sizes.total() > host.options.split_bytes)
    } else {
        // A manual split does not depend on the size.
        Some(border.unwrap_or_else(|| descriptor.span.middle()))
    };
    let Some(border) = border else {
        replica.reconfiguration.take_plan();
        return Ok(());
    };
    request_split_ids(host, shards, times, at, &border)
}

/// Asks the controller for the ids of the new shard and its replicas, once the border is known.
pub(crate) fn request_split_ids(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    at: usize,
    border: &Address,
) -> Result<(), StoreError> {
    let replica = &mut shards[at];
    let shard = replica.descriptor().shard;
    let Some(plan) = replica.reconfiguration.plan_mut() else {
        return Ok(());
    };
    plan.stage = Stage::AwaitingIds {
        border: border.clone(),
    };
    if matches!(plan.write.waiter, Waiter::None) {
        plan.write.deadline_us = times.mono_us.saturating_add(OWN_TIMEOUT_US);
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
    let Some(at) = shards.find(shard) else {
        return Ok(());
    };
    let replica = &mut shards[at];
    let (term, serves) = (replica.raft.term(), replica.serves());
    let is_named = |plan: &Plan| plan.term == term && matches!(plan.stage, Stage::AwaitingIds { .. });
    if !serves || !replica.reconfiguration.plan().is_some_and(is_named) {
        return Ok(());
    }
    let Some(plan) = replica.reconfiguration.take_plan() else {
        return Ok(());
    };
    let (Stage::AwaitingIds { border }, Answer::Int(first)) = (plan.stage, answer) else {
        // The controller refused, or did not answer with an id. The shard will be measured again.
        replica.reconfiguration.measure_again();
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
    request_split(host, shards, times, at, Some(&border), Some(&ids), plan.write)
}

/// Gives up a split that is being prepared, and answers its request.
pub(crate) fn drop_split_plan(host: &mut Host, shards: &mut Shards, at: usize, outcome: Outcome) {
    if let Some(plan) = shards[at].reconfiguration.take_plan() {
        if matches!(plan.write.waiter, Waiter::None) {
            // The shard may still be too large, so it is measured again.
            shards[at].reconfiguration.measure_again();
        }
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
    at: usize,
    split: Split,
    write: NewWrite,
) -> Result<(), StoreError> {
    // Writes that arrived earlier must precede the split in the log.
    shards[at].propose_new(host, times)?;
    shards[at].take_write(host, times, Op::Split(Box::new(split)), None, write);
    let before = shards[at].raft.last_index();
    shards[at].propose_new(host, times)?;
    let replica = &mut shards[at];
    let last = replica.raft.last_index();
    if last > before {
        replica
            .reconfiguration
            .split_proposed((replica.raft.term(), last));
    }
    Ok(())
}
