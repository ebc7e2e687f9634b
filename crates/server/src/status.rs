//! The node's status and counters, and its readiness checks.
//!
//! The *reactors* (the workers' event loops) count in plain integers, and the first one periodically publishes a
//! [`NodeStatus`] through [`Shared::publish`]. The HTTP thread reads the newest one. So counting needs no atomics, and
//! a scrape delays a reactor by at most a pointer swap under a mutex.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use quorate_acl::Table;
use quorate_proto::DiskReport;
use quorate_storage::engine::EngineFigures;
use quorate_store::{Counter, ShardRoute, counters};
use serde::{Serialize, Serializer};
use tokio::sync::{Notify, watch};

use crate::grpc;
use crate::health::{Copies, HealthVerdict, Saturation};
use crate::memory::Account;
use crate::rates::History;
use crate::shard_figures::FigureReader;

pub use quorate_resp::histogram::Histogram;
pub use quorate_resp::latency::Latencies;

/// A node that has published no status for this long is stuck, and is not ready whatever its last status says.
pub(crate) const STALE_AFTER: Duration = Duration::from_secs(5);

/// A replica's role in its Raft group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ShardRole {
    /// The leader.
    Leader,
    /// A voting follower.
    Follower,
    /// A candidate or pre-candidate.
    Candidate,
    /// A follower without a vote.
    Learner,
    /// Neither votes nor serves until it has been rebuilt from its peers (P3).
    Quarantined,
}

/// One local replica.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct ShardRow {
    /// The shard; 0 is the controller's.
    pub shard: u64,
    /// The key space and range of an ordered shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<String>,
    /// First slot, inclusive; `None` for the controller's shard and ordered ones.
    pub start_slot: Option<u16>,
    /// The end of the slot range, exclusive.
    pub end_slot: Option<u16>,
    /// The local replica's role.
    pub role: ShardRole,
    /// Its term.
    pub term: u64,
    /// The store that leads, if known.
    pub leader: Option<u64>,
    /// Replicas that vote, as far as the local one has applied.
    pub replicas: u64,
    /// The newest index known to be committed, inclusive.
    pub commit: u64,
    /// The newest index applied here, inclusive; at most `commit`.
    pub applied: u64,
    /// The newest index in the local log, inclusive.
    pub last_index: u64,
    /// Live bytes of the shard in the local log.
    pub log_bytes: u64,
    /// Whether the local replica is the leader and has a lease, so that reads need no quorum round.
    pub lease_held: bool,
    /// Why the local replica does not vote, if its log was damaged (P3).
    pub rebuild: Option<String>,
    /// Whether the local replica is a voter that gets a snapshot, or has not reached its leader since the node started.
    pub catching_up: bool,
    /// For how long a cross-shard transaction has held locks here.
    #[serde(skip)]
    pub held_ms: u64,
    /// For how long the leader has had expired or deleted data to remove.
    #[serde(skip)]
    pub sweep_backlog_ms: u64,
    /// The work that waits here, if the shard is saturated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saturation: Option<Saturation>,
}

counters! {
    /// Totals since the process started, and some gauges.
    pub struct Counters {
        "quorate_" {
            keyspace_hits: "Keys that reads have found in shards led here.",
            keyspace_misses: "Keys that reads have not found in shards led here.",
            expired_keys: "Keys removed after their deadline in shards led here.",
        }
        "quorate_client_" {
            connections_accepted: "Client connections accepted.",
            connections_refused: "Client connections refused, too many.",
            subscribers_cut_off: "Connections closed because their client did not read its messages.",
            subscribers_behind: "Connections closed because messages for their client may have been lost or overtaken.",
            commands: "Commands answered, errors included.",
            error_replies: "Error replies, those inside transactions included.",
            handshakes_failed: "TLS handshakes that failed or timed out.",
            logins_failed: "Logins with a wrong user or password.",
            logins_throttled: "Logins refused because too many were being checked.",
            commands_denied: "Commands that their user may not run.",
            outcomes_not_applied: "Requests that failed and were certainly not applied.",
            outcomes_unknown: "Requests whose outcome is unknown.",
        }
        // Other components count these, and `publish.rs` copies them in.
        "quorate_" {
            client_read_bytes: "Read from clients.",
            client_written_bytes: "Written to clients.",
            connections_open as "quorate_client_connections_open": "Client connections open now.",
            peer_read_bytes: "Read from other nodes.",
            peer_written_bytes: "Written to other nodes.",
            peers_connected as "quorate_peer_connected": "Other nodes connected now.",
            peers_relayed as "quorate_peer_relayed": "Other nodes connected through a third one now, because the direct link is cut.",
            peer_relayed_messages: "Messages that this node has passed on between two others whose link is cut.",
            peer_dropped_messages: "Messages that a link with a backlog has dropped, because they repeated one that still waited, or too many waited.",
            certificate_expires_us as "quorate_certificate_expiry_timestamp_seconds": "When the node's certificate expires; 0 without one.",
            log_syncs: "Syncs of the Raft log.",
            log_sync_us as "quorate_log_sync_seconds_total": "Spent in syncs of the Raft log.",
            log_sync_us_max as "quorate_log_sync_max_seconds": "The longest sync of the Raft log.",
            log_written_bytes: "Written to the Raft log.",
            log_disk_bytes as "quorate_log_disk_bytes": "The Raft log's segments on disk.",
            sessions as "quorate_store_sessions": "Sessions that the local replicas remember, added up.",
            session_answers as "quorate_store_session_answers": "Answers kept for sessions.",
            session_bytes as "quorate_store_session_bytes": "Rows of the session tables, keys and values.",
            replicas_asleep as "quorate_store_replicas_asleep": "Local replicas of idle shards that hibernate.",
            unconverted_shards as "quorate_store_unconverted_shards": "Shards led here that may still have large keys in the encodings of older releases.",
            held_slots as "quorate_store_held_slots": "Slots of shards led here that a cross-shard batch has locked now.",
            longest_hold_us as "quorate_store_longest_hold_seconds": "For how long the oldest cross-shard batch has held its locks here.",
            sweep_backlog_us as "quorate_store_sweep_backlog_seconds": "The longest time for which a shard led here has not caught up with removing expired and deleted data.",
        }
        "quorate_reactor_" {
            turns: "Iterations of the reactors' event loops.",
            workers as "quorate_workers": "Workers: threads with clients, shards and a log of their own.",
        }
        /// What the store counts.
        pub store: quorate_store::Counters,
    }
}

impl Counters {
    /// All counters, the store's included.
    pub fn all(&self) -> Vec<Counter> {
        [self.shown(), self.store.shown()].concat()
    }
}

impl Serialize for Counters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.all().iter().map(|counter| (counter.key, counter.value)))
    }
}

/// The addresses that a node reports to others.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Addresses {
    /// For Redis clients.
    pub client: String,
    /// For other nodes.
    pub peer: String,
    /// For HTTP.
    pub http: String,
}

/// Another node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct PeerRow {
    /// Its store's id.
    pub store: u64,
    /// Its address for Redis clients, if that is known.
    pub client: Option<String>,
    /// Whether this node is connected to it.
    pub connected: bool,
    /// Its release, if it is connected.
    pub version: Option<String>,
    /// The speed of its disk, if that is slow or hangs.
    #[serde(flatten)]
    pub disk: Option<DiskSpeed>,
    /// The bytes that wait for this node's connections to it.
    #[serde(skip)]
    pub backlog_bytes: u64,
}

/// How fast a node's disk is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct DiskSpeed {
    /// Microseconds that syncs of the log have taken in the last second; 0 while there are none.
    pub disk_sync_us: u64,
    /// The median of that on the other nodes, while this one compares itself with them.
    pub disk_peers_sync_us: Option<u64>,
    /// The rest of the healthy period after which a disk that was slow counts as healthy (H2).
    pub disk_recovers_in_s: Option<u64>,
    /// For how long the disk has hung, if it does (H4).
    pub disk_hung_s: Option<u64>,
}

impl From<DiskReport> for DiskSpeed {
    fn from(report: DiskReport) -> Self {
        Self {
            disk_sync_us: report.sync_us,
            disk_peers_sync_us: report.peers_sync_us,
            disk_recovers_in_s: report.recovers_in_ms().map(|ms| ms / 1000),
            disk_hung_s: report.hung_ms().map(|ms| ms / 1000),
        }
    }
}

/// A node's status at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
pub struct NodeStatus {
    /// The cluster's id in hexadecimal.
    pub cluster: String,
    /// This store's id.
    pub store: u64,
    /// The node's advertised addresses.
    pub addresses: Addresses,
    /// The open connections of etcd's and TiKV's clients.
    pub grpc_connections: u64,
    /// The other nodes, sorted by id.
    pub peers: Vec<PeerRow>,
    /// Where connected nodes differ in their numbering of databases or their timing.
    pub disagreements: Vec<String>,
    /// Insecure settings, expiring certificates, and minor differences between the nodes' settings.
    pub warnings: Vec<String>,
    /// The disk of the Raft log has less space left than `low_space_bytes` (H1).
    pub disk_full: bool,
    /// The disk is much slower than those of the other nodes, or was so recently (H2).
    pub disk_slow: bool,
    /// The figures behind `disk_slow`.
    #[serde(flatten)]
    pub disk: DiskSpeed,
    /// Bytes left on the disk of the Raft log, if known.
    pub disk_available_bytes: Option<u64>,
    /// The setting `low_space_bytes`.
    pub disk_low_space_bytes: u64,
    /// Slots whose shard is not known here, or whose leader is not: 0 when this node can serve every key.
    pub slots_without_leader: u32,
    /// The version that the cluster has switched to, as far as is known here.
    pub cluster_version: u16,
    /// Whether the node supports a newer cluster version, which waits for an operator to finish the upgrade.
    pub upgrade_held: bool,
    /// Whether the cluster is new, and has yet to create its coordinator.
    #[serde(skip)]
    pub awaits_coordinator: bool,
    /// Whether the node serves nobody because its users may be out of date.
    pub awaits_users: bool,
    /// Seconds since the newest time that the archive can restore; `None` without an archive.
    pub archive_age_s: Option<u64>,
    /// Seconds since the last backup was finished; `None` before the first.
    pub backup_age_s: Option<u64>,
    /// Why clients should go to another node, if they should.
    pub not_serving_because: Option<&'static str>,
    /// The target number of replicas per shard; `None` until the controller has reported it.
    pub replicas_wanted: Option<u8>,
    /// Shards with fewer replicas than the target on this node and its connected peers, as far as is known here. In
    /// shards led here, lagging replicas do not count.
    pub shards_under_replicated: Option<u64>,
    /// Shards of the cluster for which no leader is known on this node or one that is connected to it.
    pub shards_without_leader: u64,
    /// Shards led here in which a connected voter is far behind, is silent or gets a snapshot.
    pub shards_behind: u64,
    /// How many shards the loss of each zone would stop. Empty unless this node leads the controller.
    #[serde(skip)]
    pub shards_depending_on_zone: BTreeMap<String, u64>,
    /// How long the state engine has been stalled, if it is. Nothing that is written to it becomes durable meanwhile.
    pub engine_stalled_s: Option<u64>,
    /// The state engine and its cache.
    #[serde(skip)]
    pub engine: EngineFigures,
    /// One row for each local replica, sorted by shard.
    pub shards: Vec<ShardRow>,
    /// Totals.
    pub counters: Counters,
    /// How long commands took.
    #[serde(skip)]
    pub latencies: Latencies,
    /// How long syncs of the log took.
    #[serde(skip)]
    pub sync_times: Histogram,
    /// All shards with keys, as far as they are known here.
    #[serde(skip)]
    pub routes: Vec<ShardRoute>,
}

/// The state that the reactors share with the HTTP and gRPC threads.
#[derive(Debug)]
pub struct Shared {
    started: Instant,
    pub(crate) started_wall: SystemTime,
    pub(crate) grpc: grpc::Metrics,
    pub(crate) figures: FigureReader,
    pub(crate) account: OnceLock<Arc<Account>>,
    /// Becomes true when the node, which is shutting down, closes its ports.
    pub(crate) is_closing: watch::Sender<bool>,
    /// Notified at each request for the metrics.
    pub(crate) scraped: Notify,
    verdict: Mutex<Option<(HealthVerdict, Copies)>>,
    history: Mutex<History>,
    stopping: AtomicBool,
    users: Mutex<Option<Arc<Table>>>,
    newest: Mutex<Option<(Instant, Arc<NodeStatus>)>>,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            started_wall: SystemTime::now(),
            grpc: grpc::Metrics::default(),
            figures: FigureReader::default(),
            account: OnceLock::new(),
            is_closing: watch::Sender::new(false),
            scraped: Notify::new(),
            verdict: Mutex::default(),
            history: Mutex::default(),
            stopping: AtomicBool::new(false),
            users: Mutex::default(),
            newest: Mutex::new(None),
        }
    }
}

impl Shared {
    /// Creates the state. The node is not ready until a status is published.
    pub fn new() -> Arc<Self> {
        Arc::new(Self::default())
    }

    /// Replaces the node's status.
    pub fn publish(&self, status: NodeStatus) {
        let now = Instant::now();
        self.history().note(now, &status.latencies, &status.sync_times);
        let newest = Some((now, Arc::new(status)));
        // The old status is freed after the lock is released.
        let _old = std::mem::replace(&mut *self.lock(), newest);
    }

    /// Marks the node as shutting down, and so as not ready.
    pub fn set_stopping(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// The users, once the reactor has read them.
    pub(crate) fn users(&self) -> MutexGuard<'_, Option<Arc<Table>>> {
        self.users.lock()
    }

    /// The last verdict on the cluster, if this node makes the one for the metrics.
    pub(crate) fn verdict(&self) -> MutexGuard<'_, Option<(HealthVerdict, Copies)>> {
        self.verdict.lock()
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// The newest status, if any.
    pub fn status(&self) -> Option<Arc<NodeStatus>> {
        self.lock().as_ref().map(|(_, status)| status.clone())
    }

    /// The newest status, unless the node is starting, stopping or stuck.
    fn running(&self) -> Result<Arc<NodeStatus>, String> {
        if self.stopping.load(Ordering::Relaxed) {
            return Err("the node is shutting down".to_owned());
        }
        let Some((at, status)) = self.lock().clone() else {
            return Err("the node is starting".to_owned());
        };
        if at.elapsed() > STALE_AFTER {
            return Err(format!(
                "the node is stuck: it has published no status for {} s",
                at.elapsed().as_secs()
            ));
        }
        Ok(status)
    }

    /// Whether clients should come to this node, even if some shards are down. Otherwise the reason.
    pub fn serving(&self) -> Result<(), String> {
        self.running()?
            .not_serving_because
            .map_or(Ok(()), |reason| Err(reason.to_owned()))
    }

    /// Whether the node can serve every key: every shard has a leader, and the local replicas have caught up. Otherwise
    /// the reason.
    pub fn ready(&self) -> Result<(), String> {
        let status = self.running()?;
        if let Some(seconds) = status.engine_stalled_s {
            return Err(format!(
                "the state engine has been stalled for {seconds} s: memory and the Raft log grow until it recovers; \
                 check its disk, then restart this node"
            ));
        }
        if let Some(seconds) = status.disk.disk_hung_s {
            return Err(format!("the disk has hung for {seconds} s"));
        }
        let rebuilding = |row: &ShardRow| Some(format!("shard {}: {}", row.shard, row.rebuild.as_ref()?));
        if let Some(reason) = status.shards.iter().find_map(rebuilding) {
            return Err(reason);
        }
        if let Some(shards) = some_of(&status.shards, |row| row.leader.is_none()) {
            return Err(format!("no leader is known for {shards}"));
        }
        if let Some(shards) = some_of(&status.shards, |row| row.catching_up) {
            return Err(format!("the node is catching up in {shards}"));
        }
        match status.slots_without_leader {
            0 if status.awaits_coordinator => Err("the new cluster is creating its coordinator".into()),
            0 if status.awaits_users => {
                Err("neither the controller nor half of the stores have confirmed the users".into())
            }
            0 => Ok(()),
            slots => Err(format!(
                "no leader is known for {slots} slots of shards on other nodes"
            )),
        }
    }

    /// Seconds since the process started.
    pub fn uptime_s(&self) -> u64 {
        self.started.elapsed().as_secs()
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Instant, Arc<NodeStatus>)>> {
        self.newest.lock()
    }
}

/// `2 of 9 shards: 3, 7`, unless no row matches. A node may hold thousands of shards, so only ten are named.
fn some_of(rows: &[ShardRow], matches: impl Fn(&ShardRow) -> bool) -> Option<String> {
    let found = Vec::from_iter(rows.iter().filter(|row| matches(row)));
    let shown = Vec::from_iter(found.iter().take(10).map(|row| row.shard.to_string())).join(", ");
    let more = if found.len() > 10 { ", …" } else { "" };
    (!found.is_empty()).then(|| format!("{} of {} shards: {shown}{more}", found.len(), rows.len()))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A follower of the shard.
    pub(crate) fn row(shard: u64, leader: Option<u64>) -> ShardRow {
        ShardRow {
            shard,
            keys: None,
            start_slot: Some(0),
            end_slot: Some(2048),
            role: ShardRole::Follower,
            term: 3,
            leader,
            replicas: 3,
            commit: 10,
            applied: 9,
            last_index: 12,
            log_bytes: 4096,
            lease_held: false,
            rebuild: None,
            catching_up: false,
            held_ms: 0,
            sweep_backlog_ms: 0,
            saturation: None,
        }
    }

    #[test]
    fn each_counter_has_a_key_of_its_own() {
        let counters = Counters::default();
        let json = serde_json::to_value(counters).unwrap();
        assert_eq!(json.as_object().unwrap().len(), counters.all().len());
    }

    #[test]
    fn ready_only_when_every_shard_knows_a_leader() {
        let shared = Shared::new();
        assert!(shared.ready().unwrap_err().contains("starting"));
        shared.publish(NodeStatus {
            shards: vec![row(1, Some(2)), row(7, None)],
            ..NodeStatus::default()
        });
        assert_eq!(
            shared.ready().unwrap_err(),
            "no leader is known for 1 of 2 shards: 7"
        );
        assert_eq!(shared.serving(), Ok(()), "the other shard is served");
        let mut rebuilding = row(7, Some(1));
        rebuilding.rebuild = Some("its log was damaged".to_owned());
        shared.publish(NodeStatus {
            shards: vec![row(1, Some(2)), rebuilding],
            ..NodeStatus::default()
        });
        assert_eq!(
            shared.ready().unwrap_err(),
            "shard 7: its log was damaged",
            "one more failure may stop the shard"
        );
        shared.publish(NodeStatus {
            shards: vec![row(1, Some(2)), row(7, Some(1))],
            ..NodeStatus::default()
        });
        assert_eq!(shared.ready(), Ok(()));
        shared.publish(NodeStatus {
            slots_without_leader: 2048,
            ..NodeStatus::default()
        });
        assert_eq!(
            shared.ready().unwrap_err(),
            "no leader is known for 2048 slots of shards on other nodes"
        );
        shared.publish(NodeStatus {
            engine_stalled_s: Some(31),
            ..NodeStatus::default()
        });
        let stalled = shared.ready().unwrap_err();
        assert!(
            stalled.starts_with("the state engine has been stalled for 31 s"),
            "{stalled}"
        );
        shared.publish(NodeStatus::default());
        assert_eq!(
            shared.ready(),
            Ok(()),
            "a node without replicas serves through the others"
        );
        shared.set_stopping();
        assert!(shared.serving().unwrap_err().contains("shutting down"));
        assert!(shared.ready().unwrap_err().contains("shutting down"));
    }
}
