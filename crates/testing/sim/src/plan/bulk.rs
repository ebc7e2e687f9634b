//! Values that are large against everything else, links and disks that take their time by the byte, and disks that the
//! nodes' own writes can fill.

use quorate_storage::log::LogOptions;
use quorate_store::StoreOptions;

use super::Fault;
use crate::rng::Rng;

/// Large values, and what moves and holds them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BulkPlan {
    /// The largest values; zero: none are large.
    pub value_bytes: u64,
    /// What a link, and a disk, moves in a virtual millisecond; zero: any number of bytes take no time.
    pub bytes_per_ms: u64,
    /// What a disk holds, log and state engine together; zero: it never fills by itself.
    pub disk_bytes: u64,
}

/// Segments of the log that live records may keep beside its bounds, spare ones included.
const SEGMENTS: u64 = 8;
/// The mark below which a small disk counts as full: what is under way when the store notices has room.
const LOW_SPACE_BYTES: u64 = 4 << 20;

impl BulkPlan {
    /// By randomness of its own, so that it moves nothing else. `store` gets the mark that fits a small disk.
    pub(super) fn derive(
        seed: u64,
        uses: impl Fn(Fault) -> bool,
        store: &mut StoreOptions,
        log: &LogOptions,
    ) -> Self {
        let mut rng = Rng::new(seed ^ 0xB1_6B17E5);
        let value_bytes = rng.range_log(20_000, 200_000);
        // The largest value takes up to a third of an election timeout on its way, and as long on a disk.
        let slowest = value_bytes * 3_000 / store.election_timeout_us();
        let bytes_per_ms = slowest.max(1) * rng.range_log(1, 20);
        let room = rng.range_log(30_000, 600_000);
        let mut plan = Self::default();
        if uses(Fault::LargeValues) {
            plan.value_bytes = value_bytes;
            plan.bytes_per_ms = bytes_per_ms;
            // As long as that in a snapshot: all replicas must be equal within some hundred ticks.
            if store.snapshot_bytes_per_second > 0 {
                let rate = value_bytes * 3_000_000 / store.election_timeout_us();
                store.snapshot_bytes_per_second = store.snapshot_bytes_per_second.max(rate);
            }
        }
        if uses(Fault::SmallDisk) {
            store.low_space_bytes = LOW_SPACE_BYTES;
            // The log's directory takes at most twice its bounds and some segments (docs/operations.md).
            let log_bytes = 2 * store.log_retention_store_bytes + SEGMENTS * log.segment_bytes;
            plan.disk_bytes = LOW_SPACE_BYTES + log_bytes + room;
        }
        plan
    }

    /// How long so many bytes take, in virtual microseconds.
    pub(crate) fn takes_us(&self, bytes: u64) -> u64 {
        (bytes * 1_000).checked_div(self.bytes_per_ms).unwrap_or(0)
    }
}
