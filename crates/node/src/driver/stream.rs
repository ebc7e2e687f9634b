//! The stream of items from the node's thread to the application.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::reactor::Inbox;
use crate::Applied;

/// Wakes the node's thread each time the application has taken this many items, and when the queue becomes empty.
const REPORT_EVERY: u64 = 64;

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Applied>,
    taken: u64,
    /// Whether the member has stopped.
    ended: bool,
    /// Whether the application has dropped the stream.
    abandoned: bool,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        // No code panics while the state is half changed.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, items: Vec<Applied>) {
        if items.is_empty() {
            return;
        }
        let mut state = self.lock();
        if state.abandoned {
            state.taken += items.len() as u64;
        } else {
            state.items.extend(items);
            self.changed.notify_all();
        }
    }

    /// How many items were taken in all.
    pub(super) fn taken(&self) -> u64 {
        self.lock().taken
    }

    pub(super) fn end(&self) {
        self.lock().ended = true;
        self.changed.notify_all();
    }
}

/// The stream of committed commands and snapshots that the application applies, in order.
///
/// The member delivers at most [`crate::Config::max_untaken_bytes`] ahead of the application. If the leader's
/// application is slow or stops reading, this backpressure stalls the whole group.
///
/// An application that needs no more items can drop the stream. The member keeps taking part in the group.
#[derive(Debug)]
pub struct AppliedStream {
    pub(super) queue: Arc<Queue>,
    pub(super) inbox: Arc<Inbox>,
}

impl AppliedStream {
    /// Waits for the next item. `None` once the member has stopped and all items are taken.
    pub fn recv(&mut self) -> Option<Applied> {
        self.wait(None)
    }

    /// Like [`AppliedStream::recv`], but waits no longer than `timeout`, and then returns `None`.
    pub fn recv_timeout(&mut self, timeout: Duration) -> Option<Applied> {
        self.wait(Instant::now().checked_add(timeout))
    }

    /// Returns the next item if there is one now.
    pub fn try_recv(&mut self) -> Option<Applied> {
        self.wait(Some(Instant::now()))
    }

    fn wait(&mut self, until: Option<Instant>) -> Option<Applied> {
        let mut state = self.queue.lock();
        loop {
            if let Some(item) = state.items.pop_front() {
                state.taken += 1;
                let report = state.items.is_empty() || state.taken.is_multiple_of(REPORT_EVERY);
                drop(state);
                if report {
                    self.inbox.wake();
                }
                return Some(item);
            }
            if state.ended {
                return None;
            }
            let changed = &self.queue.changed;
            state = match until {
                None => changed.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(until) => {
                    let left = until
                        .checked_duration_since(Instant::now())
                        .filter(|left| !left.is_zero())?;
                    let waited = changed.wait_timeout(state, left);
                    waited.unwrap_or_else(PoisonError::into_inner).0
                }
            };
        }
    }
}

impl Iterator for AppliedStream {
    type Item = Applied;

    fn next(&mut self) -> Option<Applied> {
        self.recv()
    }
}

impl Drop for AppliedStream {
    fn drop(&mut self) {
        let mut state = self.queue.lock();
        state.abandoned = true;
        state.taken += state.items.len() as u64;
        state.items.clear();
        drop(state);
        self.inbox.wake();
    }
}
