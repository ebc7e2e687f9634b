//! The rate limit of imports, exports, backups and the other tools that copy keys.

use std::num::NonZeroU64;
use std::time::{Duration, Instant};

/// The most unused time that may be made up for. This absorbs late timers, without allowing a burst after a stall.
const CREDIT: Duration = Duration::from_millis(100);

/// Spreads batches of any size over time. A batch is paid for by the pause after it.
pub struct Pace {
    /// Keys or bytes in a second.
    rate: Option<NonZeroU64>,
    /// The earliest time at which the next batch may start.
    due: Instant,
}

impl Pace {
    /// Without a rate there are no pauses.
    pub fn new(rate: Option<impl Into<NonZeroU64>>) -> Self {
        Self {
            rate: rate.map(Into::into),
            due: Instant::now(),
        }
    }

    /// Accounts for a batch.
    pub fn count(&mut self, count: usize) {
        if let Some(rate) = self.rate {
            self.due += self.due.elapsed().saturating_sub(CREDIT);
            self.due += Duration::from_secs_f64(count as f64 / rate.get() as f64);
        }
    }

    /// How long to wait before the next batch.
    pub fn pause(&self) -> Option<Duration> {
        self.rate?;
        self.due.checked_duration_since(Instant::now())
    }

    /// Sleeps until a batch may start, and accounts for it.
    pub(crate) fn wait(&mut self, count: usize) {
        if let Some(pause) = self.pause() {
            std::thread::sleep(pause);
        }
        self.count(count);
    }
}
