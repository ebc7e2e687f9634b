//! The input of the controller's schedulers: a snapshot of the cluster's stores and shards. The schedulers plan
//! *operators*: moves, leader transfers, splits and merges. A *border* is where two shards meet, and a *group* is a set
//! of stores that shards are assigned to.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Config, Epoch, GroupId};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{CONTROLLER, Policy};

use super::borders::BorderPlan;
use super::figures::{RoundTrips, ShardFigures, StoreFigures};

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
    /// The store is silent or full. It gets no new replicas.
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
    /// Its workers and free space.
    pub figures: StoreFigures,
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
    /// The shard's slots or keys.
    pub span: Span,
    /// The shard's epoch at the time of the report.
    pub epoch: Epoch,
    /// The store that leads it.
    pub leader: StoreId,
    /// Its members, without those that are leaving.
    pub members: Vec<MemberView>,
    /// The stores whose replicas are leaving.
    pub leaving: Vec<StoreId>,
    /// The store that is expected to lead once the change in progress is done, if that is another one.
    pub successor: Option<StoreId>,
    /// Whether a membership change is in progress.
    pub is_changing: bool,
    /// Whether the shard takes part in a merge.
    pub is_merging: bool,
    /// Its size and work.
    pub figures: ShardFigures,
    /// Whether the shard is left alone for now, because its last operator failed, it is being merged, or its leader is
    /// silent and would not get an order.
    pub is_resting: bool,
    /// The targets of the shard's failed operators. They are chosen again only if there is no alternative.
    pub avoid: BTreeSet<StoreId>,
}

impl ShardView {
    /// The stores of its members.
    pub(super) fn stores(&self) -> impl Iterator<Item = StoreId> {
        self.members.iter().map(|member| member.store)
    }

    /// Whether it is led where its commands arrive. The balancers then leave the leader alone.
    pub(super) fn is_led_at_clients(&self) -> bool {
        self.figures.clients_at == Some(self.leader)
    }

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
    /// Whether the schedulers are on. Otherwise only `merge_requests` are carried out.
    pub is_automatic: bool,
    /// The settings of the schedulers.
    pub policy: Policy,
    /// The size above which leaders split their shards. With 0, borders change only by hand.
    pub split_bytes: u64,
    /// Whether the cluster has load, however briefly.
    pub has_load: bool,
    /// Whether the cluster has had load for long enough to split and move shards for it.
    pub is_busy: bool,
    /// The distances between stores.
    pub round_trips_us: RoundTrips,
    /// The borders that administrators want to have removed.
    pub merge_requests: BTreeSet<Address>,
    /// The number of shards with which the cluster began.
    pub first_shards: u16,
    /// What is to be done about the borders that commands cross.
    pub borders: BorderPlan,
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
    pub(super) fn replicas_wanted(&self, shard: ShardId) -> usize {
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

    /// The shards that have hash slots.
    pub(super) fn slot_shards(&self) -> impl Iterator<Item = (ShardId, &ShardView)> {
        let shards = self.shards.iter().map(|(shard, of)| (*shard, of));
        shards.filter(|(_, of)| of.span.has_hash_slots())
    }

    /// The group that is to hold a shard.
    pub(super) fn group_id(&self, shard: ShardId) -> Option<GroupId> {
        self.config.shards.get(&shard)?.group
    }

    /// Whether the config has the shard with its present span. It learns of splits and merges a little later.
    pub(super) fn is_recorded(&self, shard: ShardId, shard_view: &ShardView) -> bool {
        self.config
            .shards
            .get(&shard)
            .is_some_and(|place| place.span == shard_view.span)
    }

    /// Whether all of a shard's replicas are current, and on stores that are up.
    pub(super) fn is_healthy(&self, shard: &ShardView) -> bool {
        let mut members = shard.members.iter();
        members.all(|member| !member.is_pending && self.condition(member.store) == Condition::Up)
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
