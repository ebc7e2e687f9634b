//! Forced recovery: lets a shard that has permanently lost its majority continue with one replica (docs/adr/0006). This
//! is the only operation that can lose acknowledged writes. It runs only when an operator has ordered it, through a
//! command in the controller's log.
//!
//! The *controller* is the shard that manages the cluster. A shard's *epoch* counts the changes of its members (`conf_ver`)
//! and of its range (`version`). A replica without a leader reports its log position to the controller's leader, as a
//! [`Survivor`]. The controller picks one survivor and sends it a [`Recovery`]. That replica then takes three steps:
//!
//! 1. It commits and applies everything that any survivor knows to be committed, still under the old configuration.
//! 2. It writes, in one engine batch, a configuration with itself as the only member, and a *mark* (`Forced`). The
//!    configuration has an epoch that the lost members cannot have reached. The mark holds the term above which the
//!    replica campaigns, and the last index of its log: membership changes up to there were made for the former
//!    members, and are ignored. None of this is used before it is durable (P4).
//! 3. It campaigns above that term, wins immediately, and commits the rest of its log.
//!
//! The lost replicas are no longer members. If one comes back, it is treated like any removed replica (M4), and erases
//! itself. Its own reports about the members carry an older epoch, and are ignored.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_model_common::{Txn, sessions};
use quorate_proto::{Epoch, Recovery, SessionTotals, Survivor, UnsplittableSet};
use quorate_raft::{HardState, Index, ReplicaId, Term};
use quorate_storage::engine::WriteBatch;

use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::io::HEARTBEAT_EVERY_TICKS;
use crate::model::databases::{self, GivenUp};
use crate::model::rsm::CONTROLLER;
use crate::model::shard_rows::data_in;
use crate::records::descriptor::{Applied, Descriptor, FIRST};
use crate::records::forced::{Forced, runs, sole_member};
use crate::replica::consensus::{first_state, new_core, snapshot_meta};
use crate::replica::members::members_of;
use crate::replica::stage::Stage;
use crate::replica::{Replica, consensus};
use crate::shards::Shards;
use crate::shards::awake::WAKES_PER_TICK;
use crate::snapshots::excerpt::Excerpt;
use crate::time::Times;
use crate::workers::notes::REPORT_TICKS_MAX;

/// Election timeouts without a leader after which a replica reports itself as a survivor.
const SILENT_TIMEOUTS: u64 = 3;

impl Replica {
    /// Whether this replica has not heard from a leader for `silent_us`.
    fn is_silent(&self, now_us: u64, silent_us: u64) -> bool {
        let heard_us = self.lease.heard_at_us();
        !self.is_leader()
            && !self.is_asleep()
            && heard_us.is_none_or(|heard| now_us >= heard.saturating_add(silent_us))
    }

    /// This replica's survivor report, if it has no leader. `known` is the newest epoch of the shard that other stores
    /// have reported.
    fn survivor(&self, now_us: u64, silent_us: u64, known: Option<Epoch>) -> Option<Survivor> {
        let heard_us = self.lease.heard_at_us();
        if !self.is_silent(now_us, silent_us)
            || !self.is_initialized()
            || self.descriptor().shard == CONTROLLER
        {
            return None;
        }
        // A replica may be chosen only if everything in its report is durable.
        let is_settled = !self.raft.is_writing() && matches!(self.stage(), Stage::Serving);
        let descriptor = self.descriptor();
        let log = self.raft.log();
        let base = std::iter::once(log.base());
        let entries = log.iter().map(|entry| (entry.index, entry.term));
        let commit = self.raft.commit();
        let members = members_of(self);
        let newer = self.newer_membership();
        let is_removed = |id: &ReplicaId| newer.is_some_and(|(_, of)| of.has_removed(*id));
        let known = known.unwrap_or_default();
        Some(Survivor {
            shard: descriptor.shard,
            replica: descriptor.replica,
            span: descriptor.span.clone(),
            epoch: descriptor.epoch,
            known: Epoch {
                conf_ver: newer
                    .map_or(descriptor.epoch.conf_ver, |(conf_ver, _)| *conf_ver)
                    .max(known.conf_ver),
                version: descriptor.epoch.version.max(known.version),
            },
            removed: members
                .iter()
                .map(|member| member.replica)
                .filter(is_removed)
                .collect(),
            members,
            last_replica: descriptor.membership.last_replica,
            term: self.raft.term(),
            commit,
            last: self.raft.last_index(),
            runs: runs(base.chain(entries), commit),
            heard: self.recovery().heard_index,
            silent_ms: heard_us.map(|heard| now_us.saturating_sub(heard) / 1000),
            sessions: self.sessions().sessions,
            is_unfit: self.is_being_rebuilt() || !is_settled,
        })
    }
}

fn silent_us(host: &Host) -> u64 {
    host.options.election_timeout_us() * SILENT_TIMEOUTS
}

/// An upper bound on the milliseconds from the loss of a leader until the controller has the survivor's report. The
/// report travels with a heartbeat, and one heartbeat may be lost.
pub(crate) fn reports_after_ms(host: &Host) -> u64 {
    let on_the_way = if host.worker().has_other_workers() {
        REPORT_TICKS_MAX
    } else {
        0
    };
    let to_wake = (host.registry().lock().len() / WAKES_PER_TICK) as u64;
    (silent_us(host) + (on_the_way + to_wake + 2 * HEARTBEAT_EVERY_TICKS) * host.options.tick_us)
        .div_ceil(1000)
}

/// The reports of this store's replicas that have no leader.
pub(crate) fn survivors(host: &Host, shards: &Shards, times: Times) -> Vec<Survivor> {
    let silent_us = silent_us(host);
    if times.mono_us < host.process.started_us().saturating_add(silent_us) {
        return Vec::new();
    }
    let survivor = |replica: &Replica| {
        let told = shards.reported(replica.descriptor().shard).map(|info| info.epoch);
        replica.survivor(times.mono_us, silent_us, told)
    };
    shards.awake().filter_map(survivor).collect()
}

/// Takes the next step of a recovery. The controller repeats the instruction until it is done. Either the local replica
/// becomes the only member, or, if no replica survived, the shard restarts empty.
///
/// `dedicated` holds those of Redis's databases 1 to 15 that the controller knows to have moved to shards of their own. The
/// survivor may have missed such a move, and must then give the database up.
pub(crate) fn recover(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    recovery: &Recovery,
    dedicated: UnsplittableSet,
) -> Result<(), StoreError> {
    if recovery.store != host.id() || host.is_stopping() {
        return Ok(());
    }
    // The controller may not have heard of all that this store knows.
    let dedicated = shards
        .unsplittables()
        .map(|(whole, _)| whole)
        .fold(dedicated, UnsplittableSet::with);
    let Some(left) = &recovery.left else {
        return create_empty(host, shards, times, recovery, dedicated);
    };
    let here = shards.find(recovery.shard);
    let Some(replica_index) =
        here.filter(|replica_index| can_go_on(host, shards, times, *replica_index, recovery, left.last))
    else {
        return Ok(());
    };
    let replica = &shards[replica_index];
    if replica.raft.commit() < left.commit {
        // Step 1. These entries are committed, so the old configuration and its changes hold for them.
        let state = HardState {
            commit: left.commit,
            ..replica.raft.hard_state()
        };
        let descriptor = replica.descriptor().clone();
        return restart_core(host, shards, replica_index, &descriptor, state);
    }
    if replica.applied().index < replica.raft.commit() {
        return Ok(());
    }
    force(host, shards, replica_index, recovery, dedicated)
}

/// Whether the recovery names this replica, the replica has not changed since its report, and it has no work in
/// progress.
fn can_go_on(
    host: &Host,
    shards: &Shards,
    times: Times,
    replica_index: usize,
    recovery: &Recovery,
    last: (Index, Term),
) -> bool {
    let replica = &shards[replica_index];
    let log = replica.raft.log();
    let own = log
        .iter()
        .last()
        .map_or(log.base(), |entry| (entry.index, entry.term));
    replica.descriptor().replica == recovery.replica
        && replica.descriptor().epoch.conf_ver < recovery.epoch.conf_ver
        && own == last
        && replica.is_initialized()
        && replica.is_silent(times.mono_us, silent_us(host))
        && matches!(replica.stage(), Stage::Serving)
        && !replica.is_being_rebuilt()
        && !replica.raft.is_writing()
        && replica.backlog.is_empty()
}

/// Restarts the core on the same log.
fn restart_core(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    descriptor: &Descriptor,
    state: HardState,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    let (shard, applied) = (descriptor.shard, replica.applied());
    let config = consensus::config(&host.options, descriptor, applied);
    replica
        .raft
        .restart(config, state, snapshot_meta(descriptor, applied))
        .map_err(|source| StoreError::Start { shard, source })?;
    shards[replica_index].mark_dirty(host);
    Ok(())
}

/// Step 2: writes the configuration and the mark in one batch.
fn force(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
    recovery: &Recovery,
    dedicated: UnsplittableSet,
) -> Result<(), StoreError> {
    let own = host.id();
    let replica = &mut shards[replica_index];
    let (basis, before) = ((replica.applied().index, dedicated), replica.descriptor().clone());
    let models = host.models;
    let found = replica.giving_up.run(host, move |rows| {
        databases::give_up(models, rows, &before, dedicated).map(|given_up| (basis, given_up))
    })?;
    // The rows may have to be read by a job. The instruction is repeated after the next heartbeat.
    let Some((_, given_up)) = found.filter(|(read_for, _)| *read_for == basis) else {
        return Ok(());
    };
    let registry = host.registry().clone();
    let mut registry = registry.lock();
    if registry.is_merging(recovery.shard) {
        return Ok(());
    }
    let forced = Forced {
        term: recovery.term.max(replica.raft.term()),
        through: replica.raft.last_index(),
    };
    let mut descriptor = sole_member(replica.descriptor(), own, recovery);
    assert!(
        replica.applied().index == replica.raft.commit() && descriptor.epoch > replica.descriptor().epoch,
        "shard {}: {:?} would follow {:?}, applied {} of {}",
        recovery.shard,
        descriptor.epoch,
        replica.descriptor().epoch,
        replica.applied().index,
        replica.raft.commit()
    );
    let changes = forcing_batch(&mut descriptor, forced, given_up);
    // The shard may have lost the end of its range, by a split that this replica has missed. Those rows are deleted,
    // because a merge may later give it that part back, and must not find them there (F4).
    let before = replica.descriptor();
    let trimmed = Descriptor {
        span: before.span.starting_at(descriptor.span.end()),
        ..descriptor.clone()
    };
    replica.become_only_member(descriptor, forced);
    let batch = host.engine.write(changes)?;
    registry.written(replica.descriptor());
    if !trimmed.span.is_empty() {
        host.drop_data(
            batch,
            recovery.shard,
            data_in(host.models, trimmed.spaces(), &trimmed.span),
        );
    }
    host.durability
        .after_batch(batch, recovery.shard, Next::LeadAlone(recovery.replica));
    shards.refresh();

    Ok(())
}

/// The batch that writes a forced descriptor and its mark, and gives up the databases that have dedicated shards.
pub(super) fn forcing_batch(descriptor: &mut Descriptor, forced: Forced, given_up: GivenUp) -> WriteBatch {
    descriptor.given_away = given_up.given_away;
    let mut batch = given_up.rows;
    let (key, value) = descriptor.record();
    batch
        .changes
        .extend([(key, Some(value)), forced.record(descriptor.shard)]);
    batch
}

/// Step 3: the replica campaigns as the shard's only member.
pub(crate) fn lead_alone(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    let Some(forced) = replica.serve_alone() else {
        return Ok(());
    };
    let state = HardState {
        commit: replica.applied().index,
        ..forced.raise(replica.raft.hard_state())
    };
    let descriptor = replica.descriptor().clone();
    restart_core(host, shards, replica_index, &descriptor, state)?;
    let campaign = shards[replica_index].raft.campaign();
    campaign.map_err(StoreError::raft(descriptor.shard))?;
    host.routes_changed();
    Ok(())
}

/// Recreates a shard here, empty, because no replica survived. All existing exactly-once sessions count as forgotten
/// (S3), since nobody knows whether their writes were applied.
fn create_empty(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    recovery: &Recovery,
    dedicated: UnsplittableSet,
) -> Result<(), StoreError> {
    let shard = recovery.shard;
    let registry = host.registry().clone();
    let mut registry = registry.lock();
    let is_known = registry.replica_of(shard).is_some()
        || registry.was_here(shard, recovery.replica)
        || host.durability.is_erasing(shard);
    if is_known || !registry.is_free(shard, &recovery.span) {
        return Ok(());
    }
    let space = host.spaces.take();
    let members = vec![(recovery.replica, host.id())];
    let mut descriptor =
        Descriptor::initial((shard, recovery.replica), recovery.span.clone(), members, space);
    descriptor.epoch = recovery.epoch;
    descriptor.membership.last_replica = recovery.last_replica.max(recovery.replica);
    let applied = Applied::first(times.wall_ms);
    let totals = SessionTotals {
        expired_through_ms: times.wall_ms,
        ..SessionTotals::default()
    };
    let forced = Forced {
        term: recovery.term,
        through: FIRST.0,
    };
    let mut txn = Txn::new(&*host.engine);
    sessions::put_totals(&mut txn, space, &totals);
    if let Some(moved) = descriptor.span.database_space() {
        host.models.redis.begin_dedicated(&mut txn, space, moved);
    }
    // The new space (key prefix) has no rows to read.
    let given_up = databases::give_up(host.models, &Excerpt::default(), &descriptor, dedicated)?;
    descriptor.given_away = given_up.given_away;
    for (key, value) in [descriptor.record(), applied.record(shard)] {
        txn.put(key, value);
    }
    if let (key, Some(value)) = forced.record(shard) {
        txn.put(key, value);
    }
    let mut batch = txn.into_batch();
    batch.changes.extend(given_up.rows.changes);
    let batch = host.engine.write(batch)?;
    registry.written(&descriptor);
    let state = forced.raise(first_state(HardState::default()));
    let raft = new_core(&host.options, &descriptor, applied, state, FIRST, Vec::new())?;
    let stage = Stage::Creating { batch };
    let replica =
        Replica::new(host.models, raft, descriptor, applied, totals).starting_in(stage, None, Some(forced));
    shards.push(replica);
    shards.refresh();
    host.routes_changed();
    host.durability
        .after_batch(batch, shard, Next::WriteFirstRecords(recovery.replica));
    Ok(())
}
