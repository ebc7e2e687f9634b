//! Detects lost replicas at startup, by comparing the engine with the Raft logs before any replica is opened (P3).
//!
//! The engine and the log each prove what the other must contain:
//!
//! - A replica is written to the engine before it gets log records (P4). So a replica that only the log knows, an
//!   *orphan*, was lost with the engine.
//! - A replica whose creation has finished must have log records, and is quarantined without them.
//!
//! A new replica may lack records because the node crashed before writing them. Only the log can tell that from a loss,
//! by reporting damage or missing files (P10).
//!
//! Whichever of the two is lost, its replacement begins with the other's list of replicas. So the store still knows them
//! all if the other one is lost or damaged before they are rebuilt. If the engine is lost while the logs' list is in
//! doubt, no complete list is left, and the store does not open.
//!
//! A *quarantined* replica neither votes nor serves until it is rebuilt from its peers. Its *mark* is a record in the
//! engine that says so, with the highest term in which it may have lost something. A *tombstone* records that a replica was
//! removed. The *bootstrap replicas* are those with which the cluster began; a recreated engine has them again.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use quorate_proto::RECOVERY_STRIDE;
use quorate_raft::{ReplicaId, Term};
use quorate_storage::engine::{Engine, EngineError, View, WriteBatch};
use quorate_storage::log::{Recovered, RecoveredShard};

use crate::records::descriptor::{Applied, Descriptor};
use crate::records::listing;
use crate::records::marks::{load_mark, mark_record};
use crate::records::tombstone::Tombstone;
use crate::workers::registry::Registry;

/// Fills the registry with the store's existing replicas, its removed ones, and the orphans.
pub(crate) fn fill_registry(
    registry: &mut Registry,
    view: &dyn View,
    descriptors: &[Descriptor],
    logs: &[&Recovered],
) -> Result<(), EngineError> {
    for (shard, tombstone) in Tombstone::load_all(view)? {
        registry.remove(shard, tombstone.replica);
    }
    // Damage may have erased an orphan from the log since the engine was recreated. The logs come last, because only
    // they have terms.
    let copied = listing::load_all(view)?;
    let records = || {
        [&copied]
            .into_iter()
            .chain(logs.iter().copied())
            .flat_map(|log| &log.shards)
    };
    for (shard, log) in records() {
        // A recreated engine has no tombstones, and contains the bootstrap replicas again. But the log shows which were
        // removed: a store gets a new replica only after the shard's earlier one has left it, and ids only increase
        // (M3).
        let earlier = log.replica.map(|id| ReplicaId(id.0.saturating_sub(1)));
        if let Some(removed) = log.tombstone.max(earlier) {
            registry.remove(*shard, removed);
        }
    }
    descriptors.iter().for_each(|of| registry.found(of));
    for (shard, log) in records() {
        if let Some(replica) = log.replica
            && !registry.is_removed(*shard, replica)
            && registry.replica_of(*shard) < Some(replica)
        {
            registry.add_orphan(*shard, replica, log.hard_state.term);
        }
    }
    Ok(())
}

/// The records with which a lost log is replaced: each replica that the engine knows of, without term, vote or entries,
/// and the removed ones. An orphan needs no quarantine in the log, because it gets a mark when it is recreated.
pub(crate) fn records_after_loss(view: &dyn View) -> Result<Recovered, EngineError> {
    let mut records = listing::load_all(view)?;
    for (shard, tombstone) in Tombstone::load_all(view)? {
        let log = records.shards.entry(shard).or_default();
        log.tombstone = log.tombstone.max(Some(tombstone.replica));
    }
    for of in Descriptor::load_all(view)? {
        let log = records.shards.entry(of.shard).or_default();
        if log.replica <= Some(of.replica) {
            (log.replica, log.quarantined) = (Some(of.replica), true);
        }
    }
    for log in records.shards.values_mut() {
        if log.replica <= log.tombstone {
            (log.replica, log.quarantined) = (None, false);
        }
    }
    Ok(records)
}

/// Marks replicas whose log records were lost, so that they are rebuilt. An earlier mark stays, because its term may be
/// higher.
pub(crate) fn mark_lost<'a>(
    engine: &mut dyn Engine,
    registry: &Registry,
    replicas: impl Iterator<Item = &'a Descriptor>,
) -> Result<(), EngineError> {
    let mut changes = Vec::new();
    for of in replicas {
        if !registry.is_removed(of.shard, of.replica) && load_mark(engine, of.shard)?.is_none() {
            let applied = Applied::load(engine, of.shard)?;
            changes.push(mark_record(of.shard, Some(applied.term)));
        }
    }
    if !changes.is_empty() {
        engine.write(WriteBatch { changes })?;
    }
    Ok(())
}

/// Whether damage that names no shard may have destroyed all records of a replica.
pub(crate) fn may_be_erased(descriptor: &Descriptor, logs: &[&Recovered]) -> bool {
    logs.iter().any(|log| log.unlisted_quarantined) && records_of(descriptor, logs).is_none()
}

/// For a bootstrap replica in a recreated engine: the term for its rebuild mark, or `None` if its log can simply be
/// replayed.
pub(crate) fn mark_in_new_engine(first: &Descriptor, logs: &[&Recovered]) -> Option<Term> {
    let log = records_of(first, logs)?;
    let state = log.hard_state;
    let last_term = log.entries.last().map_or(log.base.1, |entry| entry.term);
    // The lost engine may have had a rebuild mark. A replica that is being rebuilt casts no vote, and its log is
    // complete again only once it has an entry of the current term.
    let may_be_unfinished = state.vote.is_none() && last_term < state.term;
    // A forced recovery changes the members only in the engine, so replaying the log would yield the wrong members. Only
    // such a recovery raises a term by the stride.
    let was_forced = state.term.0 >= RECOVERY_STRIDE;
    (may_be_unfinished || was_forced).then_some(state.term)
}

fn records_of<'a>(descriptor: &Descriptor, logs: &[&'a Recovered]) -> Option<&'a RecoveredShard> {
    let mut records = logs.iter().filter_map(|log| log.shards.get(&descriptor.shard));
    records.find(|log| log.replica == Some(descriptor.replica))
}
