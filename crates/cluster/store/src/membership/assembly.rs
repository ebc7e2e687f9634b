//! Carries out a decided merge on one store: replaces its two frozen replicas by one of the new shard (F3).
//!
//! The two replicas may belong to different workers. Each worker stops its replica, and sends the last descriptor to the
//! worker of the new shard. That one has a job compute the rows, and writes them in one batch with both tombstones and the
//! new replica's records. Until then the engine holds two frozen replicas, so after a crash the store begins again.
//!
//! The new replica starts like the child of a split (P4). A store that lacks one of the frozen replicas removes the
//! other, and gets the new shard by snapshot.
//!
//! Codes such as F3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_storage::ShardId;
use quorate_storage::engine::{BatchSeq, WriteBatch};

use super::lifecycle::removals;
use super::split::{is_wanted_here, start_new_replica};
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::garbage::of_replica;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::{Search, Searcher};
use crate::records::descriptor::formatted_record;
use crate::records::tombstone::Tombstone;
use crate::replica::merge::{United, unite};
use crate::shards::Shards;
use crate::workers::notes::{NewReplica, Note, Part};

/// The merges that this worker is carrying out, by their new shards.
#[derive(Debug, Default)]
pub(crate) struct Assemblies(BTreeMap<ShardId, Assembly>);

#[derive(Debug, Default)]
struct Assembly {
    /// The left part first.
    parts: Vec<Part>,
    /// A batch that follows the deletion of all garbage in the parts' spaces.
    cleared: Option<BatchSeq>,
    uniting: Search<United>,
}

impl Assemblies {
    /// Takes a replica that its worker has stopped.
    pub(crate) fn add(&mut self, merged: ShardId, part: Part) {
        let parts = &mut self.0.entry(merged).or_default().parts;
        parts.push(part);
        parts.sort_by(|one, other| one.descriptor.span.cmp(&other.descriptor.span));
    }

    /// Takes the next step of each merge.
    pub(crate) fn advance(&mut self, host: &mut Host, shards: &mut Shards) -> Result<(), StoreError> {
        for (merged, mut assembly) in std::mem::take(&mut self.0) {
            match assembly.advance(host)? {
                Some(united) => write(host, shards, &assembly.parts, united)?,
                None => _ = self.0.insert(merged, assembly),
            }
        }
        Ok(())
    }
}

impl Assembly {
    fn advance(&mut self, host: &mut Host) -> Result<Option<United>, StoreError> {
        let [left, right] = &self.parts[..] else {
            return Ok(None);
        };
        if self.uniting.is_under_way() {
            return Ok(self.uniting.take()?);
        }
        let (left, right) = (left.descriptor.clone(), right.descriptor.clone());
        // F4: either space may still have old rows of the other shard's span. The engine does not order their deletion
        // with batches, so it must be durable before the copy is written.
        if left.space != right.space {
            let has_garbage = |space| host.spaces.undeleted.has(space);
            if self.cleared.is_none() && !has_garbage(left.space) && !has_garbage(right.space) {
                let (key, value) = formatted_record();
                self.cleared = Some(host.write(vec![(key, Some(value))])?);
            }
            if !self.cleared.is_some_and(|batch| host.durability.has(batch)) {
                host.durability.request();
                return Ok(None);
            }
        }
        let here = host.id();
        self.uniting = host.begin_search(JobKind::Apply, Wake::Merges, move |rows| {
            unite(rows, (&left, &right), here)
        });
        Ok(None)
    }
}

/// Writes the batch that ends both replicas and creates the new one.
fn write(host: &mut Host, shards: &mut Shards, parts: &[Part], united: United) -> Result<(), StoreError> {
    let United {
        descriptor,
        applied,
        sessions,
        rows,
        mut garbage,
    } = united;
    let merged = descriptor.shard;
    let registry = host.registry().clone();
    let mut registry = registry.lock();
    let (mut changes, mut tombstones) = (Vec::new(), Vec::new());
    for Part { descriptor: of, .. } in parts {
        let tombstone = Tombstone {
            replica: registry.remove(of.shard, of.replica),
            info: of.ended(),
        };
        let (key, value) = tombstone.record();
        changes.extend(removals(of));
        changes.push((key, Some(value)));
        tombstones.push(tombstone);
        of.frozen()
            .into_iter()
            .for_each(|frozen| registry.end_merge(&frozen.merge));
    }
    let is_wanted = is_wanted_here(&registry, merged, descriptor.replica);
    let batch = if is_wanted {
        changes.extend([descriptor.record(), applied.record(merged)].map(|(key, value)| (key, Some(value))));
        registry.written(&descriptor);
        host.engine.write_prepared(rows, WriteBatch { changes })?
    } else {
        garbage = parts
            .iter()
            .flat_map(|part| of_replica(&part.descriptor))
            .collect();
        host.write(changes)?
    };
    host.drop_data(batch, merged, garbage);
    drop(registry);
    host.counters.merges += 1;

    for tombstone in tombstones {
        if host.worker().has(tombstone.info.shard) {
            ended(host, shards, tombstone, batch);
        } else {
            host.team.tell(
                host.worker().of(tombstone.info.shard),
                Note::Ended(Box::new(tombstone), batch),
            );
        }
    }
    if !is_wanted {
        return Ok(());
    }
    let campaigns = parts[0].has_led;
    start_new_replica(
        host,
        shards,
        NewReplica {
            descriptor,
            applied,
            sessions,
            batch,
            campaigns,
        },
    )
}

/// Takes the tombstone that `batch` has written for a merged replica of this worker. The replica's log is erased once
/// that is durable (M4).
pub(crate) fn ended(host: &mut Host, shards: &mut Shards, tombstone: Tombstone, batch: BatchSeq) {
    let next = Next::Erase(tombstone.replica, Vec::new());
    host.durability.after_batch(batch, tombstone.info.shard, next);
    shards.take_report(tombstone.info.clone());
    shards.add_tombstone(tombstone);
    host.routes_changed();
}
