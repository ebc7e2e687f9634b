//! The part of a *plan* (the parameters of one simulated run) that concerns data volume: very large values, limited
//! bandwidth of links and disks, and disks small enough to fill up.

use quorate_storage::log::LogOptions;
use quorate_store::StoreOptions;

use super::Fault;
use crate::rng::Rng;

/// Value sizes, bandwidth and disk capacity.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BulkPlan {
    /// The size of the largest values. Zero if there are no large values.
    pub value_bytes: u64,
    /// The bandwidth of disks per virtual millisecond, and what links have for the large values. Zero for unlimited.
    pub bytes_per_ms: u64,
    /// The capacity that log and state engine share. Zero for unlimited.
    pub disk_bytes: u64,
}

/// The number of log segments allowed beyond the retention bounds, including spares.
const SEGMENTS: u64 = 8;
/// The free space below which a small disk counts as full. It leaves space for the writes in flight when the store
/// notices.
const LOW_SPACE_BYTES: u64 = 4 << 20;

impl BulkPlan {
    /// Draws the values for the faults that the run `uses`, from a random stream of its own. Adjusts the snapshot
    /// rate and the low-space threshold in `store` to match.
    pub(super) fn derive(
        seed: u64,
        uses: impl Fn(Fault) -> bool,
        store: &mut StoreOptions,
        log: &LogOptions,
    ) -> Self {
        let mut rng = Rng::new(seed ^ 0xB1_6B17E5);
        let value_bytes = rng.range_log(20_000, 200_000);
        // Sending the largest value takes up to a third of an election timeout, and so does writing it.
        let slowest = value_bytes * 3_000 / store.election_timeout_us();
        let bytes_per_ms = slowest.max(1) * rng.range_log(1, 20);
        let spare_bytes = rng.range_log(30_000, 600_000);
        let mut plan = Self::default();
        if uses(Fault::LargeValues) {
            plan.value_bytes = value_bytes;
            plan.bytes_per_ms = bytes_per_ms;
            // Snapshots must be at least as fast, because replicas have to converge within a few hundred ticks.
            let least = value_bytes * 3_000_000 / store.election_timeout_us();
            if let Some(rate @ 1..) = &mut store.snapshot_bytes_per_second {
                *rate = least.max(*rate);
            }
        }
        if uses(Fault::SmallDisk) {
            store.low_space_bytes = LOW_SPACE_BYTES;
            // The log's directory takes at most twice its bounds and some segments (docs/reference/node.md).
            let log_bytes = 2 * store.log_retention_store_bytes + SEGMENTS * log.segment_bytes;
            plan.disk_bytes = LOW_SPACE_BYTES + log_bytes + spare_bytes;
        }
        plan
    }

    /// The transfer time for `bytes`, in virtual microseconds.
    pub(crate) fn takes_us(&self, bytes: u64) -> u64 {
        (bytes * 1_000).checked_div(self.bytes_per_ms).unwrap_or(0)
    }
}
