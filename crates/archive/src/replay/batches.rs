//! Makes every cross-shard batch whole or absent at the cut (Y3).
//!
//! Batches commit in the order of their ids, and each may have read what the earlier ones wrote. So a restore has all
//! committed batches up to the first one whose Decide, or one of whose Prepares, lies beyond the cut. A shard's log is
//! shortened to end before the Finish of any later batch. That drops no Prepare of an earlier one, since a batch begins
//! only when the previous one is decided. A shard that ends with an earlier batch prepared gets the Finish that it lacks.
//!
//! Codes such as Y3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_proto::{BatchId, Finish, Op, Unsplittable};
use quorate_storage::ShardId;
use quorate_store::replay::Replay;

use super::cut::Cut;
use super::fault::Fault;
use super::spool::Spool;

/// The committed batches that belong to the restore, and that some shard may not have finished.
pub(super) struct Batches(BTreeSet<BatchId>);

impl Batches {
    /// Finds these batches, and shortens the cut so that no other takes effect in the window.
    pub(super) fn shorten(cut: &mut Cut, window: &Spool, replay: &Replay) -> Result<Self, Fault> {
        let (mut committed, mut first_absent) = (BTreeSet::new(), None);
        let mut leave_out = |batch: BatchId| first_absent = Some(batch.min(first_absent.unwrap_or(batch)));
        if let Some(coordinator) = coordinator(replay) {
            committed.extend(replay.decisions(coordinator)?);
            window.visit(coordinator, |index, op| {
                if let Op::Decide(decide) | Op::DecideAndPublish { decide, .. } = op
                    && let Some((batch, _)) = decide.commits
                {
                    committed.insert(batch);
                    if !cut.has(coordinator, index) {
                        leave_out(batch);
                    }
                }
                Ok(())
            })?;
        }
        let mut finishes = Vec::new();
        for shard in window.shards() {
            window.visit(shard, |index, op| {
                match op {
                    Op::Prepare(prepare) if !cut.has(shard, index) && committed.contains(&prepare.batch) => {
                        leave_out(prepare.batch);
                    }
                    Op::Finish(finish) if finish.commits => finishes.push((finish.batch, shard, index)),
                    _ => {}
                }
                Ok(())
            })?;
        }
        if !finishes.is_empty() {
            require_coordinator(replay)?;
        }
        let is_absent = |batch: &BatchId| first_absent.is_some_and(|first| *batch >= first);
        for (_, shard, index) in finishes.into_iter().filter(|(batch, ..)| is_absent(batch)) {
            cut.end_before(shard, index);
        }
        committed.retain(|batch| !is_absent(batch));
        Ok(Self(committed))
    }

    /// Commits the batches that shards have only prepared at the cut. Any other prepared batch has no effect on keys.
    pub(super) fn finish(self, window: &Spool, replay: &mut Replay) -> Result<(), Fault> {
        // The cut takes it that splits succeed. One that was refused, and succeeded beyond the cut, shows only here.
        for shard in window.shards().filter(|shard| replay.applied(*shard).is_none()) {
            window.visit(shard, |_, op| match op {
                Op::Prepare(prepare) if self.0.contains(&prepare.batch) => Err(Fault::NoCut(
                    "a shard was being split or merged, and the clocks of the leaders differed",
                )),
                _ => Ok(()),
            })?;
        }
        for shard in Vec::from_iter(replay.shards().map(|shard| shard.shard)) {
            let Some(prepare) = replay.prepared(shard)? else {
                continue;
            };
            require_coordinator(replay)?;
            if self.0.contains(&prepare.batch) {
                let finish = Finish {
                    at: prepare.at,
                    batch: prepare.batch,
                    commits: true,
                };
                replay.apply_extra(shard, Op::Finish(Box::new(finish)))?;
            }
        }
        Ok(())
    }
}

fn coordinator(replay: &Replay) -> Option<ShardId> {
    let mut shards = replay.shards();
    let found = shards.find(|shard| shard.span.as_unsplittable() == Some(Unsplittable::Coordinator));
    found.map(|shard| shard.shard)
}

fn require_coordinator(replay: &Replay) -> Result<ShardId, Fault> {
    coordinator(replay).ok_or_else(|| {
        Fault::Inconsistent("it has cross-shard transactions, but not their coordinator".into())
    })
}
