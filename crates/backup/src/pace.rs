//! The rate limit and the progress bar of a backup, a restore or a verification.

use std::num::NonZeroU64;
use std::time::Duration;

use indicatif::{HumanCount, ProgressBar, ProgressFinish, ProgressStyle};
use quorate_request::SLOTS;

use super::contents::Contents;

pub(super) struct Pace {
    limit: quorate_migrate::Pace,
    bar: ProgressBar,
}

impl Pace {
    /// The bar counts slots, since keys are spread evenly over them. It is drawn only if standard error is a terminal.
    pub(super) fn new(what: &'static str, rate: Option<u64>) -> Self {
        let bar = ProgressBar::new(SLOTS.into())
            .with_prefix(what)
            .with_finish(ProgressFinish::AndClear);
        if let Ok(style) = ProgressStyle::with_template("{prefix:>8} [{bar:40}] {percent:>3}% {msg}") {
            bar.set_style(style.progress_chars("=> "));
        }
        Self {
            bar,
            ..Self::without_bar(rate)
        }
    }

    /// Only the rate limit, in bytes a second, for work that shows its progress otherwise.
    pub(super) fn without_bar(rate: Option<u64>) -> Self {
        Self {
            limit: quorate_migrate::Pace::new(rate.and_then(NonZeroU64::new)),
            bar: ProgressBar::hidden(),
        }
    }

    pub(super) fn count(&mut self, bytes: usize) {
        self.limit.count(bytes);
    }

    /// How long to wait before more bytes go.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.limit.pause()
    }

    pub(super) fn show(&self, contents: &Contents) {
        self.show_at(contents.slot, contents.databases.iter().sum());
    }

    pub(super) fn show_at(&self, slot: u16, keys: u64) {
        self.bar.set_position(slot.into());
        self.bar.set_message(format!("{} keys", HumanCount(keys)));
    }
}
