//! The metrics of the gRPC ports: connections and calls, etcd's key spaces, and SQL statements.

use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::KeySpace;

use super::Exposition;
use crate::grpc::Metrics;
use crate::status::NodeStatus;

impl Exposition {
    pub(super) fn grpc(&mut self, grpc: &Metrics) {
        self.value(
            "quorate_grpc_connections_open",
            "gRPC connections open now.",
            grpc.connections_open.load(Relaxed) as f64,
        );
        self.value(
            "quorate_grpc_connections_refused_total",
            "gRPC connections refused, too many.",
            grpc.connections_refused.load(Relaxed) as f64,
        );
        self.value(
            "quorate_grpc_unknown_calls_total",
            "gRPC calls of methods that this version does not know. The log names them.",
            grpc.unknown_calls.load(Relaxed) as f64,
        );
        self.value(
            "quorate_grpc_unknown_fields_total",
            "gRPC requests that were served without a field or header that this version does not know.",
            grpc.unknown_fields.load(Relaxed) as f64,
        );
        self.value(
            "quorate_grpc_message_bytes",
            "Memory of gRPC messages over 1 KiB that are under way.",
            grpc.memory.used_bytes() as f64,
        );
        self.value(
            "quorate_grpc_temporary_file_bytes",
            "Disk space of large gRPC responses that are under way.",
            grpc.memory.file_bytes() as f64,
        );
        let name = "quorate_grpc_call_duration_seconds";
        self.head(
            name,
            "From the arrival of a gRPC request until its response is ready.",
            "histogram",
        );
        let durations = grpc.durations().clone();
        for ((method, ending), histogram) in &durations {
            self.histogram(
                name,
                &format!("method=\"{method}\",result=\"{}\",", ending.name()),
                histogram,
            );
        }
    }

    /// These have etcd's names, so that its usual alerts and dashboards work. They have samples only on nodes with a port for
    /// its clients, and most only once its key space exists.
    pub(super) fn etcd(&mut self, front_end: Option<&quorate_etcd::Server>, status: &NodeStatus) {
        let exists = status
            .routes
            .iter()
            .any(|route| route.span.key_space() == Some(KeySpace::Etcd));
        let facts = front_end.filter(|_| exists).map(quorate_etcd::Server::facts);
        let watches = front_end.map(|server| server.watches().iter().map(|(_, count)| *count as u64).sum());
        for (name, help, value) in [
            (
                "etcd_server_has_leader",
                "1 if this node knows a leader of etcd's default key space.",
                facts.map(|facts| u64::from(facts.leader != 0)),
            ),
            (
                "etcd_server_is_leader",
                "1 if this node leads etcd's default key space.",
                facts.map(|facts| u64::from(facts.leader == status.store)),
            ),
            (
                "etcd_server_leader_changes_seen_total",
                "The term of this node's replica of etcd's default key space. It rises with each election and each move of the leader.",
                facts.map(|facts| facts.term),
            ),
            (
                "etcd_debugging_mvcc_watcher_total",
                "Watches of etcd's clients on this node now.",
                watches,
            ),
            (
                "etcd_debugging_mvcc_slow_watcher_total",
                "Those of them that have events to send.",
                front_end.map(|server| server.slow_watches() as u64),
            ),
        ] {
            // Despite their names, etcd's counts of watchers are gauges.
            let is_counter = name.ends_with("_seen_total");
            self.head(name, help, if is_counter { "counter" } else { "gauge" });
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

    pub(super) fn coprocessor(&mut self, pool: &quorate_tikv::Pool) {
        self.value(
            "quorate_coprocessor_rows_total",
            "Rows and index entries read for SQL statements.",
            pool.rows() as f64,
        );
        self.value(
            "quorate_coprocessor_memory_bytes",
            "Memory for plans, groups, top rows and statistics, of SQL requests that need over 64 KiB.",
            pool.memory_bytes() as f64,
        );
        let errors = pool
            .errors()
            .map(|(cause, count)| (format!("{{cause=\"{cause}\"}}"), count as f64));
        self.family("quorate_coprocessor_errors_total", "SQL requests that failed: by an SQL error, a malformed request, malformed data, a limit, or a lack of memory (busy).", errors);
    }
}
