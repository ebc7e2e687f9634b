//! Measures the throughput of a simulated cluster with default settings, whose workers pay [prices](crate::Item) for their
//! work. It shows how throughput grows with the number of nodes, for clusters that no single machine could run.
//!
//! A measurement has three phases. Simulating a saturated cluster takes far longer than real time, so only the last two
//! saturate it, and they last a fraction of a virtual second (docs/adr/0047).
//!
//! 1. Under a light load the schedulers split and move shards, until nothing has changed for a while.
//! 2. Every client begins its next operation as soon as the last has ended (a closed loop), and the queues fill.
//! 3. The same goes on, and operations are counted.
//!
//! | file | subject |
//! | --- | --- |
//! | `loads` | the operations |
//! | `clients` | the clients that run them |
//! | `link` | what an operation sees of its client's connection |

mod clients;
mod link;
mod loads;

use quorate_proto::CLUSTER_VERSION_MAX;
use quorate_raft::Role;
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_store::StoreOptions;

use crate::panics;
use crate::prices::{Item, Prices, real_prices};
use crate::run::ASSERTION;
use crate::script::{SECOND, Setup};
use crate::violation::Violation;
use crate::world::World;
use clients::Clients;
pub use loads::BenchmarkLoad;

/// The one-way delay between two machines, as within a data center.
const LINK_US: u64 = 100;
/// The range of the time that a sync of the log takes, as on an SSD.
const SYNC_US: (u64, u64) = (400, 600);
/// The time until another thread has begun a job and reported its end. The worker is charged for the work itself.
const HAND_OVER_US: u64 = 20;

/// The cluster has settled when no shard has changed its range, members or leader for this many seconds.
const REST_S: u64 = 15;
/// The light load comes in this many bursts per second, since batches are cheaper to simulate than single operations.
const BURSTS_PER_SECOND: u64 = 4;

/// Operations per client before counting begins, and that are counted.
const WARM_UP_OPERATIONS: u64 = 3;
const COUNTED_OPERATIONS: u64 = 10;
/// Operations end in batches, so with few clients more of them are counted.
const COUNTED_MIN: u64 = 5_000;
/// Ends the warm-up and the counting in a cluster that is stuck.
const PHASE_US_MAX: u64 = 20 * SECOND;

/// The parameters of a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Benchmark {
    /// What the clients do.
    pub load: BenchmarkLoad,
    /// The number of nodes.
    pub nodes: u64,
    /// The workers of each node. Each has one core.
    pub workers: usize,
    /// The clients of each node.
    pub clients: u64,
    /// The cluster version. An older one needs several nodes, and lacks the features that came later.
    pub version: u16,
    /// The most virtual seconds that the cluster gets to settle.
    pub settle_s_max: u64,
    /// What work costs.
    pub prices: Prices,
    /// Decides the keys, and the timing of the cluster.
    pub seed: u64,
}

/// The result of a [`Benchmark`].
#[derive(Clone, PartialEq, Debug)]
pub struct Throughput {
    /// Operations that succeeded per virtual second.
    pub per_second: f64,
    /// Operations that failed while those were counted.
    pub failed: u64,
    /// The busiest node's share of the processor time of all nodes.
    pub busiest_share: f64,
    /// The share of the time in which its workers were busy. If that is well below 1, waiting limits the throughput.
    pub busiest_utilization: f64,
    /// The microseconds that it spent on each item, per operation of the whole cluster.
    pub busiest_us: Vec<(Item, f64)>,
    /// The number of shards with keys.
    pub shards: usize,
    /// The number of coordinators of cross-shard transactions.
    pub coordinators: usize,
    /// Virtual seconds of light load until the last change of a shard. `None` if the cluster was not seen to settle.
    pub settled_s: Option<u64>,
}

/// A shard as its leader has it.
#[derive(PartialEq)]
struct Led {
    node: usize,
    shard: ShardId,
    conf_ver: u64,
    span: Span,
}

impl Benchmark {
    /// A benchmark of the newest version at [real prices](real_prices), with one worker and 64 clients per node.
    #[must_use]
    pub fn new(load: BenchmarkLoad, nodes: u64) -> Self {
        Self {
            load,
            nodes,
            workers: 1,
            clients: 64,
            version: CLUSTER_VERSION_MAX,
            settle_s_max: 120,
            prices: real_prices,
            seed: 1,
        }
    }

    /// Runs it. Equal parameters give equal results.
    ///
    /// # Errors
    ///
    /// If a node stops or panics, or no operation succeeds. The oracles do not run, since they would take most of the time.
    pub fn run(&self) -> Result<Throughput, Violation> {
        panics::caught(|| self.all_phases()).unwrap_or_else(|said| Violation::err(ASSERTION, said))
    }

    fn all_phases(&self) -> Result<Throughput, Violation> {
        let mut world = self.start()?;
        let count = self.nodes * self.clients;
        let mut clients = Clients::connect(&mut world, self.load, count, 2 * LINK_US, self.seed)?;
        let settled_s = self.settle(&mut world, &mut clients)?;
        clients.saturate(&mut world, WARM_UP_OPERATIONS * count, PHASE_US_MAX)?;

        let began_us = world.now_us();
        take_spent_us(&mut world);
        let counted = (COUNTED_OPERATIONS * count).max(COUNTED_MIN);
        let ended = clients.saturate(&mut world, counted, PHASE_US_MAX)?;
        let (done, took_us) = (ended.done as f64, (world.now_us() - began_us) as f64);

        let spent_us = take_spent_us(&mut world);
        let total = |items: &[f64; Item::ALL.len()]| items.iter().sum::<f64>();
        let busiest = spent_us.iter().max_by(|a, b| total(a).total_cmp(&total(b)));
        let busiest = busiest.copied().unwrap_or_default();
        let led = led_shards(&world);
        let is_coordinator = |span: &Span| span.as_unsplittable().is_some() && span.database().is_none();
        let coordinators = led.iter().filter(|led| is_coordinator(&led.span)).count();
        Ok(Throughput {
            per_second: done * SECOND as f64 / took_us,
            failed: ended.failed,
            busiest_share: total(&busiest) / spent_us.iter().map(total).sum::<f64>(),
            busiest_utilization: total(&busiest) / took_us / self.workers as f64,
            busiest_us: Item::ALL.into_iter().zip(busiest.map(|us| us / done)).collect(),
            shards: led.iter().filter(|led| !led.span.is_empty()).count() - coordinators,
            coordinators,
            settled_s,
        })
    }

    /// Starts a cluster with the server's default settings, and waits until it has switched to its version.
    /// Only the load on databases needs a setting, `move_busy_databases`.
    fn start(&self) -> Result<World, Violation> {
        let mut setup = Setup::new(self.nodes).seed(self.seed).shards(8).replicas(3);
        let plan = &mut setup.plan;
        plan.store = StoreOptions::default();
        if let Some(policy) = &mut plan.store.schedule {
            policy.dedicate_shards = self.load == BenchmarkLoad::Databases;
        }
        plan.workers = vec![self.workers];
        // Simulated disks are in memory, where segments of the usual size would take gigabytes.
        plan.log.segment_bytes = 1 << 20;
        (plan.net.delay_us_min, plan.net.delay_us_max) = (LINK_US, LINK_US);
        (plan.disk.sync_us_min, plan.disk.sync_us_max) = SYNC_US;
        (plan.round_us, plan.job_us) = (Some(HAND_OVER_US), Some(HAND_OVER_US));
        (plan.prices, plan.has_oracles) = (Some(self.prices), false);
        let mut world = setup.start();
        world.set_release(self.version);
        world.wait_until("the cluster switches its version", 60 * SECOND, |world| {
            let mut nodes = world.cluster.nodes.iter();
            nodes.all(|node| node.cluster_version() == Some(self.version))
        })?;
        Ok(world)
    }

    /// Runs the light load until the shards are at rest. Returns the second of their last change.
    fn settle(&self, world: &mut World, clients: &mut Clients) -> Result<Option<u64>, Violation> {
        let burst = self.load.light_per_second(self.nodes * self.workers as u64) / BURSTS_PER_SECOND;
        let (mut shards, mut changed_s) = (led_shards(world), 0);
        for second in 1..=self.settle_s_max {
            for _ in 0..BURSTS_PER_SECOND {
                clients.burst(world, burst, SECOND / BURSTS_PER_SECOND)?;
            }
            let now = led_shards(world);
            if now != shards {
                (shards, changed_s) = (now, second);
            } else if second - changed_s >= REST_S {
                return Ok(Some(changed_s));
            }
        }
        Ok(None)
    }
}

fn led_shards(world: &World) -> Vec<Led> {
    let mut led = Vec::new();
    for (at, node) in world.cluster.nodes.iter().enumerate() {
        let times = node.clock.times(world.now_us());
        let replicas = node.process.iter().flat_map(|process| process.status(times));
        let leaders = replicas.filter(|replica| replica.role == Role::Leader);
        led.extend(leaders.map(|leader| Led {
            node: at,
            shard: leader.shard,
            conf_ver: leader.conf_ver,
            span: leader.span,
        }));
    }
    led
}

/// The microseconds that each node has spent on each item since the last call.
fn take_spent_us(world: &mut World) -> Vec<[f64; Item::ALL.len()]> {
    let mut nodes = Vec::new();
    for node in &mut world.cluster.nodes {
        let mut spent_us = [0.0; Item::ALL.len()];
        let workers = node.process.iter_mut().flat_map(|process| &mut process.workers);
        for meter in workers.filter_map(|worker| worker.meter.as_mut()) {
            for (sum, ns) in spent_us.iter_mut().zip(std::mem::take(&mut meter.spent_ns)) {
                *sum += ns / 1000.0;
            }
        }
        nodes.push(spent_us);
    }
    nodes
}
