//! Applies a shard split. The parent keeps everything below the border (a slot or a key), and the rest becomes a new
//! shard, the child.
//!
//! A split is an entry in the parent's log, so all replicas split at the same point. The leader proposes it only while
//! no membership change is in progress, and serves no lease reads until it has applied it (L3). A background job
//! divides the exactly-once session table, and the result is written as one engine batch:
//!
//! - The parent's span shrinks, and the epoch version of both shards rises.
//! - The child starts at the log position at which every shard starts, with a replica on each store that has a voter.
//! - The child inherits the parent's time (T1) and its part of the session table (S2, S3, S5).
//! - No data is copied. Engine keys begin with their slot, so both shards find theirs under the same prefix (space). A
//!   shard gets its own space with its next flush or snapshot.
//!
//! The child's replicas participate once their initial state is durable (P4). The one on the leader's store campaigns
//! immediately, and requests for the child wait until it leads. A write to the child's range that follows the split in
//! the parent's log is not executed but rerouted. A read checks the range again when it is answered (R2).
//!
//! A store that receives a snapshot of the parent instead of applying the entry gets the child by snapshot too. If it
//! has already created an empty child and then applies the entry after all, the entry supplies the data (scenarios
//!
//!
//! Each of Redis's databases 1 to 15 is an [`Unsplittable`] key space, with a pseudo-slot as its address. A split there is
//! a special case: it gives that database a *dedicated* shard of its own, provided that it is empty or *staged*, which
//! means that its rows are already copied to the child's prefix (see `dedication`). The parent's span is unchanged, and the
//! child gets a copy of the session table.
//!
//! Codes such as L3 name rules in `docs/internals/rules.md`.

use quorate_model_common::Space;
use quorate_proto::ordered::KEY_BYTES_MAX;
use quorate_proto::{
    Answer, Command, CommandError, Epoch, MergeState, Op, Outcome, SessionTotals, Split, Unsplittable,
};
use quorate_raft::{HardState, Payload, ReplicaId, Role};
use quorate_request::Span;
use quorate_storage::engine::{EngineError, View, WriteBatch};
use quorate_storage::{ShardId, StoreId};

use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::{Models, ShardEvent, databases};
use crate::pending::jobs::{JobKind, Wake};
use crate::records::descriptor::{Applied, Descriptor, FIRST};
use crate::replica::Replica;
use crate::replica::backlog::{JobOutput, Running};
use crate::replica::consensus::{first_state, new_core};
use crate::replica::merge::stores_of;
use crate::replica::proposed::DecidedWrite;
use crate::replica::split::{Halves, PreparedSplit, halves};
use crate::replica::stage::Stage;
use crate::replica::steps::is_settled;
use crate::shards::Shards;
use crate::time::Times;
use crate::workers::notes::{NewReplica, Note};
use crate::workers::registry::Registry;

/// Election timeouts for which the child's replica on the leader's store keeps campaigning.
const CAMPAIGN_TIMEOUTS: u64 = 4;

/// Checks whether this split of the shard is possible.
pub(super) fn check(descriptor: &Descriptor, split: &Split) -> Result<(), CommandError> {
    if descriptor.frozen().is_some() {
        return Err(CommandError::MergeUnderWay);
    }
    if descriptor.epoch != split.epoch || !is_settled(&descriptor.conf_state, &descriptor.membership) {
        return Err(CommandError::ShardChanged);
    }
    if descriptor.span.split_at(&split.border).is_none()
        && databases::split_off_at(descriptor, &split.border).is_none()
        || split.border.key().is_some_and(|key| key.len() > KEY_BYTES_MAX)
    {
        return Err(CommandError::SlotNotInside);
    }

    let has_ids = split.replicas.windows(2).all(|pair| pair[0].0 < pair[1].0)
        && split
            .replicas
            .first()
            .is_some_and(|(first, _)| *first > ReplicaId(0));
    let is_complete = stores_of(&split.replicas) == stores_of(&descriptor.membership.members);
    if !has_ids || !is_complete || split.child == descriptor.shard || split.child == ShardId(0) {
        return Err(CommandError::WrongIds);
    }
    Ok(())
}

/// Starts the background job that computes the result of the replica's next entry, which must be a split.
#[cold]
pub(crate) fn begin_split(host: &mut Host, replica: &mut Replica) -> Result<(), StoreError> {
    let (shard, entry) = (replica.descriptor().shard, replica.next_entry());
    let Payload::Normal(data) = &entry.payload else {
        unreachable!("shard {shard}: a split is a command")
    };
    let unreadable = |reason: String| StoreError::Entry {
        shard,
        index: entry.index,
        reason,
    };
    let command = Command::decode(data).map_err(|error| unreadable(error.to_string()))?;
    let Op::Split(split) = command.op else {
        return Err(unreadable("a split was expected".into()));
    };
    let (parent, sessions, stamp_ms) = (replica.descriptor().clone(), replica.sessions(), command.stamp_ms);
    let (view, here, table) = (host.engine.snapshot(), host.id(), host.spaces.take());
    let models = host.models;
    let work = move || -> Result<JobOutput, StoreError> {
        let halves = execute(models, &*view, (parent, sessions), &split, here, table)?;
        Ok(JobOutput::Split(Box::new(PreparedSplit { stamp_ms, halves })))
    };
    replica.backlog.wait_for(Running {
        result: host.begin_job(JobKind::Apply, Wake::Replica(shard), work),
        fetches: Vec::new(),
        since_tick: host.ticks(),
        is_long: false,
    });
    Ok(())
}

/// Computes both shards of a split on the store `here`, or why it is refused. The child's sessions go under the unused key
/// prefix `table`.
pub(crate) fn execute(
    models: Models,
    view: &dyn View,
    (parent, sessions): (Descriptor, SessionTotals),
    split: &Split,
    here: StoreId,
    table: Space,
) -> Result<Result<Halves, CommandError>, EngineError> {
    // Refuse while a cross-shard batch is prepared here: its record would stay with the parent while some of its
    // slots move to the child (C6).
    let checked = match models.of(&parent.span).has_prepared(view, &parent)? {
        true => Err(CommandError::ShardChanged),
        false => check(&parent, split),
    };
    Ok(
        match checked.and(databases::check_split(models, view, &parent, &split.border)?) {
            Ok(staged) => {
                let child = child_of(&parent, split, here, staged.unwrap_or(table));
                Ok(halves(models, view, parent, sessions, child)?)
            }
            Err(error) => Err(error),
        },
    )
}

/// Applies a split that the job has computed, in an engine batch of its own.
pub(crate) fn apply_split(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    division: PreparedSplit,
) -> Result<Vec<DecidedWrite>, StoreError> {
    let replica = &mut shards[replica_index];
    let entry = replica.next_entry();
    replica.mark_split_applied(&entry, division.stamp_ms);
    let answer = match division.halves {
        Ok(halves) => {
            divide(host, shards, times, replica_index, halves)?;
            Answer::Ok
        }
        Err(error) => {
            let (key, value) = replica.applied().record(replica.descriptor().shard);
            host.write(vec![(key, Some(value))])?;
            Answer::Error(error)
        }
    };
    let mut ended = Vec::new();
    let position = (entry.index, entry.term);
    shards[replica_index]
        .proposed
        .decide(replica_index, position, Outcome::Done(answer), None, &mut ended);
    Ok(ended)
}

/// Whether a split or merge should initialize this store's replica of the new shard. The replica may already exist
/// without any state.
///
/// A store that has lost its engine replays old splits. The child's initial state would not restore what that replica
/// has acknowledged since, so it is rebuilt from its peers instead (P3).
pub(super) fn is_wanted_here(registry: &Registry, child: ShardId, own: ReplicaId) -> bool {
    !registry.is_removed(child, own)
        && registry.orphan_term(child, own).is_none()
        && registry.replica_of(child).is_none_or(|here| here == own)
}

/// The child's descriptor on the store `here`, with its session table in `table`.
fn child_of(parent: &Descriptor, split: &Split, here: StoreId, table: Space) -> Descriptor {
    let own = split.replicas.iter().find(|(_, store)| *store == here);
    let own = own.map(|(replica, _)| *replica);
    let version = parent.epoch.version + 1;
    let unsplittable = Unsplittable::at(split.border.slot());
    let span = unsplittable.map_or_else(|| parent.span.starting_at(&split.border), Unsplittable::span);
    Descriptor {
        epoch: Epoch {
            version,
            ..parent.epoch
        },
        space: unsplittable.map_or(parent.space, |_| table),
        is_shared: unsplittable.is_none(),
        merge_state: MergeState {
            is_start_automatic: split.is_automatic,
            ..MergeState::default()
        },
        ..Descriptor::initial(
            (split.child, own.unwrap_or_default()),
            span,
            split.replicas.clone(),
            table,
        )
    }
}

/// Writes both shards in one batch.
fn divide(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    replica_index: usize,
    halves: Halves,
) -> Result<(), StoreError> {
    let Halves {
        child,
        kept,
        given,
        rows,
    } = halves;
    let (shard, unsplittable) = (child.shard, child.span.as_unsplittable());
    let own = child.store_of(child.replica).map(|_| child.replica);
    let replica = &mut shards[replica_index];
    let applied = Applied::first(replica.applied().stamp_ms); // T1
    // What the parent has in memory for the child's keys, such as clients' WATCHes.
    let inheritance = Vec::from_iter(replica.model.inheritance(&replica.state(), &child.span));
    replica.split_off(&child, kept);
    let parent = replica.descriptor();
    let mut records = vec![parent.record(), replica.applied().record(parent.shard)];
    let campaigns = replica.serves();

    let registry = host.registry().clone();
    let mut registry = registry.lock();
    // An unsplittable key space does not overlap the parent's span, so nothing has stopped a snapshot of the child from
    // arriving before the split.
    let is_first = unsplittable.is_none() || registry.is_free(replica.descriptor().shard, &child.span);
    let own = own.filter(|own| is_first && is_wanted_here(&registry, shard, *own));
    if own.is_some() {
        records.extend([child.record(), applied.record(shard)]);
    }
    let changes = records
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .collect();
    let batch = host.engine.write_prepared(rows, WriteBatch { changes })?;
    host.counters.splits += 1;
    registry.written(replica.descriptor());
    if own.is_some() {
        registry.written(&child);
        registry.set_awaiting_start(shard, true);
        drop(registry);
        let new_replica = NewReplica {
            descriptor: child,
            applied,
            sessions: given,
            batch,
            campaigns,
            inheritance,
        };
        if host.worker().has(shard) {
            start_new_replica(host, shards, times, new_replica)?;
        } else {
            host.team
                .tell(host.worker().of(shard), Note::NewReplica(Box::new(new_replica)));
        }
    } else {
        host.drop_spaces(batch, shard, child.spaces(), &child.span);
    }
    shards.refresh();
    shards.membership_changed(host, replica_index);
    Ok(())
}

/// Creates a new shard's replica on the worker that owns the shard. The replica participates once its initial state is
/// durable (P4).
pub(crate) fn start_new_replica(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    new_replica: NewReplica,
) -> Result<(), StoreError> {
    let NewReplica {
        descriptor: child,
        applied,
        sessions,
        batch,
        campaigns,
        inheritance,
    } = new_replica;
    let (shard, own) = (child.shard, child.replica);
    // A message of the new shard may have created an empty replica already. Its term and vote must be kept.
    let empty = shards.find(shard);
    let before = empty.map_or(HardState::default(), |replica_index| {
        shards[replica_index].raft.hard_state()
    });
    let state = first_state(before);
    let raft = new_core(&host.options, &child, applied, state, FIRST, Vec::new())?;
    let stage = Stage::Creating { batch };
    let mut replica =
        Replica::new(host.models, raft, child, applied, sessions).starting_in(stage, None, None);
    let (index, now_us) = (applied.index, times.mono_us);
    replica.tell_model(
        host,
        ShardEvent::Inherited {
            index,
            parts: inheritance,
            now_us,
        },
    );
    if campaigns {
        replica
            .reconfiguration
            .campaign_for(CAMPAIGN_TIMEOUTS * u64::from(host.options.election_ticks));
    }
    host.durability
        .after_batch(batch, shard, Next::WriteFirstRecords(own));
    if let Some(replica_index) = empty {
        let old = &mut shards[replica_index];
        assert!(
            !old.is_initialized() && !old.is_installing(),
            "shard {shard}: its data is here before the split"
        );
        assert!(
            !old.is_being_rebuilt(),
            "shard {shard}: a split would end the quarantine of its replica"
        );
        let nothing = old.descriptor().spaces();
        replica.inherit_from(old);
        shards.replace(replica_index, replica);
        host.drop_spaces(batch, shard, nothing, &Span::NONE);
        // A snapshot that is being received for it is no longer needed.
        host.actions.forget_snapshot(shard);
    } else {
        shards.push(replica);
    }
    shards.refresh();
    host.registry().lock().set_awaiting_start(shard, false);
    host.routes_changed();
    shards.tell_non_members(host, empty.unwrap_or(shards.len() - 1));
    Ok(())
}

/// Campaigns for a new shard if this store led its parent, so that clients need not wait for an election timeout.
/// Repeated for a while, because the other replicas may not exist yet.
pub(crate) fn campaign_for_child(
    host: &mut Host,
    shards: &mut Shards,
    replica_index: usize,
) -> Result<(), StoreError> {
    let replica = &mut shards[replica_index];
    if matches!(replica.stage(), Stage::Creating { .. }) || !replica.reconfiguration.take_campaign_tick() {
        return Ok(());
    }
    if replica.raft.role() == Role::Leader || replica.raft.leader().is_some() {
        replica.reconfiguration.campaign_for(0);
        return Ok(());
    }
    // A majority has answered the pre-vote, so it exists. Another term would void the votes that slow disks are still syncing.
    if replica.raft.role() == Role::Candidate {
        return Ok(());
    }
    let shard = replica.descriptor().shard;
    replica.raft.campaign().map_err(StoreError::raft(shard))?;
    replica.mark_dirty(host);
    Ok(())
}

/// Clears the descriptor's `is_new` flag, once the replica's first log records are durable.
pub(crate) fn first_records_written(host: &mut Host, replica: &mut Replica) -> Result<(), StoreError> {
    if replica.mark_logged() {
        let (key, value) = replica.descriptor().record();
        host.write(vec![(key, Some(value))])?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_storage::ClusterId;

    use super::*;
    use crate::Bootstrap;

    fn parent() -> Descriptor {
        let cluster = Bootstrap {
            cluster: ClusterId(1),
            stores: [1, 2, 3].map(StoreId).to_vec(),
            shards: 2,
            replicas: 3,
            is_merged: false,
        };
        cluster.descriptors(StoreId(1)).remove(2)
    }

    fn split(descriptor: &Descriptor, slot: u16) -> Split {
        Split {
            is_automatic: false,
            border: quorate_request::Address::from_slot(slot),
            child: ShardId(50),
            replicas: (1..=3).map(|n| (ReplicaId(60 + n), StoreId(n))).collect(),
            epoch: descriptor.epoch,
        }
    }

    /// Scenario PS-09: ranges are half-open, and the end of the last one is the end of the slots.
    #[test]
    fn ps_09_a_shard_has_its_first_slot_and_not_its_end() {
        let parent = parent();
        assert_eq!(parent.span.slots(), 8192..16_384);
        let has = [8191, 8192, 16_383, 16_384].map(|slot| parent.has_slot(slot));
        assert_eq!(has, [false, true, true, false]);
        let (start, behind) = (split(&parent, 8192), split(&parent, 16_384));
        assert_eq!(check(&parent, &start), Err(CommandError::SlotNotInside));
        assert_eq!(check(&parent, &split(&parent, 8193)), Ok(()));
        assert_eq!(check(&parent, &split(&parent, 16_383)), Ok(()));
        assert_eq!(check(&parent, &behind), Err(CommandError::SlotNotInside));
    }

    /// Scenario PS-09: a split is refused if either part of the shard's epoch has changed since it was planned.
    #[test]
    fn ps_09_a_split_of_another_epoch_is_void() {
        let parent = parent();
        for (conf_ver, version) in [(1, 0), (0, 1)] {
            let mut changed = parent.clone();
            changed.epoch.conf_ver += conf_ver;
            changed.epoch.version += version;
            assert_eq!(
                check(&changed, &split(&parent, 9000)),
                Err(CommandError::ShardChanged)
            );
        }
    }

    #[test]
    fn a_split_names_a_new_shard_and_a_replica_for_each_store() {
        let parent = parent();
        let wrong = |change: &dyn Fn(&mut Split)| {
            let mut split = split(&parent, 9000);
            change(&mut split);
            assert_eq!(check(&parent, &split), Err(CommandError::WrongIds), "{split:?}");
        };
        wrong(&|split| split.child = parent.shard);
        wrong(&|split| split.child = ShardId(0));
        wrong(&|split| split.replicas.truncate(2));
        wrong(&|split| split.replicas[2].1 = StoreId(4));
        wrong(&|split| split.replicas[1].0 = split.replicas[0].0);
        wrong(&|split| split.replicas[0].0 = ReplicaId(0));
    }
}
