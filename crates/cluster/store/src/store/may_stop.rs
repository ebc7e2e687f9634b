//! Whether a node may stop: each of its shards must keep a majority of voters that are current and can reach each other.
//!
//! The answer is made from reports that the stores give after the question was asked, not from the shard map
//! of the controller (the shard that manages the cluster), which is a second old or more. Whatever no report
//! confirms counts as missing.
//!
//! Each store fills a `StopReport` with `report_for_stop`. The node that wants to stop (the *asker*) collects
//! the reports, and passes them to `obstacles_to_stop`. A member is *pending* if its leader does not see it
//! keep up.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{MemberRole, ShardHeartbeat, ShardMember, StopReport};
use quorate_storage::{ShardId, StoreId};

use super::Store;
use crate::control::heartbeats::heartbeat_of;
use crate::replica::members::keeps_up;

impl Store {
    /// Adds this worker's part to the store's report for `asker`. It wakes no shard.
    pub fn report_for_stop(&self, asker: StoreId, report: &mut StopReport) {
        let host = &self.host;
        report.is_stopping |= host.is_stopping();
        report.is_slow |= host.health_status().is_slow;
        if host.worker().is_first() {
            // A relayed connection may lead through the node that wants to stop.
            report.peers = host.peers.all_direct().collect();
        }
        let replicas = self.shards.iter();
        for replica in replicas.filter(|replica| replica.descriptor().replica_on(asker).is_some()) {
            let can_vote = replica.takes_part() && !replica.is_being_rebuilt();
            report.can_vote.insert(replica.descriptor().shard, can_vote);
            if replica.serves() {
                let mut shard = heartbeat_of(replica);
                for member in &mut shard.members {
                    member.is_pending = !keeps_up(replica, member.replica, host.options.election_ticks);
                }
                report.led.push(shard);
            }
        }
    }
}

/// The shards that would have no majority without `store`, each with the reason. `reports` must have that store's own.
#[must_use]
pub fn obstacles_to_stop(
    store: StoreId,
    reports: &BTreeMap<StoreId, StopReport>,
) -> BTreeMap<ShardId, String> {
    // A leader that was deposed may not know it yet.
    let rank = |shard: &ShardHeartbeat| (shard.epoch.version, shard.epoch.conf_ver, shard.term);
    let mut newest = BTreeMap::<ShardId, &ShardHeartbeat>::new();
    for shard in reports.values().flat_map(|report| &report.led) {
        let known = newest.entry(shard.shard).or_insert(shard);
        if rank(shard) > rank(known) {
            *known = shard;
        }
    }
    let held = reports
        .get(&store)
        .into_iter()
        .flat_map(|own| own.can_vote.keys());
    let shards: BTreeSet<ShardId> = held.chain(newest.keys()).copied().collect();
    let obstacle = |shard: ShardId| match newest.get(&shard) {
        Some(of) => obstacle(store, of, reports),
        None => Some("no leader has answered".to_owned()),
    };
    shards
        .into_iter()
        .filter_map(|shard| Some((shard, obstacle(shard)?)))
        .collect()
}

/// Why the shard cannot do without `store`, by its leader's report; `None` if it can.
fn obstacle(
    store: StoreId,
    shard: &ShardHeartbeat,
    reports: &BTreeMap<StoreId, StopReport>,
) -> Option<String> {
    let voters = || {
        shard
            .members
            .iter()
            .filter(|member| member.role != MemberRole::Learner)
    };
    voters().find(|voter| voter.store == store)?;
    let (mut left, mut missing) = (Vec::new(), Vec::new());
    for voter in voters().filter(|voter| voter.store != store) {
        match fault(shard.shard, voter, reports.get(&voter.store)) {
            Some(fault) => missing.push(format!("store {} {fault}", voter.store)),
            None => left.push(voter.store),
        }
    }
    if !is_majority(shard, |other| other != store) {
        return Some("too few voters to do without one".to_owned());
    }
    if !is_majority(shard, |other| left.contains(&other)) {
        return Some(missing.join(", "));
    }
    let could_lead = |leader: &StoreId| {
        let is_reached = |other| other == *leader || reports[leader].peers.contains(&other);
        is_majority(shard, |other| left.contains(&other) && is_reached(other))
    };
    (!left.iter().any(could_lead)).then(|| "the other voters are not connected to each other".to_owned())
}

/// Why a voter does not count, given the report of its store.
fn fault(shard: ShardId, voter: &ShardMember, report: Option<&StopReport>) -> Option<&'static str> {
    let Some(report) = report else {
        return Some("does not answer");
    };
    if report.is_stopping {
        Some("is about to stop")
    } else if report.can_vote.get(&shard) == Some(&false) {
        Some("cannot vote until its replica is rebuilt")
    } else if voter.is_pending || !report.can_vote.contains_key(&shard) {
        Some("has not caught up")
    } else {
        report.is_slow.then_some("has a slow disk")
    }
}

/// Whether the voters on the stores that count are a majority; in a joint configuration, of both halves.
fn is_majority(shard: &ShardHeartbeat, counts: impl Fn(StoreId) -> bool) -> bool {
    [MemberRole::Incoming, MemberRole::Outgoing]
        .into_iter()
        .all(|half| {
            let is_in_half = |member: &&ShardMember| member.role == MemberRole::Voter || member.role == half;
            let voters = shard.members.iter().filter(is_in_half);
            2 * voters.clone().filter(|voter| counts(voter.store)).count() > voters.count()
        })
}
