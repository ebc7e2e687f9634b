//! The metrics of etcd's *key spaces*, each of which is like an etcd of its own.
//!
//! The node's own page has a series for each key space. The page on etcd's port has only the scraper's key space, under
//! etcd's names, so that etcd's usual alerts and dashboards work, and no tenant learns of another.

use std::collections::BTreeMap;

use quorate_model_etcd::Name;
use quorate_model_etcd::messages::inner::State;
use quorate_proto::KeySpace;
use quorate_resp::histogram::Histogram;
use quorate_resp::latency::ACCESSES;

use super::Exposition;
use crate::health::KeySpaceLoad;
use crate::status::{NodeStatus, Shared};

/// gRPC's statuses by their numbers, as Go spells them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// The numbers of `ResourceExhausted` and `Unavailable`.
const FAILURES: [i32; 2] = [8, 14];

/// The page `/metrics` on etcd's port. Without a key space it has only what concerns the node.
pub(crate) fn as_etcd(shared: &Shared, key_space: Option<(&Name, &State)>) -> String {
    let mut out = Exposition::default();
    out.process(shared);
    if let Some(status) = shared.status() {
        out.etcd_member(shared, &status, key_space.map(|(name, _)| name));
    }
    if let Some((name, state)) = key_space {
        out.etcd_database(state);
        out.etcd_calls(shared, name);
    }
    out.text
}

/// A name has no character that would have to be escaped.
fn label(name: &Name) -> String {
    format!("{{key_space=\"{name}\"}}")
}

/// The labels of a method such as `KV/Range`.
fn method_labels(path: &str) -> String {
    let (service, method) = path.split_once('/').unwrap_or_default();
    let package = match service {
        "Lock" => "v3lockpb",
        "Election" => "v3electionpb",
        _ => "etcdserverpb",
    };
    let kind = if matches!(method, "RangeStream" | "Snapshot") {
        "server_stream"
    } else {
        "unary"
    };
    format!("grpc_method=\"{method}\",grpc_service=\"{package}.{service}\",grpc_type=\"{kind}\"")
}

impl Exposition {
    pub(super) fn key_spaces(&mut self, shared: &Shared) {
        let led = shared.figures.key_spaces();
        let mut family = |name, help, value: fn(&State) -> Option<u64>| {
            let samples = led
                .iter()
                .filter_map(|(name, state)| Some((label(name), value(state)? as f64)));
            self.family(name, help, samples);
        };
        family(
            "quorate_etcd_size_bytes",
            "The size that the quota counts, of each of etcd's key spaces that is led here.",
            |state| Some(state.used_bytes()),
        );
        family("quorate_etcd_quota_bytes", "Its quota, if it has one.", |state| {
            Some(state.quota_bytes).filter(|bytes| *bytes > 0)
        });
        family(
            "quorate_etcd_history_revisions",
            "Its revisions that are not compacted.",
            |state| (state.revision - state.compacted.max(1)).try_into().ok(),
        );
        family("quorate_etcd_leases", "Its leases.", |state| Some(state.leases));
        self.etcd_loads(&shared.grpc.etcd_loads());
    }

    pub(super) fn etcd_loads(&mut self, loads: &BTreeMap<Name, KeySpaceLoad>) {
        let calls = loads.iter().flat_map(|(name, load)| {
            let each = ACCESSES.into_iter().zip(load.calls);
            each.map(move |(access, count)| {
                (
                    format!("{{key_space=\"{name}\",access=\"{access}\"}}"),
                    count as f64,
                )
            })
        });
        self.family(
            "quorate_etcd_calls_total",
            "Calls of a key space's clients on this node, but for watches and renewals.",
            calls,
        );
        let mut family = |name, help, value: fn(&KeySpaceLoad) -> u64| {
            self.family(
                name,
                help,
                loads.iter().map(|(name, load)| (label(name), value(load) as f64)),
            );
        };
        family(
            "quorate_etcd_errors_total",
            "Those of them that failed by an outage, a limit or a full key space.",
            |load| load.errors,
        );
        family(
            "quorate_etcd_connections",
            "Connections of a key space's clients to this node.",
            |load| load.connections,
        );
        family("quorate_etcd_watches", "Their watches.", |load| load.watches);
    }

    /// What etcd tells of a member. This has samples only on nodes with a port for etcd's clients. Without a name it is about
    /// the leader of the default key space, once that exists, and about the watches of all.
    pub(super) fn etcd_member(&mut self, shared: &Shared, status: &NodeStatus, only: Option<&Name>) {
        let front_end = shared.grpc.etcd_front_end();
        let front_end = front_end.as_deref();
        let exists = (status.routes.iter()).any(|route| route.span.key_space() == Some(KeySpace::Etcd));
        let facts = front_end
            .filter(|_| exists)
            .map(|server| server.facts(only.unwrap_or(&Name::default())));
        let watches = front_end.map(|server| {
            let wanted = server
                .clients()
                .into_iter()
                .filter(|(name, _)| only.is_none_or(|only| only == name));
            wanted.map(|(_, clients)| clients.watches as u64).sum()
        });
        let of = if only.is_some() {
            "the key space"
        } else {
            "etcd's default key space"
        };
        for (name, help, value) in [
            (
                "etcd_server_has_leader",
                format!("1 if this node knows a leader of {of}."),
                facts.map(|facts| u64::from(facts.leader != 0)),
            ),
            (
                "etcd_server_is_leader",
                format!("1 if this node leads {of}."),
                facts.map(|facts| u64::from(facts.leader == status.store)),
            ),
            (
                "etcd_server_leader_changes_seen_total",
                format!(
                    "The term of this node's replica of {of}. It rises with each election and each move of the leader."
                ),
                facts.map(|facts| facts.term),
            ),
            (
                "etcd_debugging_mvcc_watcher_total",
                "Watches of etcd's clients on this node now.".to_owned(),
                watches,
            ),
            (
                "etcd_debugging_mvcc_slow_watcher_total",
                "Those of them that have events to send.".to_owned(),
                front_end.map(|server| server.slow_watches(only) as u64),
            ),
        ] {
            // Despite their names, etcd's counts of watchers are gauges.
            let is_counter = name.ends_with("_seen_total");
            self.head(name, &help, if is_counter { "counter" } else { "gauge" });
            value
                .into_iter()
                .for_each(|value| self.line(name, "", value as f64));
        }
        let name = "etcd_disk_wal_fsync_duration_seconds";
        self.head(name, "Syncs of the Raft log, under etcd's name.", "histogram");
        if front_end.is_some() {
            self.histogram(name, "", &status.sync_times);
        }
    }

    fn etcd_database(&mut self, state: &State) {
        let (bytes, quota) = (
            Some(state.used_bytes()),
            Some(state.quota_bytes).filter(|bytes| *bytes > 0),
        );
        for (name, help, value) in [
            (
                "etcd_mvcc_db_total_size_in_bytes",
                "The size that the quota counts.",
                bytes,
            ),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "The same, since nothing is fragmented.",
                bytes,
            ),
            (
                "etcd_server_quota_backend_bytes",
                "The quota, if there is one.",
                quota,
            ),
            (
                "etcd_debugging_mvcc_current_revision",
                "The revision.",
                state.revision.try_into().ok(),
            ),
            (
                "etcd_debugging_mvcc_compact_revision",
                "The compacted revision.",
                state.compacted.max(0).try_into().ok(),
            ),
        ] {
            self.if_known(name, help, value);
        }
    }

    fn etcd_calls(&mut self, shared: &Shared, name: &Name) {
        let mut calls = shared
            .grpc
            .calls()
            .key_spaces
            .get(name)
            .cloned()
            .unwrap_or_default();
        self.value(
            "etcd_server_proposals_failed_total",
            "Writes that failed by an outage, a limit or a full key space.",
            calls.failed_writes as f64,
        );
        // A series that began with its first failure would show no rate for it.
        for (method, _) in Vec::from_iter(calls.durations.keys().copied()) {
            for code in FAILURES {
                calls.durations.entry((method, code)).or_default();
            }
        }
        let mut by_method = BTreeMap::<_, Histogram>::new();
        let handled = calls.durations.iter().map(|((method, code), durations)| {
            let all = by_method.entry(*method).or_default();
            *all = all.plus(durations);
            let labels = format!(
                "{{grpc_code=\"{}\",{}}}",
                CODES[*code as usize],
                method_labels(method)
            );
            (labels, durations.count() as f64)
        });
        self.family("grpc_server_handled_total", "Calls that have ended.", handled);
        let name = "grpc_server_handling_seconds";
        self.head(name, "How long they took.", "histogram");
        for (method, durations) in by_method {
            self.histogram(name, &(method_labels(method) + ","), &durations);
        }
    }
}
