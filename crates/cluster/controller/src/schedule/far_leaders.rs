//! Moves leaders away from stores that are far from the other replicas (H6).
//!
//! A write waits until a majority has it, so a replica's *distance* is the round trip within which it reaches one. A far
//! follower delays nothing, but a far leader delays every write.
//!
//! Codes such as H6 name rules in `docs/internals/rules.md`.

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::load::Load;
use super::view::{ClusterView, ShardView};
use super::{Operator, balance_leaders};

/// A leader moves if its distance exceeds twice that of another member by this much.
const FAR_US: u64 = 10_000;

/// The round trip within which `store` reaches a majority of `members`, given the one to each of them.
fn distance_us(members: &[StoreId], store: StoreId, round_trip_us: impl Fn(StoreId) -> u64) -> u64 {
    let to_member = |member: &StoreId| {
        if *member == store {
            0
        } else {
            round_trip_us(*member)
        }
    };
    let mut all: Vec<u64> = members.iter().map(to_member).collect();
    all.sort_unstable();
    all.get(members.len() / 2).copied().unwrap_or(0)
}

/// The distance that a member would have as the leader. Round trips that nobody has measured count as `unknown_us`.
///
/// Only leaders measure, so one of a pair's two figures may be old. The smaller counts, so that a store which is no
/// longer far gets another chance.
fn expected_us(view: &ClusterView, members: &[StoreId], store: StoreId, unknown_us: u64) -> u64 {
    distance_us(members, store, |other| {
        let measured = [(store, other), (other, store)].map(|pair| view.round_trips_us.get(&pair).copied());
        measured.into_iter().flatten().min().unwrap_or(unknown_us)
    })
}

/// Whether `store` may get the leadership for another reason. The bound is well below that at which it would lose it.
pub(super) fn is_near(view: &ClusterView, members: &[StoreId], store: StoreId) -> bool {
    let own_us = expected_us(view, members, store, 0);
    let is_close_to = |other: &StoreId| {
        let other_us = expected_us(view, members, *other, u64::MAX);
        own_us - FAR_US / 2 <= other_us.saturating_add(other_us / 2)
    };
    own_us <= FAR_US / 2 || members.iter().all(is_close_to)
}

/// Transfers the leadership to a member that is much nearer to a majority.
pub(super) fn check(
    view: &ClusterView,
    load: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let measured_us = |other| {
        view.round_trips_us
            .get(&(shard_view.leader, other))
            .copied()
            .unwrap_or(0)
    };
    // A busy leader's own queues can look like distance, and would follow the leadership wherever it goes.
    if shard_view.figures.keeps_leader || shard_view.stores().all(|store| measured_us(store) <= FAR_US) {
        return None;
    }
    let members: Vec<StoreId> = shard_view.stores().collect();
    let leader_us = distance_us(&members, shard_view.leader, measured_us);
    // A member whose distance is unknown gets a try, which measures it. But a new leader of the controller forgets the
    // measurements, so its tries might never end.
    let unknown_us = if shard == CONTROLLER { u64::MAX } else { 0 };
    let is_nearer = |store: &StoreId| {
        let own_us = expected_us(view, &members, *store, unknown_us);
        own_us.saturating_mul(2).saturating_add(FAR_US) < leader_us
    };
    let targets = balance_leaders::targets(view, shard_view).filter(is_nearer);
    let to = targets.min_by_key(|store| (!is_near(view, &members, *store), load.leaders(*store), *store))?;
    Some(Operator::new(shard, shard_view, Task::Leader { to }, Reason::Far))
}
