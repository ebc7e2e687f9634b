//! The controller's scheduler that merges neighboring shards: those that are small and *quiet* (have little load), and
//! those whose common *border* is to be removed, by an administrator's request or because many commands cross it
//! (`borders`). An `Operator` is the order for one move or merge.
//!
//! A merge needs both shards on the same stores, so the smaller one first moves to the stores of the larger.
//!
//! A merge of quiet shards only undoes an automatic split (M5). It stays well below the size and the load at which a shard is split,
//! and leaves as many shards of slots as `splits` would make. So it never undoes a split while its cause lasts.
//!
//! Codes such as M5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{GroupId, MERGE_BYTES_MAX, OperationState, Reason, Task};
use quorate_request::{Address, SLOTS, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::first_span;

use super::Operator;
use super::load::Load;
use super::movable::is_only_copy;
use super::view::{ClusterView, ShardView};

/// A shard with at most this many bytes counts as emptied.
const EMPTY_BYTES: u64 = 64 << 10;
/// An emptied shard waits only for `merge_after_us` divided by this, since each one slows down the scans that cross it.
const EMPTY_WAIT_DIVISOR: u64 = 10;

/// Two neighbors that should become one shard.
pub(super) struct Pair<'a> {
    pub(super) left: (ShardId, &'a ShardView),
    pub(super) right: (ShardId, &'a ShardView),
    pub(super) reason: Reason,
}

/// What a pair needs next.
pub(super) enum Step {
    /// This operator: the move of the smaller shard, or the merge.
    Order(Operator),
    /// Time, because the move or the merge is under way.
    Wait,
    /// Something that the scheduler cannot bring about.
    Blocked(OperationState),
}

/// Whether `right` begins where `left` ends, in the same key space.
pub(crate) fn are_neighbors(left: &Span, right: &Span) -> bool {
    let are_slots = left.has_hash_slots() && right.has_hash_slots();
    let are_keys = left.key_space().is_some() && left.key_space() == right.key_space();
    left.end() == right.start() && (are_slots || are_keys)
}

/// The pairs that should be merged, those first that have got furthest. A shard may be in two of them.
pub(super) fn pairs<'a>(view: &'a ClusterView, load: &Load) -> Vec<Pair<'a>> {
    let crossed = view.borders.next_merge.map(Address::from_slot);
    let named_for = |border: &Address| {
        let requested = view.merge_requests.contains(border).then_some(Reason::Requested);
        requested.or((crossed.as_ref() == Some(border)).then_some(Reason::Crossing))
    };
    let shards = view.shards.iter().map(|(shard, of)| (*shard, of));
    let mut shards: Vec<_> = shards
        .filter(|(shard, of)| {
            let is_named = named_for(of.span.start()).or(named_for(of.span.end())).is_some();
            (is_named || may_merge(view, load, *shard, of)) && view.is_recorded(*shard, of)
        })
        .collect();
    shards.sort_by(|(_, one), (_, other)| one.span.start().cmp(other.span.start()));
    let pair = |two: &[(ShardId, &'a ShardView)]| {
        let (left, right) = (two[0], two[1]);
        let is_same_group = view.group_id(left.0) == view.group_id(right.0);
        let reason = named_for(right.1.span.start())
            .or_else(|| is_due(view, load, left, right).then_some(Reason::Quiet));
        let reason = reason.filter(|_| is_same_group && are_neighbors(&left.1.span, &right.1.span))?;
        Some(Pair { left, right, reason })
    };
    let mut pairs: Vec<Pair<'a>> = shards.windows(2).filter_map(pair).collect();
    pairs.sort_by_cached_key(|pair| {
        let is_merging = pair.both().all(|of| of.is_merging);
        (!is_merging, pair.reason != Reason::Requested, !pair.is_aligned())
    });
    pairs
}

/// Whether the scheduler may merge the shard on its own, as far as that does not depend on the neighbor.
fn may_merge(view: &ClusterView, load: &Load, shard: ShardId, shard_view: &ShardView) -> bool {
    let wait_us = view.policy.merge_after_us;
    let is_enabled = view.is_automatic && view.split_bytes > 0 && wait_us > 0;
    is_enabled
        && shard_view.figures.is_counted
        && shard_view.figures.quiet_us >= wait_us / EMPTY_WAIT_DIVISOR
        && load
            .group_of(view, shard)
            .is_some_and(|group| group.usage.is_quiet(shard_view))
}

fn is_due(
    view: &ClusterView,
    load: &Load,
    left: (ShardId, &ShardView),
    right: (ShardId, &ShardView),
) -> bool {
    let (one, other) = (&left.1.figures, &right.1.figures);
    let smaller = one.bytes.min(other.bytes);
    // Sizes are estimates, so the smaller shard stays well below what its leader would accept.
    let is_small = smaller <= MERGE_BYTES_MAX / 2 && one.bytes + other.bytes <= view.split_bytes / 4 * 3;
    let is_emptied = smaller <= EMPTY_BYTES.min(view.split_bytes / 16);
    let has_waited = is_emptied || one.quiet_us.min(other.quiet_us) >= view.policy.merge_after_us;
    other.is_start_automatic
        && !is_first_border(view, &right.1.span)
        && is_small
        && has_waited
        && [left, right]
            .iter()
            .all(|(shard, of)| may_merge(view, load, *shard, of))
}

/// Whether one of the cluster's first shards began where this span does. An idle cluster keeps those shards.
fn is_first_border(view: &ClusterView, span: &Span) -> bool {
    span.has_hash_slots() && {
        let before = (u64::from(span.first_slot()) * u64::from(view.first_shards)).div_ceil(SLOTS.into());
        before < view.first_shards.into()
            && first_span(ShardId(before + 1), view.first_shards).start() == span.start()
    }
}

/// How many shards of slots each group can lose before it has fewer than its workers want.
pub(super) struct Surplus(BTreeMap<Option<GroupId>, u64>);

impl Surplus {
    pub(super) fn of(view: &ClusterView, load: &Load) -> Self {
        let mut counts = BTreeMap::<Option<GroupId>, (u64, u64)>::new();
        // Only shards in the view count, since the config still has those that were just merged.
        for (shard, _) in view.shards.iter().filter(|(_, of)| of.span.has_hash_slots()) {
            if let Some(group) = load.group_of(view, *shard) {
                let none_yet = (0, group.usage.shards_wanted());
                counts.entry(view.group_id(*shard)).or_insert(none_yet).0 += 1;
            }
        }
        let surplus = |(group, (held, wanted)): (_, (u64, u64))| (group, held.saturating_sub(wanted));
        Self(counts.into_iter().map(surplus).collect())
    }

    /// Accounts for the pair's merge. Returns false if the scheduler must not make it.
    pub(super) fn take(&mut self, view: &ClusterView, pair: &Pair<'_>) -> bool {
        if !pair.left.1.span.has_hash_slots() {
            return true;
        }
        let surplus = self.0.entry(view.group_id(pair.left.0)).or_default();
        let is_allowed = *surplus > 0 || pair.reason != Reason::Quiet;
        *surplus = surplus.saturating_sub(1);
        is_allowed
    }
}

impl Pair<'_> {
    fn both(&self) -> impl Iterator<Item = &ShardView> {
        [self.left.1, self.right.1].into_iter()
    }

    fn is_aligned(&self) -> bool {
        let stores = |of: &ShardView| of.stores().collect::<BTreeSet<StoreId>>();
        stores(self.left.1) == stores(self.right.1)
    }

    pub(super) fn merge(&self) -> Operator {
        let task = Task::Merge { right: self.right.0 };
        Operator::new(self.left.0, self.left.1, task, self.reason)
    }

    pub(super) fn step(&self, view: &ClusterView, load: &Load) -> Step {
        if self.both().any(|of| of.is_changing || of.is_merging) {
            return Step::Wait;
        }
        // A merge stops both shards until every replica has confirmed it, so all must be able to.
        let is_ready = |of: &ShardView| view.is_healthy(of) && !of.is_resting && !of.figures.keeps_borders;
        if !self.both().all(is_ready) {
            return Step::Blocked(OperationState::NotReady);
        }
        let ((shard, small), (_, large)) = if self.left.1.figures.bytes < self.right.1.figures.bytes {
            (self.left, self.right)
        } else {
            (self.right, self.left)
        };
        if self.is_aligned() {
            // A store may have to copy one of the two, and keeps both copies until the merge has ended.
            let has_room = |store| load.usage.has_room(view, store, large, 0);
            return match small.figures.bytes <= MERGE_BYTES_MAX || small.stores().all(has_room) {
                true => Step::Order(self.merge()),
                false => Step::Blocked(OperationState::NoStore),
            };
        }
        let only_on = |one: &ShardView, other: &ShardView| -> Vec<StoreId> {
            let stores = one.stores();
            stores
                .filter(|store| other.stores().all(|same| same != *store))
                .collect()
        };
        let (add, remove) = (only_on(large, small), only_on(small, large));
        let is_possible = if self.reason == Reason::Requested {
            add.iter()
                .all(|store| load.usage.has_room(view, *store, small, 0))
        } else {
            let group = load.group_of(view, shard);
            let is_placed = group.is_some_and(|group| large.stores().all(|store| group.has(store)));
            let can_take = |store: &StoreId| {
                load.usage.has_ample_room(view, *store, small) && !small.avoid.contains(store)
            };
            is_placed
                && add.len() == remove.len()
                && add.iter().all(can_take)
                && !is_only_copy(view, shard, small)
        };
        if !is_possible {
            return Step::Blocked(OperationState::NoStore);
        }
        Step::Order(Operator::new(
            shard,
            small,
            Task::Members { add, remove },
            self.reason,
        ))
    }
}
