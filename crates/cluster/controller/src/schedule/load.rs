//! The totals that one run of the controller's schedulers works with: the replicas, leaders and load of each store, and the
//! *groups* of stores that shards are assigned to. They are updated for each planned move, so that later decisions of the
//! same run take it into account.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{GroupId, MERGE_BYTES_MAX};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

use super::usage::{GroupUsage, Usage};
use super::view::{ClusterView, Condition, ShardView, replicas_for};

/// The stores that may hold a shard.
#[derive(Clone, Debug)]
pub(super) struct Group {
    /// In ascending order.
    pub(super) stores: Vec<StoreId>,
    /// The stores that are up, grouped by zone; those without a zone form one list. Saves a pass over all stores for
    /// each shard when there are too few zones.
    pub(super) up_by_zone: Vec<Vec<StoreId>>,
    /// The number of stores that are not draining. A store that is down counts, since it may come back.
    staying: usize,
    /// The number of replicas on the emptiest store that can take another. Lets the balancer skip most shards without a
    /// pass over all stores.
    pub(super) fewest: usize,
    /// Its workers, and the thresholds for work and bytes.
    pub(super) usage: GroupUsage,
}

impl Group {
    fn new(view: &ClusterView, stores: impl Iterator<Item = StoreId>) -> Self {
        let stores: Vec<StoreId> = stores.collect();
        let stays = |store: &&StoreId| {
            let store = view.stores.get(store);
            store.is_some_and(|store| store.condition != Condition::Draining)
        };
        let mut up_by_zone = BTreeMap::<&Bytes, Vec<StoreId>>::new();
        for id in &stores {
            if let Some(store) = view.stores.get(id)
                && store.condition == Condition::Up
            {
                up_by_zone.entry(&store.zone).or_default().push(*id);
            }
        }
        Self {
            up_by_zone: up_by_zone.into_values().collect(),
            staying: stores.iter().filter(stays).count(),
            stores,
            fewest: 0,
            usage: GroupUsage::default(),
        }
    }

    pub(super) fn has(&self, store: StoreId) -> bool {
        self.stores.binary_search(&store).is_ok()
    }

    /// The target number of replicas for a shard of this group that has `held` now; see [`replicas_for`].
    pub(super) fn wanted(&self, view: &ClusterView, shard: ShardId, held: usize) -> usize {
        replicas_for(view.replicas_wanted(shard), self.staying, held)
    }
}

/// The replicas, leaders and traffic of each store. Replicas that are being moved count at their destination.
#[derive(Clone, Debug, Default)]
pub(super) struct Load {
    /// Replicas by store.
    replicas: BTreeMap<StoreId, usize>,
    /// Leaders by store.
    leaders: BTreeMap<StoreId, usize>,
    /// Work, bytes and space by store.
    pub(super) usage: Usage,
    /// The groups of the config.
    groups: BTreeMap<GroupId, Group>,
    /// The stores with the role `controller`, if there are any.
    controllers: Option<Group>,
    /// Whether any store has a zone.
    pub(super) has_zones: bool,
}

impl Load {
    pub(super) fn of(view: &ClusterView) -> Self {
        let groups = view.config.groups.iter();
        let groups = groups.map(|(id, stores)| (*id, Group::new(view, stores.iter().copied())));
        let controllers = view.stores.iter().filter(|(_, store)| store.controls);
        let controllers = Group::new(view, controllers.map(|(id, _)| *id));
        let mut load = Self {
            groups: groups.collect(),
            controllers: (!controllers.stores.is_empty()).then_some(controllers),
            has_zones: view.stores.values().any(|store| !store.zone.is_empty()),
            usage: Usage::of(view),
            ..Self::default()
        };
        // The work of each group's shards, and how many of them are small and were split off automatically.
        let mut totals = BTreeMap::<Option<GroupId>, (u64, u64)>::new();
        for (id, shard) in &view.shards {
            *load.leaders.entry(shard.leader).or_default() += 1;
            for member in &shard.members {
                *load.replicas.entry(member.store).or_default() += 1;
            }
            let (figures, total) = (&shard.figures, totals.entry(view.group_id(*id)).or_default());
            total.0 += figures.leader_us;
            total.1 += u64::from(figures.is_start_automatic && figures.bytes <= MERGE_BYTES_MAX);
        }
        for (id, group) in &mut load.groups {
            let (shards_us, fragments) = totals.get(&Some(*id)).copied().unwrap_or_default();
            group.usage = load.usage.of_group(view, &group.stores, shards_us);
            group.usage.fragments = fragments;
        }
        load
    }

    /// The group that is to hold the shard. For the controller's shard these are the stores with the role `controller`.
    /// `None` if no group is to hold it; then the shard stays where it is.
    pub(super) fn group_of(&self, view: &ClusterView, shard: ShardId) -> Option<&Group> {
        if shard == CONTROLLER {
            return self.controllers.as_ref();
        }
        self.groups.get(&view.group_id(shard)?)
    }

    /// The stores that have clearly more work than the others of their group.
    pub(super) fn overloaded(&self, view: &ClusterView) -> impl Iterator<Item = StoreId> {
        self.groups.values().flat_map(move |group| {
            let stores = group.stores.iter().copied();
            stores.filter(move |store| self.usage.is_overloaded(view, &group.usage, *store))
        })
    }

    /// Finds the emptiest store of each group that can take a replica.
    pub(super) fn count_fewest(&mut self, takes: impl Fn(StoreId) -> bool) {
        for group in self.groups.values_mut() {
            let takers = group.stores.iter().filter(|store| takes(**store));
            let had = takers.map(|store| self.replicas.get(store).copied().unwrap_or(0));
            group.fewest = had.min().unwrap_or(usize::MAX);
        }
    }

    pub(super) fn replicas(&self, store: StoreId) -> usize {
        self.replicas.get(&store).copied().unwrap_or(0)
    }

    pub(super) fn leaders(&self, store: StoreId) -> usize {
        self.leaders.get(&store).copied().unwrap_or(0)
    }

    pub(super) fn add_replica(&mut self, view: &ClusterView, shard: &ShardView, store: StoreId) {
        self.usage.add_replica(view, shard, store);
        *self.replicas.entry(store).or_default() += 1;
    }

    pub(super) fn remove_replica(&mut self, view: &ClusterView, shard: &ShardView, store: StoreId) {
        self.usage.remove_replica(view, shard, store);
        let count = self.replicas.entry(store).or_default();
        *count = count.saturating_sub(1);
    }

    /// Accounts for a planned transfer of the shard's leadership to `to`.
    pub(super) fn leads(&mut self, view: &ClusterView, shard: &ShardView, to: StoreId) {
        self.usage.leads(view, shard, to);
        let count = self.leaders.entry(shard.leader).or_default();
        *count = count.saturating_sub(1);
        *self.leaders.entry(to).or_default() += 1;
    }
}
