//! The poll for socket events in a worker's event loop (the reactor), and its timers.
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use mio::{Events, Poll, Registry};

use crate::clock::{self, Every};
use crate::run::RunError;

/// A yield that takes longer than this gave the core to a long computation, such as a compaction. Yielding is then
/// paused.
const YIELD_US_MAX: u64 = 2_000;
const YIELD_PAUSE_US: u64 = 100_000;
/// Microseconds between two passes that free empty buffers.
const TIDY_US: u64 = 5_000_000;
/// Events taken by one poll.
const EVENTS: usize = 1024;

pub(super) struct Poller {
    poll: Poll,
    /// Reused by every poll, and lent out while its events are handled.
    events: Events,
    tick: Every,
    tidy: Every,
    next_yield_us: u64,
}

impl Poller {
    pub(super) fn new(poll: Poll, tick_us: u64) -> Self {
        Self {
            poll,
            events: Events::with_capacity(EVENTS),
            tick: Every::new(tick_us),
            tidy: Every::new(TIDY_US),
            next_yield_us: 0,
        }
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Waits for events. The caller must return the buffer with [`Poller::give_back`] before the next poll.
    #[inline]
    pub(super) fn poll(&mut self, timeout: Duration) -> Result<Events, RunError> {
        match self.poll.poll(&mut self.events, Some(timeout)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => Err(RunError::os("epoll")(error)),
            _ => Ok(std::mem::replace(&mut self.events, Events::with_capacity(0))),
        }
    }

    pub(super) fn give_back(&mut self, events: Events) {
        self.events = events;
    }

    pub(super) fn until_tick(&self) -> Duration {
        Duration::from_micros(self.tick.left_us(clock::mono_us()))
    }

    /// Whether a tick is due. Two ticks are never less than the tick interval apart, which leases rely on (L1, L2).
    pub(super) fn is_tick_due(&mut self, now_us: u64) -> bool {
        self.tick.is_due(now_us)
    }

    pub(super) fn is_tidy_due(&mut self, now_us: u64) -> bool {
        self.tidy.is_due(now_us)
    }

    /// Lets other processes on this core run.
    pub(super) fn yield_core(&mut self, now_us: u64) {
        if now_us >= self.next_yield_us {
            let began = Instant::now();
            std::thread::yield_now();
            if began.elapsed().as_micros() as u64 > YIELD_US_MAX {
                self.next_yield_us = now_us + YIELD_PAUSE_US;
            }
        }
    }
}
