//! Writes the log, and watches how much space the disks have left.

use quorate_storage::engine::Engine as _;
use quorate_store::Input;

use super::Reactor;
use crate::clock;
use crate::run::RunError;

/// Microseconds between two checks of the space that the disks have left.
const DISK_CHECK_US: u64 = 500_000;

impl Reactor {
    /// Writes the turn's log operations. Returns whether they are durable already.
    pub(super) fn write_log(&mut self) -> Result<bool, RunError> {
        if let Some(up_to) = self.store.effects().make_durable.take() {
            self.engine.make_durable(up_to);
        }
        let Some(token) = self.log.submit(&mut self.store.effects().log)? else {
            return Ok(false);
        };
        self.times = clock::now();
        // These replies were sent before the write.
        self.end_answered(self.times.mono_us.saturating_sub(self.log.inline_us));
        self.store.handle(self.times, Input::LogWritten { token })?;
        Ok(true)
    }

    /// Looks after the disks, if it is time.
    pub(super) fn check_disk_space(&mut self) -> Result<(), RunError> {
        if self.times.mono_us < self.next_disk_check_us {
            return Ok(());
        }
        self.next_disk_check_us = self.times.mono_us + DISK_CHECK_US;
        self.engine.log_stall(self.store.engine_stalled_us());
        if self.worker.is_first() {
            self.measure_disks()?;
        }
        if self.store.health().is_full {
            // Housekeeping frees segments that log GC has emptied, and tries again to create one that found no space.
            self.log.maintain_now();
        }
        Ok(())
    }

    /// Tells the store how much space is left, on the log's disk or the engine's, whichever has less (H1).
    fn measure_disks(&mut self) -> Result<(), RunError> {
        let Some(available_bytes) = self.log.available_bytes() else {
            return Ok(());
        };
        let engine = self.store.engine();
        // Keeps the engine from using the space that the log needs for its next segment.
        engine.reserve(self.config.log_segment_bytes);
        // The engine may have a disk of its own.
        let available_bytes = available_bytes.min(engine.available_bytes().unwrap_or(u64::MAX));
        let before = self.store.health().is_full;
        self.store
            .handle(self.times, Input::DiskSpace { available_bytes })?;
        let is_full = self.store.health().is_full;
        let needed_bytes = self.store.engine().needed_bytes();
        let low_space_bytes = self.config.low_space_bytes;
        match (before, is_full) {
            (false, true) => tracing::warn!(
                available_bytes,
                needed_bytes,
                low_space_bytes,
                "disk nearly full: this store leads nothing and accepts only deletes"
            ),
            (true, false) => tracing::info!(available_bytes, "disk has space again"),
            _ => {}
        }
        Ok(())
    }
}
