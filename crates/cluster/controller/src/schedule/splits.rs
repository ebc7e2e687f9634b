//! The controller's scheduler that splits shards so that their load can be spread. It halves the widest ranges of slots
//! until each worker (a store's thread) can lead two, and splits any shard that has too large a part of the load. Splits by
//! size are not ordered here: a shard's leader makes those by itself.
//!
//! Slots are split only while `borders` finds that this gains more than commands over several shards would cost. Nothing is
//! split in a cluster without load, nor into shards with very little load. So the splits end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{GroupId, Reason, Task};
use quorate_storage::ShardId;

use super::Operator;
use super::load::Load;
use super::usage::WORK_MIN_US;
use super::view::{ClusterView, ShardView};

/// A group gets at most one shard of slots for this much work, however many workers it has.
const WORK_PER_SHARD_US: u64 = 150;
/// Splits by load stop when they have left this many small shards for each worker. A busy range that wanders through
/// the keys could otherwise leave them behind faster than they are merged.
const FRAGMENTS_PER_WORKER: u64 = 32;

/// Whether the settings allow splits for load.
pub(super) fn are_allowed(view: &ClusterView) -> bool {
    view.split_bytes > 0 && view.policy.split_by_load
}

fn are_enabled(view: &ClusterView) -> bool {
    view.is_busy && are_allowed(view)
}

pub(super) fn is_ready(view: &ClusterView, shard: ShardId, shard_view: &ShardView) -> bool {
    view.is_recorded(shard, shard_view) && view.is_healthy(shard_view) && !shard_view.figures.keeps_borders
}

/// The shards of slots that must be halved for their groups to have enough of them.
pub(super) fn widest(view: &ClusterView, load: &Load) -> BTreeSet<ShardId> {
    let mut by_group = BTreeMap::<GroupId, Vec<ShardId>>::new();
    for (shard, place) in view
        .config
        .shards
        .iter()
        .filter(|_| are_enabled(view) && !view.borders.forbids_splits)
    {
        if let Some(group) = place.group.filter(|_| place.span.has_hash_slots()) {
            by_group.entry(group).or_default().push(*shard);
        }
    }
    let of_group = |shards: Vec<ShardId>| {
        let group = &load.group_of(view, *shards.first()?)?.usage;
        // While the config lacks a split, the number of shards is unknown.
        let recorded = |shard: ShardId| {
            let of = view.shards.get(&shard)?;
            view.is_recorded(shard, of).then_some((shard, of))
        };
        let mut shards: Vec<_> = shards.into_iter().map(recorded).collect::<Option<_>>()?;
        // The busiest shard is left out, because more shards do not help with one hot key or one database.
        let work = || shards.iter().map(|(_, of)| of.figures.leader_us);
        let spread_us = work().sum::<u64>() - work().max()?;
        let wanted = group.shards_wanted().min(spread_us / WORK_PER_SHARD_US);
        let lacking = usize::try_from(wanted).ok()?.saturating_sub(shards.len());
        shards.sort_by_key(|(shard, of)| (Reverse(of.span.slot_count()), *shard));
        shards.truncate(lacking);
        Some(shards)
    };
    let shards = by_group.into_values().filter_map(of_group).flatten();
    shards.map(|(shard, _)| shard).collect()
}

/// Halves a range of slots. Keys are hashed to slots, so that halves the load without any sampling.
pub(super) fn halve(
    view: &ClusterView,
    _: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let slot = Some(shard_view.span.middle().slot());
    (shard_view.span.can_split() && is_ready(view, shard, shard_view))
        .then(|| Operator::new(shard, shard_view, Task::Split { slot }, Reason::Workers))
}

/// Whether the shard has keys, and so much load that it should be divided.
pub(super) fn is_too_busy(view: &ClusterView, load: &Load, shard: ShardId, shard_view: &ShardView) -> bool {
    let has_keys = shard_view.span.has_hash_slots() && !view.borders.forbids_splits
        || shard_view.span.key_space().is_some()
        || shard_view.span.database().is_some();
    let group = load
        .group_of(view, shard)
        .filter(|_| are_enabled(view) && has_keys);
    group.is_some_and(|group| group.usage.workers > 1 && shard_view.figures.leader_us > group.usage.split_us)
}

/// Divides a shard that is too busy: by moving a database out of it, or at the border that its leader has found.
pub(super) fn by_load(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    if !is_too_busy(view, load, shard, shard_view) || !is_ready(view, shard, shard_view) {
        return None;
    }
    let (group, figures) = (&load.group_of(view, shard)?.usage, &shard_view.figures);
    // The load of a shard that was just split is known only roughly.
    if !figures.is_measured && figures.leader_us <= group.split_us + group.split_us / 2 {
        return None;
    }
    let task = match figures.busiest_database {
        Some((database, work_us))
            if view.policy.dedicate_shards
                && figures.is_measured
                && work_us >= (group.split_us / 4).max(WORK_MIN_US / 2) =>
        {
            Task::MoveDatabase { database }
        }
        _ if figures.has_load_border && group.fragments < FRAGMENTS_PER_WORKER * group.workers => {
            Task::Split { slot: None }
        }
        _ => return None,
    };
    Some(Operator::new(shard, shard_view, task, Reason::Busy))
}
