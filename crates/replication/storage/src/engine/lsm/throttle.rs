//! The LSM engine's write throttling, for writers that must not sleep, such as an event loop. While the disk is
//! behind, each write adds a delay to a debt of time instead (`owe`). The writer asks `is_congested`, and holds back
//! its writes while the debt is high.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The debt at which writers pause. They may check again only a tick later, and should still have some debt then.
const CREDIT_US: u64 = 100_000;
/// The longest pause, well below the time that a client's write may take.
const PAUSE_US_MAX: u64 = 1_000_000;

/// Updated under the lock of the layers (memtables and tables), and read without it.
pub(super) struct Throttle {
    began: Instant,
    /// When the debt will be paid; 0 without one.
    paid_at_us: AtomicU64,
    is_stopped: AtomicBool,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            paid_at_us: 0.into(),
            is_stopped: false.into(),
        }
    }

    pub(super) fn owe(&self, delay: Duration) {
        let now_us = self.now_us();
        let paid_at_us = self.paid_at_us.load(Relaxed).max(now_us) + delay.as_micros() as u64;
        self.paid_at_us
            .store(paid_at_us.min(now_us + CREDIT_US + PAUSE_US_MAX), Relaxed);
    }

    pub(super) fn forgive(&self) {
        self.paid_at_us.store(0, Relaxed);
    }

    /// Sets whether writers must pause regardless of their debt.
    pub(super) fn set_stopped(&self, is_stopped: bool) {
        self.is_stopped.store(is_stopped, Relaxed);
    }

    #[inline]
    pub(super) fn is_congested(&self) -> bool {
        let paid_at_us = self.paid_at_us.load(Relaxed);
        self.is_stopped.load(Relaxed) || paid_at_us > 0 && paid_at_us > self.now_us() + CREDIT_US
    }

    fn now_us(&self) -> u64 {
        self.began.elapsed().as_micros() as u64
    }
}
