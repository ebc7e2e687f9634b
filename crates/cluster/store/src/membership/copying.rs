//! Copies a shard's rows into its neighbor's data space on this store, so that the two can merge (F4, F8).
//!
//! A *space* is a key prefix in the storage engine, and a shard's *descriptor* records which one it uses. The *freeze* is
//! the log entry from which a merging shard takes no requests. A copy must *claim* its target, which takes one at a time.
//!
//! A large shard is copied before the freeze, while it serves. Jobs copy it piece by piece, and the rows that are written
//! meanwhile are copied again. So the freeze has to wait only for the last few of those. A small shard is copied in the
//! same way after the merge is decided; see `assembly`.
//!
//! Nothing of this is durable or replicated. The neighbor's descriptor says that its space is shared, so it ignores the
//! copied rows, and after a restart they are garbage like any others that no shard has.
//!
//! Codes such as F4 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_common::Space;
use quorate_proto::MergeBody;
use quorate_storage::ShardId;
use quorate_storage::engine::{BatchSeq, EngineError, PreparedBatch, WriteBatch};

use crate::host::Host;
use crate::model::Models;
use crate::model::row_copy::RowCopy;
use crate::pending::jobs::{JobKind, Wake};
use crate::pending::search::Search;
use crate::records::descriptor::{Descriptor, formatted_record};
use crate::shards::Shards;

/// The shards may freeze once at most so many rows must be copied again.
const CAUGHT_UP_ROWS: usize = 4096;
/// A step has as many rows as the reactor may apply in a turn, but at least these.
const STEP_ROWS_MIN: u64 = 8;
/// A copy is given up if it falls so far behind the writes, which bounds its memory.
const CHANGED_ROWS_MAX: usize = 1 << 20;
/// A copy is given up after so many election timeouts in which nobody has asked for it.
const UNWANTED_TIMEOUTS: u64 = 20;

/// The copy of one shard. Its target must be the space of a descriptor that is marked as shared in the engine.
#[derive(Debug)]
pub(crate) struct Copy {
    shard: ShardId,
    rows: RowCopy,
    /// Set once the target is claimed: an engine batch that follows the deletion of all garbage in it. The copy begins when
    /// that is durable.
    cleared: Option<BatchSeq>,
    /// The rows that were written since the running or last job took its view, or that it has left.
    changed: BTreeSet<Bytes>,
    /// The running step. It returns how far the copy has got, the changed rows that it has left, and the rows to write.
    job: Search<(RowCopy, BTreeSet<Bytes>, WriteBatch)>,
    /// How many changed rows the job has.
    in_job: usize,
    /// Whether rows were written that `changed` lacks. The copy is then of no use.
    has_missed_rows: bool,
    /// The engine batch of the latest step through the shard's ranges. The freeze waits for the engine to flush, which
    /// should then not have much to write, so the copy counts as done only when this is durable.
    bulk: BatchSeq,
}

impl Copy {
    pub(crate) fn new(models: Models, descriptor: &Descriptor, to: Space) -> Self {
        Self {
            shard: descriptor.shard,
            rows: RowCopy::new(models, descriptor, to),
            cleared: None,
            changed: BTreeSet::new(),
            job: Search::default(),
            in_job: 0,
            has_missed_rows: false,
            bulk: BatchSeq::default(),
        }
    }

    pub(crate) fn target(&self) -> Space {
        self.rows.target()
    }

    /// Whether the target has exactly the shard's rows.
    pub(crate) fn is_complete(&self) -> bool {
        self.rows.has_ended() && self.changed.is_empty() && !self.job.is_under_way()
    }

    fn has_caught_up(&self) -> bool {
        self.rows.has_ended() && self.changed.len() + self.in_job <= CAUGHT_UP_ROWS
    }

    /// Writes what a job has read, if it has ended.
    fn write(&mut self, host: &mut Host) -> Result<(), EngineError> {
        if let Some((rows, left, batch)) = self.job.take()? {
            host.counters.rows_copied += batch.changes.len() as u64;
            let seq = host.engine.write(batch)?;
            if !self.rows.has_ended() {
                self.bulk = seq;
            }
            let newer = std::mem::replace(&mut self.changed, left);
            self.changed.extend(newer);
            (self.rows, self.in_job) = (rows, 0);
        }
        Ok(())
    }

    /// Begins the next job, unless one runs or must wait.
    pub(crate) fn advance(&mut self, host: &mut Host) -> Result<(), EngineError> {
        self.write(host)?;
        // F4: the target may still have old rows of the span. The engine does not order their deletion with batches, so it
        // must be durable before the copy is written.
        if self.cleared.is_none() && host.spaces.undeleted.claim(self.target(), self.shard) {
            // Rewrites a record that never changes, only to get a batch whose durability can be awaited.
            let (key, value) = formatted_record();
            self.cleared = Some(host.write(vec![(key, Some(value))])?);
        }
        if !self.cleared.is_some_and(|batch| host.durability.has(batch)) {
            self.cleared.inspect(|_| host.durability.request());
            self.changed.clear();
        } else if !self.is_complete() && !self.job.is_under_way() && !host.engine.is_congested() {
            let (mut rows, mut changed) = (self.rows.clone(), std::mem::take(&mut self.changed));
            let rows_max = host.options.turn_rows_max().max(STEP_ROWS_MIN) as usize;
            self.in_job = changed.len();
            self.job = host
                .searcher()
                .begin_search(JobKind::Apply, Wake::Merges, move |view| {
                    let batch = rows.step(view, &mut changed, rows_max)?;
                    Ok((rows, changed, batch))
                });
        }
        Ok(())
    }

    fn abandon(self, host: &mut Host) -> Result<(), EngineError> {
        self.cleared.map_or(Ok(()), |_| drop_copy(host, &self.rows))
    }
}

/// Deletes the rows of a copy whose target is claimed, and ends the claim.
pub(super) fn drop_copy(host: &mut Host, rows: &RowCopy) -> Result<(), EngineError> {
    // The deletion must follow a batch. Any will do, so this rewrites a record that never changes.
    let (key, value) = formatted_record();
    let batch = host.write(vec![(key, Some(value))])?;
    host.drop_data(batch, ShardId(0), rows.written());
    host.spaces.undeleted.release(rows.target());
    Ok(())
}

/// The copies of this worker's replicas that still serve.
#[derive(Debug, Default)]
pub(crate) struct Copies(BTreeMap<ShardId, (Copy, LastRequest)>);

#[derive(Clone, Copy, Debug)]
struct LastRequest {
    tick: u64,
    /// The shard whose space is the target.
    neighbor: ShardId,
}

impl Copies {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Begins or keeps the copy of a shard into its neighbor's space. Returns the answer for the leader of the merge.
    pub(crate) fn request(
        &mut self,
        host: &mut Host,
        descriptor: &Descriptor,
        neighbor: &Descriptor,
    ) -> Result<MergeBody, EngineError> {
        let to = neighbor.space;
        // A shard has one copy. If merges with both of its neighbors asked in turns, each would begin it anew for ever.
        let is_recent =
            |asked: &LastRequest| host.ticks() < asked.tick + u64::from(host.options.election_ticks);
        if (self.0.get(&descriptor.shard))
            .is_some_and(|(_, asked)| asked.neighbor != neighbor.shard && is_recent(asked))
        {
            return Ok(MergeBody::Refused);
        }
        let mut copy = match self.0.remove(&descriptor.shard) {
            Some((copy, _)) if copy.rows.is_of(descriptor) && copy.target() == to => copy,
            outdated => {
                outdated.map_or(Ok(()), |(copy, _)| copy.abandon(host))?;
                Copy::new(host.models, descriptor, to)
            }
        };
        // Waiting for another copy could deadlock, since other stores may have begun the two in the other order.
        if host.spaces.undeleted.is_contested(to, descriptor.shard)
            || copy.changed.len() + copy.in_job > CHANGED_ROWS_MAX
            || copy.has_missed_rows
        {
            return copy.abandon(host).map(|()| MergeBody::Refused);
        }
        copy.advance(host)?;
        let is_flushed = host.durability.has(copy.bulk);
        if copy.has_caught_up() && !is_flushed {
            host.durability.request();
        }
        let is_done = copy.has_caught_up() && is_flushed;
        let (tick, neighbor) = (host.ticks(), neighbor.shard);
        self.0
            .insert(descriptor.shard, (copy, LastRequest { tick, neighbor }));
        Ok(MergeBody::Copying { is_done })
    }

    /// Whether a frozen shard has a copy that is about to be complete.
    pub(crate) fn is_finishing(&self, shard: ShardId) -> bool {
        (self.0.get(&shard)).is_some_and(|(copy, _)| copy.rows.has_ended() && !copy.is_complete())
    }

    /// Notes the rows of a batch that applies entries.
    #[cold]
    pub(crate) fn note_writes(&mut self, batch: &WriteBatch, prepared: Option<&PreparedBatch>) {
        let of_job = prepared.map(PreparedBatch::keys).unwrap_or_default();
        for (copy, _) in self.0.values_mut() {
            let rows = batch.changes.iter().map(|(row, _)| row).chain(&of_job);
            // A slice would keep a whole entry in memory.
            let own = rows
                .filter(|row| copy.rows.covers(row))
                .map(|row| Bytes::copy_from_slice(row));
            copy.changed.extend(own);
        }
    }

    /// Notes that an entry of this shard has written too many rows to list.
    pub(crate) fn note_unknown_writes(&mut self, shard: ShardId) {
        if let Some((copy, _)) = self.0.get_mut(&shard) {
            copy.has_missed_rows = true;
        }
    }

    /// Gives up the copies that are of no use any more.
    pub(crate) fn tick(&mut self, host: &mut Host, shards: &Shards) -> Result<(), EngineError> {
        let unwanted_ticks = UNWANTED_TIMEOUTS * u64::from(host.options.election_ticks);
        for (shard, (mut copy, asked)) in std::mem::take(&mut self.0) {
            // Once either shard is frozen the merge may be decided, and would have to copy all rows during the outage.
            let is_frozen = |shard| {
                shards
                    .descriptor_of(shard)
                    .is_some_and(|of| of.frozen().is_some())
            };
            let is_wanted = is_frozen(shard)
                || is_frozen(asked.neighbor)
                || host.ticks() < asked.tick + unwanted_ticks && !host.health.is_full();
            if is_wanted
                && shards
                    .get(shard)
                    .is_some_and(|replica| copy.rows.is_of(replica.descriptor()))
            {
                copy.advance(host)?;
                self.0.insert(shard, (copy, asked));
            } else {
                copy.abandon(host)?;
            }
        }
        Ok(())
    }

    /// Goes on after a job has ended. A copy that has caught up waits for the next tick, or its steps would be tiny.
    pub(crate) fn job_ended(&mut self, host: &mut Host) -> Result<(), EngineError> {
        for (copy, _) in self.0.values_mut() {
            copy.write(host)?;
            if !copy.has_caught_up() {
                copy.advance(host)?;
            }
        }
        Ok(())
    }

    /// Ends the copy of a shard whose merge is decided. Returns its target if it is complete; that stays claimed.
    pub(crate) fn take(
        &mut self,
        host: &mut Host,
        descriptor: &Descriptor,
    ) -> Result<Option<Space>, EngineError> {
        match self.0.remove(&descriptor.shard) {
            Some((copy, _)) if copy.rows.is_of(descriptor) && copy.is_complete() && !copy.has_missed_rows => {
                Ok(Some(copy.target()))
            }
            Some((copy, _)) => copy.abandon(host).map(|()| None),
            None => Ok(None),
        }
    }
}
