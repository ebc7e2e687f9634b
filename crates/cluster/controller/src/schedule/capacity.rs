//! A cost model by which the controller's schedulers decide whether to spread a load over the cluster or to concentrate it
//! (docs/adr/0061).
//!
//! A command is cheapest if one shard has all its keys, and the store (node) of its client leads that shard. Spreading adds
//! forwarding and cross-shard commits, but lets more cores share the work. [`Capacity::verdict`] decides between the two,
//! both for where leaders go and for how many shards there are.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

use super::averages::Average;
use super::traffic::TrafficLog;
use super::view::{ClusterView, Condition};

/// Microseconds for which forwarding a request occupies the client's store, on the scale of the shards' reported work.
const FORWARD_US: f64 = 15.0;
/// A load is concentrated if that would keep its workers busy for less than this fraction of the time.
const RELAXED: f64 = 0.6;
/// Workers that are busier than this limit the throughput.
const SATURATED: f64 = 0.85;
/// A load is spread only if that multiplies the throughput by this factor. The gap to 1 is the hysteresis.
const GAIN_MIN: f64 = 1.25;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum LoadAdvice {
    Concentrate,
    #[default]
    Keep,
    Spread,
}

/// The cluster's load and the processors for it. Work is in microseconds per second.
#[derive(Debug)]
pub(super) struct Capacity {
    /// The work of leading all shards.
    leaders_us: f64,
    /// The work of all replicas.
    total_us: f64,
    /// What each worker of the store with most clients still has to do if all leaders are elsewhere.
    gateway_us: f64,
    /// The cores that the stores use or could use.
    cores: f64,
    /// The cores that all stores use, and that the busiest uses. Infinite if a store does not report it.
    used_cores: (f64, f64),
}

impl Capacity {
    pub(super) fn of(view: &ClusterView, traffic: &TrafficLog) -> Self {
        let [requests, leader_only_us, replica_us] = traffic.rates.map(|rate| rate.get() as f64);
        let members = view.config.groups.values().flatten().copied();
        let stores = Vec::from_iter(members.filter(|store| view.condition(*store) == Condition::Up));
        let workers = |store: &StoreId| f64::from(view.stores[store].figures.workers.max(1));
        let all_replicas_us = replica_us * view.replicas.min(stores.len()) as f64;

        // A script costs its leader far more than the report says, so forwarding it always relieves the store.
        let (mut weights, mut all) = (BTreeMap::<StoreId, u64>::new(), 1);
        for sample in &traffic.samples {
            all += sample.weight();
            if !sample.command.follows_leader && !sample.command.is_script {
                *weights.entry(sample.store).or_default() += sample.weight();
            }
        }
        let gateway_us = |store: &StoreId| {
            let share = weights.get(store).copied().unwrap_or(0) as f64 / all as f64;
            (share * requests * FORWARD_US + all_replicas_us / stores.len() as f64) / workers(store)
        };
        let used = |store| {
            let known = traffic.processors.get(store);
            known.map_or(f64::INFINITY, |of| in_cores(of.used_us))
        };

        // Each machine's workers, and the cores that its stores use or that are idle.
        let mut machines = BTreeMap::<Option<u64>, (f64, f64)>::new();
        for store in &stores {
            let known = traffic.processors.get(store);
            let idle = known.map_or(0.0, |of| in_cores(of.idle_us));
            let machine = machines.entry(known.map(|of| of.machine)).or_insert((0.0, idle));
            *machine = (machine.0 + workers(store), machine.1 + used(store));
        }
        // Each shard runs its scripts on a thread of its own, beside the workers.
        let threads = 1.0 + 2.0 * traffic.share(|sample| sample.command.is_script);
        let usable = machines
            .values()
            .map(|(workers, cores)| (workers * threads).min(*cores));
        Self {
            leaders_us: leader_only_us + replica_us,
            total_us: leader_only_us + all_replicas_us,
            gateway_us: stores.iter().map(gateway_us).fold(0.0, f64::max),
            cores: usable.sum::<f64>().max(1.0),
            used_cores: (
                stores.iter().map(used).sum(),
                stores.iter().map(used).fold(0.0, f64::max),
            ),
        }
    }

    /// Whether so many workers should lead this share of the load, if spreading it multiplies its work by `overhead`.
    pub(super) fn verdict(&self, workers: f64, share: f64, overhead: f64) -> LoadAdvice {
        // The work of the busiest core, which limits the throughput.
        let even_us = self.total_us / self.cores;
        let concentrated_us = even_us.max(share * self.leaders_us / workers);
        let spread_us = even_us.max(self.gateway_us) * overhead;
        let (used, busiest) = self.used_cores;
        if concentrated_us < spread_us || share * used < RELAXED * workers {
            LoadAdvice::Concentrate
        } else if concentrated_us > GAIN_MIN * spread_us && busiest > SATURATED * workers {
            LoadAdvice::Spread
        } else {
            LoadAdvice::Keep
        }
    }
}

fn in_cores(time_us: Average) -> f64 {
    time_us.get() as f64 / 1e6
}
