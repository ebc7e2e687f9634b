//! The disk health of this store and of its peers (rules H). `health_checks` updates it and reports it to the peers.
//!
//! H1: A store is *full* while its disk has less space left than the low-space mark. Space that the state engine will
//! need for the data that it has, to flush memory and to merge, counts as used. A full store tells its peers, and hands
//! its leaderships to stores that are not full. It goes on voting, and appending to the log segments that it has. A
//! leader that is full, or whose quorum needs a full store, admits only writes that free space.
//!
//! H2: A store is *slow* while its syncs take much longer than its peers', and for a healthy period afterwards
//! (`slow_disk`). Its Raft heartbeats still arrive, so no other store would take its leaderships. So it hands them away
//! itself. A store that stops reports itself as slow too, since that has the same effect.
//!
//! H3, a failed write, ends the process.
//!
//! H4: A store whose disk *hangs* stops its heartbeats to the controller, which then treats it like a dead one.
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{DiskReport, StoreHealth};
use quorate_storage::StoreId;

use super::slow_disk::SlowDisk;
use super::sync_timer::SyncTimer;

/// The health of this store and of its peers.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(super) own: StoreHealth,
    pub(super) available_bytes: Option<u64>,
    pub(crate) capacity_bytes: Option<u64>,
    /// Measures this worker's log.
    pub(crate) syncs: SyncTimer,
    pub(super) slow_disk: SlowDisk,
    /// The first worker's newest report on the store's disk.
    pub(super) disk: DiskReport,
    /// The peers' recent reports on their disks, and the ticks in which they came.
    pub(super) peer_disks: BTreeMap<StoreId, (DiskReport, u64)>,
    /// The last report of each peer that is full or slow, and the tick in which it came.
    pub(super) peers: BTreeMap<StoreId, (StoreHealth, u64)>,
    /// The last tick in which the engine was durable as far as requested, or became more durable.
    pub(super) durable_tick: u64,
    /// The engine's progress with its flushes at the last tick, and whether it had risen since the one before.
    pub(super) flushed: u64,
    pub(crate) is_flushing: bool,
    /// The engine's progress with its reads at the last tick, and since when that has stood still.
    pub(super) read: Option<u64>,
    pub(super) read_hangs_since_us: Option<u64>,
}

/// The health of a store, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HealthStatus {
    /// Its disk has less space left than the low-space mark (H1).
    pub is_full: bool,
    /// Its disk is slow (H2), or it is about to stop.
    pub is_slow: bool,
    /// How fast its disk is.
    pub disk: DiskReport,
    /// Bytes left on its disk, if known.
    pub available_bytes: Option<u64>,
}

impl Health {
    pub(crate) fn disk(&self) -> DiskReport {
        self.disk
    }

    pub(crate) fn is_hung(&self) -> bool {
        self.disk.hung_ms().is_some()
    }

    /// When work that runs on another thread last made progress. Any of it may be what waits for a read that hangs.
    pub(super) fn running_us(&self, now_us: u64) -> u64 {
        if self.is_hung() {
            return 0;
        }
        self.read_hangs_since_us.unwrap_or(now_us)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.own.is_full
    }

    /// Adopts the disk state from the first worker, which watches the disk.
    pub(crate) fn adopt(&mut self, is_full: bool, disk: DiskReport) {
        (self.own.is_full, self.disk) = (is_full, disk);
    }

    /// Whether this store or a peer may be full.
    #[inline]
    pub(crate) fn may_lack_space(&self) -> bool {
        self.own.is_full || !self.peers.is_empty() && self.peers.values().any(|(health, _)| health.is_full)
    }

    /// Records that more of the engine has become durable.
    pub(crate) fn engine_progressed(&mut self, tick: u64) {
        self.durable_tick = tick;
    }

    /// Whether this store should lead nothing.
    pub(crate) fn is_unhealthy(&self) -> bool {
        self.own != StoreHealth::default()
    }

    /// Whether this store's disk is slow, but works and has space.
    pub(crate) fn is_only_slow(&self) -> bool {
        self.disk.is_slow() && !self.is_hung() && !self.is_full()
    }

    /// The same for a peer.
    pub(crate) fn is_peer_only_slow(&self, store: StoreId) -> bool {
        let is_slow = self
            .peer_disks
            .get(&store)
            .is_some_and(|(report, _)| report.is_slow());
        is_slow && !self.is_peer_hung(store) && !self.is_peer_full(store)
    }

    /// Whether a peer should not get any leadership.
    pub(crate) fn is_peer_unhealthy(&self, store: StoreId) -> bool {
        self.peers.contains_key(&store)
    }

    /// Takes a peer's report.
    pub(crate) fn peer_reported(&mut self, from: StoreId, health: StoreHealth, tick: u64) {
        if health == StoreHealth::default() {
            self.peers.remove(&from);
        } else {
            self.peers.insert(from, (health, tick));
        }
    }

    /// Forgets a peer's reports when its connection begins. It will send new ones, unless it is healthy.
    pub(crate) fn forget(&mut self, store: StoreId) {
        self.peers.remove(&store);
        self.peer_disks.remove(&store);
    }

    /// The peers that have recently reported on their disks.
    pub(crate) fn peer_disks(&self) -> impl Iterator<Item = (StoreId, DiskReport)> + '_ {
        self.peer_disks
            .iter()
            .map(|(store, (report, _))| (*store, *report))
    }

    pub(crate) fn is_peer_hung(&self, store: StoreId) -> bool {
        let known = self.peer_disks.get(&store);
        known.is_some_and(|(report, _)| report.hung_ms().is_some())
    }

    /// Whether a peer has asked for this store's reports on its disk.
    pub(super) fn does_peer_compare(&self, store: StoreId) -> bool {
        self.peer_disks
            .get(&store)
            .is_some_and(|(report, _)| report.compares())
    }

    /// The median of the peers' sync times. Of two middle values it takes the higher one, so that a store is an outlier
    /// only if more than half of its peers are quicker.
    pub(super) fn peers_sync_us(&self) -> Option<u64> {
        let mut all = Vec::from_iter(self.peer_disks().map(|(_, report)| report.sync_us));
        all.sort_unstable();
        all.get(all.len() / 2).copied()
    }

    pub(crate) fn is_peer_full(&self, store: StoreId) -> bool {
        self.peers.get(&store).is_some_and(|(health, _)| health.is_full)
    }
}
