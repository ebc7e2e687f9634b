//! The identity of the running store process, and its tick counter.
//!
//! Codes such as R1 name rules in `docs/internals/rules.md`.

use quorate_storage::Identity;

pub(crate) struct Process {
    identity: Identity,
    /// Unique per process, so that ids made by an earlier process are never mistaken for this one's (R1).
    number: u64,
    started_us: u64,
    /// The time since which no earlier process of this store has run (L2). Not after `started_us`.
    alone_since_us: u64,
    /// The time of the last tick that has ended, or of the start.
    ticked_us: u64,
    ticks: u64,
    /// Ticks since the store began to stop; `None` if it is not stopping.
    stopping: Option<u32>,
}

impl Process {
    pub(crate) fn new(identity: Identity, number: u64, now_us: u64) -> Self {
        Self {
            identity,
            number,
            started_us: now_us,
            alone_since_us: now_us,
            ticked_us: now_us,
            ticks: 0,
            stopping: None,
        }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn started_us(&self) -> u64 {
        self.started_us
    }

    pub(crate) fn alone_since_us(&self) -> u64 {
        self.alone_since_us
    }

    pub(crate) fn ticked_us(&self) -> u64 {
        self.ticked_us
    }

    pub(crate) fn ticks(&self) -> u64 {
        self.ticks
    }

    pub(crate) fn stopping(&self) -> Option<u32> {
        self.stopping
    }

    pub(crate) fn set_alone_since(&mut self, mono_us: u64) {
        self.alone_since_us = mono_us.min(self.started_us);
    }

    pub(crate) fn begin_tick(&mut self) {
        self.ticks += 1;
    }

    pub(crate) fn end_tick(&mut self, now_us: u64) {
        self.ticked_us = now_us;
    }

    pub(crate) fn begin_to_stop(&mut self) {
        self.stopping.get_or_insert(0);
    }

    /// Counts a tick, if the store is stopping.
    pub(crate) fn count_stopping(&mut self) {
        self.stopping = self.stopping.map(|ticks| ticks + 1);
    }
}
