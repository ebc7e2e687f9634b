//! A rate limiter that sleeps between batches.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

pub(crate) struct Pace {
    rate: Option<NonZeroU32>,
    /// The earliest time at which the next batch may start.
    due: Instant,
}

impl Pace {
    pub(crate) fn new(rate: Option<NonZeroU32>) -> Self {
        Self {
            rate,
            due: Instant::now(),
        }
    }

    /// Sleeps until the previous batch is within the rate, then accounts for `count` more. Unused time is not saved up.
    pub(crate) fn wait(&mut self, count: usize) {
        if let Some(rate) = self.rate {
            std::thread::sleep(self.due.saturating_duration_since(Instant::now()));
            self.due = Instant::now() + Duration::from_secs(count as u64) / rate.get();
        }
    }
}
