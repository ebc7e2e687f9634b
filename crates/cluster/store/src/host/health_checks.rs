//! Detects a full disk, a slow log and a stalled engine, and reports this store's health to its peers (rules H).
//! `health` defines the states.
//!
//! Stores exchange their sync times only while one of them has a reason to compare. Idle logs are probed meanwhile, so
//! that a store which leads nothing, or has nothing to write, is still measured.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::mem::discriminant;

use quorate_member::LogToken;
use quorate_proto::{DiskReport, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::log::LogBatch;

use super::health::HealthStatus;
use super::slow_disk::{Observation, ROUND_US};
use crate::host::Host;
use crate::workers::notes::SyncTimes;

/// Ticks between two reports of a store that is not healthy, and ticks after which such a report is forgotten.
const TELL_TICKS: u64 = 20;
const FORGET_TICKS: u64 = 3 * TELL_TICKS;
/// A full store stays full until an eighth more than the mark is free, so that it does not switch back and forth.
const MARGIN_PART: u64 = 8;

/// Microseconds after which an engine that was asked to become durable, and wrote nothing, counts as stalled.
const STALLED_US: u64 = 30_000_000;

/// Rounds after which a peer's report on its disk is forgotten.
const FORGET_ROUNDS: u64 = 6;
/// Microseconds between two probes of an idle log while no store compares. They find a disk that has failed unused.
const IDLE_PROBE_US: u64 = 60_000_000;

impl Host {
    /// Updates the "full" state from the free space that the driver (the server or the simulator) has measured.
    pub(crate) fn disk_space(&mut self, available_bytes: u64, capacity_bytes: Option<u64>) {
        self.health.capacity_bytes = capacity_bytes;
        let mark = self.options.low_space_bytes;
        let enough = if self.health.own.is_full {
            mark.saturating_add(mark / MARGIN_PART)
        } else {
            mark
        };
        self.health.available_bytes = Some(available_bytes);
        let is_full = available_bytes.saturating_sub(self.engine.needed_bytes()) < enough;
        self.engine.is_short_of_space(is_full);
        if is_full != self.health.own.is_full {
            self.health.own.is_full = is_full;
            self.broadcast_health();
        }
    }

    pub(crate) fn health_tick(&mut self) {
        let (ticks, tick_us) = (self.ticks(), self.options.tick_us);
        let flushed = self.engine.flush_progress();
        self.health.is_flushing = std::mem::replace(&mut self.health.flushed, flushed) != flushed;
        let read = self.engine.read_progress();
        let hangs = std::mem::replace(&mut self.health.read, read) == read && read.is_some();
        let since_us = self
            .health
            .read_hangs_since_us
            .unwrap_or(self.process.ticked_us());
        self.health.read_hangs_since_us = hangs.then_some(since_us);
        // The flush of a large spill can take minutes.
        if !self.durability.is_requested() || self.health.is_flushing {
            self.health.durable_tick = ticks;
        }
        let (timeout_us, round_ticks) = (self.options.election_timeout_us(), ROUND_US.div_ceil(tick_us));
        let ends_round = ticks.is_multiple_of(round_ticks);
        self.health.syncs.tick(tick_us, timeout_us, ends_round);
        let is_recent = |tick: u64| ticks < tick + FORGET_ROUNDS * round_ticks;
        self.health.peer_disks.retain(|_, (_, tick)| is_recent(*tick));
        if self.worker().is_first() {
            self.judge_disk(ends_round);
        }
        self.probe_log();
        // The first worker may be blocked in a write of its own log. Then it neither asks the peers nor judges.
        let is_stalled =
            self.health.peer_disks.is_empty() && self.health.syncs.times().waited_us >= timeout_us;
        // A store that stops reports itself as slow, so that it gets no leadership.
        let is_slow = self.is_stopping() || self.health.disk.is_slow() || is_stalled;
        let changed = is_slow != self.health.own.is_slow;
        self.health.own.is_slow = is_slow;
        if changed || (self.health.is_unhealthy() && self.ticks().is_multiple_of(TELL_TICKS)) {
            self.broadcast_health();
        }
        self.health
            .peers
            .retain(|_, (_, tick)| ticks < *tick + FORGET_TICKS);
    }

    /// Judges the disk by the figures of all workers, and sends the report to the peers that need it.
    fn judge_disk(&mut self, ends_round: bool) {
        let workers = self.team.others().iter().map(|other| other.sync_times);
        let seen = Observation {
            tick_us: self.options.tick_us,
            election_timeout_us: self.options.election_timeout_us(),
            ends_round,
            own: workers.fold(self.health.syncs.times(), SyncTimes::worst),
            // On a full disk the engine waits for space, not for the device.
            engine_stalled_us: self.engine_stalled_us().filter(|_| !self.health.is_full()),
            peers_us: self.health.peers_sync_us(),
            has_peers: self.peers.all_up().next().is_some(),
        };
        let (before, report) = (self.health.disk, self.health.slow_disk.tick(seen));
        let has_changed = discriminant(&report.state) != discriminant(&before.state);
        // When all disks stall together, each store must hear of the others' waits before its own looks like an outlier.
        let has_risen = report.sync_us > before.sync_us + before.sync_us / 2;
        if ends_round || has_changed || has_risen {
            self.health.disk = report;
            let is_for =
                |store: &StoreId| has_changed || report.compares() || self.health.does_peer_compare(*store);
            for store in Vec::from_iter(self.peers.all_up().filter(is_for)) {
                self.send_disk_report(store);
            }
        }
    }

    fn send_disk_report(&mut self, to: StoreId) {
        self.send((to, PeerMessage::DiskReport(self.health.disk)));
    }

    /// Takes a peer's report on its disk. A peer that begins to compare gets an answer at once.
    pub(crate) fn disk_reported(&mut self, from: StoreId, report: DiskReport) {
        if self.worker().is_first() && report.compares() && !self.health.does_peer_compare(from) {
            self.send_disk_report(from);
        }
        let tick = self.ticks();
        self.health.peer_disks.insert(from, (report, tick));
    }

    /// Syncs an empty batch if the log has been idle for too long to know the disk's speed.
    fn probe_log(&mut self) {
        let health = &self.health;
        let is_compared = health.disk.compares() || health.peer_disks().any(|(_, report)| report.compares());
        let every_us = if is_compared { ROUND_US } else { IDLE_PROBE_US };
        // On a full disk, the probe might need a new segment. Records that wait for the turn's write were promised the
        // next token.
        let may_probe = !health.is_full() && !self.turn.has_log_ops();
        if may_probe && self.peers.all_up().next().is_some() && self.health.syncs.take_probe(every_us) {
            let probe = LogBatch {
                ops: Vec::new(),
                sync: true,
            };
            self.push_log_write((LogToken(self.turn.last_token().0 + 1), probe), false);
        }
    }

    /// Whether the disk of this store or of a peer is known to hang (H4).
    pub(crate) fn is_disk_hung(&self, store: StoreId) -> bool {
        store == self.id() && self.health.is_hung() || self.health.is_peer_hung(store)
    }

    fn broadcast_health(&mut self) {
        if !self.worker().is_first() {
            return;
        }
        let stores: Vec<StoreId> = self.peers.all_up().collect();
        for store in stores {
            let message = PeerMessage::StoreHealth(self.health.own);
            self.send((store, message));
        }
    }

    /// Sends a new peer this store's health, unless it is healthy.
    pub(crate) fn tell_health_to(&mut self, store: StoreId) {
        self.health.forget(store);
        if self.health.is_unhealthy() && self.worker().is_first() {
            let message = PeerMessage::StoreHealth(self.health.own);
            self.send((store, message));
        }
    }

    pub(crate) fn health_status(&self) -> HealthStatus {
        HealthStatus {
            is_full: self.health.own.is_full,
            is_slow: self.health.own.is_slow,
            disk: self.health.disk,
            available_bytes: self.health.available_bytes,
        }
    }

    /// Microseconds for which the state engine was asked to become durable and wrote nothing; `None` unless that is long.
    pub(crate) fn engine_stalled_us(&self) -> Option<u64> {
        let stalled_us = (self.ticks() - self.health.durable_tick).saturating_mul(self.options.tick_us);
        (stalled_us >= STALLED_US).then_some(stalled_us)
    }
}
