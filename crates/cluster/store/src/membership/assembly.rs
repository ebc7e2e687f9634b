//! Carries out a decided merge on one store: replaces its two frozen replicas by one of the new shard (F3).
//!
//! A *frozen* replica is one whose state no entry changes any more; once it is stopped it is a `Part`. Its *descriptor* is
//! the record of its range, its members and its *space*: the key prefix of its rows in the engine. A *tombstone* records
//! that a replica has ended.
//!
//! The two replicas may belong to different workers (threads). Each worker stops its replica, and sends the last descriptor
//! to the worker of the new shard. That one copies the data of one shard if need be (see `copying`). It then has a job
//! compute the other rows, and writes them in one batch with both tombstones and the new replica's records. Until then the
//! engine holds two frozen replicas, so after a crash the store begins again.
//!
//! The new replica starts like the child of a split (P4). A store that lacks one of the frozen replicas removes the
//! other, and gets the new shard by snapshot.
//!
//! Codes such as F3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_common::Space;
use quorate_proto::MERGE_BYTES_MAX;
use quorate_storage::ShardId;
use quorate_storage::engine::{BatchSeq, WriteBatch};

use super::copying::{Copy, drop_copy};
use super::lifecycle::removals;
use super::split::{is_wanted_here, start_new_replica};
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::model::merge::smaller;
use crate::model::row_copy::RowCopy;
use crate::model::shard_rows::of_replica;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Search;
use crate::records::tombstone::Tombstone;
use crate::replica::merge::{United, unite};
use crate::shards::Shards;
use crate::time::Times;
use crate::workers::notes::{NewReplica, Note, Part};

/// The merges that this worker is carrying out, by their new shards.
#[derive(Debug, Default)]
pub(crate) struct Assemblies(BTreeMap<ShardId, Assembly>);

#[derive(Debug, Default)]
struct Assembly {
    /// The left part first.
    parts: Vec<Part>,
    /// The search for the smaller part, whose rows are to be copied.
    choosing: Search<ShardId>,
    /// The copy of that part into the other's space. `None` before it begins, or if none is needed.
    copy: Option<Copy>,
    /// The job that computes the new shard's first state, once both parts are in one space.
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
    pub(crate) fn advance(
        &mut self,
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
    ) -> Result<(), StoreError> {
        for (merged, mut assembly) in std::mem::take(&mut self.0) {
            match assembly.advance(host)? {
                Some(united) => write(host, shards, times, assembly.parts, united)?,
                None => _ = self.0.insert(merged, assembly),
            }
        }
        Ok(())
    }
}

impl Assembly {
    fn advance(&mut self, host: &mut Host) -> Result<Option<United>, StoreError> {
        if self.uniting.is_under_way() {
            return Ok(self.uniting.take()?);
        }
        if self.parts.len() == 2
            && let Some(space) = self.common_space(host)?
        {
            let (left, right) = (self.parts[0].descriptor.clone(), self.parts[1].descriptor.clone());
            let (models, here) = (host.models, host.id());
            self.uniting = host
                .searcher()
                .begin_search(JobKind::Apply, Wake::Merges, move |rows| {
                    unite(models, rows, (&left, &right), space, here)
                });
        }
        Ok(None)
    }

    /// The data space that has the rows of both parts. Until there is one, takes the next step towards it.
    fn common_space(&mut self, host: &mut Host) -> Result<Option<Space>, StoreError> {
        let [left, right] = &mut self.parts[..] else {
            unreachable!("a merge has two parts")
        };
        // A flush or a snapshot may have moved the other part since a copy began.
        let spaces = [right.descriptor.space, left.descriptor.space];
        let mut found = (spaces[0] == spaces[1]).then_some(spaces[0]);
        for (part, other) in [&mut *left, &mut *right].into_iter().zip(spaces) {
            match part.copied_to.take_if(|to| *to != other || found.is_some()) {
                Some(to) => drop_copy(host, &RowCopy::new(host.models, &part.descriptor, to))?,
                None => found = found.or(part.copied_to),
            }
        }
        if found.is_some() {
            return Ok(found);
        }
        if let Some(copied) = self.choosing.take()? {
            let (copied, kept) = if copied == left.descriptor.shard {
                (&*left, &mut *right)
            } else {
                (&*right, &mut *left)
            };
            // From now on its space has rows outside its range. That must be recorded before any is copied.
            kept.descriptor.is_shared = true;
            let (key, value) = kept.descriptor.record();
            host.write(vec![(key, Some(value))])?;
            self.copy = Some(Copy::new(host.models, &copied.descriptor, kept.descriptor.space));
        }
        if let Some(copy) = &mut self.copy {
            copy.advance(host)?;
            let copied = if copy.target() == left.descriptor.space {
                right
            } else {
                left
            };
            copied.copied_to = copy.is_complete().then(|| copy.target());
            return Ok(copied.copied_to);
        }
        if !self.choosing.is_under_way() {
            let (left, right) = (left.descriptor.clone(), right.descriptor.clone());
            let models = host.models;
            self.choosing = host
                .searcher()
                .begin_search(JobKind::Apply, Wake::Merges, move |rows| {
                    let large = left
                        .frozen()
                        .map_or(right.shard, |frozen| frozen.merge.copied().0.shard);
                    Ok(
                        smaller(models.of(&left.span), rows, (&left, &right), MERGE_BYTES_MAX)?
                            .map_or(large, |of| of.shard),
                    )
                });
        }
        Ok(None)
    }
}

/// Writes the batch that ends both replicas and creates the new one.
fn write(
    host: &mut Host,
    shards: &mut Shards,
    times: Times,
    parts: Vec<Part>,
    united: United,
) -> Result<(), StoreError> {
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
    for Part { descriptor: of, .. } in &parts {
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
    // If the new replica was already removed from this store, or lost with its engine, both parts are only deleted.
    let is_wanted = is_wanted_here(&registry, merged, descriptor.replica);
    let batch = if is_wanted {
        changes.extend([descriptor.record(), applied.record(merged)].map(|(key, value)| (key, Some(value))));
        registry.written(&descriptor);
        host.engine.write_prepared(rows, WriteBatch { changes })?
    } else {
        garbage = parts
            .iter()
            .flat_map(|part| {
                let copied = part
                    .copied_to
                    .map(|to| RowCopy::new(host.models, &part.descriptor, to).written());
                [
                    of_replica(host.models, &part.descriptor),
                    copied.unwrap_or_default(),
                ]
                .concat()
            })
            .collect();
        host.write(changes)?
    };
    host.drop_data(batch, merged, garbage);
    drop(registry);
    for space in parts.iter().filter_map(|part| part.copied_to) {
        host.spaces.undeleted.release(space);
    }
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
        times,
        NewReplica {
            descriptor,
            applied,
            sessions,
            batch,
            campaigns,
            inheritance: parts.into_iter().flat_map(|part| part.inheritance).collect(),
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
