//! The checks that the controller's balancers share before they move a replica to another store, whether they balance load,
//! bytes or numbers of replicas: which replicas of a shard may move, and where to. A shard stays within its *group*, the set
//! of stores that it is assigned to.

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::Operator;
use super::load::{Group, Load};
use super::usage::work_of;
use super::view::{ClusterView, Condition, ShardView};

/// A shard that needs no repair, so that one of its replicas may move.
pub(super) struct Movable<'a> {
    view: &'a ClusterView,
    load: &'a Load,
    shard: ShardId,
    shard_view: &'a ShardView,
    group: &'a Group,
    members: Vec<StoreId>,
    /// The stores whose replica may move.
    pub(super) sources: Vec<StoreId>,
}

/// Whether the shard has a single replica, and waits for more stores. It stays where it is: if such shards were spread
/// over several stores, the failure of any of them would lose data.
pub(super) fn is_only_copy(view: &ClusterView, shard: ShardId, shard_view: &ShardView) -> bool {
    shard_view.members.len() == 1 && view.replicas_wanted(shard) > 1
}

impl<'a> Movable<'a> {
    pub(super) fn of(
        view: &'a ClusterView,
        load: &'a Load,
        shard: ShardId,
        shard_view: &'a ShardView,
    ) -> Option<Self> {
        let group = load.group_of(view, shard)?;
        let members: Vec<StoreId> = shard_view.stores().collect();
        let is_sound = members
            .iter()
            .all(|store| view.condition(*store) == Condition::Up && group.has(*store));
        let is_complete = members.len() == group.wanted(view, shard, members.len());
        if !is_sound || !is_complete || shard == CONTROLLER || is_only_copy(view, shard, shard_view) {
            return None;
        }
        // If a replica lags, move that one. Moving another would leave too few up-to-date replicas.
        let lagging: Vec<StoreId> = shard_view
            .stores()
            .filter(|store| shard_view.lags(*store))
            .collect();
        let mut sources = match lagging.len() {
            0 => members.clone(),
            1 => lagging,
            _ => return None,
        };
        // A leader that is removed chooses its successor without regard to load.
        if members.len() > 1 && work_of(view, shard_view).0 > 0 {
            sources.retain(|store| *store != shard_view.leader);
        }
        Some(Self {
            view,
            load,
            shard,
            shard_view,
            group,
            members,
            sources,
        })
    }

    /// The stores to which the replica on `from` may move, among those that `is_wanted` accepts. They have room for it,
    /// and the move brings no two replicas into one zone.
    pub(super) fn targets(
        &self,
        from: StoreId,
        is_wanted: impl Fn(StoreId) -> bool,
    ) -> impl Iterator<Item = StoreId> {
        let view = self.view;
        let others: Vec<StoreId> = self.shard_view.stores().filter(|store| *store != from).collect();
        self.group.stores.iter().copied().filter(move |store| {
            is_wanted(*store)
                && view.condition(*store) == Condition::Up
                && !self.members.contains(store)
                && !self.shard_view.avoid.contains(store)
                && self.load.usage.has_room_for(view, *store, self.shard_view)
                && view.same_zone(*store, &others) <= view.same_zone(from, &others)
        })
    }

    /// Whether the move gives no reason for another that balances load.
    pub(super) fn keeps_work_even(&self, from: StoreId, to: StoreId) -> bool {
        let (leader_us, follower_us) = work_of(self.view, self.shard_view);
        let work_us = if from == self.shard_view.leader {
            leader_us
        } else {
            follower_us
        };
        let usage = &self.load.usage;
        usage.tolerates_work(self.view, &self.group.usage, (from, to), work_us)
    }

    /// Whether the move gives no reason for another that balances bytes.
    pub(super) fn keeps_bytes_even(&self, from: StoreId, to: StoreId) -> bool {
        let (usage, bytes) = (&self.load.usage, self.shard_view.figures.bytes);
        bytes == 0 || (self.group.usage.bytes).tolerates(usage.bytes(from), usage.bytes(to) + bytes)
    }

    pub(super) fn operator(&self, from: StoreId, to: StoreId, reason: Reason) -> Operator {
        let task = Task::Members {
            add: vec![to],
            remove: vec![from],
        };
        Operator::new(self.shard, self.shard_view, task, reason)
    }
}
