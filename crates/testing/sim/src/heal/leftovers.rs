//! Liveness check, after the simulator's faults have ended: garbage collection finishes. No node keeps rows of a shard that
//! has moved away, or of deleted collections and flushed databases.

use std::collections::BTreeSet;

use quorate_model_ordered as ordered;
use quorate_model_redis::dedicated::MoveState;
use quorate_model_redis::{self as kv, Space};
use quorate_raft::Role;
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_store::SLOTS;
use quorate_store::plugin::Models;
use quorate_store::rsm::CONTROLLER;

use crate::cluster::{Cluster, Node, Process};
use crate::violation::Violation;

/// The kind bytes of rows that belong to shards: controller state, data, expiry index, sessions, answers, elements,
/// garbage collection marks, the generation counter, a prepared batch, and databases other than 0.
const KINDS: &[u8] = b"cdxsweghnpBDEGHX";

/// Describes the first row that belongs to no replica on its node.
pub(super) fn left_behind(cluster: &Cluster) -> Result<Option<String>, Violation> {
    for (at, node) in cluster.nodes.iter().enumerate() {
        let is_store = node.service.is_some() && node.told_removed == 0;
        if let Some(process) = node.process.as_ref().filter(|_| is_store)
            && let Some(what) = left_on(cluster.sim.plan.models.0, node, process)?
        {
            return Ok(Some(format!("node {} holds {what}", at + 1)));
        }
    }
    Ok(None)
}

/// Describes the first leader that is still copying a database for a dedicated shard.
pub(super) fn moving(cluster: &Cluster) -> Result<Option<String>, Violation> {
    for (at, node) in cluster.nodes.iter().enumerate() {
        let Some(process) = &node.process else { continue };
        for replica in node.status.iter().filter(|replica| replica.role == Role::Leader) {
            let store = process.store_of(replica.shard);
            let Some(of) = store.descriptor(replica.shard) else {
                continue;
            };
            let state = MoveState::load(store.engine(), of.sessions).map_err(Violation::unreadable)?;
            if let Some(database) = state.database() {
                return Ok(Some(format!("node {} is copying database {database}", at + 1)));
            }
        }
    }
    Ok(None)
}

/// Describes the first leader that still has rows of a deleted collection or a flushed database.
pub(super) fn unswept(cluster: &Cluster) -> Result<Option<String>, Violation> {
    for shard in cluster.shards() {
        let leader = cluster
            .leader_of(*shard)
            .and_then(|node| cluster.nodes[node].process.as_ref());
        let Some(store) = leader.map(|process| process.store_of(ShardId(*shard))) else {
            continue;
        };
        let Some(spaces) = store.descriptor(ShardId(*shard)).map(|of| of.spaces()) else {
            continue;
        };
        let (start, end) = spaces.only.unwrap_or((0, SLOTS));
        let [_, _, _, marks, _] = kv::slot_ranges(spaces.data, start, end);
        for (start, end) in [marks, kv::database_ranges::garbage(spaces.sessions)] {
            if let Some(found) = store.engine().scan(&start, &end).next() {
                let (mark, _) = found.map_err(Violation::unreadable)?;
                return Ok(Some(format!("shard {shard} holds \"{}\"", mark.escape_ascii())));
            }
        }
    }
    Ok(None)
}

fn left_on(models: Models, node: &Node, process: &Process) -> Result<Option<String>, Violation> {
    let mut spaces = BTreeSet::new();
    let mut owned: Vec<(Space, Span)> = Vec::new();
    for replica in &node.status {
        if let Some(of) = process.store_of(replica.shard).descriptor(replica.shard) {
            spaces.extend([of.space, of.sessions]);
            // Client keys in the controller's shard may be in any slot.
            let span = match replica.shard {
                CONTROLLER => Span::ALL_SLOTS,
                _ => of.span.clone(),
            };
            owned.push((of.space, span));
        }
    }
    let is_owned = |kind: u8, key: &[u8]| {
        let space = key.get(1..5).and_then(|part| part.try_into().ok());
        let space = space.map(|part| Space(u32::from_be_bytes(part)));
        let slot = key.get(5..7).and_then(|part| part.try_into().ok());
        let slot = slot.map_or(SLOTS, u16::from_be_bytes);
        let mut owners = owned.iter().filter(|(of, _)| Some(*of) == space);
        space.is_some_and(|space| spaces.contains(&space))
            && (!b"degh".contains(&kind) || owners.any(|(_, span)| span.slots().contains(&slot)))
    };
    let ranges = owned
        .iter()
        .filter(|(_, span)| span.key_space().is_some())
        .map(|(space, span)| {
            models
                .of(span)
                .data((*space).into(), span)
                .into_iter()
                .map(|rows| rows.range().clone())
        });
    let ranges = Vec::from_iter(ranges.flatten());
    let is_owned = |kind: u8, key: &[u8]| match kind {
        ordered::KIND => ranges
            .iter()
            .any(|(start, end)| (&start[..]..&end[..]).contains(&key)),
        _ => is_owned(kind, key),
    };
    for kind in KINDS.iter().chain(&[ordered::KIND]) {
        for found in process.first().engine().scan(&[*kind], &[*kind + 1]) {
            let (key, _) = found.map_err(Violation::unreadable)?;
            if !is_owned(*kind, &key) {
                let key = key.escape_ascii();
                return Ok(Some(format!(
                    "\"{key}\", which is of no replica there: {owned:?}"
                )));
            }
        }
    }
    Ok(None)
}
