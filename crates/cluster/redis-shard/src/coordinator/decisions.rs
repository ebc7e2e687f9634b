//! The commit log of the two-phase commit of cross-shard transactions, which is their coordinator's only replicated state.
//! The unit of commit is a *batch* of transactions.
//!
//! A `Decide` entry writes a row for a committed batch. The leader sends `Finish` to each written shard until all have
//! acknowledged it, and a later `Decide` then deletes the row. A new leader reads the remaining rows and resumes.
//! Aborts are not recorded.
//!
//! Codes such as C9 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model_common::layout::{HEADER_BYTES, malformed};
use quorate_model_common::{Space, Txn};
use quorate_model_redis::{control_key, control_range};
use quorate_proto::{BatchId, Decide, Op, Publication};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, View};
use quorate_store::redis_hooks::{Search, Searcher};

use super::io::Outbox;

/// The key of a decision's row. `space` is the key prefix of the coordinator's shard. The lane (the batch's place at its
/// coordinator) is left out if it is 0, as it is in old logs.
fn row_of(space: Space, batch: BatchId) -> Vec<u8> {
    let numbers = [batch.coordinator.0, batch.term.0, batch.number];
    let mut row = control_key(space, numbers.map(u64::to_be_bytes).as_flattened());
    row.extend(Some(batch.lane).filter(|lane| *lane > 0));
    row
}

/// Applies a Decide, on every replica. A row's value has one slot of each written shard, by which Finish is routed.
pub(crate) fn apply(txn: &mut Txn<'_>, space: Space, decide: &Decide) {
    if let Some((batch, slots)) = &decide.commits {
        txn.put(
            row_of(space, *batch),
            Vec::from_iter(slots.iter().flat_map(|slot| slot.to_be_bytes())),
        );
    }
    for batch in &decide.forgets {
        txn.delete(row_of(space, *batch));
    }
}

/// Reads all recorded decisions, each with one slot of every shard that its batch writes.
pub(crate) fn kept((view, space): (&dyn View, Space)) -> Result<BTreeMap<BatchId, Vec<u16>>, EngineError> {
    let (start, end) = control_range(space);
    let mut all = BTreeMap::new();
    for pair in view.scan(&start, &end) {
        let (row, slots) = pair?;
        let (numbers, lane) = row[HEADER_BYTES..].as_chunks();
        let [shard, term, number] = numbers
            .first_chunk()
            .ok_or_else(|| malformed("decision"))?
            .map(u64::from_be_bytes);
        let batch = BatchId {
            coordinator: ShardId(shard),
            lane: lane.first().copied().unwrap_or(0),
            term: Term(term),
            number,
        };
        let slots = slots.as_chunks().0.iter().copied().map(u16::from_be_bytes);
        all.insert(batch, slots.collect());
    }
    Ok(all)
}

/// Tracks each decision at the leader, from its commit until its row is deleted (C9).
#[derive(Default)]
pub(super) struct Decisions {
    /// Whether the decisions of earlier leaders have been read.
    pub(super) are_loaded: bool,
    loading: Search<BTreeMap<BatchId, Vec<u16>>>,
    /// The batches that have a row in the applied state. Valid once `are_loaded` is set.
    kept: BTreeSet<BatchId>,
    /// Committed batches, each with one slot of every shard that has not acknowledged Finish.
    unfinished: BTreeMap<BatchId, Vec<u16>>,
    /// The shards that are to get Finish again at the next tick.
    failed: Vec<(BatchId, u16)>,
    /// Batches that all shards have finished. The next Decide deletes their rows.
    finished: Vec<BatchId>,
    /// Batches whose rows are proposed for deletion. Raft may have refused the proposal.
    forgetting: BTreeSet<BatchId>,
}

impl Decisions {
    /// Reads the decisions of earlier leaders, all of which are applied. Tombstones of deleted decisions can make the
    /// scan slow.
    pub(super) fn load(
        &mut self,
        searcher: &mut dyn Searcher,
        space: Space,
        out: &mut Outbox,
    ) -> Result<(), EngineError> {
        if !self.are_loaded
            && let Some(all) = self.loading.run(searcher, move |rows| kept((rows, space)))?
        {
            self.are_loaded = true;
            self.kept = all.keys().copied().collect();
            for (batch, slots) in all {
                self.finish(batch, slots, out);
            }
        }
        Ok(())
    }

    /// Updates `kept` for an applied Decide.
    pub(super) fn applied(&mut self, decide: &Decide) {
        if self.are_loaded {
            self.kept.extend(decide.commits.iter().map(|(batch, _)| batch));
            for batch in &decide.forgets {
                self.kept.remove(batch);
                self.forgetting.remove(batch);
            }
        }
    }

    pub(super) fn is_kept(&self, batch: BatchId) -> bool {
        self.kept.contains(&batch)
    }

    /// Called when the whole log is applied. Deletions that did not take effect are queued again.
    pub(super) fn catch_up(&mut self) {
        self.finished.extend(std::mem::take(&mut self.forgetting));
    }

    /// Proposes a Decide that commits a batch, if given, and deletes finished decisions. `publications` are the batch's
    /// messages.
    pub(super) fn propose(
        &mut self,
        shard: ShardId,
        commits: Option<(BatchId, Vec<u16>)>,
        publications: Vec<Publication>,
        out: &mut Outbox,
    ) {
        let forgets = std::mem::take(&mut self.finished);
        self.forgetting.extend(&forgets);
        if commits.is_some() || !forgets.is_empty() {
            let decide = Box::new(Decide { commits, forgets });
            let op = if publications.is_empty() {
                Op::Decide(decide)
            } else {
                Op::DecideAndPublish { decide, publications }
            };
            out.output.proposals.push((shard, op));
        }
    }

    /// Sends Finish to the shards that a committed batch writes.
    pub(super) fn finish(&mut self, batch: BatchId, slots: Vec<u16>, out: &mut Outbox) {
        assert!(!slots.is_empty(), "{batch:?} is decided and writes nothing");
        slots.iter().for_each(|slot| out.commit(batch, *slot));
        self.unfinished.insert(batch, slots);
    }

    /// Handles the response to a Finish.
    pub(super) fn shard_answered(&mut self, batch: BatchId, slot: u16, has_finished: bool) {
        let Some(left) = self.unfinished.get_mut(&batch) else {
            return;
        };
        if !has_finished {
            return self.failed.push((batch, slot));
        }
        left.retain(|other| *other != slot);
        if left.is_empty() {
            self.unfinished.remove(&batch);
            self.finished.push(batch);
        }
    }

    pub(super) fn tick(&mut self, out: &mut Outbox) {
        self.failed
            .drain(..)
            .for_each(|(batch, slot)| out.commit(batch, slot));
    }
}
