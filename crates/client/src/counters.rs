//! Counts what a client does.

use std::sync::atomic::{AtomicU64, Ordering};

/// What a client has done so far, over all its handles. See [`Client::counters`](crate::Client::counters).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct Counters {
    /// Commands that were started.
    pub commands: u64,
    /// Attempts to send commands to a node. Equals `commands` as long as nothing fails and the client knows the
    /// leaders.
    pub attempts: u64,
    /// `MOVED` redirections received because the client's map of shards was out of date.
    pub hints: u64,
    /// Attempts at the client's own requests, for the map and for exactly-once write sessions.
    pub own_attempts: u64,
    /// Sessions that were opened.
    pub sessions_opened: u64,
}

/// The atomic counters from which [`Counters`] is read. They are read one by one, so the result is not a consistent
/// snapshot.
#[derive(Debug, Default)]
pub(crate) struct AtomicCounters {
    pub(crate) commands: AtomicU64,
    pub(crate) attempts: AtomicU64,
    pub(crate) hints: AtomicU64,
    pub(crate) own_attempts: AtomicU64,
    pub(crate) sessions_opened: AtomicU64,
}

pub(crate) fn count(one: &AtomicU64) {
    one.fetch_add(1, Ordering::Relaxed);
}

impl AtomicCounters {
    pub(crate) fn read(&self) -> Counters {
        let read = |one: &AtomicU64| one.load(Ordering::Relaxed);
        Counters {
            commands: read(&self.commands),
            attempts: read(&self.attempts),
            hints: read(&self.hints),
            own_attempts: read(&self.own_attempts),
            sessions_opened: read(&self.sessions_opened),
        }
    }
}
