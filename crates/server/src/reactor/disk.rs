//! The part of a worker's event loop (the reactor) that drives the disks: starts log writes and engine flushes,
//! reports their completion to the store, monitors free space, and logs changes of the disk's health.
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

use quorate_proto::{DiskReport, Feature};
use quorate_store::{Effects, Input, LogToken, Store, StoreError, Times};

use crate::clock::Every;
use crate::config::ServerConfig;
use crate::engine_worker::EngineWorker;
use crate::log_writer::LogWriter;
use crate::run::RunError;

/// Microseconds between two checks of free disk space.
const DISK_CHECK_US: u64 = 500_000;

pub(crate) struct Disk {
    log: LogWriter,
    engine: EngineWorker,
    check: Every,
    /// The store's report on its disk at the last check.
    logged: DiskReport,
}

impl Disk {
    pub(crate) fn new(log: LogWriter, engine: EngineWorker) -> Self {
        Self {
            log,
            engine,
            check: Every::new(DISK_CHECK_US),
            logged: DiskReport::default(),
        }
    }

    pub(super) fn log(&self) -> &LogWriter {
        &self.log
    }

    /// Starts the log writes and the engine flush that the store asks for. If the log write has completed inline,
    /// returns its token and duration in microseconds.
    #[inline]
    pub(super) fn write(&mut self, effects: &mut Effects) -> Result<Option<(LogToken, u64)>, RunError> {
        if let Some(up_to) = effects.make_durable.take() {
            self.engine.make_durable(up_to);
        }
        let token = self.log.submit(&mut effects.log)?;
        Ok(token.map(|token| (token, self.log.inline_us)))
    }

    /// Tells the store what the threads have made durable.
    #[inline]
    pub(super) fn take_completed(&mut self, store: &mut Store, times: Times) -> Result<(), RunError> {
        if let Some(token) = self.log.completed()? {
            store.handle(times, Input::LogWritten { token })?;
        }
        for (token, shards) in self.log.take_overtaken() {
            store.log_overtaken(token, &shards)?;
        }
        if let Some(up_to) = self.engine.completed().map_err(StoreError::from)? {
            store.handle(times, Input::EngineDurable { up_to })?;
            self.log.maintain_now();
        }
        Ok(())
    }

    /// Checks free space and the engine's progress, if that is due.
    pub(super) fn check_space(
        &mut self,
        store: &mut Store,
        config: &ServerConfig,
        times: Times,
    ) -> Result<(), RunError> {
        if !self.check.is_due(times.mono_us) {
            return Ok(());
        }
        self.engine.log_stall(store.engine_stalled_us());
        if store.worker().is_first() {
            store.engine().allow_compression();
            // From this cluster version on, no release that cannot read such tables can open this store.
            if store.knows(Feature::Budgets) {
                store.engine().allow_parts();
            }
            self.measure(store, config, times)?;
            self.log_speed(store.health().disk);
        }
        if store.health().is_full {
            // Housekeeping frees segments that log GC has emptied, and tries again to create one that found no space.
            self.log.maintain_now();
        }
        Ok(())
    }

    /// Logs when the disk becomes slow, hangs, or is healthy again (H2, H4).
    fn log_speed(&mut self, report: DiskReport) {
        let before = std::mem::replace(&mut self.logged, report);
        let (sync_us, peers_sync_us) = (report.sync_us, report.peers_sync_us);
        match (report.hung_ms(), before.hung_ms()) {
            (Some(hung_ms), None) => tracing::error!(
                hung_ms,
                "disk hangs: this store counts as down, and its replicas are replaced after replace_after_s"
            ),
            (None, Some(_)) => tracing::info!("disk answers again"),
            _ if report.is_slow() && !before.is_slow() => tracing::warn!(
                sync_us,
                peers_sync_us,
                "disk slow: this store gives up its leaderships until the disk has been healthy for a while"
            ),
            _ if before.is_slow() && !report.is_slow() => tracing::info!(sync_us, "disk is healthy again"),
            _ => {}
        }
    }

    /// Tells the store how much space is left, on the log's disk or the engine's, whichever has less (H1).
    fn measure(&mut self, store: &mut Store, config: &ServerConfig, times: Times) -> Result<(), RunError> {
        let Some(available_bytes) = self.log.available_bytes() else {
            return Ok(());
        };
        let engine = store.engine();
        // Keeps the engine from using the space that the log needs for its next segment.
        engine.reserve(config.log_segment_bytes);
        // The engine may have a disk of its own.
        let available_bytes = available_bytes.min(engine.available_bytes().unwrap_or(u64::MAX));
        let (capacity_bytes, before) = (engine.capacity_bytes(), store.health().is_full);
        store.handle(
            times,
            Input::DiskSpace {
                available_bytes,
                capacity_bytes,
            },
        )?;
        let is_full = store.health().is_full;
        let needed_bytes = store.engine().needed_bytes();
        let low_space_bytes = config.low_space_bytes;
        match (before, is_full) {
            (false, true) => tracing::warn!(
                available_bytes,
                needed_bytes,
                low_space_bytes,
                "disk nearly full: this store gives up its leaderships and accepts only deletes; free space or \
                 enlarge the disk"
            ),
            (true, false) => tracing::info!(available_bytes, "disk has space again"),
            _ => {}
        }
        Ok(())
    }
}
