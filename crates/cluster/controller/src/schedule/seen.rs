//! Builds the input of the controller's schedulers, a `ClusterView`. It combines the *config*, which says where shards
//! should be, with the heartbeats, which say where they are and which stores are up.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{Config, MemberRole, ShardHeartbeat, StoreState};
use quorate_storage::StoreId;
use quorate_store::rsm::Policy;

use super::borders::BorderPlan;
use super::figures::{RoundTrips, ShardFigures, StoreFigures};
use super::view::{ClusterView, Condition, MemberView, ShardView, StoreView};
use crate::liveness::Liveness;
use crate::shard_map::ShardMap;

/// The replicated state of a store that has not been removed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreInfo {
    /// Whether the store is draining.
    pub is_draining: bool,
    /// The store's failure domain. If empty, the store is a zone of its own.
    pub zone: Bytes,
    /// Whether the store may hold the controller's shard.
    pub controls: bool,
}

/// The replicated state and the settings that the schedulers need.
#[derive(Clone, Debug)]
pub struct Cluster<'a> {
    /// Which store group is to hold which shard.
    pub config: &'a Config,
    /// Replicas that a shard is to have.
    pub replicas: usize,
    /// All stores that were not removed.
    pub stores: BTreeMap<StoreId, StoreInfo>,
    /// The settings of the schedulers; `None` if they are off.
    pub schedule: Option<Policy>,
    /// The size above which leaders split their shards.
    pub split_bytes: u64,
    /// The number of shards with which the cluster began.
    pub first_shards: u16,
    /// The borders that the scheduler has removed because commands cross them.
    pub removed_borders: &'a BTreeSet<u16>,
}

/// All inputs of [`seen`] other than the shards' reports. Compared to skip runs that would find nothing new.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SchedulerInputs {
    config: u64,
    stores: BTreeMap<StoreId, StoreView>,
    states: Vec<StoreState>,
}

impl SchedulerInputs {
    pub(crate) fn of(now_us: u64, cluster: &Cluster<'_>, liveness: &Liveness) -> Self {
        Self {
            config: cluster.config.num,
            stores: store_views(now_us, cluster, liveness),
            states: cluster
                .stores
                .keys()
                .map(|store| liveness.state(now_us, *store))
                .collect(),
        }
    }
}

fn store_views(now_us: u64, cluster: &Cluster<'_>, liveness: &Liveness) -> BTreeMap<StoreId, StoreView> {
    let replace_after_us = cluster.schedule.unwrap_or_default().replace_after_us;
    let condition = |store: StoreId, info: &StoreInfo| {
        let with_space = liveness.last(store).filter(|last| !last.is_full);
        match liveness.state(now_us, store) {
            _ if liveness.silent_us(now_us, store) >= replace_after_us => Condition::Down,
            _ if info.is_draining => Condition::Draining,
            StoreState::Up if with_space.is_some_and(|last| last.is_slow) => Condition::Slow,
            StoreState::Up if with_space.is_some() => Condition::Up,
            StoreState::Up | StoreState::Unheard | StoreState::Down => Condition::Away,
        }
    };
    let view = |(store, info): (&StoreId, &StoreInfo)| {
        let view = StoreView {
            condition: condition(*store, info),
            is_silent: liveness.state(now_us, *store) == StoreState::Down,
            zone: info.zone.clone(),
            controls: info.controls,
            figures: StoreFigures::default(),
        };
        (*store, view)
    };
    cluster.stores.iter().map(view).collect()
}

/// Combines the replicated state with the heartbeats into the schedulers' view, as yet without figures.
#[must_use]
pub fn seen(now_us: u64, cluster: &Cluster<'_>, map: &ShardMap, liveness: &Liveness) -> ClusterView {
    let is_up = |store: StoreId| liveness.state(now_us, store) == StoreState::Up;
    let shards = map.all().filter_map(|known| {
        let last = &known.last;
        let mut view = shard_view(last)?;
        view.is_resting = !is_up(view.leader) || view.is_merging;
        Some((last.shard, view))
    });
    ClusterView {
        config: cluster.config.clone(),
        replicas: cluster.replicas,
        stores: store_views(now_us, cluster, liveness),
        shards: shards.collect::<BTreeMap<_, _>>(),
        is_automatic: cluster.schedule.is_some(),
        policy: cluster.schedule.unwrap_or_default(),
        split_bytes: cluster.split_bytes,
        has_load: false,
        is_busy: false,
        round_trips_us: RoundTrips::new(),
        merge_requests: BTreeSet::new(),
        first_shards: cluster.first_shards,
        borders: BorderPlan {
            removed: cluster.removed_borders.clone(),
            ..BorderPlan::default()
        },
    }
}

fn shard_view(last: &ShardHeartbeat) -> Option<ShardView> {
    let stays = last
        .members
        .iter()
        .filter(|member| member.role != MemberRole::Outgoing);
    let member = |member: &quorate_proto::ShardMember| MemberView {
        store: member.store,
        is_pending: member.is_pending,
        is_joining: matches!(member.role, MemberRole::Learner | MemberRole::Incoming),
    };
    let leaving = last
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Outgoing);
    Some(ShardView {
        span: last.span.clone(),
        leaving: leaving.map(|member| member.store).collect(),
        successor: None,
        is_merging: last.usage.as_ref().is_some_and(|usage| usage.is_merging),
        figures: ShardFigures::default(),
        epoch: last.epoch,
        leader: last.leader_store()?,
        members: stays.map(member).collect(),
        is_changing: last.members.iter().any(|member| member.role != MemberRole::Voter),
        is_resting: false,
        avoid: BTreeSet::new(),
    })
}

/// Whether this leader knows enough to schedule: the shard of every slot, and the controller's own. After
/// [`WARM_UP_US`] it schedules anyway. By then all live stores have sent heartbeats, and one shard without a majority
/// must not block the repair of the others.
#[must_use]
pub(crate) fn is_warm(leading_us: u64, map: &ShardMap) -> bool {
    leading_us >= WARM_UP_US || map.is_complete()
}

/// Microseconds after which a leader plans even if it does not know all shards.
const WARM_UP_US: u64 = 3 * crate::liveness::DOWN_AFTER_US;
