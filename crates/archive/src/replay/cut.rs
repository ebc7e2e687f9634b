//! The *cut*: where each shard's log ends for a restore to a given time. The archiver reads all logs in numbered *rounds*.
//! The cut is looked for in the *window*: the entries of the rounds around that time.
//!
//! An entry's time is its leader's wall clock. The archiver's rounds bound it on both sides (Y2), so a leader whose clock
//! is wrong by hours moves the cut by a round at most.
//!
//! Codes such as Y2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::Op;
use quorate_raft::Index;
use quorate_storage::ShardId;
use quorate_store::replay::Replay;

use super::fault::Fault;
use super::spool::{Spool, apply_merge, commands};

/// A time, and the rounds around it.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    /// The last round that ended before the time. All its entries are older.
    pub(super) before: u64,
    /// The first round that began at the time or later. No entry of a later round was acknowledged before the time.
    pub(super) after: u64,
    pub(super) time_ms: u64,
}

/// For each shard that exists at the cut, the first entry that is left out.
pub(super) struct Cut(BTreeMap<ShardId, Index>);

/// The end of a shard of which nothing is left out.
const NO_END: Index = Index(u64::MAX);

impl Cut {
    /// Ends each shard before its first entry that is not older than the time.
    pub(super) fn by_time(window: &Spool, replay: &Replay, bounds: Bounds) -> Result<Self, Fault> {
        let mut left = BTreeSet::from_iter(replay.shards().map(|shard| shard.shard));
        let mut ends = BTreeMap::new();
        while let Some(shard) = left.pop_first() {
            let mut children = Vec::new();
            ends.insert(shard, end_of(shard, window, replay, bounds, &mut children)?);
            let is_whole = |shard| ends.get(&shard) == Some(&NO_END);
            let merges = window
                .merges()
                .iter()
                .filter(|merge| is_whole(merge.ended.0) && is_whole(merge.ended.1));
            children.extend(merges.map(|merge| merge.merged));
            left.extend(children.into_iter().filter(|child| !ends.contains_key(child)));
        }
        // A shard that was read before the window is as old as that, and so is the split that made it.
        let is_old = |shard: &ShardId| window.runs(*shard).any(|run| run.round < bounds.before);
        if let Some(shard) = window
            .shards()
            .filter(is_old)
            .find(|shard| !ends.contains_key(shard))
        {
            return Err(Fault::Inconsistent(format!(
                "shard {shard} has entries, but no first state"
            )));
        }
        Ok(Self(ends))
    }

    pub(super) fn has(&self, shard: ShardId, index: Index) -> bool {
        self.0.get(&shard).is_some_and(|end| index < *end)
    }

    /// Whether nothing of this shard is left out.
    pub(super) fn has_all_of(&self, shard: ShardId) -> bool {
        self.0.get(&shard) == Some(&NO_END)
    }

    /// Leaves out this entry and all later ones of its shard.
    pub(super) fn end_before(&mut self, shard: ShardId, index: Index) {
        self.0.entry(shard).and_modify(|end| *end = index.min(*end));
    }

    /// Applies the entries of the window that are in the cut.
    pub(super) fn apply(mut self, window: &Spool, replay: &mut Replay) -> Result<(), Fault> {
        self.apply_entries(window, replay)?;
        while apply_merge(window.merges(), replay)?.is_some() {
            self.apply_entries(window, replay)?;
        }
        Ok(())
    }

    /// Applies the entries of all shards that have a state.
    fn apply_entries(&mut self, window: &Spool, replay: &mut Replay) -> Result<(), Fault> {
        // The child of a split has a state only after its parent is done. If the split is refused, it never has.
        while let Some((&shard, &end)) = self.0.iter().find(|(shard, _)| replay.applied(**shard).is_some()) {
            self.0.remove(&shard);
            let runs = window.runs_after(shard, replay.applied(shard));
            for run in runs.take_while(|run| run.first < end) {
                let entries = window.read(run)?;
                replay.apply(
                    shard,
                    &entries[..entries.partition_point(|entry| entry.index < end)],
                )?;
            }
        }
        Ok(())
    }
}

/// Finds a shard's first entry that is not older than the time, and the children of the splits before it.
fn end_of(
    shard: ShardId,
    window: &Spool,
    replay: &Replay,
    bounds: Bounds,
    children: &mut Vec<ShardId>,
) -> Result<Index, Fault> {
    for run in window.runs_after(shard, replay.applied(shard)) {
        for entry in window.read(run)? {
            // The commands of one entry have the same times, and a split has an entry of its own.
            let first = commands(shard, &entry).next().transpose()?;
            let time_ms = first
                .as_ref()
                .map_or(0, |first| first.wall_ms().unwrap_or(first.stamp_ms));
            if run.round > bounds.after || run.round > bounds.before && time_ms >= bounds.time_ms {
                return Ok(entry.index);
            }
            if let Some(Op::Split(split)) = first.map(|first| first.op) {
                children.push(split.child);
            }
        }
    }
    Ok(NO_END)
}
