//! Liveness check, after the simulator's faults have ended: the controller's view matches the cluster. Its shard map agrees
//! with every shard's leader, its config has every split, all stores are listed as up, and old configs are returned
//! unchanged.

use std::collections::BTreeMap;

use quorate_proto::{
    Answer, ControlQuery, MemberRole, Service, ShardHeartbeat, ShardRow, StoreRow, StoreState,
    decode_store_rows, encode_config,
};
use quorate_raft::ReplicaId;
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::SLOTS;
use quorate_store::rsm::CONTROLLER;

use crate::cluster::Cluster;
use crate::oracle::Oracles;
use crate::violation::Violation;

/// Describes the first error in the controller's view, if any.
pub(super) fn lacks(cluster: &Cluster, oracles: &Oracles) -> Option<String> {
    let Some(leader) = cluster.controller_leader() else {
        return Some("nobody leads the controller".into());
    };
    let rows = cluster.shard_map(leader).unwrap_or_default();
    let ranges = oracles.ranges.all();
    let mut covered = 0;
    for shard in [CONTROLLER]
        .into_iter()
        .chain(ranges.iter().map(|(shard, _)| *shard))
    {
        let Some(ShardRow { last, .. }) = rows.iter().find(|row| row.last.shard == shard) else {
            return Some(format!("shard {shard} is not known"));
        };
        let lacks = shard_lacks(cluster, last);
        if lacks.is_some() {
            return lacks;
        }
        if last.span.has_hash_slots() {
            covered += last.span.slot_count();
        }
    }
    if covered != SLOTS || rows.len() != ranges.len() + 1 {
        return Some(format!("{covered} slots in {} shards", rows.len()));
    }
    config_lacks(cluster, leader, ranges).or_else(|| stores_lack(cluster, leader))
}

/// Describes how a row of the shard map differs from the state of the shard's leader, if it does.
fn shard_lacks(cluster: &Cluster, known: &ShardHeartbeat) -> Option<String> {
    let shard = known.shard;
    let truth = cluster.leader_of(shard.0).and_then(|node| {
        let node = &cluster.nodes[node];
        let store = node.process.as_ref()?.store_of(shard);
        Some((
            node.identity.store,
            store.leads_in(shard)?,
            store.descriptor(shard)?,
        ))
    });
    let Some((store, term, descriptor)) = truth else {
        return Some(format!("nobody leads shard {shard}"));
    };
    let said = (known.leader_store(), known.term, known.epoch, &known.span);
    if said != (Some(store), term, descriptor.epoch, &descriptor.span) {
        return Some(format!(
            "shard {shard} is {descriptor:?}, led by {store} in {term}, known: {known:?}"
        ));
    }
    // The `pending` flag is not compared: a leader may still be waiting for a snapshot that was lost.
    let of = |role: MemberRole| -> Vec<ReplicaId> {
        let members = known.members.iter().filter(|member| member.role == role);
        members.map(|member| member.replica).collect()
    };
    let members = known.members.iter();
    let stores: Vec<(ReplicaId, StoreId)> = members.map(|member| (member.replica, member.store)).collect();
    let conf = &descriptor.conf_state;
    let is_known = conf.voters_outgoing.is_empty()
        && (of(MemberRole::Voter), of(MemberRole::Learner)) == (conf.voters.clone(), conf.learners.clone())
        && stores == descriptor.membership.members;
    (!is_known).then(|| format!("members of shard {shard}: {descriptor:?}, known: {known:?}"))
}

/// Describes how the spans in the newest config differ from the real ones, if they do.
fn config_lacks(cluster: &Cluster, leader: usize, ranges: Vec<(ShardId, Span)>) -> Option<String> {
    let Some(controller) = cluster.controller_on(leader) else {
        return Some("the config cannot be read".into());
    };
    let intended = controller.history().newest().shards.iter();
    let intended = intended.map(|(shard, place)| (*shard, place.span.clone()));
    let (intended, real): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (intended.collect(), ranges.into_iter().collect());
    (intended != real).then(|| format!("the config has {intended:?}, the shards are {real:?}"))
}

fn stores_lack(cluster: &Cluster, leader: usize) -> Option<String> {
    let Some(Answer::Bulk(bytes)) = cluster.controller_answer(leader, &ControlQuery::Stores) else {
        return Some("nobody tells of the stores".into());
    };
    let rows = decode_store_rows(&bytes).unwrap_or_default();
    let is_up = |row: &&StoreRow| row.state == StoreState::Up && row.service != Service::Removed;
    if rows.iter().filter(is_up).count() == cluster.members().len() {
        return None;
    }
    let rows = rows.iter().map(|row| (row.record.store, row.service, row.state));
    Some(format!("stores that are not up: {:?}", rows.collect::<Vec<_>>()))
}

/// Checks that the controller's leader returns every config as the oracle first saw it.
pub(super) fn check_configs(cluster: &mut Cluster, oracles: &mut Oracles) -> Result<(), Violation> {
    let Some(leader) = cluster.controller_leader() else {
        return Ok(());
    };
    oracles.check_decided(cluster, leader)?;
    let newest = oracles.configs.newest().num as i64;
    for num in -1..=newest + 1 {
        let said = cluster.controller_answer(leader, &ControlQuery::Config { num });
        let mut expected = Vec::new();
        encode_config(&mut expected, oracles.configs.of(num));
        if said.is_some_and(|said| said != Answer::Bulk(expected.into())) {
            let detail = format!("config {num} of {newest} on node {}", leader + 1);
            return Violation::err("the configs that are told are those that are kept", detail);
        }
    }
    Ok(())
}
