//! Converts the node's settings to the store's options.

use quorate_store::StoreOptions;
use quorate_store::rsm::Policy;

use super::Settings;
use crate::memory;

impl Settings {
    pub(crate) fn store_options(&self, seed: u64) -> StoreOptions {
        let usual = StoreOptions::default();
        StoreOptions {
            tick_us: u64::from(self.tick_ms) * 1000,
            heartbeat_ticks: self.heartbeat_ticks,
            election_ticks: self.election_ticks,
            sleep_after_ticks: self.sleep_after_ticks.into(),
            leases: self.leases,
            clock_drift_max: self.clock_drift_max,
            log_retention_bytes: self.log_retention_bytes_per_shard,
            log_retention_store_bytes: self.log_retention_bytes,
            // Rarer flushes let more writes overwrite each other in memory, but leave more to replay after a crash.
            durable_every_bytes: (self.log_retention_bytes.min(1 << 30) / 8 / self.workers as u64)
                .max(usual.durable_every_bytes),
            budget_bytes: memory::for_one_write(),
            index_cache_bytes: memory::for_index_cache(),
            spill_from_bytes: usual.spill_from_bytes.min(memory::for_one_write() as usize / 8),
            log_compaction: self.log_compaction,
            low_space_bytes: self.low_space_bytes,
            txn_retention_ms: u64::from(self.txn_retention_s) * 1000,
            etcd_retention: self.etcd_retention.0,
            session_ttl_ms: u64::from(self.session_ttl_s) * 1000,
            sessions_max: u64::from(self.sessions_max_per_shard),
            session_bytes_max: self.session_bytes_max_per_shard,
            snapshot_bytes_per_second: self.snapshot_bytes_per_second,
            split_bytes: self.split_bytes,
            schedule: self.schedule.then(|| Policy {
                replace_after_us: u64::from(self.replace_after_s) * 1_000_000,
                split_by_load: self.split_by_load,
                dedicate_shards: self.move_busy_databases,
                merge_after_us: u64::from(self.merge_after_s) * 1_000_000,
                ..Policy::default()
            }),
            hold_upgrades: self.hold_upgrades,
            seed,
            ..usual
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ConfigLayer;

    /// The simulator uses the store's defaults, so they must match what nodes run with.
    #[test]
    fn the_defaults_are_those_of_the_store() {
        let settings = Settings::resolve(&ConfigLayer::default()).unwrap();
        let usual = StoreOptions::default();
        // These follow the machine's memory.
        let options = StoreOptions {
            durable_every_bytes: usual.durable_every_bytes,
            budget_bytes: usual.budget_bytes,
            index_cache_bytes: usual.index_cache_bytes,
            spill_from_bytes: usual.spill_from_bytes,
            log_retention_store_bytes: usual.log_retention_store_bytes,
            ..settings.store_options(0)
        };
        assert_eq!(format!("{options:?}"), format!("{usual:?}"));
    }
}
