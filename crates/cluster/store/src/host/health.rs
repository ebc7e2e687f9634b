//! The disk health of this store and of its peers (rules H). `health_checks` updates it and reports it to the peers.
//!
//! H1: A store is *full* while its disk has less space left than the low-space mark. Space that the state engine will
//! need for the data that it has, to flush memory and to merge, counts as used. A full store tells its peers, and hands
//! its leaderships to stores that are not full. It goes on voting, and appending to the log segments that it has. A
//! leader that is full, or whose quorum needs a full store, admits only writes that free space.
//!
//! H2: A store is *slow* while a log write has been pending for longer than an election timeout. Its heartbeats still
//! arrive, so no other store would take its leaderships. So it hands them away itself. A store that stops reports
//! itself as slow too, since that has the same effect.
//!
//! Both states end when their cause does. H3, a failed write, ends the process.
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use quorate_member::LogToken;
use quorate_proto::StoreHealth;
use quorate_storage::StoreId;

/// The health of this store and of its peers.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(super) own: StoreHealth,
    pub(super) available_bytes: Option<u64>,
    /// Whether a write to this worker's log has been pending for too long.
    pub(super) is_late: bool,
    /// Log writes that may not be durable yet, with the time at which the log got them.
    pub(super) pending: VecDeque<(LogToken, u64)>,
    /// The last report of each peer that is full or slow, and the tick in which it came.
    pub(super) peers: BTreeMap<StoreId, (StoreHealth, u64)>,
    /// The last tick in which the engine was durable as far as requested, or became more durable.
    pub(super) durable_tick: u64,
}

/// The health of a store, for operators.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HealthStatus {
    /// Its disk has less space left than the low-space mark (H1).
    pub is_full: bool,
    /// A log write has been pending for longer than an election timeout (H2).
    pub is_slow: bool,
    /// Bytes left on its disk, if known.
    pub available_bytes: Option<u64>,
}

impl Health {
    pub(crate) fn is_late(&self) -> bool {
        self.is_late
    }

    pub(crate) fn is_full(&self) -> bool {
        self.own.is_full
    }

    /// Adopts the disk state from the first worker, which watches the disk.
    pub(crate) fn note_full(&mut self, is_full: bool) {
        self.own.is_full = is_full;
    }

    /// Whether this store or a peer may be full.
    #[inline]
    pub(crate) fn may_lack_space(&self) -> bool {
        self.own.is_full || !self.peers.is_empty()
    }

    /// Records that more of the engine has become durable.
    pub(crate) fn engine_progressed(&mut self, tick: u64) {
        self.durable_tick = tick;
    }

    /// Records when a write was handed to the log.
    pub(crate) fn log_given(&mut self, token: LogToken, now_us: u64) {
        self.pending.push_back((token, now_us));
    }

    /// All log writes up to `token` are durable.
    pub(crate) fn log_written(&mut self, token: LogToken) {
        while self.pending.front().is_some_and(|(first, _)| *first <= token) {
            self.pending.pop_front();
        }
    }

    /// Whether this store should lead nothing.
    pub(crate) fn is_unhealthy(&self) -> bool {
        self.own != StoreHealth::default()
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

    /// Forgets a peer's report when its connection begins. It will send a new one, unless it is healthy.
    pub(crate) fn forget(&mut self, store: StoreId) {
        self.peers.remove(&store);
    }

    pub(crate) fn is_peer_full(&self, store: StoreId) -> bool {
        self.peers.get(&store).is_some_and(|(health, _)| health.is_full)
    }
}
