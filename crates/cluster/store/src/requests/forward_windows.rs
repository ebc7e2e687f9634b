//! Flow control for the writes that a worker forwards to other stores (A10).
//!
//! A leader keeps what it cannot admit yet. If every node forwarded all that its clients have sent, the leader would need the
//! memory of all of them, and each link would carry a backlog. So the writes in flight to one shard have a window of bytes.
//! The others wait here, where their clients take turns. Small writes pass, since their number is bounded already.
//!
//! Codes such as A10 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_storage::{ShardId, StoreId};

use crate::pending::fair_queue::{Client, FairQueue};

/// A write is small below this fraction of the window: 1 KiB at default settings.
const SMALL_DIVISOR: usize = 1 << 15;

/// A short key with a short value is small however small the window is.
const SMALL_BYTES_MIN: usize = 64;

/// A shard, and the store that is taken for its leader.
pub(super) type Route = (StoreId, ShardId);

#[derive(Debug, Default)]
struct Window {
    in_flight_bytes: usize,
    /// The ids and sizes of the waiting requests. Some may have ended since.
    waiting: FairQueue<(u64, usize)>,
    /// When a write in flight last succeeded or made progress while others waited.
    progress_us: u64,
}

#[derive(Debug, Default)]
pub(super) struct ForwardWindows {
    /// Only those with writes in flight or waiting.
    windows: BTreeMap<Route, Window>,
    /// The windows with waiting requests in which a write has ended.
    ready: BTreeSet<Route>,
}

/// The bytes that a write of this size takes of a window.
#[inline]
pub(super) fn counted_bytes(bytes: usize, bytes_max: usize) -> usize {
    if bytes > (bytes_max / SMALL_DIVISOR).max(SMALL_BYTES_MIN) {
        bytes
    } else {
        0
    }
}

impl ForwardWindows {
    #[inline]
    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Takes a request that must not pass its client's waiting ones. `bytes` is what `counted_bytes` has returned, so 0 for
    /// a small one. Returns whether it may be sent now; otherwise it waits here.
    #[inline]
    pub(super) fn offer(
        &mut self,
        route: Route,
        client: Client,
        (id, bytes): (u64, usize),
        bytes_max: usize,
    ) -> bool {
        if bytes == 0
            && !self
                .windows
                .get(&route)
                .is_some_and(|window| window.waiting.has(client))
        {
            return true;
        }
        let share = self.share(route, bytes_max);
        let window = self.windows.entry(route).or_default();
        let has_room = window.waiting.is_empty() && window.in_flight_bytes < share;
        if has_room {
            window.in_flight_bytes += bytes;
        } else {
            window.waiting.push(client, (id, bytes), |_| bytes as u64);
        }
        has_room
    }

    /// The shards of one store share its window equally, so that a slow one does not hold up the others.
    fn share(&self, (store, _): Route, bytes_max: usize) -> usize {
        let shards = self
            .windows
            .range((store, ShardId(0))..=(store, ShardId(u64::MAX)));
        (bytes_max / shards.count().max(1)).max(1)
    }

    /// Frees the bytes of a write that is no longer in flight.
    pub(super) fn ended(&mut self, route: Route, bytes: usize) {
        let window = self
            .windows
            .get_mut(&route)
            .expect("a write in flight has its window");
        window.in_flight_bytes -= bytes;
        if !window.waiting.is_empty() {
            self.ready.insert(route);
        } else if window.in_flight_bytes == 0 {
            self.windows.remove(&route);
        }
    }

    /// Takes out the requests that may be sent now, in order, if they still `exist`.
    pub(super) fn take_ready(&mut self, bytes_max: usize, exists: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut ids = Vec::new();
        for route in std::mem::take(&mut self.ready) {
            let share = self.share(route, bytes_max);
            let Some(window) = self.windows.get_mut(&route) else {
                continue;
            };
            while window.in_flight_bytes < share
                && let Some((id, bytes)) = window.waiting.pop_next(|(_, bytes)| *bytes as u64)
            {
                if exists(id) {
                    window.in_flight_bytes += bytes;
                    ids.push(id);
                }
            }
            if window.in_flight_bytes == 0 {
                self.windows.remove(&route);
            }
        }
        ids
    }

    /// Records that a write in flight has made progress, which extends the timeouts of those that wait (O5). Returns
    /// whether any do.
    pub(super) fn note_progress(&mut self, route: Route, at_us: u64) -> bool {
        let awaited = (self.windows.get_mut(&route)).filter(|window| !window.waiting.is_empty());
        (awaited.map(|window| window.progress_us = window.progress_us.max(at_us))).is_some()
    }

    pub(super) fn progress_us(&self, route: Route) -> u64 {
        self.windows.get(&route).map_or(0, |window| window.progress_us)
    }
}
