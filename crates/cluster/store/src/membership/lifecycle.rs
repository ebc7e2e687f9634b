//! Creates and removes replicas while the store is running, in steps that are safe against a crash at any point.
//!
//! **Creation** (P4) is triggered by a leader's message to a replica that this store has never had. The store writes an
//! empty replica to the engine. Once that is durable, it writes the first records to the Raft log, and the replica
//! starts to participate: it waits for a snapshot, and is not a voter until then. A replica that was lost with the
//! engine is recreated in the same way, but in quarantine, and its log is left untouched (P3).
//!
//! **Removal** (M4) begins with one engine batch that writes a tombstone and deletes the replica's metadata. Once that
//! is durable, the data is deleted in slices, and then the log, unless an archive still needs it. If a crash interrupts
//! this, the next start finishes it.
//!
//! A *tombstone* records that a replica was removed, so that a late message cannot create it again. A replica in
//! *quarantine* neither votes nor serves until it is rebuilt. The *registry* lists the replicas of all of the store's
//! threads. `shards.tell` sends a peer what this store knows of a shard, from which a removed replica learns of its
//! removal.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{
    Epoch, Membership, MergeState, Outcome, RaftEnvelope, SessionTotals, ShardInfo, UnknownReason,
    UnsplittableSet,
};
use quorate_raft::{ConfState, HardState, Index, MessageBody, ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::engine::EngineError;
use quorate_storage::{ShardId, StoreId};

use super::merge::drop_merge_plan;
use super::split::campaign_for_child;
use super::split_checker::drop_split_plan;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::shard_rows::of_replica;
use crate::records::descriptor::{Applied, Descriptor, removed};
use crate::records::forced::Forced;
use crate::records::marks::mark_record;
use crate::records::tombstone::Tombstone;
use crate::replica::Replica;
use crate::replica::consensus::new_core;
use crate::replica::stage::Stage;
use crate::shards::Shards;
use crate::workers::registry::Registry;

/// The most shards that [`UnknownShards`] remembers.
const CANDIDATES_MAX: usize = 10_000;

/// Shards that this store has no replica of, but whose candidates ask for its vote, with the tick of the first request.
#[derive(Debug, Default)]
pub(crate) struct UnknownShards(BTreeMap<ShardId, u64>);

fn is_from_leader(body: &MessageBody) -> bool {
    matches!(body, MessageBody::Append { .. } | MessageBody::Heartbeat { .. })
}

impl UnknownShards {
    /// Handles a message for a shard that has no replica here.
    pub(crate) fn message(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        from: StoreId,
        envelope: &RaftEnvelope,
    ) -> Result<(), StoreError> {
        let (shard, to) = (envelope.shard, envelope.message.to);
        let registry = host.registry().clone();
        let mut registry = registry.lock();
        if registry.is_removed(shard, to) {
            shards.tell(host, from, shard);
            return Ok(());
        }
        let must_wait = registry.is_awaiting_start(shard)
            || registry.is_merging(shard)
            || host.durability.is_erasing(shard);
        if must_wait || host.is_stopping() {
            return Ok(());
        }
        let body = &envelope.message.body;
        let is_candidate = matches!(body, MessageBody::Vote { .. } | MessageBody::PreVote { .. });
        if is_from_leader(body) || is_candidate && self.is_known(host, shard) {
            self.0.remove(&shard);
            let sender = (envelope.message.from, from);
            create(host, shards, &mut registry, shard, to, sender)?;
        }
        Ok(())
    }

    /// Whether candidates of an unknown shard have been asking for a vote for so long that the store should create its
    /// replica.
    ///
    /// The shard may be the child of a split. Usually this store is about to apply the split, which creates the replica
    /// with its data. But if the store received a snapshot of the parent instead, it never applies the split, and
    /// without its vote there may never be a leader to send it the child's data. Voting without any state is safe here:
    /// the replica never had state that it could have lost, and every other new voter has the state (M1).
    fn is_known(&mut self, host: &Host, shard: ShardId) -> bool {
        let (now, wait) = (host.ticks(), u64::from(host.options.election_ticks));
        self.0.retain(|_, since| now < *since + 20 * wait);
        if self.0.len() >= CANDIDATES_MAX {
            return false;
        }
        let since = *self.0.entry(shard).or_insert(now);
        now >= since + wait
    }
}

/// Handles a message that is addressed to a different replica of the shard than the local one.
pub(crate) fn misdirected(
    host: &mut Host,
    shards: &Shards,
    from: StoreId,
    replica_index: usize,
    envelope: &RaftEnvelope,
) {
    let (shard, to) = (envelope.shard, envelope.message.to);
    let replica = &shards[replica_index];
    let is_removed = |id| replica.descriptor().membership.has_removed(id);
    if to < replica.descriptor().replica || is_removed(envelope.message.from) {
        shards.tell(host, from, shard);
    } else if is_from_leader(&envelope.message.body) {
        // The local replica must have been removed: a store gets a new replica of a shard only after the old one has
        // left.
        let info = replica.info().unwrap_or_else(|| nothing_known(shard));
        host.actions.remove_replica(shard, info);
    }
}

/// Writes an empty replica with the id `own`. `leader` is the replica whose message has caused that, with its store.
fn create(
    host: &mut Host,
    shards: &mut Shards,
    registry: &mut Registry,
    shard: ShardId,
    own: ReplicaId,
    leader: (ReplicaId, StoreId),
) -> Result<(), StoreError> {
    // Data and exactly-once sessions share a space (key prefix), as after a snapshot.
    let space = host.spaces.take();
    let descriptor = Descriptor {
        shard,
        replica: own,
        span: Span::NONE,
        epoch: Epoch::default(),
        conf_state: ConfState::default(),
        membership: Membership {
            members: vec![(own, host.id())],
            ..Membership::default()
        },
        space,
        sessions: space,
        is_shared: false,
        is_new: false,
        given_away: UnsplittableSet::NONE,
        merge_state: MergeState::default(),
    };
    let applied = Applied::default();
    let records = [descriptor.record(), applied.record(shard)];
    let records = records.into_iter().map(|(key, value)| (key, Some(value)));
    // A replica that was lost with the engine has forgotten what it acknowledged. It must not vote until it has caught
    // up (P3).
    let lost_term = registry.orphan_term(shard, own);
    let mark = lost_term.map(|term| mark_record(shard, Some(term)));
    let batch = host.write(records.chain(mark).collect())?;
    registry.written(&descriptor);
    let state = HardState {
        term: lost_term.unwrap_or_default(),
        ..HardState::default()
    };
    let base = (Index(0), Term(0));
    let raft = new_core(&host.options, &descriptor, applied, state, base, Vec::new())?;
    let stage = if lost_term.is_some() {
        Stage::Asking(BTreeMap::new())
    } else {
        host.durability
            .after_batch(batch, shard, Next::WriteFirstRecords(own));
        Stage::Creating { batch }
    };
    let mut replica = Replica::new(host.models, raft, descriptor, applied, SessionTotals::default())
        .starting_in(stage, None, None);
    replica.note_addresses([leader]);
    shards.push(replica);
    shards.refresh();
    host.counters.replicas_created += 1;
    Ok(())
}

/// Called when a new replica's initial state is durable. Writes its first log records and lets it participate.
pub(crate) fn created(host: &mut Host, shards: &mut Shards, replica_index: usize) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    if !replica.finish_creation(|batch| host.durability.has(batch)) {
        return Ok(());
    }
    let (shard, own) = (replica.descriptor().shard, replica.descriptor().replica);
    host.log_and_then(replica.raft.first_records(), shard, Next::FinishCreation(own));
    campaign_for_child(host, shards, replica_index)?;
    shards[replica_index].mark_dirty(host);
    Ok(())
}

/// Removes a replica that is no member of its shard any more, as `info` says, and writes its tombstone (M4). `stopped`
/// gets the replica just before that.
pub(crate) fn remove(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    info: ShardInfo,
    stopped: impl FnOnce(&mut Host, Replica) -> Result<(), EngineError>,
) -> Result<(), StoreError> {
    let registry = host.registry().clone();
    let mut registry = registry.lock();
    // A split on another worker has just written a newer state of this replica (K2). Skip the removal; it is reported
    // again within a second. The same goes if another worker has just begun to merge the shard (F3).
    let shard = shards[replica_index].descriptor().shard;
    if registry.is_awaiting_start(shard) || registry.is_merging(shard) {
        return Ok(());
    }
    let replica = take_out(host, shards, replica_index);
    let of = replica.descriptor().clone();
    stopped(host, replica)?;
    // After the engine was recreated, this may be an older replica than the last one that was removed.
    let newest = registry.remove(shard, of.replica);
    let tombstone = Tombstone {
        replica: newest,
        info: info.clone(),
    };
    let mut changes = removals(&of);
    let (key, value) = tombstone.record();
    changes.push((key, Some(value)));
    shards.add_tombstone(tombstone);
    let batch = host.write(changes)?;
    let garbage = of_replica(host.models, &of);
    host.spaces.undeleted.add(&garbage);
    let next = Next::Erase(newest, garbage);
    host.durability.after_batch(batch, shard, next);
    shards.take_report(info);
    host.counters.replicas_removed += 1;
    host.routes_changed();
    Ok(())
}

/// The changes that delete a replica's records.
pub(super) fn removals(descriptor: &Descriptor) -> Vec<(Bytes, Option<Bytes>)> {
    vec![
        removed(descriptor.record()),
        removed(Applied::default().record(descriptor.shard)),
        mark_record(descriptor.shard, None),
        Forced::removed(descriptor.shard),
    ]
}

/// Stops a replica, and fails or reroutes all requests that wait for it.
pub(crate) fn take_out(host: &mut Host, shards: &mut Shards, replica_index: usize) -> Replica {
    drop_merge_plan(
        host,
        &mut shards[replica_index],
        Outcome::NotLeader { leader: None },
    );
    drop_split_plan(host, shards, replica_index, Outcome::NotLeader { leader: None });
    let replica = &mut shards[replica_index];
    replica.return_new_writes(host);
    replica.interrupt(host, replica.not_leader());
    replica.proposed.give_up(host, UnknownReason::Removed);
    let replica = shards.remove(replica_index);
    let dirty = shards.iter().filter(|replica| replica.is_dirty());
    host.turn.list_anew(dirty.map(Replica::index));
    replica
}

/// The description of a shard for the tombstone of a replica that never had any state.
fn nothing_known(shard: ShardId) -> ShardInfo {
    ShardInfo {
        shard,
        span: Span::NONE,
        epoch: Epoch::default(),
        membership: Membership::default(),
        leader: None,
        term: Term(0),
        session_ms: 0,
    }
}
