//! Detects a full disk, a slow log and a stalled engine, and reports this store's health to its peers (rules H).
//! `health` defines the states.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::PeerMessage;
use quorate_storage::StoreId;

use super::health::HealthStatus;
use crate::host::Host;
use crate::time::Times;

/// Ticks between two reports of a store that is not healthy, and ticks after which such a report is forgotten.
const TELL_TICKS: u64 = 20;
const FORGET_TICKS: u64 = 3 * TELL_TICKS;
/// A full store stays full until an eighth more than the mark is free, so that it does not switch back and forth.
const MARGIN_PART: u64 = 8;

/// Microseconds after which an engine that was asked to become durable, and did not, counts as stalled.
const STALLED_US: u64 = 30_000_000;

impl Host {
    /// Updates the "full" state from the free space that the driver (the server or the simulator) has measured.
    pub(crate) fn disk_space(&mut self, available_bytes: u64) {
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

    pub(crate) fn health_tick(&mut self, times: Times) {
        if !self.durability.is_requested() {
            self.health.durable_tick = self.ticks();
        }
        let timeout_us = self.options.election_timeout_us();
        let oldest = self.health.pending.front().map(|(_, since)| *since);
        let is_late = |since| times.mono_us.saturating_sub(since) > timeout_us;
        self.health.is_late = oldest.is_some_and(is_late);
        let is_any_late = self.health.is_late || self.team.others().iter().any(|other| other.is_late);
        // A store that stops reports itself as slow, so that it gets no leadership.
        let is_slow = self.is_stopping() || is_any_late;
        let changed = is_slow != self.health.own.is_slow;
        self.health.own.is_slow = is_slow;
        if changed || (self.health.is_unhealthy() && self.ticks().is_multiple_of(TELL_TICKS)) {
            self.broadcast_health();
        }
        let ticks = self.ticks();
        self.health
            .peers
            .retain(|_, (_, tick)| ticks < *tick + FORGET_TICKS);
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
            available_bytes: self.health.available_bytes,
        }
    }

    /// Microseconds for which the state engine was asked to become durable and did not; `None` unless that is long.
    pub(crate) fn engine_stalled_us(&self) -> Option<u64> {
        let stalled_us = (self.ticks() - self.health.durable_tick).saturating_mul(self.options.tick_us);
        (stalled_us >= STALLED_US).then_some(stalled_us)
    }
}
