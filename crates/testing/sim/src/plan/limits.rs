//! Shrinks all size limits together in some of the simulator's seeds, so that a run of a few seconds meets each of them. A
//! `Plan` is the parameters of one run, and a *profile* is the named set of faults and workloads that its seed chooses
//! from.

use quorate_proto::limits::SHRUNK;
use quorate_resp::ClientLimits;
use quorate_resp::wire::Limits;

use super::{BulkPlan, Options, Plan, Profile, Size, TransactionPlan};
use crate::rng::Rng;

impl Plan {
    /// Shrinks the limits in the profile `limits`, and in a third of those seeds of `everything` that have neither a
    /// further workload nor an upgrade. The limits are thread-local, and `run` sets them around the whole simulation. So
    /// scripted tests, which do not go through `run`, cannot use this.
    pub(crate) fn shrink_limits(&mut self, seed: u64, profile: Profile, options: &Options) {
        let mut rng = Rng::new(seed ^ 0x11_4175);
        let is_plain = self.queues.is_none()
            && self.ordered.is_none()
            && self.transactions.is_none()
            && self.upgrade.is_none();
        let is_drawn = profile == Profile::Everything && rng.one_in(3) && is_plain;
        if !(is_drawn || profile == Profile::Limits) || self.load.clients == 0 {
            return;
        }
        let limits = rng.pick(&SHRUNK);
        self.shrunk_limits = Some(limits);
        // The key-value workload is turned off, because its checkers know only the usual limits. The clients that test the
        // limits need only RESP connections, whose settings are in the `TransactionPlan`.
        (self.load.clients, self.operations_min) = (0, 0);
        self.transactions = Some(TransactionPlan {
            limits: ClientLimits {
                wire: Limits {
                    bulk_bytes_max: limits.value,
                    frame_bytes_max: limits.value,
                },
                request_timeout_ms: rng.range_log(400, 3_000) as u32,
                ..ClientLimits::default()
            },
            ..TransactionPlan::default()
        });
        if options.size == Size::Full {
            self.fault_us = 1000 * options.fault_ms.unwrap_or(20_000);
            self.faults_min = self.faults_min.min(1);
        }
        // A shard's *session table* stores the answers of exactly-once writes. Here only a long reply may overfill it, so
        // that any forgotten session is a bug.
        let store = &mut self.store;
        (store.session_bytes_max, store.sessions_max) = (limits.effects as u64 / 4 * 3, u64::MAX);
        store.session_ttl_ms = 1 << 40;
        store.budget_bytes = limits.budget_min.max(4 * limits.effects) as u64;
        store.spill_from_bytes = store.spill_from_bytes.min(limits.budget_min / 12);
        store.work_rows_max = store.work_rows_max.min(64);
        store.log_retention_store_bytes = store.log_retention_store_bytes.min(store.budget_bytes);
        // Links, disks and snapshots were sized for the values of the other workloads.
        (self.bulk, store.snapshot_bytes_per_second) = (BulkPlan::default(), Some(0));
        store.snapshot_chunk_bytes = store.snapshot_chunk_bytes.max(4_096);
        store.requests_max = store.requests_max.max(1_000);
        // Lease reads are only guaranteed while clocks stay within the drift bound.
        self.store.leases &= !self.lease_reads_may_be_stale();
    }
}
