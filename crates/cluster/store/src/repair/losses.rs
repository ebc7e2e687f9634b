//! Finds out what a store has lost, by comparing its engine with its logs before any replica is opened (P3).
//!
//! Each of the two knows what the other must have. A replica is in the engine before it has records in the log (P4), so one
//! that only the log knows, an *orphan*, was lost with the engine. A replica that has applied entries has records, so one that
//! only the engine knows has lost them.

use quorate_proto::RECOVERY_STRIDE;
use quorate_raft::{Index, ReplicaId, Term};
use quorate_storage::engine::{Engine, EngineError, View, WriteBatch};
use quorate_storage::log::{Recovered, RecoveredShard};

use crate::records::descriptor::{Applied, Descriptor};
use crate::records::marks::{load_mark, mark_record};
use crate::records::tombstone::Tombstone;
use crate::workers::registry::Registry;

/// Lists the store's replicas, the removed ones, and the orphans.
pub(crate) fn fill_registry(
    registry: &mut Registry,
    view: &dyn View,
    descriptors: &[Descriptor],
    logs: &[&Recovered],
) -> Result<(), EngineError> {
    for (shard, tombstone) in Tombstone::load_all(view)? {
        registry.remove(shard, tombstone.replica);
    }
    let records = || logs.iter().flat_map(|log| &log.shards);
    for (shard, log) in records() {
        // A new engine has no tombstones, and has the first replicas again. But the log knows which were removed: a store
        // gets a replica only after the shard's earlier one has left it, and ids rise (M3).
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

/// Marks the replicas whose records in the log are lost.
///
/// A new replica may lack them only because a crash came before their first write. Whether they were lost instead shows in
/// the other replicas, but only until these are rebuilt. So the finding is written to the engine. It needs no sync: a log is
/// started over only after a later batch is durable.
pub(crate) fn mark_lost_logs(
    engine: &mut dyn Engine,
    registry: &Registry,
    descriptors: &[Descriptor],
    logs: &[&Recovered],
) -> Result<(), EngineError> {
    let mut is_lost = logs.iter().any(|log| log.unlisted_quarantined);
    let mut changes = Vec::new();
    for of in descriptors {
        let has_records = records_of(of, logs).is_some();
        if has_records || registry.is_removed(of.shard, of.replica) || load_mark(engine, of.shard)?.is_some()
        {
            continue;
        }
        let applied = Applied::load(engine, of.shard)?;
        is_lost |= !of.is_new && applied.index > Index(0);
        changes.push(mark_record(of.shard, Some(applied.term)));
    }
    if is_lost && !changes.is_empty() {
        engine.write(WriteBatch { changes })?;
    }
    Ok(())
}

/// The term with which a first replica must be marked in a new engine, if its log cannot simply be applied again.
pub(crate) fn mark_in_new_engine(first: &Descriptor, logs: &[&Recovered]) -> Option<Term> {
    let log = records_of(first, logs)?;
    let state = log.hard_state;
    let last_term = log.entries.last().map_or(log.base.1, |entry| entry.term);
    // The old engine may have had a mark. While a replica is rebuilt it gives no vote, and its log is whole again once it
    // has an entry of the present term.
    let may_be_unfinished = state.vote.is_none() && last_term < state.term;
    // A forced recovery changes the members in the engine alone, so the log would lead to other ones.
    let was_forced = state.term.0 >= RECOVERY_STRIDE;
    (may_be_unfinished || was_forced).then_some(state.term)
}

fn records_of<'a>(of: &Descriptor, logs: &[&'a Recovered]) -> Option<&'a RecoveredShard> {
    let mut records = logs.iter().filter_map(|log| log.shards.get(&of.shard));
    records.find(|log| log.replica == Some(of.replica))
}
