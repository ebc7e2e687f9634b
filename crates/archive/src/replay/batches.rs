//! Keeps a restore from containing half of a cross-shard transaction (Y3). The *cut* is where each shard's log ends for the
//! restore, and the *window* has the entries around it. Transactions commit in *batches*, by two-phase commit: a Prepare
//! in each shard, a Decide in the coordinator's log, and a Finish in each shard. A *lane* runs its batches one at a time.
//!
//! A committed batch is absent if its Decide or one of its Prepares lies beyond the cut, and so are the later batches of
//! its lane. A shard's log is shortened to end before the Finish of an absent batch, since later entries may rest on what
//! that has written. This can drop the Prepares of other batches, so it is repeated until nothing changes. A shard that
//! ends with a whole batch prepared gets the Finish that it lacks.
//!
//! Codes such as Y3 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{BatchId, Finish, Op};
use quorate_raft::Index;
use quorate_redis_shard::offline;
use quorate_storage::ShardId;
use quorate_store::replay::Replay;

use super::cut::Cut;
use super::fault::Fault;
use super::spool::Spool;

/// The committed batches that belong to the restore, and that some shard may not have finished.
pub(super) struct Batches(BTreeSet<BatchId>);

/// The place of an entry.
type At = (ShardId, Index);

/// The entries of the window that batches depend on.
#[derive(Default)]
pub(super) struct Steps {
    committed: BTreeSet<BatchId>,
    /// The shards that have a Decide.
    pub(super) coordinators: BTreeSet<ShardId>,
    /// The Prepares and Decides, without which a batch is not whole.
    required: Vec<(BatchId, At)>,
    finishes: Vec<(BatchId, At)>,
    /// For each shard that has no state yet, the splits that may create it.
    splits: BTreeMap<ShardId, Vec<At>>,
    /// For each shard that has no state yet, the two that are merged into it.
    merges: BTreeMap<ShardId, (ShardId, ShardId)>,
}

impl Steps {
    pub(super) fn read(window: &Spool, replay: &Replay) -> Result<Self, Fault> {
        let mut steps = Self::default();
        for coordinator in replay.shards().filter(|shard| shard.span.is_coordinator()) {
            steps
                .committed
                .extend(offline::decisions(replay, coordinator.shard)?);
        }
        let merges = (window.merges().iter()).filter(|merge| replay.applied(merge.merged).is_none());
        steps
            .merges
            .extend(merges.map(|merge| (merge.merged, merge.ended)));
        for shard in window.shards() {
            window.visit(shard, |index, op| {
                let at = (shard, index);
                match op {
                    Op::Decide(decide) | Op::DecideAndPublish { decide, .. } => {
                        let batch = decide.commits.map(|(batch, _)| batch);
                        steps.coordinators.insert(shard);
                        steps.committed.extend(batch);
                        steps.required.extend(batch.map(|batch| (batch, at)));
                    }
                    Op::Prepare(prepare) => steps.required.push((prepare.batch, at)),
                    Op::Finish(finish) if finish.commits => steps.finishes.push((finish.batch, at)),
                    Op::Split(split) if replay.applied(split.child).is_none() => {
                        steps.splits.entry(split.child).or_default().push(at);
                    }
                    _ => {}
                }
                Ok(())
            })?;
        }
        Ok(steps)
    }

    /// Tells whether a batch is absent with this cut.
    fn absent_from(&self, cut: &Cut) -> impl Fn(&BatchId) -> bool + use<> {
        let mut first_absent = BTreeMap::new();
        for (batch, (shard, index)) in &self.required {
            if !cut.has(*shard, *index) && self.committed.contains(batch) {
                let first = first_absent
                    .entry((batch.coordinator, batch.lane))
                    .or_insert(*batch);
                *first = *batch.min(first);
            }
        }
        move |batch| (first_absent.get(&(batch.coordinator, batch.lane))).is_some_and(|first| batch >= first)
    }

    /// The entries in the cut that must be left out: the Finishes of absent batches, and all entries of a shard whose
    /// split or merge is left out.
    fn unfounded(&self, cut: &Cut) -> Vec<At> {
        let (is_absent, has) = (self.absent_from(cut), |(shard, index): &At| {
            cut.has(*shard, *index)
        });
        let finishes = self.finishes.iter().filter(|(batch, _)| is_absent(batch));
        let children = self.splits.iter().filter(|(_, splits)| !splits.iter().any(has));
        let merged = (self.merges.iter())
            .filter(|(_, (left, right))| !cut.has_all_of(*left) || !cut.has_all_of(*right));
        (finishes.map(|(_, at)| *at))
            .chain(merged.map(|(merged, _)| (*merged, Index(0))))
            .chain(children.map(|(child, _)| (*child, Index(0))))
            .filter(has)
            .collect()
    }
}

impl Batches {
    /// Finds these batches, and shortens the cut so that no other takes effect in the window.
    pub(super) fn shorten(cut: &mut Cut, steps: &Steps, replay: &Replay) -> Result<Self, Fault> {
        for (batch, _) in (steps.finishes.iter()).filter(|(_, (shard, index))| cut.has(*shard, *index)) {
            require_coordinator(replay, *batch)?;
        }
        while let unfounded = steps.unfounded(cut)
            && !unfounded.is_empty()
        {
            unfounded
                .into_iter()
                .for_each(|(shard, index)| cut.end_before(shard, index));
        }
        let is_absent = steps.absent_from(cut);
        let whole = steps.committed.iter().filter(|batch| !is_absent(batch));
        Ok(Self(whole.copied().collect()))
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
            for prepare in offline::prepared(replay, shard)? {
                require_coordinator(replay, prepare.batch)?;
                if self.0.contains(&prepare.batch) {
                    let finish = Finish {
                        at: prepare.at,
                        batch: prepare.batch,
                        commits: true,
                    };
                    replay.apply_extra(shard, Op::Finish(Box::new(finish)))?;
                }
            }
        }
        Ok(())
    }
}

fn require_coordinator(replay: &Replay, batch: BatchId) -> Result<(), Fault> {
    match replay.applied(batch.coordinator) {
        Some(_) => Ok(()),
        None => Err(Fault::Inconsistent(
            "it has cross-shard transactions, but not their coordinator".into(),
        )),
    }
}
