//! The schedulers' input: a snapshot of the cluster's stores and shards, and the load figures derived from it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Config, Epoch, GroupId};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

/// The number of replicas of the controller's shard, independent of the setting for data shards.
const CONTROLLER_REPLICAS: usize = 3;

/// A store's condition, which determines what may be scheduled on it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// The store accepts replicas and leaderships.
    Up,
    /// The store's disk is slow. It keeps its replicas, and gets a new one only if a shard lacks one and no other store
    /// can take it.
    Slow,
    /// The store is silent or full. It keeps its replicas, but gets no new ones.
    Away,
    /// The store is being emptied: its replicas and leaderships move elsewhere.
    Draining,
    /// The store has been silent for so long that its replicas are replaced. One whose disk hangs is silent too.
    Down,
}

/// A store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreView {
    /// What may be scheduled on the store.
    pub condition: Condition,
    /// Whether the store's heartbeats have stopped, so that its replicas are currently of no use.
    pub is_silent: bool,
    /// The store's failure domain. A shard's replicas go to different zones if there are enough. If empty, the store is
    /// a zone of its own.
    pub zone: Bytes,
    /// Whether the store may hold the controller's shard.
    pub controls: bool,
}

/// A member of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberView {
    /// Its store.
    pub store: StoreId,
    /// Whether the member is lagging or unreachable.
    pub is_pending: bool,
    /// Whether the member is becoming a voter.
    pub is_joining: bool,
}

/// A shard, as its leader last reported it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardView {
    /// The shard's epoch at the time of the report.
    pub epoch: Epoch,
    /// The store that leads it.
    pub leader: StoreId,
    /// Its members, without those that are leaving.
    pub members: Vec<MemberView>,
    /// Whether a membership change is in progress.
    pub is_changing: bool,
    /// Reads and writes per second.
    pub load: u64,
    /// Whether the shard is left alone for now, because its last operator failed, or its leader is silent and would not
    /// get an order.
    pub is_resting: bool,
    /// The targets of the shard's failed operators. They are chosen again only if there is no alternative.
    pub avoid: BTreeSet<StoreId>,
}

impl ShardView {
    /// Whether a member lags behind.
    pub(super) fn lags(&self, store: StoreId) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.store == store && member.is_pending)
    }
}

/// The cluster, as the controller's leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterView {
    /// Which store group is to hold which shard.
    pub config: Config,
    /// Replicas that a shard is to have.
    pub replicas: usize,
    /// All stores that were not removed.
    pub stores: BTreeMap<StoreId, StoreView>,
    /// The shards that were reported.
    pub shards: BTreeMap<ShardId, ShardView>,
}

/// The target number of replicas for a shard that has `held` now: `full`, if that many `stores` may hold it.
///
/// With fewer stores an even number is avoided, because two voters tolerate no more failures than one, and are twice as
/// likely to have one. But no existing replica is removed for that reason.
#[must_use]
pub fn replicas_for(full: usize, stores: usize, held: usize) -> usize {
    let can = full.min(stores).max(1);
    let is_even = can < full && can.is_multiple_of(2);
    if is_even && held < can { can - 1 } else { can }
}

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
        }
    }

    pub(super) fn has(&self, store: StoreId) -> bool {
        self.stores.binary_search(&store).is_ok()
    }

    /// The target number of replicas for a shard of this group that has `held` now; see [`replicas_for`].
    pub(super) fn wanted(&self, view: &ClusterView, shard: ShardId, held: usize) -> usize {
        replicas_for(view.full(shard), self.staying, held)
    }
}

/// The replicas, leaders and traffic of each store. Replicas that are being moved count at their destination.
#[derive(Clone, Debug, Default)]
pub(super) struct Load {
    /// Replicas by store.
    replicas: BTreeMap<StoreId, usize>,
    /// Leaders by store.
    leaders: BTreeMap<StoreId, usize>,
    /// Operations per second on the shards that a store leads.
    served: BTreeMap<StoreId, u64>,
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
            ..Self::default()
        };
        for shard in view.shards.values() {
            *load.leaders.entry(shard.leader).or_default() += 1;
            *load.served.entry(shard.leader).or_default() += shard.load;
            for member in &shard.members {
                load.add_replica(member.store);
            }
        }
        load
    }

    /// The group that is to hold the shard. For the controller's shard these are the stores with the role `controller`.
    /// `None` if no group is to hold it; then the shard stays where it is.
    pub(super) fn group_of(&self, view: &ClusterView, shard: ShardId) -> Option<&Group> {
        if shard == CONTROLLER {
            return self.controllers.as_ref();
        }
        self.groups.get(&view.config.shards.get(&shard)?.group?)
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

    pub(super) fn served(&self, store: StoreId) -> u64 {
        self.served.get(&store).copied().unwrap_or(0)
    }

    pub(super) fn add_replica(&mut self, store: StoreId) {
        *self.replicas.entry(store).or_default() += 1;
    }

    pub(super) fn remove_replica(&mut self, store: StoreId) {
        let count = self.replicas.entry(store).or_default();
        *count = count.saturating_sub(1);
    }

    /// Accounts for a planned transfer of the shard's leadership to `to`.
    pub(super) fn leads(&mut self, of: &ShardView, to: StoreId) {
        let count = self.leaders.entry(of.leader).or_default();
        *count = count.saturating_sub(1);
        *self.leaders.entry(to).or_default() += 1;
        let served = self.served.entry(of.leader).or_default();
        *served = served.saturating_sub(of.load);
        *self.served.entry(to).or_default() += of.load;
    }
}

impl ClusterView {
    /// Whether half of the stores or more are silent or full, and some for so long that they would be replaced.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        let count = |condition: Condition| {
            let stores = self.stores.values();
            stores.filter(|store| store.condition == condition).count()
        };
        let down = count(Condition::Down);
        down > 0 && 2 * (down + count(Condition::Away)) >= self.stores.len()
    }

    /// Replicas that a shard is to have if there are enough stores.
    pub(super) fn full(&self, shard: ShardId) -> usize {
        match shard {
            CONTROLLER => CONTROLLER_REPLICAS,
            _ => self.replicas,
        }
    }

    /// Treats stores that are down as merely away, so that their replicas are not replaced in this run.
    pub(super) fn replace_nobody(&mut self) {
        for store in self.stores.values_mut() {
            if store.condition == Condition::Down {
                store.condition = Condition::Away;
            }
        }
    }

    /// A store's condition. An unknown store counts as down.
    pub(super) fn condition(&self, store: StoreId) -> Condition {
        self.stores
            .get(&store)
            .map_or(Condition::Down, |store| store.condition)
    }

    /// Whether a store's replicas are currently usable, even if it is draining.
    pub(super) fn is_alive(&self, store: StoreId) -> bool {
        self.stores
            .get(&store)
            .is_some_and(|store| !store.is_silent && store.condition != Condition::Down)
    }

    /// How many of `others`, not counting `store` itself, are in the same zone as `store`.
    pub(super) fn same_zone(&self, store: StoreId, others: &[StoreId]) -> usize {
        let zone = |store: StoreId| {
            self.stores
                .get(&store)
                .map(|view| &view.zone)
                .filter(|zone| !zone.is_empty())
        };
        let Some(own) = zone(store) else { return 0 };
        let others = others.iter().filter(|other| **other != store);
        others.filter(|other| zone(**other) == Some(own)).count()
    }
}
