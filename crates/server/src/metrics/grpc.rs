//! The metrics of the gRPC ports: connections and calls, and SQL statements.

use std::sync::atomic::Ordering::Relaxed;

use super::Exposition;
use crate::grpc::Metrics;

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
        let durations = grpc.calls().durations.clone();
        for ((method, ending), histogram) in &durations {
            self.histogram(
                name,
                &format!("method=\"{method}\",result=\"{}\",", ending.name()),
                histogram,
            );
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
