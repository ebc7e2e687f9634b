//! The rate limit and the progress bar.

use std::time::{Duration, Instant};

use indicatif::{HumanCount, ProgressBar, ProgressFinish};
use quorate_request::SLOTS;

use super::contents::Contents;

/// The most unused time that may be made up for. This absorbs late timers, without allowing a burst after a stall.
const CREDIT: Duration = Duration::from_millis(100);

pub(super) struct Pace {
    /// Bytes in a second.
    rate: Option<u64>,
    /// The earliest time at which more bytes may be sent.
    due: Instant,
    bar: ProgressBar,
}

impl Pace {
    /// The bar counts slots, since keys are spread evenly over them. It is drawn only if standard error is a terminal.
    pub(super) fn new(what: &'static str, rate: Option<u64>) -> Self {
        let bar = ProgressBar::new(SLOTS.into())
            .with_prefix(what)
            .with_finish(ProgressFinish::AndClear);
        crate::output::style(&bar, "{prefix:>8} [{bar:40}] {percent:>3}% {msg}");
        let due = Instant::now();
        Self { rate, due, bar }
    }

    /// Only the rate limit, for work that shows its progress otherwise.
    pub(super) fn without_bar(rate: Option<u64>) -> Self {
        let (due, bar) = (Instant::now(), ProgressBar::hidden());
        Self { rate, due, bar }
    }

    pub(super) fn count(&mut self, bytes: usize) {
        if let Some(rate) = self.rate {
            self.due += self.due.elapsed().saturating_sub(CREDIT);
            self.due += Duration::from_secs_f64(bytes as f64 / rate as f64);
        }
    }

    /// How long to wait before more bytes go.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.due.checked_duration_since(Instant::now())
    }

    pub(super) fn show(&self, contents: &Contents) {
        self.show_at(contents.slot, contents.databases.iter().sum());
    }

    pub(super) fn show_at(&self, slot: u16, keys: u64) {
        self.bar.set_position(slot.into());
        self.bar.set_message(format!("{} keys", HumanCount(keys)));
    }
}
