//! Decides whether Redis's slots should be in many shards or in few (M10 in `docs/internals/rules.md`). A *border* is where
//! two shards meet. Borders let more cores share the load, but a command whose keys *cross* one needs two-phase commit. So
//! this scheduler merges borders away if they cost more than they give, restores them when that changes, and allows or
//! forbids new splits.
//!
//! It weighs borders only while every store has every shard, so that they can come back within seconds, without copying. The
//! controller's log records them before the first merge, so that a later leader restores them too, and so that no border
//! comes back which an operator has removed. A new cluster may begin with its borders recorded as removed.

use std::collections::BTreeSet;

use quorate_proto::{Reason, Task};
use quorate_request::SLOTS;
use quorate_storage::ShardId;

use super::capacity::{Capacity, LoadAdvice};
use super::damper::Damper;
use super::load::Load;
use super::traffic::{Sample, TrafficLog};
use super::view::{ClusterView, Condition, ShardView};
use super::{Operator, splits};

/// The work that a command adds by crossing shards, relative to its work within one shard.
const CROSSING_COST: f64 = 1.5;
/// Borders stay unless crossing commands cause this fraction of the work, and so many were sampled.
const CROSSING_SHARE_MIN: f64 = 1.0 / 16.0;
const CROSSING_SAMPLES_MIN: usize = 16;
/// A border stays unless this fraction of the work of all crossing commands crosses it.
const BORDER_SHARE_MIN: f64 = 0.1;

/// What the schedulers are to do about the borders that commands cross. A border is named by the slot after it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct BorderPlan {
    /// The borders that were recorded as removed.
    pub removed: BTreeSet<u16>,
    /// Whether no slots may be split for their load, because that would not pay or the removed borders come first.
    pub forbids_splits: bool,
    /// The recorded border that is to be merged away now.
    pub next_merge: Option<u16>,
    /// Why the recorded borders are to be restored, if they are.
    pub restore_for: Option<Reason>,
}

/// What the controller's leader remembers in order to make the [`BorderPlan`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct BorderPlanner {
    verdict: LoadAdvice,
    verdict_since_us: u64,
    /// Delays the next removal after borders had to come back.
    restorations: Damper,
    /// What the log should record as removed, once the schedulers have run.
    pub(crate) wanted: Option<BTreeSet<u16>>,
}

impl BorderPlanner {
    /// Completes the view's plan, which has only the recorded borders so far.
    pub(super) fn describe(
        &mut self,
        now_us: u64,
        view: &mut ClusterView,
        traffic: &TrafficLog,
        capacity: &Capacity,
    ) {
        let mut wanted = view.borders.removed.clone();
        let present = BTreeSet::from_iter(view.slot_shards().map(|(_, of)| of.span.first_slot()));
        let fits = is_fully_replicated(view);
        let (verdict, crossed) = if fits && splits::are_allowed(view) && view.has_load {
            let mut borders = &present | &wanted;
            // No command crosses the border of a single shard, so this judges the border that its first split would make.
            if borders.len() == 1 {
                borders.insert(SLOTS / 2);
            }
            judge(now_us, view, traffic, capacity, &borders)
        } else {
            Default::default()
        };
        if std::mem::replace(&mut self.verdict, verdict) != verdict {
            self.verdict_since_us = now_us;
        }
        let lasted_us = now_us - self.verdict_since_us;
        let window_us = view.policy.load_window_us;
        let needs_borders = !fits || verdict == LoadAdvice::Spread && lasted_us >= window_us / 2;
        let may_merge = match verdict {
            // A burst stays in the samples for a whole window.
            LoadAdvice::Concentrate => lasted_us >= window_us * 3 / 2 || !wanted.is_empty(),
            // Merges that have begun go on, also if the load pauses. The borders that remain would cost nearly as much as all.
            LoadAdvice::Keep => fits && view.policy.split_by_load && !wanted.is_empty(),
            LoadAdvice::Spread => false,
        };
        view.borders.forbids_splits = !needs_borders || !wanted.is_empty();
        if !view.is_automatic || view.split_bytes == 0 {
            // Borders change only by hand.
        } else if !wanted.is_empty() && needs_borders {
            view.borders.restore_for = Some(if fits { Reason::Busy } else { Reason::Workers });
            self.restorations.note_change(now_us, view.policy.merge_after_us);
            let is_merging = view.slot_shards().any(|(_, of)| of.is_merging);
            if wanted.is_subset(&present) && are_slots_known(view) && !is_merging {
                wanted.clear();
            }
        } else if may_merge
            && view.policy.merge_after_us > 0
            && !self.restorations.is_pausing(now_us)
            && can_merge_all(view)
        {
            view.borders.next_merge = next_merge(view, &wanted);
            if verdict == LoadAdvice::Concentrate {
                wanted.extend(crossed);
            }
        }
        self.wanted = Some(wanted);
    }
}

/// Whether there is one group, which has no more stores than a shard has replicas.
fn is_fully_replicated(view: &ClusterView) -> bool {
    let stores = view.config.groups.values().flatten();
    let staying = stores.filter(|store| view.condition(**store) != Condition::Draining);
    view.config.groups.len() == 1 && staying.count() <= view.replicas
}

/// Whether these borders are worth having. Also returns the automatic ones that many commands cross.
fn judge(
    now_us: u64,
    view: &ClusterView,
    traffic: &TrafficLog,
    capacity: &Capacity,
    borders: &BTreeSet<u16>,
) -> (LoadAdvice, Vec<u16>) {
    let crosses_any = |sample: &Sample| {
        let nearest = borders.range(..=sample.command.last_slot).next_back();
        nearest.is_some_and(|border| sample.crosses(*border))
    };
    let share = traffic.share(crosses_any);
    let crossing = || traffic.samples.iter().filter(|sample| crosses_any(sample));
    // Under a light load the samples of a burst stay for several windows.
    let is_recent = |sample: &Sample| now_us < sample.heard_us + view.policy.load_window_us;
    let is_frequent = share >= CROSSING_SHARE_MIN
        && crossing().count() >= CROSSING_SAMPLES_MIN
        && crossing().any(is_recent);
    match capacity.verdict(1.0, 1.0, 1.0 + CROSSING_COST * share) {
        // Only a saturated worker does not wait until the load has lasted for a window.
        LoadAdvice::Concentrate if !is_frequent || !view.is_busy => (LoadAdvice::Keep, Vec::new()),
        verdict => {
            let automatic = view.slot_shards().filter(|(_, of)| of.figures.is_start_automatic);
            let is_crossed =
                |border: &u16| traffic.share(|sample| sample.crosses(*border)) >= BORDER_SHARE_MIN * share;
            (
                verdict,
                automatic
                    .map(|(_, of)| of.span.first_slot())
                    .filter(is_crossed)
                    .collect(),
            )
        }
    }
}

/// Whether the view and the config have the same shards of slots. They differ for a moment after a split or a merge.
fn are_slots_known(view: &ClusterView) -> bool {
    let recorded = view
        .config
        .shards
        .values()
        .filter(|place| place.span.has_hash_slots());
    recorded.count() == view.slot_shards().count()
        && view.slot_shards().all(|(shard, of)| view.is_recorded(shard, of))
}

/// Whether one shard can have all keys. Commands would still cross the borders that stay otherwise.
fn can_merge_all(view: &ClusterView) -> bool {
    let bytes: u64 = view.slot_shards().map(|(_, of)| of.figures.bytes).sum();
    are_slots_known(view)
        && view.slot_shards().all(|(_, of)| of.figures.is_counted)
        && bytes <= view.split_bytes / 4 * 3
}

/// The border to remove next. One shard absorbs its neighbors in turn, so that no row is copied twice.
fn next_merge(view: &ClusterView, removed: &BTreeSet<u16>) -> Option<u16> {
    let mut shards = Vec::from_iter(view.slot_shards().map(|(_, of)| of));
    shards.sort_by_key(|of| of.span.first_slot());
    let rank = |of: &ShardView| of.span.slot_count();
    let pairs = shards.windows(2).map(|two| (two[0], two[1]));
    pairs
        .filter(|(_, right)| right.figures.is_start_automatic && removed.contains(&right.span.first_slot()))
        .max_by_key(|(left, right)| (left.is_merging, rank(left).max(rank(right))))
        .map(|(_, right)| right.span.first_slot())
}

/// Splits a shard at the middle one of the borders that were removed from it, if they are to be restored.
pub(super) fn restore(
    view: &ClusterView,
    _: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let reason = view
        .borders
        .restore_for
        .filter(|_| shard_view.span.has_hash_slots())?;
    let slots = shard_view.span.slots();
    let inside = Vec::from_iter(view.borders.removed.range(slots.start + 1..slots.end));
    let slot = Some(**inside.get(inside.len() / 2)?);
    splits::is_ready(view, shard, shard_view)
        .then(|| Operator::new(shard, shard_view, Task::Split { slot }, reason))
}
