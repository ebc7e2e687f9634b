//! Drives membership changes on a shard's leader, using joint consensus (rules M).
//!
//! A request does not change the voters directly. It only records the *wanted* voters in the shard's log. From then on,
//! whoever leads the shard takes one step towards them per tick, so a change survives a change of leader. To replace
//! voter 3 with 4 (M1):
//!
//! ```text
//! add learner 4     4 gets a snapshot and catches up
//! enter joint       incoming 1 2 4, outgoing 1 2 3
//! transfer          only if 3 leads: to an incoming voter
//! leave joint       voters 1 2 4, learner 3
//! remove 3          its store writes a tombstone and deletes the data
//! ```
//!
//! If a new voter stays unreachable, the wanted voters are reset to the previous ones, and the same steps roll the
//! change back (M2). `next_step` in `replica/steps.rs` chooses each step; this module supplies liveness, timeouts and
//! proposals.
//!
//! `manage` also takes the requests to split and merge, and passes them on. A *border* is the slot or key at which a shard
//! starts. It is *automatic* if no operator has asked for it, so that the scheduler may merge across it.
//!
//! Codes such as M1 name rules in `docs/internals/rules.md`.

use quorate_proto::{
    Answer, CommandError, Manage, Membership, MergeStep, Op, Outcome, Unsplittable, encode_membership,
};
use quorate_raft::{ConfChange, ConfChangeKind, ProgressState, ReplicaId, StepError, Storage as _};
use quorate_request::Address;
use quorate_storage::StoreId;

use super::dedication;
use super::leaders::{TRANSFER_LAG, keep_at, transfer};
use super::merge::request_merge;
use super::split_checker::request_split;
use crate::error::StoreError;
use crate::host::Host;
use crate::pending::waiters::NewWrite;
use crate::records::descriptor::Descriptor;
use crate::replica::apply::no_op_change;
use crate::replica::steps::{MembershipStep, ReplicaAt, can_roll_back, is_settled, next_step, wanted_by};
use crate::shards::Shards;
use crate::time::Times;

/// Election timeouts for which new voters may be unreachable before the change is rolled back (M2).
const AWAY_TIMEOUTS: u64 = 20;
/// Election timeouts for which the removal of a replica waits for it to hear from a new leader. About one request
/// timeout.
const REMOVAL_TIMEOUTS: u64 = 10;

/// A configuration change that only sets the wanted voters. It carries them as a membership whose other fields are
/// ignored.
fn wanted_change(wanted: Vec<ReplicaAt>) -> ConfChange {
    let membership = Membership {
        wanted,
        ..Membership::default()
    };
    let mut context = Vec::new();
    encode_membership(&mut context, &membership);
    // This changes no replica. The entry only carries the context.
    ConfChange {
        context: context.into(),
        ..no_op_change()
    }
}

/// Takes a request to change the members, the leader or the range of a shard that this store leads.
pub(crate) fn manage(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    request: &Manage,
    write: NewWrite,
) -> Result<(), StoreError> {
    let descriptor = shards[replica_index].descriptor();
    let wanted = match request {
        Manage::Transfer { to } => {
            let answer = match request_transfer(host, shards, replica_index, *to)? {
                None => {
                    keep_at(host, &mut shards[replica_index], *to);
                    Answer::Ok
                }
                Some(error) => Answer::Error(error),
            };
            host.answer(write.waiter, Outcome::Done(answer));
            return Ok(());
        }
        Manage::Merge { right, is_automatic } => {
            request_merge(host, shards, replica_index, (*right, *is_automatic), write);
            return Ok(());
        }
        // The border exists already. Now that an operator wants it, the scheduler must leave it.
        Manage::Split { .. } | Manage::SplitAt(_) if names_automatic_start(descriptor, request) => {
            shards[replica_index].take_write(host, times, Op::Merge(MergeStep::KeepStart), None, write);
            return Ok(());
        }
        // This data model decides by itself which of its shards may merge.
        Manage::ReleaseStart if host.models.of(&descriptor.span).owns_borders() => {
            Err(CommandError::BorderInUse)
        }
        Manage::ReleaseStart => {
            shards[replica_index].take_write(host, times, Op::Merge(MergeStep::ReleaseStart), None, write);
            return Ok(());
        }
        Manage::Split { slot, ids } => {
            let border = slot.map(Address::from_slot);
            return request_split(
                host,
                shards,
                times,
                replica_index,
                border.as_ref(),
                ids.as_ref(),
                write,
            );
        }
        // The split has been made already.
        Manage::SplitAt(border)
            if border == descriptor.span.start()
                || descriptor.gave_away(|| Unsplittable::at(border.slot())).is_some() =>
        {
            host.answer(write.waiter, Outcome::Done(Answer::Ok));
            return Ok(());
        }
        Manage::SplitAt(border) => {
            // Each of Redis's databases 1 to 15 has a pseudo-slot. A split there moves it to a shard of its own.
            let Some(moved) =
                crate::model::databases::split_off_at(shards[replica_index].descriptor(), border)
            else {
                return request_split(host, shards, times, replica_index, Some(border), None, write);
            };
            dedication::request(host, &mut shards[replica_index], times, moved, write);
            return Ok(());
        }
        Manage::SplitByLoad => match shards[replica_index].load_border().cloned() {
            Some(border) => {
                return request_split(host, shards, times, replica_index, Some(&border), None, write);
            }
            None => Err(CommandError::NotReady),
        },
        Manage::Change { .. } | Manage::Abort if shards[replica_index].is_splitting() => {
            Err(CommandError::SplitUnderWay)
        }
        Manage::Change { .. } if shards[replica_index].is_merging() => Err(CommandError::MergeUnderWay),
        Manage::Change { add, .. } if add.iter().any(|store| !host.is_reachable(*store)) => {
            Err(CommandError::StoreAway)
        }
        Manage::Change { .. } | Manage::Abort => {
            wanted_by(&descriptor.conf_state, &descriptor.membership, request)
        }
    };
    match wanted {
        Ok(wanted) => propose_change(
            host,
            shards,
            times,
            replica_index,
            wanted_change(wanted),
            Some(write),
        ),
        Err(error) => {
            host.answer(write.waiter, Outcome::Done(Answer::Error(error)));
            Ok(())
        }
    }
}

/// Whether a request asks for the border at which the shard begins, and that was made automatically.
fn names_automatic_start(descriptor: &Descriptor, request: &Manage) -> bool {
    descriptor.merge_state.is_start_automatic
        && match request {
            Manage::Split { slot: Some(slot), .. } => Address::from_slot(*slot) == *descriptor.span.start(),
            Manage::SplitAt(border) => border == descriptor.span.start(),
            _ => false,
        }
}

/// Begins to hand the leadership to a store. Returns the reason if that is not possible.
fn request_transfer(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    to: StoreId,
) -> Result<Option<CommandError>, StoreError> {
    let descriptor = shards[replica_index].descriptor();
    let target = descriptor
        .replica_on(to)
        .filter(|id| descriptor.conf_state.voters.contains(id));
    Ok(match target {
        None => Some(CommandError::NotAMember),
        Some(_) if to == host.id() => None,
        Some(_) if !host.peers.is_up(to) => Some(CommandError::StoreAway),
        // The target would refuse the leadership, and writes would pause until the transfer times out.
        Some(_) if host.health.is_peer_unhealthy(to) => Some(CommandError::NotReady),
        Some(target) if transfer(host, shards, replica_index, target)? => None,
        Some(_) => Some(CommandError::NotReady),
    })
}

/// Proposes a configuration change. If the core refuses it, the caller must try again later.
fn propose_change(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    change: ConfChange,
    write: Option<NewWrite>,
) -> Result<(), StoreError> {
    // Writes that arrived earlier must precede the change in the log.
    shards[replica_index].propose_new(host, times)?;
    let replica = &mut shards[replica_index];
    let shard = replica.descriptor().shard;
    match (replica.raft.propose_conf_change(change), write) {
        (Ok((term, index)), Some(write)) => replica.proposed.add((index, term), write, times),
        (Ok(_), None) | (Err(StepError::Propose(_)), None) => {}
        (Err(StepError::Propose(reason)), Some(write)) => replica.refused(host, write, &reason),
        (Err(source), _) => return Err(StoreError::Raft { shard, source }),
    }
    replica.mark_dirty(host);
    Ok(())
}

/// Takes the next step towards the wanted voters.
pub(crate) fn membership_tick(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    let descriptor = replica.descriptor();
    let (conf, membership) = (&descriptor.conf_state, &descriptor.membership);
    if !replica.serves()
        || replica.raft.transferring_to().is_some()
        || replica.is_splitting()
        // A leader may not know the newest members before it has applied an entry of its term.
        || replica.applied().term != replica.raft.term()
        || is_settled(conf, membership)
    {
        shards[replica_index].reconfiguration.reset_timers();
        return Ok(());
    }
    let own = descriptor.replica;
    let step = next_step(conf, membership, own, |id| {
        has_caught_up(host, shards, replica_index, id)
    });
    let is_stuck = matches!(&step, MembershipStep::Wait(late) if late.iter().any(|id| is_away(host, shards, replica_index, *id)));
    if !is_stuck {
        shards[replica_index].reconfiguration.reset_unreachable_ticks();
    }
    match step {
        MembershipStep::Nothing => Ok(()),
        MembershipStep::Propose(change) => {
            if removes_too_early(host, shards, replica_index, &change) {
                let wait_us = REMOVAL_TIMEOUTS * host.options.election_timeout_us();
                let deadline_us = shards[replica_index]
                    .reconfiguration
                    .removal_deadline_us(times.mono_us + wait_us);
                if times.mono_us < deadline_us {
                    return Ok(());
                }
            }
            propose_change(host, shards, times, replica_index, change, None)
        }
        MembershipStep::HandOver(voters) => {
            // A disk may stay slow for good, and the change cannot end without a successor.
            let has_choice = voters
                .iter()
                .any(|id| is_fit_to_lead(host, shards, replica_index, *id));
            for target in voters {
                let store = shards[replica_index].descriptor().store_of(target);
                let must_do = !has_choice && store.is_some_and(|store| host.health.is_peer_only_slow(store));
                if (must_do || is_fit_to_lead(host, shards, replica_index, target))
                    && transfer(host, shards, replica_index, target)?
                {
                    break;
                }
            }
            Ok(())
        }
        MembershipStep::Wait(_) if is_stuck => {
            let replica = &mut shards[replica_index];
            let away_ticks = replica.reconfiguration.count_unreachable_tick();
            let most = AWAY_TIMEOUTS * u64::from(host.options.election_ticks);
            let descriptor = replica.descriptor();
            if away_ticks <= most || !can_roll_back(&descriptor.conf_state, &descriptor.membership) {
                return Ok(());
            }
            let before = descriptor.membership.before.clone();
            replica.reconfiguration.reset_unreachable_ticks();
            host.counters.changes_turned_round += 1;
            propose_change(host, shards, times, replica_index, wanted_change(before), None)
        }
        MembershipStep::Wait(_) => Ok(()),
    }
}

/// Whether a change removes a reachable replica that has no entry of the current term yet. It may be the former leader,
/// with clients waiting for the outcome of their writes. Once removed, it would never learn that outcome.
fn removes_too_early(host: &Host, shards: &Shards, replica_index: usize, change: &ConfChange) -> bool {
    let raft = &shards[replica_index].raft;
    let follows = |id| {
        let matched = raft.progress(id).map(|progress| progress.matched);
        matched.is_some_and(|index| raft.log().term(index).is_ok_and(|term| term == raft.term()))
    };
    change.changes.iter().any(|single| {
        let id = single.replica;
        single.kind == ConfChangeKind::Remove && is_member_up(host, shards, replica_index, id) && !follows(id)
    })
}

/// Whether a member has nearly all of the log and is getting the rest.
fn has_caught_up(host: &Host, shards: &Shards, replica_index: usize, id: ReplicaId) -> bool {
    let replica = &shards[replica_index];
    let last = replica.raft.last_index().0;
    id == replica.descriptor().replica
        || replica.raft.progress(id).is_some_and(|progress| {
            progress.state == ProgressState::Replicate && progress.matched.0 + TRANSFER_LAG >= last
        }) && is_member_up(host, shards, replica_index, id)
}

fn is_member_up(host: &Host, shards: &Shards, replica_index: usize, id: ReplicaId) -> bool {
    let store = shards[replica_index].descriptor().store_of(id);
    store.is_some_and(|store| host.is_reachable(store))
}

/// Whether a member cannot be reached or does not respond.
fn is_away(host: &Host, shards: &Shards, replica_index: usize, id: ReplicaId) -> bool {
    let is_active = |id| {
        let progress = shards[replica_index].raft.progress(id);
        progress.is_some_and(|progress| progress.recent_active)
    };
    id != shards[replica_index].descriptor().replica
        && !(is_member_up(host, shards, replica_index, id) && is_active(id))
}

fn is_fit_to_lead(host: &Host, shards: &Shards, replica_index: usize, id: ReplicaId) -> bool {
    let store = shards[replica_index].descriptor().store_of(id);
    is_member_up(host, shards, replica_index, id)
        && store.is_some_and(|store| !host.health.is_peer_unhealthy(store))
}
