//! What the schedulers look at.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Config, Epoch, GroupId};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::CONTROLLER;

/// Replicas of the controller's shard, whatever the others have.
const CONTROLLER_REPLICAS: usize = 3;

/// What may be done with a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Condition {
    /// It takes replicas and leaders.
    Up,
    /// It is silent, full or slow: it gets nothing, and keeps what it has.
    Away,
    /// It is draining: what it holds goes elsewhere.
    Draining,
    /// It has been silent for so long that its replicas are replaced.
    Down,
}

/// A store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreView {
    /// What may be done with it.
    pub condition: Condition,
    /// Its heartbeats have stopped, so its replicas are of no use at the moment.
    pub is_silent: bool,
    /// Stores in one zone fail together, so replicas of a shard go to different zones if there are enough. Empty: a
    /// zone of its own.
    pub zone: Bytes,
    /// It may hold the controller's shard.
    pub controls: bool,
}

/// A member of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemberView {
    /// Its store.
    pub store: StoreId,
    /// It lags behind.
    pub is_pending: bool,
    /// It is becoming a voter.
    pub is_joining: bool,
}

/// A shard, as its leader last reported it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShardView {
    /// The epoch that the rest belongs to.
    pub epoch: Epoch,
    /// The store that leads it.
    pub leader: StoreId,
    /// Its members, without those that are leaving.
    pub members: Vec<MemberView>,
    /// A change of the members is under way.
    pub is_changing: bool,
    /// Reads and writes per second.
    pub load: u64,
    /// It is left alone for now: its last operator failed, or its leader is silent and would get no order.
    pub is_resting: bool,
    /// Stores that were to get a replica of it or its leadership, and did not. They are chosen only if there is no
    /// other.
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
    /// Which group is to hold which shard.
    pub config: Config,
    /// Replicas that a shard is to have.
    pub replicas: usize,
    /// All stores that were not removed.
    pub stores: BTreeMap<StoreId, StoreView>,
    /// The shards that were reported.
    pub shards: BTreeMap<ShardId, ShardView>,
}

/// How many replicas a shard is to have: `full`, if that many `stores` may hold it. It has `held` now.
///
/// With fewer stores an even number is avoided, because two voters tolerate no more failures than one, and either can
/// fail. But no replica is removed for that.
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
    /// Those that are up, zone by zone; those without a zone are together. If there are too few zones, it spares every
    /// shard a look at every store.
    pub(super) up_by_zone: Vec<Vec<StoreId>>,
    /// How many of them are not draining. One that is down counts, since it may come back.
    staying: usize,
    /// The number of replicas on the emptiest store that can take another one. It spares most shards a look at every
    /// store.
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

    /// How many replicas a shard of the group is to have that has `held` now ([`replicas_for`]).
    pub(super) fn wanted(&self, view: &ClusterView, shard: ShardId, held: usize) -> usize {
        replicas_for(view.full(shard), self.staying, held)
    }
}

/// How much each store has. Replicas that are being moved count where they go.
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
                load.comes(member.store);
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

    pub(super) fn comes(&mut self, store: StoreId) {
        *self.replicas.entry(store).or_default() += 1;
    }

    pub(super) fn goes(&mut self, store: StoreId) {
        let count = self.replicas.entry(store).or_default();
        *count = count.saturating_sub(1);
    }

    /// The leadership of the shard goes to another store.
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
    /// Whether half of the stores or more are silent or unfit, and some for so long that they would be replaced.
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

    /// Stores that are down keep their replicas for now.
    pub(super) fn replace_nobody(&mut self) {
        for store in self.stores.values_mut() {
            if store.condition == Condition::Down {
                store.condition = Condition::Away;
            }
        }
    }

    /// What may be done with a store. An unknown one counts as down.
    pub(super) fn condition(&self, store: StoreId) -> Condition {
        self.stores
            .get(&store)
            .map_or(Condition::Down, |store| store.condition)
    }

    /// Whether a store's replicas are there, even if it is to lose them.
    pub(super) fn is_alive(&self, store: StoreId) -> bool {
        self.stores
            .get(&store)
            .is_some_and(|store| !store.is_silent && store.condition != Condition::Down)
    }

    /// How many of the stores are in the same zone as this one.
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
