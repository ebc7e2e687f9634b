//! Log GC: removes entries that the engine has made durable, to keep each shard's log below a number of bytes and
//! entries.
//!
//! The entries that are kept serve followers that lag. One that lags further gets a snapshot. When a shard has been
//! idle with all members connected, none is likely to lag, and the memory of the entries is given back.
//!
//! If the engine does not become durable, nothing can be removed. Memory and disk fill up while reads and writes go on
//! as usual, so `Health` watches for that.

use quorate_raft::Index;
use quorate_storage::ShardId;
use quorate_storage::engine::BatchSeq;

use super::Store;
use crate::snapshots::log_bounds;

/// A shard that was idle for `IDLE_TICKS`, 20 seconds at default settings, keeps only `IDLE_BYTES` of its log.
const IDLE_TICKS: u64 = 400;
const IDLE_BYTES: u64 = 64 << 10;
/// A long log is kept at three quarters of its bounds, and cut by this many entries at a time. A store's logs fill up
/// together, and freeing half of each at once would stall all commands for 25 ms.
const STEP_ENTRIES: u64 = 2_048;
/// The most entries that one cut frees. A log that was held for an archive may have millions.
const CUT_ENTRIES_MAX: u64 = 1 << 16;
/// While an archive needs the store's whole budget, a log keeps its usual bytes divided by this for followers that lag.
const OVER_BUDGET_DIVISOR: u64 = 16;

impl Store {
    /// Has the driver (the server or the simulator) make the engine durable, if anything waits for that.
    #[inline]
    pub(super) fn ask_for_durability(&mut self) {
        let host = &mut self.host;
        // This runs after every input, and the engine takes a lock to name its last batch.
        if !host.durability.is_wanted() {
            return;
        }
        let Some(batch) = host.durability.next_request(host.engine.last_batch()) else {
            return;
        };
        host.out.make_durable = Some(batch);
        self.shards.durability_requested(batch);
    }

    pub(super) fn engine_durable(&mut self, up_to: BatchSeq) {
        if self.host.durability.engine_reached(up_to) {
            self.host.health.engine_progressed(self.host.ticks());
        }
        for replica_index in 0..self.shards.len() {
            if self.shards[replica_index].durability.engine_durable(up_to) {
                self.cut_log(replica_index);
            }
        }
    }

    /// Requests durability when enough was applied since the last time. Log GC depends on it, and it bounds what a
    /// restart replays and what the engine holds in memory.
    pub(super) fn bound_replay(&mut self) {
        if self.shards.bytes_since_durable() > self.host.options.durable_every_bytes {
            self.host.durability.request();
        }
    }

    /// Cuts a log that exceeds the bounds, as far as the engine is durable; the rest is removed when it is. Runs
    /// whenever more is applied or durable, so a log exceeds the bounds only briefly, and now and then for logs that
    /// were too long when the store was opened.
    pub(super) fn collect_log(&mut self, replica_index: usize) {
        if !self.cut_log(replica_index) {
            self.host.durability.request();
        }
    }

    /// Cuts a log if that is due, as far as the engine is durable. Returns false if it exceeds the bounds, and more
    /// durability would help.
    fn cut_log(&mut self, replica_index: usize) -> bool {
        let (mut bytes, count) = log_bounds(&self.host.options, self.shards.len());
        if self.shards[replica_index].durability.idle_ticks() >= IDLE_TICKS
            && self.host.options.log_compaction
        {
            bytes = bytes.min(IDLE_BYTES);
        }
        let (shard, log) = (
            self.shards[replica_index].descriptor().shard,
            self.shards[replica_index].raft.log(),
        );
        let (archived_ms, mut bytes_kept) = (self.archived_ms(), bytes);
        if archived_ms.is_some() {
            self.archived_logs.hold.count(shard, log.bytes());
            if self.archived_logs.hold.is_over_budget() {
                bytes_kept /= OVER_BUDGET_DIVISOR;
            }
        }
        let Some((kept_bytes, kept_count)) = kept((log.bytes(), log.len()), (bytes_kept, count)) else {
            return true;
        };
        let needed = self
            .snapshots
            .log_needed_from(&self.host, &self.shards, replica_index);
        let archived = archived_ms.and_then(|time_ms| {
            self.archived_logs
                .hold
                .log_archived_to(&self.host, &self.shards, replica_index, time_ms)
        });
        let replica = &mut self.shards[replica_index];
        let limit = replica
            .durability
            .durable_index()
            .min(needed.unwrap_or(Index(u64::MAX)));
        let limit = limit.min(archived.unwrap_or(Index(u64::MAX)));
        let log = replica.raft.log();
        if limit > log.base().0 {
            let limit = limit.min(Index(log.base().0.0 + CUT_ENTRIES_MAX));
            let target = log.excess_up_to(kept_bytes, kept_count, limit);
            self.host.turn.log(replica.raft.compact(target));
            if archived_ms.is_some() {
                self.archived_logs.hold.count(shard, replica.raft.log().bytes());
            }
        }
        let log = replica.raft.log();
        let is_held = archived.is_some_and(|archived| archived <= replica.durability.durable_index());
        needed.is_some() || is_held || log.bytes() <= bytes && log.len() <= count
    }

    /// The archive's newest time, if this store is to keep the later entries.
    #[inline]
    pub(super) fn archived_ms(&self) -> Option<u64> {
        let archive = self
            .control
            .copies
            .archive
            .filter(|_| !self.host.health.is_full())?;
        Some(archive.time_ms)
    }

    /// The bytes of log that the whole store keeps of removed replicas.
    #[must_use]
    pub fn ended_log_bytes(&self) -> u64 {
        self.archived_logs.hold.ended_bytes()
    }

    /// The last entry that a shard has applied, and the last that it has taken, for tests.
    #[must_use]
    pub fn applied_and_taken(&self, shard: ShardId) -> Option<(Index, Index)> {
        let replica = self.shards.get(shard)?;
        Some((replica.applied().index, replica.last_taken()))
    }

    /// The position before the first entry that a shard's log keeps, and the last one, for tests and status.
    #[must_use]
    pub fn log_range(&self, shard: ShardId) -> Option<(Index, Index)> {
        let replica_index = self.shards.find(shard)?;
        Some((
            self.shards[replica_index].raft.log().base().0,
            self.shards[replica_index].raft.last_index(),
        ))
    }
}

/// The bytes and entries to keep of a log of the given size, or `None` if no cut is due.
fn kept((bytes, count): (u64, u64), (bytes_max, count_max): (u64, u64)) -> Option<(u64, u64)> {
    if bytes > bytes_max || count > count_max {
        // To half, so that this does not run for each entry.
        return Some((bytes_max / 2, count_max / 2));
    }
    let usual = (bytes_max / 4 * 3, count_max / 4 * 3);
    let left = count.checked_sub(STEP_ENTRIES)?;
    (bytes / count * left > usual.0 || left > usual.1).then_some(usual)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most entries that are freed at once, and the fewest that are left, while a log grows by entries of a size.
    fn cuts(entry_bytes: u64, bounds: (u64, u64)) -> (u64, u64) {
        let (mut count, mut most, mut fewest) = (0, 0, u64::MAX);
        for _ in 0..300_000 {
            count += 1;
            if let Some((bytes, entries)) = kept((count * entry_bytes, count), bounds) {
                let left = entries.min(bytes / entry_bytes);
                (most, fewest, count) = (most.max(count - left), fewest.min(left), left);
            }
        }
        (most, fewest)
    }

    #[test]
    fn a_log_of_many_entries_is_cut_in_small_steps_and_one_of_few_to_half() {
        assert_eq!(cuts(256, (16 << 20, 1_000_000)), (STEP_ENTRIES + 1, 49_152));
        assert_eq!(cuts(256, (u64::MAX, 40_000)), (STEP_ENTRIES + 1, 30_000));
        assert_eq!(cuts(1 << 20, (16 << 20, 1_000_000)), (9, 8));
    }
}
