//! All settings of a node. See [`settings!`] for the syntax. The doc comments are help texts, and the test in `page.rs`
//! copies them into `docs/reference/configuration.md`.
//!
//! ```text
//! key      parsed as       used as   default   range
//! tick_ms: Milliseconds    as u32    = 50,     in 5..=1000;
//! ```
//!
//! This declares `--tick-ms`, `QUORATE_TICK_MS`, the key in the file, and `config.tick_ms`. A text after `=>` describes a
//! default or a bound for the help. Without `as`, `resolve.rs` interprets the value, and default and range are only texts.

use std::net::SocketAddr;
use std::path::PathBuf;

use quorate_model_redis::VALUE_BYTES_MAX;
use quorate_store::WORKERS_MAX;

use super::declare::settings;
use super::security::{Nodes, Secret};
use super::values::{
    ByteSize, HostPort, LabelList, LogFormat, LogSync, Members, PipelineOrder, Rate, RedisMode, Retention,
    RoleList, Switch,
};
use crate::memory;

// These type names appear in the help and the manual.
type Address = HostPort;
type Addresses = Nodes;
type Choice<T> = T;
type Count = u32;
type Directory = PathBuf;
type File = PathBuf;
type Id = u64;
type Labels = LabelList;
type Level = String;
type Milliseconds = u32;
type Roles = RoleList;
type Seconds = u32;
type Share = f64;
type Size = ByteSize;
type Text = String;
type Ticks = u32;

/// Leaves most cores to the log threads, the engine's compactions, scripts, and the kernel's networking.
fn default_workers() -> u32 {
    std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 4).clamp(1, 8) as u32)
}

/// HTTP/2 and TLS take more of a call's processor time than the worker does.
fn default_grpc_threads() -> u32 {
    std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 16) as u32)
}

settings! {
    "Identity" {
        /// Directory for all data of the node; required.
        ///
        /// It is created if it does not exist, and one process at a time can use it.
        data: Directory;
        /// Labels of this store, such as `zone=a,disk=ssd`. The replicas of a shard are spread over stores with different
        /// `zone`s.
        ///
        /// So give the same `zone` to stores that are likely to fail together, such as those in one rack. At most 16
        /// labels; names and values have 1 to 64 letters, digits and `-` `_` `.` `/` `:`. The node reports them to the
        /// controller at each start.
        #[arg(hide_short_help = true)]
        label: Labels;
        /// What this node may hold: the controller's shard (`controller`), shards with data (`store`), or both.
        ///
        /// The node reports its roles to the controller at each start, and replicas that it may no longer hold [move
        /// away](../placement.md#roles). The first node of a cluster needs `controller`, and each member of `--bootstrap`
        /// needs `store`.
        #[arg(hide_short_help = true)]
        roles: Roles as quorate_proto::Roles = RoleList(quorate_proto::Roles::BOTH);
    }

    "First start" {
        /// Id of this store. Required with `--bootstrap`.
        ///
        /// The node refuses to start if the data directory belongs to another store.
        store_id: Id = "what the data directory says", in "from 1";
        /// First members of a new cluster, with their peer addresses; the same on each of them:
        /// `1=10.0.0.1:7101,2=10.0.0.2:7101,3=10.0.0.3:7101`.
        ///
        /// Ignored if the data directory already holds a store. The node refuses to start if a listed peer already knows
        /// this store, because then its data is missing.
        bootstrap: Members;
        /// Any text that is the same on all first members, and that no other cluster uses. Required with `--bootstrap`.
        ///
        /// The cluster's id is derived from it, the members' ids, [the first shards](scheduling.md#the-first-shards) and, if
        /// there are more members than replicas, the number of replicas, but not from addresses. So nodes with different
        /// settings refuse each other. It is not a secret.
        bootstrap_token: Text;
        /// Join the cluster of these nodes, given by their client addresses: `10.0.0.1:7001,10.0.0.2:7001`, or URLs.
        /// One that answers is enough.
        ///
        /// The node becomes a new store of the cluster. Not with `--bootstrap`. Ignored if the data directory already holds
        /// a store.
        #[arg(hide_env_values = true)]
        join: Addresses;
        /// A token from `quorate ctl token`. Required with `--join` if the cluster has a secret or a CA.
        #[arg(hide_env_values = true, hide_short_help = true)]
        join_token: Secret;
        /// Number of the group that this store enters when it joins a cluster.
        ///
        /// A new [group](../placement.md#groups) is formed once as many stores name it as a shard has replicas. Ignored if the
        /// store is in a group already, as the first members of a cluster are.
        #[arg(hide_short_help = true)]
        group: Id = "the only group, else none", in "from 1";
        /// Start a new, empty cluster although the data directory or the peer address belonged to a store before.
        ///
        /// The flag needs no value. Not with `--bootstrap` or `--join`. Ignored while the directory holds a store. See
        /// [node.md](node.md#a-disk-that-is-not-mounted).
        #[arg(num_args = 0..=1, default_missing_value = "on", hide_short_help = true)]
        new_cluster: Switch as bool = Switch::Off;
        /// Number of shards of a new cluster; the same on every member.
        ///
        /// If it is not given, they usually [begin merged into one](scheduling.md#the-first-shards), which the scheduler splits
        /// when that helps.
        #[arg(hide_short_help = true)]
        shards: Count as u32 = 8, in 1..=16_384;
        /// Number of replicas of each shard of a new cluster, at most one per node; the same on every member.
        ///
        /// The replicas of the controller's shard are on the first three nodes.
        #[arg(hide_short_help = true)]
        replicas: Count as u32 = 3, in 1..=9;
    }

    "Addresses" {
        /// Address for Redis clients.
        listen: Address as SocketAddr = HostPort::local(7001);
        /// Address for the other nodes.
        peer: Address as SocketAddr = HostPort::local(7101);
        /// Address for HTTP: the status page, metrics and health.
        http: Address as SocketAddr = HostPort::local(7201);
        /// Client address that is reported to others, in MOVED and CLUSTER SLOTS.
        ///
        /// Required if `--listen` is `0.0.0.0`, unless the node is alone.
        #[arg(hide_short_help = true)]
        advertise_listen: Address = "`--listen`";
        /// Peer address that is reported to the other nodes.
        ///
        /// Required if `--peer` is `0.0.0.0` and there is no `--bootstrap`, unless the node is alone.
        #[arg(hide_short_help = true)]
        advertise_peer: Address = "this store's entry in `--bootstrap`, else `--peer`";
        /// HTTP address that is reported to others.
        ///
        /// Required if `--http` is `0.0.0.0`, unless the node is alone.
        #[arg(hide_short_help = true)]
        advertise_http: Address = "`--http`";
        /// Address for clients with Sentinel settings; see [clients.md](../clients.md#sentinel-settings).
        sentinel_listen: Address;
        /// Sentinel address that is reported to clients. If `--sentinel-listen` is `0.0.0.0`, the default has the host of
        /// `--advertise-listen`.
        #[arg(hide_short_help = true)]
        advertise_sentinel: Address = "`--sentinel-listen`";
    }

    "gRPC" {
        /// Address for the raw clients of TiKV and TinyKV; see [ordered.md](../ordered.md#tikvs-clients).
        grpc_raw: Address;
        /// Address for the transactional clients of TiKV and TinyKV.
        grpc_txn: Address;
        /// Address that is reported to raw clients. If `--grpc-raw` is `0.0.0.0`, the default has the host of
        /// `--advertise-listen`.
        advertise_grpc_raw: Address = "`--grpc-raw`";
        /// Address that is reported to transactional clients, with a default like that of `--advertise-grpc-raw`.
        advertise_grpc_txn: Address = "`--grpc-txn`";
        /// Demand the right to `FLUSHALL` for range deletes and raising the safe point even below cluster version 21.
        ///
        /// From that version on it is [always needed](../ordered.md#securing-the-grpc-ports), and this setting does nothing.
        #[arg(hide_short_help = true, num_args = 0..=1, default_missing_value = "on")]
        grpc_guard_dangerous: Switch as bool = Switch::Off;
    }

    "etcd" {
        /// Address for etcd's clients, by gRPC and as JSON; see [etcd.md](../etcd.md).
        etcd_listen: Address;
        /// Address that is reported to them in the list of members. If `--etcd-listen` is `0.0.0.0`, the default has the
        /// host of `--advertise-listen`.
        #[arg(hide_short_help = true)]
        advertise_etcd: Address = "`--etcd-listen`";
        /// CA from which etcd's clients must present a certificate. It replaces `--tls-client-ca` on their port, and leaves the
        /// other ports as they are.
        #[arg(hide_short_help = true)]
        etcd_client_ca: File;
        /// How much history is kept in the key spaces that have no [retention](../etcd-key-spaces.md#retention) of their own:
        /// `forever`, an age such as `5m`, or a count such as `10000revisions`. Give all nodes the same.
        #[arg(hide_short_help = true)]
        etcd_retention: Retention as Retention = Retention::default();
        /// Largest request that writes, like etcd's `--max-request-bytes`.
        #[arg(hide_short_help = true)]
        etcd_request_bytes_max: Size as usize = ByteSize::kib(1536), in ByteSize::kib(1)..=ByteSize::mib(10);
        /// Most operations in a branch of a transaction, like etcd's `--max-txn-ops`.
        #[arg(hide_short_help = true)]
        etcd_txn_ops_max: Count as usize = 128, in 1..=16_384;
        /// How often a watch without events is told the revision, if it has asked for that.
        #[arg(hide_short_help = true)]
        etcd_progress_ms: Milliseconds as u32 = 600_000, in 100..=86_400_000;
    }

    "Security" {
        /// File with the password of the default user. Others must not be able to read it.
        ///
        /// The node gives it to the whole cluster, once for each new value: see [security.md](../security.md#users).
        requirepass_file: File;
        /// Password of the default user. Prefer the file: the flag can be seen in the process list for a moment.
        #[arg(hide_env_values = true, allow_hyphen_values = true)]
        requirepass: Secret;
        /// Give the default user that password and all permissions, whatever it has now. For one start, if nobody can log in.
        #[arg(num_args = 0..=1, default_missing_value = "on")]
        reset_default_user: Switch as bool = Switch::Off;
        /// The node's certificate, in PEM. With it, clients and HTTP must use TLS, unless there is `--tls-listen`.
        ///
        /// The files of certificates, keys and the cluster's secret are read again when they change.
        tls_cert: File;
        /// The key of that certificate. Others must not be able to read it.
        tls_key: File;
        /// Address for clients with TLS; then `--listen` and `--http` serve with and without. It may be `--listen` itself.
        tls_listen: Address;
        /// Certificate authority (CA) of the nodes' certificates. Enables mutual TLS between nodes.
        tls_ca: File;
        /// CA from which TLS clients must present a certificate (mutual TLS). The certificate [names their
        /// user](../security.md#client-certificates).
        tls_client_ca: File;
        /// File with a secret that all nodes share. With it, they encrypt and prove to each other that they have it, and
        /// need no certificates for that.
        cluster_secret_file: File;
        /// Also allow unencrypted peers, while [securing a running cluster](../security.md#securing-a-running-cluster).
        #[arg(num_args = 0..=1, default_missing_value = "on")]
        plain_peers: Switch as bool = Switch::Off;
        /// Serve clients on other hosts although the default user has no password. Anybody who reaches a port can then do
        /// everything.
        ///
        /// See [security.md](../security.md#open-ports).
        #[arg(num_args = 0..=1, default_missing_value = "on")]
        open_clients: Switch as bool = Switch::Off;
        /// Listen for peers beyond loopback without `--cluster-secret-file` or `--tls-ca`. Anybody who reaches that port can
        /// then do everything, whatever the passwords.
        #[arg(num_args = 0..=1, default_missing_value = "on")]
        open_peers: Switch as bool = Switch::Off;
        /// Serve `/metrics` to anybody, also without TLS.
        #[arg(num_args = 0..=1, default_missing_value = "on")]
        open_metrics: Switch as bool = Switch::Off;
    }

    "Clients" {
        /// How the node serves Redis clients.
        ///
        /// Without it, a new node [takes `single` from its cluster](../commands.md#modes).
        redis_mode: Choice<RedisMode> as RedisMode = RedisMode::Proxy;
        /// Whether a node that is not in cluster mode answers `CLUSTER SLOTS` and the like.
        ///
        /// Turn it off for libraries that take such an answer for a Redis Cluster, and are not recognized by name. Cluster
        /// clients then cannot connect. See [differences.md](differences.md#cluster-topology).
        cluster_probes: Choice<Switch> as bool = Switch::On;
        /// Name of the master for clients with Sentinel settings.
        ///
        /// It has 1 to 64 letters, digits and `-_.:`. See [clients.md](../clients.md#sentinel-settings).
        sentinel_name: Text as String = String::from("mymaster");
        /// Maximum size of a command.
        frame_bytes_max: Size as usize = ByteSize(VALUE_BYTES_MAX), in ByteSize::kib(64)..=ByteSize(VALUE_BYTES_MAX);
        /// Maximum number of client connections.
        ///
        /// The node accepts fewer if the [open file limit](node.md#files-and-clients) is low.
        connections_max: Count as usize = 10_000, in 1..=1_000_000;
        /// Maximum number of commands that one connection has in progress; further ones wait.
        pipeline_depth_max: Count as usize = 1024, in 1..=65_536;
        /// How far the commands of a pipeline keep their order across slots.
        ///
        /// See [guarantees.md](../guarantees.md#order-in-a-pipeline).
        pipeline_order: Choice<PipelineOrder> as PipelineOrder = PipelineOrder::Full;
        /// Memory limit for one connection whose client sends commands and does not read the replies.
        ///
        /// The memory holds commands that have not run yet, and the replies to the others. Most clients send a whole
        /// pipeline before they read, so this is about the size of the longest possible pipeline.
        pipeline_bytes_max: Size as usize = ByteSize::mib(512), in ByteSize::mib(1)..=ByteSize::gib(64);
        /// Memory limit for all client connections together. Near it, long replies and large commands wait.
        ///
        /// Set it lower if several nodes share a machine, or if other programs leave little memory.
        clients_bytes_max: Size as u64 = ByteSize(memory::usable_bytes() / 4).max(ByteSize::mib(128))
            => "a quarter of the machine's or the container's memory",
            in ByteSize::mib(128)..=ByteSize::gib(1 << 20);
        /// Time without progress after which a command gets an error.
        ///
        /// The error says whether the command was applied, not applied, or unknown. It comes sooner if [there is no
        /// leader](../guarantees.md#without-a-leader). A command that [waits for its turn](consistency.md#timeouts) does not time out.
        request_timeout_ms: Milliseconds as u32 = 5000, in 100..=600_000;
    }

    "Scripts" {
        /// Timeout after which a script is aborted and rolled back.
        ///
        /// The writes of its shard wait meanwhile.
        script_timeout_ms: Milliseconds as u32 = 3000, in 10..=600_000;
        /// Memory that a script may use; if it needs more, it is aborted.
        ///
        /// A node runs the scripts of up to 16 shards at once. Large ones wait while its [working memory](node.md#memory) is used up.
        script_memory_bytes: Size as usize = ByteSize::mib(((memory::usable_bytes() / 8) >> 20).clamp(16, 512))
            => "an eighth of the memory, at most 512MiB",
            in ByteSize::mib(16)..=ByteSize::gib(1);
    }

    "Sessions" {
        /// Time from the opening of a session (`ONCE`) until it is forgotten.
        ///
        /// Clients open a new one well before: `quorate-client` every hour, and nodes that forward requests after a quarter
        /// of this time.
        session_ttl_s: Seconds as u32 = 86_400, in 600..=2_592_000;
        /// Maximum number of sessions that a shard remembers; beyond it, the oldest are forgotten.
        sessions_max_per_shard: Count as u32 = 100_000, in 100..=10_000_000;
        /// Maximum size of a shard's sessions and their answers; beyond it, oversized answers and then the oldest sessions are forgotten.
        session_bytes_max_per_shard: Size as u64 = ByteSize::mib(64), in ByteSize::mib(1)..=ByteSize::gib(16);
    }

    "Transactions" {
        /// Time for which old versions of transactional keys stay readable; 0 keeps them until a client sets a safe point.
        ///
        /// A transaction that takes longer fails. The value of the node that leads the controller counts.
        txn_retention_s: Seconds as u32 = 10_800, in 0..=315_360_000;
    }

    "Consensus" {
        /// Length of a tick, the unit of `--heartbeat-ticks` and `--election-ticks`.
        tick_ms: Milliseconds as u32 = 50, in 5..=1000;
        /// Time between a leader's heartbeats.
        heartbeat_ticks: Ticks as u32 = 2, in 1..=333;
        /// Election timeout: how long a replica waits for a leader before it starts an election.
        ///
        /// Each time, the real timeout is drawn from one to two times this.
        election_ticks: Ticks as u32 = 10,
            in 3 * heartbeat_ticks..=1000 => "three heartbeats, so that one lost heartbeat starts no election";
        /// Whether a leader answers reads without asking the other replicas while it has a lease.
        leases: Switch as bool = Switch::On;
        /// How much faster one machine's clock may run than another's; leases are shorter by this fraction.
        ///
        /// If clocks drift more, reads under a lease may be stale.
        clock_drift_max: Share as f64 = 0.01, in 0.0..=0.5;
        /// Time without requests after which a shard hibernates: it sends no heartbeats of its own. 0: never.
        ///
        /// See [node.md](node.md#idle-shards).
        #[arg(hide_short_help = true)]
        sleep_after_ticks: Ticks as u32 = 100, in 0..=1_000_000;
    }

    "Workers" {
        /// Threads that serve clients and shards. Each has a share of both, and a log of its own.
        ///
        /// The number may differ between nodes, and may change at a restart: see
        /// [node.md](node.md#workers). More workers than shards are of little use.
        workers: Count as usize = default_workers() => "a quarter of the cores, from 1 to 8", in 1..=WORKERS_MAX as u32;
        /// Threads for the connections of etcd's and TiKV's clients. There is at least one for each worker.
        #[arg(hide_short_help = true)]
        grpc_threads: Count as usize = default_grpc_threads() => "half of the cores, from 1 to 16", in 1..=256;
    }

    "Storage" {
        /// Size of the data cache. A node uses at most a quarter of its machine's or container's memory for it, and less on small ones.
        cache_bytes: Size as u64 = ByteSize::mib(memory::for_cache_mib(1)) => "a quarter of the memory",
            in ByteSize::mib(8)..=ByteSize::gib(1 << 12);
        /// Most threads that write one flush of the state engine, and most compactions that run at once.
        ///
        /// More than one are used only while that work is behind.
        #[arg(hide_short_help = true)]
        engine_threads: Count as usize = default_workers() => "a quarter of the cores, from 1 to 8", in 1..=64;
        /// Size of a segment of the Raft log.
        log_segment_bytes: Size as u64 = ByteSize::mib((memory::for_log_mib(memory::usable_bytes()) / 2).min(64))
            => "a 16th of the memory, at most 64MiB",
            in ByteSize::mib(1)..=ByteSize::gib(1);
        /// Size of the log that each shard keeps for lagging followers; a follower that lags further gets a snapshot.
        log_retention_bytes_per_shard: Size as u64 = ByteSize::mib(16), in ByteSize::kib(64)..=ByteSize::gib(64);
        /// Size of the log that all shards of the store keep together.
        log_retention_bytes: Size as u64 = ByteSize::mib(memory::for_log_mib(memory::usable_bytes()))
            .max(ByteSize(2 * log_segment_bytes.0)) => "an eighth of the memory, at most 1GiB",
            in ByteSize(2 * log_segment_bytes.0)..=ByteSize::gib(1 << 20) => "two segments";
        /// Whether old entries are removed from the Raft log. Switch it off only for tests and debugging.
        ///
        /// The log then grows without bound, on disk and in memory, and each of its segments takes a file descriptor.
        log_compaction: Switch as bool = Switch::On;
        /// Free disk space below which the store counts as full: it leads no shard, and writes that need the full disk are
        /// refused, except deletes. 0: never.
        ///
        /// This applies to the disks of the log and of the state engine. Data in memory, the log's next segment and the
        /// space for a compaction count as used. See [repair.md](../repair.md#when-a-disk-fails).
        low_space_bytes: Size as u64 = ByteSize::mib(256), in ByteSize(0)..=ByteSize::gib(1 << 20);
        /// Rate limit for sending snapshots, for all followers together: `auto`, or a size up to 1024GiB. 0: no limit.
        ///
        /// With `auto` the rate begins at 8MiB, rises while disks, links and the latency of writes bear it, and falls back
        /// when they do not. No limit applies while writes fill the log that a follower needs afterwards: see
        /// [disk-space.md](../internals/disk-space.md#log-retention).
        snapshot_bytes_per_second: Rate as Option<u64> = Rate::Auto;
        /// Size of keys and values above which a shard is [split in two](../placement.md#splitting-a-shard). 0: only by hand.
        split_bytes: Size as u64 = ByteSize::gib(4), in ByteSize(0)..=ByteSize::gib(1 << 20);
        /// Which thread syncs the log.
        log_sync: Choice<LogSync> as LogSync = LogSync::Auto;
    }

    "Placement" {
        /// Whether the cluster adds, moves and replaces replicas and balances leaders by itself; the same on every node.
        ///
        /// `off`: replicas move only by hand, and leaderships return to where they began unless they were placed by hand.
        schedule: Switch as bool = Switch::On;
        /// Time without a heartbeat from a store until its replicas are replaced on other stores.
        replace_after_s: Seconds as u32 = 1800, in 30..=2_592_000;
        /// Whether shards are [split to spread their load](scheduling.md#automatic-splits-and-merges); the same on every node.
        split_by_load: Switch as bool = Switch::On;
        /// Time without much load until small shards that were split automatically are merged again. 0: only by hand.
        merge_after_s: Seconds as u32 = 300, in 0..=2_592_000;
        /// Whether a busy database gets a [shard of its own](../placement.md#a-shard-for-one-database).
        ///
        /// `MOVE`, `COPY` and `SWAPDB` between it and another database then copy the keys, `SWAPDB` at most 64 MiB.
        move_busy_databases: Switch as bool = Switch::Off;
    }

    "Upgrades" {
        /// Keep the cluster version after an upgrade, so that nodes can go back to the previous release until
        /// `quorate ctl finish-upgrade`.
        ///
        /// One node with it holds the whole cluster. It can stay set for later upgrades, and does not delay a new cluster.
        /// See [upgrading.md](../upgrading.md#upgrading-with-a-way-back).
        #[arg(num_args = 0..=1, default_missing_value = "on", hide_short_help = true)]
        hold_upgrades: Switch as bool = Switch::Off;
    }

    "Logs" {
        /// What is logged: `off`, `error`, `warn`, `info`, `debug` or `trace`. Modules can have their own level:
        /// `info,quorate_store=debug`.
        ///
        /// Redis's names work, too: `nothing` (`off`), `warning` (`warn`), `notice` (`info`), `verbose` (`debug`).
        log_level: Level as String = "info".to_owned();
        /// Format of the log lines on standard error.
        log_format: Choice<LogFormat> as LogFormat = LogFormat::Text;
    }
}
