//! Membership changes by joint consensus, one step at a time (M1). The current and the wanted members are replicated
//! state, and the functions here depend on nothing else, so they give the same result on every replica.
//!
//! A request first becomes a log entry that sets the *wanted* voters. From then on every leader works towards them, so
//! a change survives its leader:
//!
//! 1. Add the new replicas as learners, and wait until they have caught up.
//! 2. Enter a joint configuration. Voters that are to go become learners in it.
//! 3. If the leader is to go, it hands over to an incoming voter.
//! 4. Leave the joint configuration.
//! 5. Remove the learners that are not wanted. They erase themselves (M4).
//!
//! No replica that could serve is removed before the new voters serve. So up to step 5 the change can be rolled back:
//! the former voters (`before`) become the wanted ones, and the same steps lead back to them (M2).
//!
//! Codes such as M1 name rules in `docs/internals/rules.md`.

use quorate_proto::{CommandError, Manage, Membership};
use quorate_raft::{
    ConfChange, ConfChangeKind, ConfChangeSingle, ConfChangeTransition, ConfState, ReplicaId,
};
use quorate_storage::StoreId;

/// The most replicas that a shard may have.
pub(crate) const REPLICAS_MAX: usize = 9;

/// A replica and its store.
pub(crate) type ReplicaAt = (ReplicaId, StoreId);

/// The next step of a leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MembershipStep {
    /// Nothing: the configuration is the wanted one.
    Nothing,
    /// Wait: these replicas have not caught up.
    Wait(Vec<ReplicaId>),
    /// Propose this change.
    Propose(ConfChange),
    /// Hand the leadership to one of these.
    HandOver(Vec<ReplicaId>),
}

fn single(kind: ConfChangeKind, replica: ReplicaId) -> ConfChangeSingle {
    ConfChangeSingle { kind, replica }
}

fn change(transition: ConfChangeTransition, changes: Vec<ConfChangeSingle>) -> MembershipStep {
    MembershipStep::Propose(ConfChange {
        transition,
        changes,
        ..ConfChange::default()
    })
}

fn has(places: &[ReplicaAt], replica: ReplicaId) -> bool {
    places.iter().any(|(id, _)| *id == replica)
}

pub(crate) fn is_joint(conf: &ConfState) -> bool {
    !conf.voters_outgoing.is_empty()
}

/// Whether no change is under way.
pub(crate) fn is_settled(conf: &ConfState, membership: &Membership) -> bool {
    !is_joint(conf)
        && conf.learners.is_empty()
        && membership
            .wanted
            .iter()
            .map(|(id, _)| *id)
            .eq(conf.voters.iter().copied())
}

/// The membership as it is reported to other stores. Reports lack the Raft configuration, so `before` names the former
/// voters only while a change is in progress: a damaged replica needs a quorum of every set that may vote (P3).
pub(crate) fn reported(conf: &ConfState, membership: &Membership) -> Membership {
    let mut reported = membership.clone();
    if is_settled(conf, membership) {
        reported.before.clone_from(&membership.wanted);
    }
    reported
}

/// Whether the change can be rolled back (M2): none of the former voters has been removed.
pub(crate) fn can_roll_back(conf: &ConfState, membership: &Membership) -> bool {
    !is_joint(conf)
        && membership.before != membership.wanted
        && !membership.before.is_empty()
        && membership
            .before
            .iter()
            .all(|place| membership.members.contains(place))
}

/// The next step from the present configuration to the wanted one, for the leader `own`.
pub(crate) fn next_step(
    conf: &ConfState,
    membership: &Membership,
    own: ReplicaId,
    has_caught_up: impl Fn(ReplicaId) -> bool,
) -> MembershipStep {
    let (wanted, members) = (&membership.wanted, &membership.members);
    if is_joint(conf) {
        // M1: the leader that leaves the joint configuration must be a voter of the incoming half.
        if !conf.voters.contains(&own) {
            return MembershipStep::HandOver(conf.voters.clone());
        }
        return change(ConfChangeTransition::Auto, Vec::new());
    }
    if let Some((new, _)) = wanted.iter().find(|(id, _)| !has(members, *id)) {
        return change(
            ConfChangeTransition::Auto,
            vec![single(ConfChangeKind::AddLearner, *new)],
        );
    }
    let behind = |ids: &mut dyn Iterator<Item = ReplicaId>| -> Vec<ReplicaId> {
        ids.filter(|id| !has_caught_up(*id)).collect()
    };
    let new_voters = || {
        wanted
            .iter()
            .map(|(id, _)| *id)
            .filter(|id| !conf.voters.contains(id))
    };
    let leaving: Vec<ReplicaId> = conf
        .voters
        .iter()
        .copied()
        .filter(|id| !has(wanted, *id))
        .collect();
    if new_voters().next().is_some() || !leaving.is_empty() {
        let mut late = behind(&mut new_voters());
        if late.is_empty() {
            // A majority of the new configuration must have caught up. Otherwise the joint one could not commit
            // anything either.
            late = behind(&mut wanted.iter().map(|(id, _)| *id));
            if wanted.len() - late.len() > wanted.len() / 2 {
                late.clear();
            }
        }
        if !late.is_empty() {
            return MembershipStep::Wait(late);
        }
        let promoted = new_voters().map(|id| single(ConfChangeKind::AddVoter, id));
        let demoted = leaving.iter().map(|id| single(ConfChangeKind::AddLearner, *id));
        return change(ConfChangeTransition::Explicit, promoted.chain(demoted).collect());
    }
    let Some(old) = conf.learners.iter().find(|id| !has(wanted, **id)) else {
        return MembershipStep::Nothing;
    };
    // M2: the old replicas stay until the new voters have caught up, if going back to them would give more copies.
    let wanted_ids = wanted.iter().map(|(id, _)| *id);
    let late = behind(&mut wanted_ids.filter(|id| !has(&membership.before, *id)));
    let had_more = wanted.len() - late.len() < membership.before.len();
    if !late.is_empty() && had_more && can_roll_back(conf, membership) {
        return MembershipStep::Wait(late);
    }
    change(
        ConfChangeTransition::Auto,
        vec![single(ConfChangeKind::Remove, *old)],
    )
}

/// The wanted voters after a request.
///
/// # Errors
///
/// Why the request is refused.
pub(crate) fn wanted_by(
    conf: &ConfState,
    membership: &Membership,
    request: &Manage,
) -> Result<Vec<ReplicaAt>, CommandError> {
    let (add, remove) = match request {
        Manage::Change { add, remove } => (add, remove),
        Manage::Abort if is_settled(conf, membership) => return Err(CommandError::NoChange),
        Manage::Abort if can_roll_back(conf, membership) => return Ok(membership.before.clone()),
        Manage::Abort
        | Manage::Transfer { .. }
        | Manage::Merge { .. }
        | Manage::Split { .. }
        | Manage::SplitAt(_)
        | Manage::ReleaseStart
        | Manage::SplitByLoad => {
            return Err(CommandError::ChangeUnderWay);
        }
    };
    if !is_settled(conf, membership) {
        return Err(CommandError::ChangeUnderWay);
    }
    if add.is_empty() && remove.is_empty() {
        return Err(CommandError::NoChange);
    }
    let mut wanted = membership.wanted.clone();
    for store in remove {
        let at = wanted
            .iter()
            .position(|(_, on)| on == store)
            .ok_or(CommandError::NotAMember)?;
        wanted.remove(at);
    }
    let mut last = last_replica(membership);
    for store in add {
        // This includes a store that the same request removes: its old replica must be gone first.
        let is_taken = membership
            .members
            .iter()
            .chain(&wanted)
            .any(|(_, on)| on == store);
        if is_taken {
            return Err(CommandError::AlreadyMember);
        }
        last = ReplicaId(last.0 + 1);
        wanted.push((last, *store));
    }
    check(&wanted)?;
    Ok(wanted)
}

/// The highest replica id so far. Ids only rise, so that none is reused (M3).
fn last_replica(membership: &Membership) -> ReplicaId {
    membership.last_replica
}

fn check(wanted: &[ReplicaAt]) -> Result<(), CommandError> {
    match wanted.len() {
        0 => Err(CommandError::LastReplica),
        count if count > REPLICAS_MAX => Err(CommandError::TooManyReplicas),
        _ => Ok(()),
    }
}

/// Applies the entry that sets the wanted voters. They were checked when the entry was proposed, and are checked again,
/// because the state may have changed since.
///
/// # Errors
///
/// Why the entry changes nothing. All replicas agree on that.
pub(crate) fn set_wanted(
    conf: &ConfState,
    membership: &mut Membership,
    mut wanted: Vec<ReplicaAt>,
) -> Result<(), CommandError> {
    wanted.sort_unstable();
    check(&wanted)?;
    for (at, (id, store)) in wanted.iter().enumerate() {
        let is_member = membership.members.contains(&(*id, *store));
        if !is_member && *id <= last_replica(membership) {
            return Err(CommandError::ReplicaIdUsed);
        }
        let elsewhere = |(other, on): &ReplicaAt| on == store && other != id;
        let is_taken = wanted[..at]
            .iter()
            .any(|other| other.1 == *store || other.0 == *id);
        if is_taken || membership.members.iter().any(elsewhere) {
            return Err(CommandError::AlreadyMember);
        }
    }
    membership.before = membership
        .members
        .iter()
        .copied()
        .filter(|(id, _)| conf.voters.contains(id))
        .collect();
    membership.last_replica = wanted
        .iter()
        .map(|(id, _)| *id)
        .chain([membership.last_replica])
        .max()
        .unwrap_or_default();
    membership.wanted = wanted;
    Ok(())
}

/// Whether a change adds only wanted replicas, and only on stores that have no other. Any other change is applied as a
/// no-op. A leader may have proposed one when the state was different.
pub(crate) fn is_allowed(membership: &Membership, change: &ConfChange) -> bool {
    change.changes.iter().all(|single| {
        let id = single.replica;
        let comes = match single.kind {
            ConfChangeKind::AddVoter | ConfChangeKind::AddLearner => !has(&membership.members, id),
            ConfChangeKind::Remove | ConfChangeKind::Update => false,
        };
        let place = membership.wanted.iter().find(|(wanted, _)| *wanted == id);
        !comes || place.is_some_and(|(_, store)| membership.members.iter().all(|(_, on)| on != store))
    })
}

/// Updates the members after a configuration change.
pub(crate) fn update_members(membership: &mut Membership, conf: &ConfState) {
    let Membership { members, wanted, .. } = membership;
    let is_in = |id: ReplicaId| {
        [&conf.voters, &conf.voters_outgoing, &conf.learners]
            .iter()
            .any(|list| list.contains(&id))
    };
    let come: Vec<ReplicaAt> = wanted
        .iter()
        .copied()
        .filter(|(id, _)| is_in(*id) && !has(members, *id))
        .collect();
    members.retain(|(id, _)| is_in(*id));
    members.extend(come);
    members.sort_unstable();
}

#[cfg(test)]
mod tests;
