//! Gathers the node's status for [`crate::status`].
//!
//! Each worker (one of the node's event loops) periodically builds a report of its shards and counters and sends it to the
//! first worker, which adds them up and publishes the result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::{CLUSTER_VERSION_MAX, KeySpace, OnDemand};
use quorate_raft::Role;
use quorate_redis_shard::RedisStore as _;
use quorate_resp::NodeView;
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ReplicaStatus, Standing, Store, Times};
use quorate_transport::{Circuits, Peers, WorkerLinks};

use crate::config::{HostPort, ServerConfig};
use crate::connections::Connections;
use crate::health::NodeReport;
use crate::log_writer::LogWriter;
use crate::serving::{Failovers, Serving};
use crate::shard_figures::FigureWatch;
use crate::status::{
    Addresses, Counters, Histogram, Latencies, NodeStatus, PeerRow, STALE_AFTER, ShardRole, ShardRow, Shared,
};
use crate::view::ViewKeeper;
use crate::zones::Dependents;

/// The interval between two reports, and what each replica adds to it. A replica takes up to a microsecond to report,
/// so reporting never takes more than a hundredth of a core.
const EVERY_US: u64 = 250_000;
const EVERY_US_PER_REPLICA: u64 = 100;
/// What each hibernating replica (an idle one that gets no ticks) adds to the interval, and the cap on the sum. Applies
/// while no replica wakes and no route changes.
const EVERY_US_PER_HIBERNATING: u64 = 150;
const HIBERNATING_US_MAX: u64 = 1_500_000;
/// How long a starting node that knows all leaders stays unready while it waits for the *coordinator*, which runs commands
/// over several shards. The first such command then need not wait.
const COORDINATOR_WAIT_US: u64 = 2_000_000;
/// A node tells the others of so many search indexes, in the order of their names.
const REPORTED_INDEXES_MAX: usize = 100;

/// Builds a worker's reports. On the first worker it also publishes the node's status.
pub(crate) struct Publisher {
    shared: Arc<Shared>,
    /// On the first worker: the newest report of each other worker.
    reports: BTreeMap<usize, Report>,
    serving: Serving,
    failovers: Option<Failovers>,
    dependents: Dependents,
    figures: FigureWatch,
    /// `None` once the node has stopped waiting for the coordinator.
    awaits_coordinator_until_us: Option<u64>,
    next_us: u64,
    /// How much the next report may be delayed while `changes` stays the same.
    slack_us: u64,
    /// The version of the routes and the number of replica wake-ups at the last report.
    changes: (u64, u64),
}

/// The parts of a worker that a report is read from.
pub(crate) struct Sources<'a> {
    pub(crate) config: &'a ServerConfig,
    pub(crate) times: Times,
    pub(crate) store: &'a Store,
    pub(crate) view: &'a ViewKeeper,
    pub(crate) connections: &'a Connections,
    pub(crate) log: &'a LogWriter,
    pub(crate) peers: Option<&'a Peers>,
    pub(crate) circuits: Option<&'a Circuits>,
    pub(crate) worker_links: &'a WorkerLinks,
    pub(crate) latencies: &'a Latencies,
}

/// A worker's part of the node's status.
pub(crate) struct Report {
    worker: usize,
    at_us: u64,
    shards: Vec<ShardRow>,
    counters: Counters,
    latencies: Latencies,
    sync_times: Histogram,
    shards_behind: u64,
    engine_stalled_us: Option<u64>,
    /// The bytes that wait for each connection, with the id of its store.
    backlogs: Vec<(u64, u64)>,
}

impl Report {
    fn add(&mut self, other: &Self) {
        self.at_us = self.at_us.min(other.at_us);
        self.shards.extend_from_slice(&other.shards);
        let longest_us = self.counters.log_sync_us_max.max(other.counters.log_sync_us_max);
        let hold_us = self.counters.longest_hold_us.max(other.counters.longest_hold_us);
        let backlog_us = self
            .counters
            .sweep_backlog_us
            .max(other.counters.sweep_backlog_us);
        self.counters.add_shown(&other.counters);
        self.counters.store.add_shown(&other.counters.store);
        self.counters.log_sync_us_max = longest_us;
        self.counters.longest_hold_us = hold_us;
        self.counters.sweep_backlog_us = backlog_us;
        self.latencies.add(&other.latencies);
        self.sync_times = self.sync_times.plus(&other.sync_times);
        self.backlogs.extend_from_slice(&other.backlogs);
        self.shards_behind += other.shards_behind;
        self.engine_stalled_us = self.engine_stalled_us.max(other.engine_stalled_us);
    }
}

impl Publisher {
    pub(crate) fn new(shared: Arc<Shared>, now_us: u64) -> Self {
        Self {
            shared,
            reports: BTreeMap::new(),
            serving: Serving::default(),
            failovers: None,
            dependents: Dependents::default(),
            figures: FigureWatch::default(),
            awaits_coordinator_until_us: Some(now_us + COORDINATOR_WAIT_US),
            next_us: 0,
            slack_us: 0,
            changes: (0, 0),
        }
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.shared
    }

    /// The names of etcd's key spaces that have watches on this node, each with their number.
    pub(crate) fn etcd_watches(&self) -> Vec<(bytes::Bytes, u64)> {
        let watched = self
            .shared
            .grpc
            .etcd_loads()
            .into_iter()
            .filter(|(_, load)| load.watches > 0);
        watched
            .map(|(name, load)| (name.to_string().into(), load.watches))
            .collect()
    }

    /// This node's part of the verdict on the cluster, once it has published a status.
    pub(crate) fn health_report(
        &self,
        config: &ServerConfig,
        view: &NodeView,
        wall_ms: u64,
    ) -> Option<NodeReport> {
        let status = self.shared.status()?;
        let by_shard = |ms: fn(&ShardRow) -> u64| {
            status
                .shards
                .iter()
                .map(|row| (row.shard, ms(row)))
                .filter(|(_, ms)| *ms > 0)
                .collect()
        };
        let etcd_address = config.grpc.iter().find(|port| port.space == KeySpace::Etcd);
        let unconnected = view.stores.iter().filter(|store| !store.up || store.is_relayed);
        let rebuilding = status.shards.iter().filter(|row| row.rebuild.is_some());
        let saturated = (status.shards.iter()).filter_map(|row| Some((row.shard, row.saturation.clone()?)));
        Some(NodeReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_versions: Some((status.cluster_version.into(), CLUSTER_VERSION_MAX.into())),
            is_upgrade_held: status.upgrade_held,
            warnings: [&status.disagreements[..], &status.warnings].concat(),
            unconnected: unconnected.map(|store| store.id.0).collect(),
            rebuilding: rebuilding.map(|row| row.shard).collect(),
            held_ms: by_shard(|row| row.held_ms),
            sweep_backlog_ms: by_shard(|row| row.sweep_backlog_ms),
            saturated: saturated.collect(),
            wall_ms: Some(wall_ms),
            archive_age_s: status.archive_age_s,
            is_archive_restorable: view
                .stats
                .copies
                .archive
                .is_some_and(|archive| archive.is_restorable),
            backup_age_s: status.backup_age_s,
            indexes: self
                .shared
                .figures
                .indexes()
                .into_iter()
                .take(REPORTED_INDEXES_MAX)
                .collect(),
            key_spaces: (self.shared.figures.key_spaces().iter())
                .map(|(name, state)| {
                    (
                        name.to_string(),
                        crate::http::object(quorate_api::etcd::state_row(state)),
                    )
                })
                .collect(),
            etcd_loads: (self.shared.grpc.etcd_loads().into_iter())
                .map(|(name, load)| (name.to_string(), load))
                .collect(),
            etcd_address: etcd_address.map(|port| port.advertised.to_string()),
        })
    }

    /// Takes the client failovers that the last published status calls for.
    pub(crate) fn take_failovers(&mut self) -> Option<Failovers> {
        self.failovers.take()
    }

    /// Stores the report of another worker.
    pub(crate) fn take(&mut self, report: Report) {
        self.reports.insert(report.worker, report);
    }

    /// Builds a report if one is due. Returns it if it must be sent to the first worker.
    pub(crate) fn report(&mut self, from: &Sources<'_>, counters: &mut Counters) -> Option<Report> {
        let (now_us, worker) = (from.times.mono_us, from.store.worker());
        let changes = (from.store.routes_version(), from.store.counters().wakes);
        if now_us < self.next_us || changes == self.changes && now_us < self.next_us + self.slack_us {
            return None;
        }
        let replicas = from.store.status(from.times);
        let rows: Vec<ShardRow> = replicas.iter().map(shard).collect();
        // Report without a pause until the node is ready, so that readiness shows at once.
        let is_settled = self.shared.ready().is_ok();
        let pause_us = if is_settled { EVERY_US } else { 0 };
        self.next_us = now_us + pause_us + EVERY_US_PER_REPLICA * rows.len() as u64;
        copy_counters(counters, from, &replicas);
        self.figures
            .poll(&self.shared.figures, from.store, &replicas, now_us);
        self.changes = changes;
        self.slack_us = HIBERNATING_US_MAX.min(EVERY_US_PER_HIBERNATING * counters.replicas_asleep);
        let mut report = Report {
            worker: worker.number,
            at_us: now_us,
            shards: rows,
            counters: *counters,
            latencies: from.latencies.clone(),
            sync_times: from.log.sync_times(),
            shards_behind: from.store.shards_behind(),
            engine_stalled_us: from.store.engine_stalled_us(),
            backlogs: backlogs(from),
        };
        if !worker.is_first() {
            return Some(report);
        }
        self.reports.values().for_each(|other| report.add(other));
        // If any worker's report is missing or stale, nothing is published, and the node stops being ready.
        if self.reports.len() + 1 == worker.count && now_us < report.at_us + STALE_AFTER.as_micros() as u64 {
            report.shards.sort_by_key(|row| row.shard);
            self.publish(from, report, &replicas);
        }
        None
    }

    fn publish(&mut self, from: &Sources<'_>, mut report: Report, replicas: &[ReplicaStatus]) {
        let calls = self.shared.grpc.calls();
        report.counters.commands += calls.total;
        report.latencies.add(&calls.latencies);
        drop(calls);
        let health = from.store.health();
        let awaits_coordinator = self.awaits_coordinator(from);
        let (view, config) = (from.view.view(), from.config);
        let (not_serving_because, failovers) = self.serving.check(view, config, from.times.mono_us);
        self.failovers = failovers;
        let copies = from.store.copies();
        let age_s = |time_ms: u64| from.times.wall_ms.saturating_sub(time_ms) / 1000;
        self.shared.publish(NodeStatus {
            addresses: Addresses {
                client: config.advertise_listen.to_string(),
                peer: config.advertise_peer.to_string(),
                http: config.advertise_http.to_string(),
            },
            grpc_connections: self.shared.grpc.connections_open.load(Relaxed),
            peers: peers(from.view, &report.backlogs),
            disagreements: view.settings.faults.clone(),
            warnings: [
                &view.settings.warnings[..],
                &view.access.warnings,
                view.stats.refusal.as_slice(),
            ]
            .concat(),
            cluster_version: from.store.version(),
            upgrade_held: from.store.is_upgrade_held(),
            awaits_coordinator,
            archive_age_s: copies.archive.map(|archive| age_s(archive.time_ms)),
            backup_age_s: copies.backup_ms.map(age_s),
            not_serving_because,
            awaits_users: view.access.standing != Standing::Current,
            cluster: from.store.cluster().to_string(),
            store: from.store.id().0,
            disk_full: health.is_full,
            disk_slow: health.is_slow,
            disk: health.disk.into(),
            disk_available_bytes: health.available_bytes,
            disk_low_space_bytes: config.low_space_bytes,
            replicas_wanted: from.store.replicas(),
            shards_under_replicated: from.store.under_replicated(),
            shards_without_leader: without_leader(view, replicas),
            shards_behind: report.shards_behind,
            shards_depending_on_zone: self.dependents.by_zone(
                from.store,
                from.times,
                from.view.all_routes().len(),
            ),
            engine_stalled_s: report.engine_stalled_us.map(|us| us / 1_000_000),
            engine: from.store.engine().figures(),
            slots_without_leader: from.view.slots_without_leader(),
            shards: report.shards,
            counters: report.counters,
            latencies: report.latencies,
            sync_times: report.sync_times,
            routes: from.view.all_routes().to_vec(),
        });
    }

    /// Whether readiness must wait for the coordinator of a new cluster.
    fn awaits_coordinator(&mut self, from: &Sources<'_>) -> bool {
        let now_us = from.times.mono_us;
        if let Some(until_us) = &mut self.awaits_coordinator_until_us
            && from.view.slots_without_leader() > 0
        {
            *until_us = now_us + COORDINATOR_WAIT_US;
        }
        self.awaits_coordinator_until_us
            .take_if(|until_us| now_us >= *until_us || !from.store.awaits_coordinator());
        self.awaits_coordinator_until_us.is_some()
    }
}

fn backlogs(from: &Sources<'_>) -> Vec<(u64, u64)> {
    let channels = from.peers.into_iter().flat_map(Peers::backlogs);
    let all = channels.chain(from.worker_links.backlogs());
    all.map(|(store, bytes)| (store.0, bytes as u64)).collect()
}

fn peers(keeper: &ViewKeeper, backlogs: &[(u64, u64)]) -> Vec<PeerRow> {
    let view = keeper.view();
    let others = view.stores.iter().filter(|info| info.id != view.store);
    let rows = others.map(|info| {
        let (host, port) = (info.client_host.clone(), info.client_port);
        let disk = view.disks.get(&info.id).filter(|report| report.is_slow());
        let backlogs = backlogs.iter().filter(|(store, _)| *store == info.id.0);
        PeerRow {
            store: info.id.0,
            client: (port != 0).then(|| HostPort { host, port }.to_string()),
            connected: info.up,
            version: keeper.release(info.id).filter(|_| info.up).cloned(),
            disk: disk.map(|report| (*report).into()),
            backlog_bytes: backlogs.map(|(_, bytes)| bytes).sum(),
        }
    });
    rows.collect()
}

/// Counts the shards without a connected leader. The controller's shard counts only if it has a replica here.
fn without_leader(view: &NodeView, replicas: &[ReplicaStatus]) -> u64 {
    let controller = replicas.iter().filter(|row| row.shard == CONTROLLER);
    let leaders = view.routes.iter().chain(&view.regions).map(|route| route.leader);
    let leaders = leaders.chain(controller.map(|row| row.leader));
    // If all replicas of a shard are down, nobody reports that it has lost its leader.
    let is_connected = |leader| view.store_info(leader).is_some_and(|info| info.up);
    leaders.filter(|leader| !leader.is_some_and(is_connected)).count() as u64
}

fn shard(row: &ReplicaStatus) -> ShardRow {
    let span = Some(&row.span).filter(|span| span.has_hash_slots());
    ShardRow {
        shard: row.shard.0,
        keys: OnDemand::of(&row.span).map(|_| row.span.to_string()),
        start_slot: span.map(|span| span.slots().start),
        end_slot: span.map(|span| span.slots().end),
        role: match row.role {
            _ if row.rebuild.is_some() => ShardRole::Quarantined,
            Role::Leader => ShardRole::Leader,
            Role::Follower => ShardRole::Follower,
            Role::Candidate | Role::PreCandidate => ShardRole::Candidate,
        },
        term: row.term.0,
        leader: row.leader.map(|store| store.0),
        replicas: row.voters as u64,
        commit: row.commit.0,
        applied: row.applied.0,
        last_index: row.last.0,
        log_bytes: row.log_bytes,
        lease_held: row.lease,
        rebuild: row.rebuild.as_ref().map(ToString::to_string),
        catching_up: row.catching_up,
        held_ms: row.held_ms,
        sweep_backlog_ms: row.sweep_backlog_ms,
        saturation: row.saturation.as_ref().map(Into::into),
    }
}

/// Copies in the counters that other components keep.
fn copy_counters(counters: &mut Counters, from: &Sources<'_>, replicas: &[ReplicaStatus]) {
    let sum = |of: fn(&ReplicaStatus) -> u64| replicas.iter().map(of).sum();
    let log = from.log.stats();
    counters.store = *from.store.counters();
    (counters.client_read_bytes, counters.client_written_bytes) = from.connections.bytes();
    counters.connections_open = from.connections.open() as u64;
    counters.handshakes_failed = from.connections.handshakes_failed;
    counters.workers = 1;
    counters.unconverted_shards = from.store.unconverted_shards();
    counters.held_slots = from.store.held_slots().into();
    counters.longest_hold_us = from.store.longest_hold_ms() * 1000;
    let backlogs_ms = replicas.iter().map(|replica| replica.sweep_backlog_ms);
    counters.sweep_backlog_us = backlogs_ms.max().unwrap_or(0) * 1000;
    let keys = from.store.key_counts();
    (
        counters.keyspace_hits,
        counters.keyspace_misses,
        counters.expired_keys,
    ) = (keys.hits, keys.misses, keys.expired);
    if from.store.worker().is_first() {
        counters.error_replies = quorate_resp::error_replies();
    }
    let links = [
        from.worker_links.stats(),
        from.peers.map(Peers::stats).unwrap_or_default(),
    ];
    counters.peer_read_bytes = links.iter().map(|stats| stats.bytes_in).sum();
    counters.peer_written_bytes = links.iter().map(|stats| stats.bytes_out).sum();
    counters.peer_dropped_messages = links.iter().map(|stats| stats.messages_shed).sum();
    if from.peers.is_some() {
        counters.peers_connected = from.view.peers_connected();
    }
    if let Some(circuits) = from.circuits {
        counters.peers_relayed = circuits.count() as u64;
        counters.peer_relayed_messages = circuits.messages_relayed();
    }
    counters.log_syncs = log.syncs;
    counters.log_sync_us = log.sync_us;
    counters.log_sync_us_max = log.sync_us_max;
    counters.log_written_bytes = log.written_bytes;
    // Unknown while the log is busy; the previous value is kept then.
    counters.log_disk_bytes = from.log.bytes_on_disk().unwrap_or(counters.log_disk_bytes);
    counters.replicas_asleep = sum(|row| row.asleep.into());
    counters.sessions = sum(|row| row.sessions.sessions);
    counters.session_answers = sum(|row| row.sessions.answers);
    counters.session_bytes = sum(|row| row.sessions.bytes);
}
