//! The controller's scheduler that moves a shard's leadership to the store at which most of its commands arrive, which
//! saves forwarding them (M10 in `docs/internals/rules.md`). `describe` finds that store from the samples of commands
//! in heartbeats, and `check` orders the transfer.
//!
//! Redis Cluster clients connect to whichever store leads. So their commands count in the total, but for no store.

use std::collections::BTreeMap;

use quorate_proto::{Reason, Task};
use quorate_storage::{ShardId, StoreId};

use super::capacity::{Capacity, LoadAdvice};
use super::load::Load;
use super::traffic::{Sample, TrafficLog};
use super::usage::IDLE_US;
use super::view::{ClusterView, ShardView};
use super::{Operator, balance_leaders, far_leaders};

/// A store becomes a shard's leader if this fraction of the commands arrives there, and stays so down to the lower one.
const SHARE_TO_MOVE: f64 = 0.7;
const SHARE_TO_STAY: f64 = 0.55;
/// A shard with fewer samples goes by those of the whole cluster, unless its own contradict them.
const SAMPLES_MIN: u64 = 32;
/// The work of a forwarded command, relative to one that arrives at its leader.
const FORWARDING_OVERHEAD: f64 = 1.2;

/// Where some commands have arrived.
#[derive(Default)]
struct Arrivals {
    samples: u64,
    commands: u64,
    by_store: BTreeMap<StoreId, u64>,
}

impl Arrivals {
    fn add(&mut self, sample: &Sample) {
        self.samples += 1;
        self.commands += sample.count;
        if !sample.command.follows_leader {
            *self.by_store.entry(sample.store).or_default() += sample.count;
        }
    }

    fn share(&self, store: StoreId) -> f64 {
        self.by_store.get(&store).copied().unwrap_or(0) as f64 / self.commands.max(1) as f64
    }

    /// The store that should lead in place of `leader`, or `leader` if it should stay.
    fn favored(&self, leader: StoreId) -> Option<StoreId> {
        // Three standard deviations of a sampled share.
        let chance = 1.5 / (self.samples as f64).sqrt();
        let needed = |store| {
            if store == leader {
                SHARE_TO_STAY
            } else {
                SHARE_TO_MOVE + chance
            }
        };
        let mut stores = self.by_store.keys().copied();
        stores.find(|store| self.share(*store) >= needed(*store))
    }
}

/// Sets each shard's [`clients_at`](super::ShardFigures::clients_at).
pub(super) fn describe(view: &mut ClusterView, traffic: &TrafficLog, capacity: &Capacity) {
    if !traffic.was_busy() {
        return;
    }
    let by_slot = BTreeMap::from_iter(
        view.slot_shards()
            .map(|(shard, of)| (of.span.first_slot(), shard)),
    );
    let dedicated = view
        .shards
        .iter()
        .filter_map(|(shard, of)| Some((of.span.database()?, *shard)));
    let dedicated = BTreeMap::from_iter(dedicated);
    let (mut all, mut by_shard) = (Arrivals::default(), BTreeMap::<ShardId, Arrivals>::new());
    for sample in &traffic.samples {
        all.add(sample);
        let of_slot = by_slot.range(..=sample.command.first_slot).next_back();
        if let Some(shard) = dedicated
            .get(&sample.command.database)
            .or(of_slot.map(|(_, shard)| shard))
        {
            by_shard.entry(*shard).or_default().add(sample);
        }
    }
    for (shard, of) in &mut view.shards {
        let favored = match by_shard.get(shard) {
            _ if of.span.is_empty() || of.span.key_space().is_some() => None,
            Some(own) if own.samples >= SAMPLES_MIN => own.favored(of.leader),
            Some(own) => all.favored(of.leader).filter(|store| own.share(*store) >= 0.5),
            // A shard without samples, such as a coordinator of cross-shard transactions, goes by those of the whole
            // cluster. It moves only if it has load.
            None => all
                .favored(of.leader)
                .filter(|store| *store == of.leader || of.figures.leader_us >= IDLE_US),
        };
        let can_bear_it = |store: &StoreId| {
            let workers = view.stores.get(store).map_or(1, |of| of.figures.workers.max(1));
            // The store leads only the load of its own clients.
            match capacity.verdict(f64::from(workers), all.share(*store), FORWARDING_OVERHEAD) {
                LoadAdvice::Concentrate => true,
                LoadAdvice::Keep => *store == of.leader,
                LoadAdvice::Spread => false,
            }
        };
        of.figures.clients_at = favored.filter(can_bear_it);
    }
}

pub(super) fn check(
    view: &ClusterView,
    _: &Load,
    shard: ShardId,
    shard_view: &ShardView,
) -> Option<Operator> {
    let to = shard_view.figures.clients_at?;
    let may_move =
        view.is_busy && !shard_view.figures.keeps_leader && !shard_view.figures.has_followed_clients;
    let can_lead = balance_leaders::targets(view, shard_view).any(|store| store == to)
        && far_leaders::is_near(view, &Vec::from_iter(shard_view.stores()), to);
    (may_move && can_lead).then(|| Operator::new(shard, shard_view, Task::Leader { to }, Reason::Clients))
}
