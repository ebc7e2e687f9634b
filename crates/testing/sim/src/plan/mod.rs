//! The parameters of a run: cluster, settings, network, disks, faults and workloads, all derived from the seed and the
//! profile.
//!
//! Most seeds use a random subset of the faults that the profile allows (swarm testing), so that one kind of fault
//! cannot mask the bugs that another would find.

mod bulk;
mod crowd;
mod damage;
mod derive;
mod fault;
mod limits;
mod options;
mod profile;
mod schedule;
mod upgrade;
mod workloads;

use bytes::Bytes;
use quorate_proto::limits::SizeLimits;
use quorate_proto::{Labels, ZONE};
use quorate_resp::ClientLimits;
use quorate_storage::log::LogOptions;
use quorate_store::plugin::{Models, WorkerModels};
use quorate_store::{LeaseTiming, StoreOptions};
use quorate_transport::QueueLimits;

use crate::prices::Prices;

pub use bulk::BulkPlan;
pub(crate) use crowd::ROW_BYTES;
pub use fault::Fault;
pub use options::{Options, Size};
pub use profile::Profile;
pub(crate) use schedule::{Schedule, Strike};

/// The distribution of ordinary message delays.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delays {
    /// Uniform between the minimum and the maximum.
    Uniform,
    /// Log-uniform, so most delays are near the minimum.
    Skewed,
    /// Either the minimum or the maximum.
    Bimodal,
}

/// Network behaviour.
#[derive(Clone, Debug)]
pub struct NetPlan {
    /// Fastest delivery, in microseconds.
    pub delay_us_min: u64,
    /// Slowest usual delivery.
    pub delay_us_max: u64,
    /// The distribution between the two.
    pub delays: Delays,
    /// Parts per million of messages that take up to `tail_us`.
    pub tail_ppm: u64,
    /// The longest delay.
    pub tail_us: u64,
    /// Parts per million of messages that are lost.
    pub drop_ppm: u64,
    /// Parts per million of consensus messages that arrive twice.
    pub duplicate_ppm: u64,
    /// Whether Raft messages are reordered.
    pub reorder: bool,
    /// Whether two out of three responses are late by 200 ms plus up to two seconds, which reorders them.
    pub late_answers: bool,
    /// On a blocked link, one in this many messages is late instead of lost, as with TCP retransmission.
    pub held_one_in: u64,
    /// Messages go through their wire encoding.
    pub wire: bool,
    /// The bandwidth of each direction of each link, per virtual millisecond. Zero for unlimited.
    pub bytes_per_ms: u64,
    /// The thresholds of the transport's queues, in which messages wait for that bandwidth.
    pub queues: QueueLimits,
}

impl NetPlan {
    /// Limits the bandwidth of all links. The transport's thresholds shrink with it, so that a piece takes about a
    /// millisecond, as it does on a real link of 1 Gbit/s.
    pub fn limit_bandwidth(&mut self, bytes_per_ms: u64) {
        let usual = QueueLimits::default();
        let piece_bytes = (bytes_per_ms as usize).clamp(128, usual.piece_bytes);
        let shrunk = |bytes: usize| bytes / usual.piece_bytes * piece_bytes;
        self.bytes_per_ms = bytes_per_ms;
        self.queues = QueueLimits {
            // Keys and headers do not shrink, and a request with a small value should still be short.
            short_bytes: (piece_bytes / 8).clamp(48, usual.short_bytes),
            piece_bytes,
            backlog_bytes: shrunk(usual.backlog_bytes),
        };
    }
}

/// The network between the clients of scripted tests and the nodes.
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
    /// Whether two out of three answers are late by 200 ms plus up to two seconds.
    pub late_answers: bool,
}

/// Disk behaviour.
#[derive(Clone, Debug)]
pub struct DiskPlan {
    /// Fastest log sync, in microseconds.
    pub sync_us_min: u64,
    /// Slowest usual log sync.
    pub sync_us_max: u64,
    /// The longest ordinary time to make the engine durable.
    pub durable_us_max: u64,
    /// Log batches of at least this size are written in steps, and smaller ones may pass them. `None`: as in the server.
    pub large_batch_bytes: Option<u64>,
}

/// The key-value workload.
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
    /// Parts per million of the client library's attempts whose connection breaks while the node still executes them.
    pub break_ppm: u64,
    /// The number of requests that a client sends in quick succession around a fault.
    pub burst: u64,
    /// The longest time between two id allocations from the controller, in microseconds. `None` for no allocations.
    pub take_ids_us_max: Option<u64>,
    /// The longest time between two changes of the users, in microseconds. `None` for a cluster without users.
    pub change_users_us_max: Option<u64>,
}

/// The workload with scripts, blocking commands, streams and pub/sub.
#[derive(Clone, Copy, Debug)]
pub struct QueuePlan {
    /// The number of clients that write and read.
    pub producers: u64,
    /// The number of clients that block.
    pub workers: u64,
    /// Virtual time between two of a client's pipelines, at most, in microseconds.
    pub think_us_max: u64,
}

/// The workload on ordered (TiKV) keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct OrderedPlan {
    /// The number of clients that run transactions.
    pub clients: u64,
    /// The number of clients that write etcd's keys. If there are any, further ones watch, compact and hold leases.
    pub etcd_clients: u64,
    /// Whether all clocks keep within the drift bound, so that a lease lasts for its TTL.
    pub has_sound_clocks: bool,
    /// Virtual time between two of a client's transactions, at most, in microseconds.
    pub think_us_max: u64,
    /// The time to live of their locks.
    pub lock_ttl_ms: u64,
    /// One in this many writes of a transaction is delayed, duplicated much later, or followed by the client's crash.
    pub mishap_one_in: u64,
}

/// The workload with cross-shard transactions over RESP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionPlan {
    /// The number of writing clients. If there are any, further clients read and take backups.
    pub writers: u64,
    /// Virtual time between two of a client's pipelines, at most, in microseconds.
    pub think_us_max: u64,
    /// The settings of their sessions.
    pub limits: ClientLimits,
}

/// A kind of command that is costly for the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heavy {
    /// `COPY` of a large set: a short entry that takes long to apply, at every replica.
    Copies,
    /// `SET` of a long value, which waits for the links.
    Values,
    /// A script that computes, at the leader only.
    Scripts,
    /// A read of a large set, which waits for the threads of reads.
    Reads,
    /// `SUNIONSTORE` into another slot, which may need the coordinator.
    Unions,
}

impl Heavy {
    /// All kinds.
    pub const ALL: [Self; 5] = [
        Self::Copies,
        Self::Values,
        Self::Scripts,
        Self::Reads,
        Self::Unions,
    ];
}

/// The clients that overload the cluster.
#[derive(Clone, Debug)]
pub struct CrowdPlan {
    /// What each connection sends.
    pub connections: Vec<Heavy>,
    /// The costly commands in each connection's pipeline.
    pub depth: u64,
    /// The size of each such command's work, in rows.
    pub rows: u64,
    /// The clients' `request_timeout_ms`.
    pub timeout_ms: u32,
}

/// The founders of the cluster begin with an older release, and are upgraded one after the other. Machines that join have
/// the newest release.
#[derive(Clone, Debug)]
pub struct UpgradePlan {
    /// The cluster version of the older release.
    pub from: u16,
    /// For each founder, the virtual time at which it is upgraded.
    pub at_us: Vec<u64>,
    /// The nodes with the setting `hold_upgrades`.
    pub holders: Vec<usize>,
    /// The nodes that go back to the older release during a held upgrade, with the times at which they do so and at which
    /// they are upgraded again.
    pub rollbacks: Vec<(usize, std::ops::Range<u64>)>,
    /// From when on an operator tries to finish a held upgrade. It is after all rollbacks.
    pub finish_us: Option<u64>,
    /// Whether keys are stored as by the first releases until their leader is upgraded, and converts them.
    pub has_old_data: bool,
}

/// All parameters of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The models of the ordered key spaces, and their services.
    pub models: (Models, WorkerModels),
    /// Stores of the cluster.
    pub nodes: u64,
    /// The number of founding stores. The others join one by one.
    pub first: u64,
    /// The number of spare machines, which may join as stores.
    pub spares: u64,
    /// The zone of each machine, or empty. No profile draws any; scenarios set them.
    pub zones: Vec<&'static str>,
    /// Data shards.
    pub shards: u16,
    /// Whether they begin merged into one. Only scripted tests set it.
    pub is_merged: bool,
    /// Replicas of each data shard, if there are as many stores.
    pub replicas: u8,
    /// The numbers of workers. If there are several, nodes differ, and each start of a node takes the next.
    pub workers: Vec<usize>,
    /// The settings of every store. Each store gets its own seed.
    pub store: StoreOptions,
    /// A node whose lease timing differs from that in `store`.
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
    /// The key-value workload.
    pub load: LoadPlan,
    /// The workload with scripts, blocking commands and pub/sub, in some seeds.
    pub queues: Option<QueuePlan>,
    /// The workload on ordered keys, in some seeds.
    pub ordered: Option<OrderedPlan>,
    /// The cross-shard transaction workload. It flushes the database, so it replaces all other Redis workloads.
    pub transactions: Option<TransactionPlan>,
    /// Shrunk size limits, with the workload that runs into them. It replaces the other workloads.
    pub shrunk_limits: Option<&'static SizeLimits>,
    /// The clients that overload the cluster, in the profile `overload`.
    pub crowd: Option<CrowdPlan>,
    /// A rolling upgrade, in some seeds.
    pub upgrade: Option<UpgradePlan>,
    /// A fixed duration for every round of scripts, in virtual microseconds. `None` for random durations.
    pub round_us: Option<u64>,
    /// A fixed duration for every background job, in virtual microseconds. `None` for random durations.
    pub job_us: Option<u64>,
    /// What a background job takes for each row, in virtual microseconds. Scripts then take time for their steps too, and
    /// both wait for their threads. `None`: the two durations above apply.
    pub row_us: Option<u64>,
    /// What workers pay for their work. `None`: it takes no time.
    pub prices: Option<Prices>,
    /// Whether the oracles check each step. They also keep the replicas' status, which faults and scripted tests need.
    pub has_oracles: bool,
    /// Whether the key-value clients have common idle periods, so that shards hibernate.
    pub has_idle_periods: bool,
    /// The length of the safety phase, in virtual microseconds.
    pub fault_us: u64,
    /// Average virtual microseconds between two faults.
    pub fault_gap_us: u64,
    /// The seed's fault kinds, each with its weight.
    pub faults: Vec<(Fault, u64)>,
    /// If set, only these kinds are injected.
    pub only_faults: Option<Vec<Fault>>,
    /// The sequence numbers of faults that are skipped.
    pub skip_faults: Vec<u64>,
    /// The longest time that a dead node stays away.
    pub down_us_max: u64,
    /// Parts per million of starts with a death inside the first log operations.
    pub die_at_start_ppm: u64,
    /// The minimum number of operations. A run with fewer proves nothing, and fails.
    pub operations_min: u64,
    /// The minimum number of faults. A run with fewer fails too.
    pub faults_min: u64,
}

impl Plan {
    /// The microseconds left of the current idle period, if any. The last 30 of every 100 ticks are idle.
    pub(crate) fn idle_left_us(&self, now_us: u64) -> Option<u64> {
        let period_us = 100 * self.store.tick_us;
        let left_us = period_us - now_us % period_us;
        (self.has_idle_periods && left_us <= 30 * self.store.tick_us).then_some(left_us)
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
            hold_upgrades: self.holds_upgrades(node),
            // Replicas must agree although their machines differ.
            budget_bytes: self.store.budget_bytes + self.store.budget_bytes / 8 * (node as u64 % 3),
            spill_from_bytes: self.store.spill_from_bytes >> (node % 3),
            ..self.store.clone()
        }
    }

    pub(crate) fn holds_upgrades(&self, node: usize) -> bool {
        self.upgrade
            .as_ref()
            .is_some_and(|upgrade| upgrade.holders.contains(&node))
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

    /// Whether a database may get a dedicated shard, from an operator or from the schedulers.
    pub(crate) fn may_move_databases(&self) -> bool {
        self.uses(Fault::MoveDatabase) || self.store.schedule.is_some_and(|policy| policy.dedicate_shards)
    }

    /// Whether lease reads may be stale, because clocks may exceed the drift bound or freeze unnoticed. All other
    /// guarantees must still hold.
    #[must_use]
    pub fn lease_reads_may_be_stale(&self) -> bool {
        self.store.leases && (self.uses(Fault::BadClock) || self.uses(Fault::PausedMachine))
    }
}
