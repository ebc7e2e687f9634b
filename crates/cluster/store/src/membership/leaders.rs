//! Leadership policy on top of Raft: campaigning early when the leader is known to be gone, transferring leaderships away
//! from a store that is stopping or unhealthy, and balancing leaders when the controller does not. A leader that an
//! operator has chosen is exempt from that balancing until its term ends (`chosen_for`). The *controller* is the shard that
//! manages the cluster; its schedulers may be switched off.
//!
//! Codes such as L2 name rules in `docs/internals/rules.md`.

use quorate_proto::{ForwardBody, Manage, PeerMessage, Request};
use quorate_raft::{ProgressState, ReplicaId, Role, Term};
use quorate_storage::{ShardId, StoreId};

use crate::error::StoreError;
use crate::host::Host;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Ticks between two transfers that spread leaderships.
const SPREAD_TICKS: u64 = 10;
/// Microseconds for which a preferred store must have been connected before it gets a leadership.
const SETTLED_US: u64 = 2_000_000;
/// The most entries that a replica may lag behind when it gets the leadership.
pub(crate) const TRANSFER_LAG: u64 = 256;
/// Ticks after which a stopping store is no longer particular about who takes over.
const STOPPING_TICKS: u32 = 10;

/// Transfers all leaderships away if this store is stopping or unhealthy. Otherwise balances them.
pub(crate) fn tick(host: &mut Host, shards: &mut Shards, times: Times) -> Result<(), StoreError> {
    if host.is_stopping() || host.health.is_unhealthy() {
        hand_over(host, shards)
    } else if spreads(host) && host.ticks().is_multiple_of(SPREAD_TICKS) {
        spread(host, shards, times)
    } else {
        Ok(())
    }
}

/// Whether the stores balance leaders themselves. Beside the controller's schedulers, each would undo the other's work.
fn spreads(host: &Host) -> bool {
    host.options.spread_leaders && host.options.schedule.is_none()
}

/// Keeps the leadership at `to`, which has it or is being handed it at an operator's request.
///
/// Raft does not say why a leader hands over, and a store that takes over from a stopping one must give the leadership
/// back. So `to` gets a copy of the request, which every release can read. Its answer is ignored.
pub(crate) fn keep_at(host: &mut Host, replica: &mut Replica, to: StoreId) {
    if to == host.id() {
        note_chosen(replica);
    } else if spreads(host) {
        let request = Request {
            id: 0,
            shard: replica.descriptor().shard,
            epoch: replica.descriptor().epoch,
            timeout_ms: 0,
            in_order: false,
            session: None,
            sender: None,
            body: ForwardBody::Manage(Manage::Transfer { to }),
        };
        host.send((to, PeerMessage::Request(request)));
    }
}

/// Records that an operator wants this replica to lead. A follower has yet to begin the term in which it will.
pub(crate) fn note_chosen(replica: &mut Replica) {
    let is_follower = replica.raft.role() == Role::Follower;
    replica.chosen_for = Some(Term(replica.raft.term().0 + u64::from(is_follower)));
}

/// The store that should lead a shard when all stores are up, chosen round-robin by shard id.
fn preferred(host: &Host, shards: &Shards, replica_index: usize) -> StoreId {
    let descriptor = shards[replica_index].descriptor();
    let voters = &descriptor.conf_state.voters;
    let nth = descriptor.shard.0 % voters.len().max(1) as u64;
    let voter = voters.get(nth as usize);
    let store = voter.and_then(|id| descriptor.store_of(*id));
    store.unwrap_or(host.id())
}

/// Campaigns as soon as the minimum election timeout has passed, skipping its randomized part, if waiting longer is
/// pointless. That is the case if the leader's store is disconnected, or if there has been no leader since startup and
/// this store is the preferred one.
///
/// Replicas are staggered by rank to avoid a split vote. Peers still refuse to vote until their own timeout has passed
/// (L2).
pub(crate) fn campaign_early(
    host: &Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &shards[replica_index];
    if replica.raft.role() != Role::Follower {
        return Ok(());
    }
    let descriptor = replica.descriptor();
    let since = replica
        .lease
        .heard_at_us()
        .unwrap_or(host.process.alone_since_us());
    let leader_lost = replica
        .leader_store()
        .is_some_and(|store| !host.peers.is_up(store));
    let first = replica.lease.heard_at_us().is_none() && preferred(host, shards, replica_index) == host.id();
    if !leader_lost && !first {
        return Ok(());
    }
    // The reachable voters are ranked by store id. Adding the shard's id spreads a lost store's leaderships over them.
    let rank = replica
        .other_voters()
        .filter(|(_, on)| host.peers.is_up(*on) && *on < host.id())
        .count();
    let voters = descriptor.conf_state.voters.len().max(1) as u64;
    let rank = if first {
        0
    } else {
        (rank as u64 + descriptor.shard.0) % voters
    };
    let wait = host.options.election_timeout_us() + host.options.tick_us * (1 + 2 * rank);
    let due = since.saturating_add(wait).max(host.process.started_us() + 1);
    // Campaign only once, in the first tick at or after `due`. That tick may be late if the node is busy.
    if host.process.ticked_us() < due && due <= times.mono_us {
        let shard = descriptor.shard;
        shards[replica_index]
            .raft
            .campaign()
            .map_err(StoreError::raft(shard))?;
    }
    Ok(())
}

/// Hands leaderships to the preferred stores, one at a time.
fn spread(host: &mut Host, shards: &mut Shards, times: Times) -> Result<(), StoreError> {
    if shards
        .awake()
        .any(|replica| replica.raft.transferring_to().is_some())
    {
        return Ok(());
    }
    // Idle shards *hibernate*, and get no ticks. A few of them are looked at each time.
    let seen = shards
        .awake()
        .chain(shards.visit_hibernating(host.ticks() / SPREAD_TICKS));
    for replica_index in Vec::from_iter(seen.map(Replica::index)) {
        let preferred = preferred(host, shards, replica_index);
        if preferred != host.id()
            && shards[replica_index].chosen_for != Some(shards[replica_index].raft.term())
            && !host.health.is_peer_unhealthy(preferred)
            && host.peers.up_for_us(preferred, times.mono_us) >= SETTLED_US
        {
            let Some(target) = shards[replica_index].descriptor().replica_on(preferred) else {
                continue;
            };
            if transfer(host, shards, replica_index, target)? {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Transfers all leaderships to healthy stores, because this store is stopping or unhealthy.
fn hand_over(host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
    for replica_index in 0..shards.len() {
        if !shards[replica_index].is_leader() {
            continue;
        }
        let mut others: Vec<_> = shards[replica_index].other_voters().collect();
        // Rotate the candidates over time: a store that is stopping too will not accept the leadership.
        let turn = host.ticks() / u64::from(host.options.election_ticks.max(1));
        let first = (turn + shards[replica_index].descriptor().shard.0) as usize % others.len().max(1);
        others.rotate_left(first);
        for (target, store) in others {
            if host.peers.is_up(store)
                && (!host.health.is_peer_unhealthy(store) || relieves(host, host.id(), store))
                && transfer(host, shards, replica_index, target)?
            {
                break;
            }
        }
    }
    Ok(())
}

/// Whether `to` is to take over from `from` even if it is slow or full: any disk that works is better than one that hangs.
fn relieves(host: &Host, from: StoreId, to: StoreId) -> bool {
    host.is_disk_hung(from) && !host.is_disk_hung(to)
}

/// Whether a replica takes the leadership that its leader offers. A store that stops or is not healthy refuses, since
/// two such stores would hand it back and forth. The exceptions are leaders that cannot stay: one whose disk hangs, and
/// one that is being removed from the shard.
pub(crate) fn accepts_leadership(host: &Host, replica: &Replica) -> bool {
    let voters = &replica.descriptor().conf_state.voters;
    let is_leaving = replica
        .raft
        .leader()
        .is_some_and(|leader| !voters.contains(&leader));
    let is_needed = is_leaving && host.health.is_only_slow()
        || replica
            .leader_store()
            .is_some_and(|from| relieves(host, from, host.id()));
    !host.is_stopping() && (!host.health.is_unhealthy() || is_needed)
}

/// Hands a leadership to another store, as the driver has asked.
pub(crate) fn transfer_to(
    host: &mut Host,
    shards: &mut Shards,
    shard: ShardId,
    to: StoreId,
) -> Result<(), StoreError> {
    let Some(replica_index) = shards.find(shard) else {
        return Ok(());
    };
    match shards[replica_index].descriptor().replica_on(to) {
        Some(target) if to != host.id() => transfer(host, shards, replica_index, target).map(|_| ()),
        _ => Ok(()),
    }
}

/// Begins to hand a leadership to `target`. Returns false if that is not possible now.
pub(crate) fn transfer(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    target: ReplicaId,
) -> Result<bool, StoreError> {
    let replica = &mut shards[replica_index];
    if !replica.is_leader() || replica.raft.transferring_to().is_some() {
        return Ok(false);
    }
    let last = replica.raft.last_index().0;
    // Writes pause until the target has caught up, so it should lag only a little. Under heavy load no replica may ever
    // be that close. But stopping without a transfer pauses writes for a whole election, so a stopping node doubles the
    // accepted lag with each tick.
    let stopping_ticks = host.process.stopping().unwrap_or_default().min(STOPPING_TICKS);
    let lag = TRANSFER_LAG << stopping_ticks;
    // A9: a new leader serves only when it has applied its backlog.
    let keeps_up = !replica.lags(host, target) || stopping_ticks == STOPPING_TICKS;
    let ready = keeps_up
        && replica.raft.progress(target).is_some_and(|progress| {
            progress.state == ProgressState::Replicate
                && !progress.is_learner
                && progress.matched.0 + lag >= last
        });
    if ready {
        let shard = replica.descriptor().shard;
        replica
            .raft
            .transfer_leader(target)
            .map_err(StoreError::raft(shard))?;
        replica.mark_dirty(host);
    }
    Ok(ready)
}
