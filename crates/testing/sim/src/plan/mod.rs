//! What a seed stands for: cluster, settings, network, disks, faults and load, all derived from seed and
//! profile. Most seeds use a random subset of what the profile allows, so that one kind of fault cannot hide
//! what another would find.

mod bulk;
mod damage;
mod derive;
mod fault;
mod options;
mod profile;
mod schedule;
mod upgrade;
mod workloads;

use bytes::Bytes;
use quorate_proto::{Labels, ZONE};
use quorate_resp::client::ClientLimits;
use quorate_storage::log::LogOptions;
use quorate_store::{LeaseTiming, StoreOptions};

pub use bulk::BulkPlan;
pub use fault::Fault;
pub use options::{Options, Size};
pub use profile::Profile;
pub(crate) use schedule::{Schedule, Strike};

/// How long messages usually take, between the fastest and the slowest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delays {
    /// Every delay is as likely as the next.
    Uniform,
    /// Most are near the fastest; every order of magnitude is as likely as the next.
    Skewed,
    /// Either end.
    Bimodal,
}

/// Network behaviour.
#[derive(Clone, Debug)]
pub struct NetPlan {
    /// Fastest delivery, in microseconds.
    pub delay_us_min: u64,
    /// Slowest usual delivery.
    pub delay_us_max: u64,
    /// How delays spread between the two.
    pub delays: Delays,
    /// Parts per million of messages that take up to `tail_us`.
    pub tail_ppm: u64,
    /// The longest delay.
    pub tail_us: u64,
    /// Parts per million of messages that are lost.
    pub drop_ppm: u64,
    /// Parts per million of consensus messages that arrive twice.
    pub duplicate_ppm: u64,
    /// Consensus messages overtake each other.
    pub reorder: bool,
    /// Two of three answers are 200 ms and up to two seconds late, so that they overtake each other.
    pub late_answers: bool,
    /// Of the messages on a blocked link one in so many is late instead of lost, as when the sender's kernel sends
    /// again what was not acknowledged.
    pub held_one_in: u64,
    /// Messages go through their wire encoding.
    pub wire: bool,
}

/// The links between the clients of scripts and the nodes.
#[derive(Clone, Debug, Default)]
pub struct ClientNetPlan {
    /// Fastest delivery, in microseconds.
    pub delay_us_min: u64,
    /// Slowest usual delivery.
    pub delay_us_max: u64,
    /// Parts per million of requests that are lost.
    pub drop_request_ppm: u64,
    /// Parts per million of answers that are lost.
    pub drop_answer_ppm: u64,
    /// Two of three answers are 200 ms and up to two seconds late.
    pub late_answers: bool,
}

/// Disk behaviour.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// Fastest log sync, in microseconds.
    pub sync_us_min: u64,
    /// Slowest usual log sync.
    pub sync_us_max: u64,
    /// Slowest usual "make durable" of the engine.
    pub durable_us_max: u64,
    /// Log batches of at least this size are written in steps, and smaller ones may pass them. `None`: as in the server.
    pub large_batch_bytes: Option<u64>,
}

/// Client behaviour.
#[derive(Clone, Debug)]
pub struct LoadPlan {
    /// Clients, each with one connection at a time.
    pub clients: u64,
    /// Virtual think time between two operations, at most, in microseconds.
    pub think_us_max: u64,
    /// Append keys per shard.
    pub keys: u64,
    /// Out of 100 operations, how many are reads.
    pub read_percent: u64,
    /// Out of 100 requests, how many allow a follower to answer.
    pub follower_percent: u64,
    /// Shortest deadline.
    pub timeout_ms_min: u32,
    /// Longest deadline.
    pub timeout_ms_max: u32,
    /// Parts per million of the attempts of Quorate's client whose connection breaks while the node goes on with them.
    pub break_ppm: u64,
    /// Requests that each client sends, one after the other and without thinking long, about when a fault strikes.
    pub burst: u64,
    /// Virtual time between two questions for ids, at most, in microseconds; none: no node asks.
    pub take_ids_us_max: Option<u64>,
    /// The same between two changes of the users; none: the cluster stays open.
    pub change_users_us_max: Option<u64>,
}

/// The clients with scripts, waits, streams and messages.
#[derive(Clone, Copy, Debug)]
pub struct QueuePlan {
    /// Those that write and read.
    pub producers: u64,
    /// Those that block.
    pub workers: u64,
    /// Virtual time between two of a client's pipelines, at most, in microseconds.
    pub think_us_max: u64,
}

/// The clients of ordered keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct OrderedPlan {
    /// Those that run transactions.
    pub clients: u64,
    /// Virtual time between two of a client's transactions, at most, in microseconds.
    pub think_us_max: u64,
    /// How long their locks live.
    pub lock_ttl_ms: u64,
    /// One in so many writes of a transaction is held up, repeated much later, or the last of its client.
    pub mishap_one_in: u64,
}

/// The clients that speak RESP, with transactions over shards.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionPlan {
    /// Those that write. If there are any, others read and take backups.
    pub writers: u64,
    /// Virtual time between two of a client's pipelines, at most, in microseconds.
    pub think_us_max: u64,
    /// The settings of their sessions.
    pub limits: ClientLimits,
}

/// The founders of the cluster begin with an older release, and are upgraded one after the other. Machines that join have
/// the newest release.
#[derive(Clone, Debug)]
pub struct UpgradePlan {
    /// The cluster version of the older release.
    pub from: u16,
    /// For each founder, the virtual time at which it is upgraded.
    pub at_us: Vec<u64>,
}

/// Everything that a seed decides before the start.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Stores of the cluster.
    pub nodes: u64,
    /// Of these, those that it begins with; the others join one after the other.
    pub first: u64,
    /// Machines that are no stores at first, and may ask to be.
    pub spares: u64,
    /// The zone of each machine, or empty. No profile draws any; scenarios set them.
    pub zones: Vec<&'static str>,
    /// Data shards.
    pub shards: u16,
    /// Replicas of each data shard, if there are as many stores.
    pub replicas: u8,
    /// The numbers of workers. If there are several, nodes differ, and each start of a node takes the next.
    pub workers: Vec<usize>,
    /// Settings of every store; each gets a seed of its own.
    pub store: StoreOptions,
    /// A node that was given another timing than that.
    pub odd_timing: Option<(usize, LeaseTiming)>,
    /// Settings of the Raft log.
    pub log: LogOptions,
    /// The network.
    pub net: NetPlan,
    /// The links of scripted clients.
    pub client_net: ClientNetPlan,
    /// The disks.
    pub disk: DiskPlan,
    /// Large values, and small disks.
    pub bulk: BulkPlan,
    /// The load.
    pub load: LoadPlan,
    /// More load, in some seeds.
    pub queues: Option<QueuePlan>,
    /// Load on ordered keys, in some seeds.
    pub ordered: Option<OrderedPlan>,
    /// Transactions over shards. They flush, so they take the place of all other load on Redis's keys.
    pub transactions: Option<TransactionPlan>,
    /// A rolling upgrade, in some seeds.
    pub upgrade: Option<UpgradePlan>,
    /// Virtual microseconds that every round of scripts takes; none: it is left to chance.
    pub round_us: Option<u64>,
    /// The same for jobs.
    pub job_us: Option<u64>,
    /// Whether the clients of `load` pause together now and then, so that shards fall asleep.
    pub has_lulls: bool,
    /// Virtual microseconds of the phase with faults.
    pub fault_us: u64,
    /// Average virtual microseconds between two faults.
    pub fault_gap_us: u64,
    /// The kinds of the seed, each with its weight.
    pub faults: Vec<(Fault, u64)>,
    /// Of those, only these strike.
    pub only_faults: Option<Vec<Fault>>,
    /// Numbers of faults that do not strike.
    pub skip_faults: Vec<u64>,
    /// The longest time that a dead node stays away.
    pub down_us_max: u64,
    /// Parts per million of starts with a death inside the first log operations.
    pub die_at_start_ppm: u64,
    /// Operations and faults below which a run proves nothing.
    pub operations_min: u64,
    /// See `operations_min`.
    pub faults_min: u64,
}

impl Plan {
    /// The virtual microseconds that are left of a lull, if there is one now: the last 30 ticks of each 100.
    pub(crate) fn lull_left_us(&self, now_us: u64) -> Option<u64> {
        let period_us = 100 * self.store.tick_us;
        let left_us = period_us - now_us % period_us;
        (self.has_lulls && left_us <= 30 * self.store.tick_us).then_some(left_us)
    }

    /// The settings of a node's store.
    pub(crate) fn store_of(&self, node: usize) -> StoreOptions {
        let LeaseTiming {
            tick_us,
            election_ticks,
            leases,
            clock_drift_max,
        } = self.timing_of(node);
        StoreOptions {
            tick_us,
            election_ticks,
            leases,
            clock_drift_max,
            ..self.store.clone()
        }
    }

    pub(crate) fn labels_of(&self, node: usize) -> Labels {
        let zone = self.zones.get(node);
        Labels::from_iter(zone.map(|zone| (Bytes::from_static(ZONE), Bytes::from(*zone))))
    }

    pub(crate) fn timing_of(&self, node: usize) -> LeaseTiming {
        match self.odd_timing {
            Some((odd, timing)) if odd == node => timing,
            _ => self.store.lease_timing(),
        }
    }

    /// Whether the cluster begins with fewer stores than it is to have.
    #[must_use]
    pub fn grows(&self) -> bool {
        self.first < self.nodes
    }

    /// Whether faults of this kind happen.
    #[must_use]
    pub fn uses(&self, fault: Fault) -> bool {
        fault::is_used(&self.faults, self.only_faults.as_ref(), fault)
    }

    /// Whether clocks may leave the stated bound or stand still unnoticed, so that reads by lease may be stale. All else
    /// must hold; without leases, that too.
    #[must_use]
    pub fn leases_may_lie(&self) -> bool {
        self.store.leases && (self.uses(Fault::BadClock) || self.uses(Fault::PausedMachine))
    }
}
