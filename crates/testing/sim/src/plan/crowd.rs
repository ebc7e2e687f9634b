//! Derives the parameters of a simulation under overload, in which a *crowd* of connections sends long pipelines of costly
//! commands.
//!
//! Work is counted in *rows* (key-value pairs of the storage engine). A simulated row takes about a hundred times as long as
//! a real one, and links are as much slower. So a few hundred commands on small values are a backlog of several timeouts,
//! and a run stays cheap.

use quorate_store::StoreOptions;

use super::{CrowdPlan, Fault, Heavy, Options, Plan};
use crate::rng::Rng;

/// Admission control counts this many bytes as one row.
pub(crate) const ROW_BYTES: u64 = 64;

/// The least *window*: the work that a leader admits before any of it is applied. It holds a write of each *neighbor* (a
/// light client beside the crowd), and no costly command. If the neighbors could fill it, they would be a backlog of their
/// own, and rightly get as large a share as the crowd's connections.
const WINDOW_ROWS_MIN: u64 = 64;

impl Plan {
    /// Adds the crowd, and makes its work costly.
    pub(super) fn overload(&mut self, seed: u64, options: &Options) {
        let mut rng = Rng::new(seed ^ 0x0FE2_10AD);
        let (row_us, rows) = (rng.range(60, 150), rng.range(150, 300));
        let timeout_ms = rng
            .range(1_000, 1_500)
            .max(3 * self.store.election_timeout_us() / 1000);
        // Half of the seeds have one kind, so that no other's progress hides that it fails.
        let kinds = Vec::from_iter((0..*rng.pick(&[1, 1, 2, 5])).map(|_| *rng.pick(&Heavy::ALL)));
        let connections = rng.range_log(1, 24);
        let commands = rng.range(3, 6) * timeout_ms * 1000 / (rows * row_us);
        self.crowd = Some(CrowdPlan {
            connections: (0..connections).map(|_| *rng.pick(&kinds)).collect(),
            depth: commands.div_ceil(connections),
            rows,
            timeout_ms: timeout_ms as u32,
        });
        self.row_us = Some(row_us);
        self.net.limit_bandwidth(ROW_BYTES * 1000 / row_us);
        let store = &mut self.store;
        // A window begins as large as for rows of a microsecond, so its limit shrinks with the speed.
        let window_rows_max = rng.range(100_000, 200_000) / row_us;
        store.admitted_rows_max = store.admitted_rows_max.clamp(WINDOW_ROWS_MIN, window_rows_max);
        store.forwarded_bytes_max = store
            .forwarded_bytes_max
            .min((rng.range(2, 8) * rows * ROW_BYTES) as usize);
        (store.read_jobs_min, store.work_rows_max) =
            (store.read_jobs_min.min(4), store.work_rows_max.min(32));
        store.requests_max = store.requests_max.max(1_000);
        store.append_bytes_max = store.append_bytes_max.max(2_000);
        self.fault_us = 1000 * options.fault_ms.unwrap_or(5 * timeout_ms);
        self.fault_gap_us = self.fault_gap_us.clamp(700_000, 3_000_000);
        (self.operations_min, self.faults_min) = (0, 0);
        self.load.think_us_max = self.load.think_us_max.max(200_000);
        if kinds.contains(&Heavy::Unions) {
            // The checkers of the usual clients replay the logs, and cannot replay a two-phase commit.
            self.load.clients = 0;
        }
        if !rng.one_in(3) {
            self.faults.clear();
            if rng.one_in(2) {
                self.faults.push((Fault::Split, 1));
                (self.fault_gap_us, self.store.spread_leaders) = (timeout_ms * 1000, true);
                // The child of a split waits for a flush.
                self.disk.durable_us_max = rng.range_log(100, 2000 * timeout_ms);
            }
            // A shard that evicts sessions in use fails their writes, whatever the load.
            let (store, usual) = (&mut self.store, StoreOptions::default());
            (store.session_ttl_ms, store.sessions_max) = (usual.session_ttl_ms, usual.sessions_max);
            store.session_bytes_max = usual.session_bytes_max;
            (self.net.tail_ppm, self.net.drop_ppm, self.net.duplicate_ppm) = (0, 0, 0);
            (self.net.reorder, self.die_at_start_ppm, self.load.break_ppm) = (false, 0, 0);
        }
    }

    /// Whether a run has a crowd, and no fault. An operator's split is none.
    #[must_use]
    pub fn is_only_overloaded(&self) -> bool {
        self.crowd.is_some()
            && !Fault::ALL
                .iter()
                .any(|fault| *fault != Fault::Split && self.uses(*fault))
    }
}
