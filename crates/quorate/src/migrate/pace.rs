//! The rate limit, the progress bar, and the lines above it.

use std::io::IsTerminal as _;
use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish};

/// So many things that were left out are named on a terminal. A file gets all.
const NAMED_MAX: u64 = 20;

/// How much of a source was read, in bytes or keys.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Progress {
    pub(super) done: u64,
    pub(super) all: Option<u64>,
}

pub(super) struct Pace {
    rate: Option<NonZeroU32>,
    /// When what was done so far is within the rate.
    due: Instant,
    /// It is only drawn on a terminal.
    bar: ProgressBar,
    named: u64,
}

impl Pace {
    pub(super) fn new(rate: Option<NonZeroU32>) -> Self {
        Self {
            rate,
            due: Instant::now(),
            bar: ProgressBar::no_length().with_finish(ProgressFinish::AndClear),
            named: 0,
        }
    }

    /// Waits until so many writes or keys are within the rate. Time that was lost is not made up for.
    pub(super) fn wait(&mut self, count: usize) {
        if let Some(rate) = self.rate {
            std::thread::sleep(self.due.saturating_duration_since(Instant::now()));
            self.due = Instant::now() + Duration::from_secs(count as u64) / rate.get();
        }
    }

    pub(super) fn show(&self, progress: Progress, message: String) {
        let template = match progress.all {
            Some(_) => "[{bar:40}] {percent:>3}%  {msg}, {eta} left",
            None => "{msg}",
        };
        crate::output::style(&self.bar, template);
        self.bar.update(|state| {
            state.set_len(progress.all.unwrap_or_default());
            state.set_pos(progress.done);
        });
        self.bar.set_message(message);
    }

    pub(super) fn left_out(&mut self, what: &str) {
        self.named += 1;
        if self.named <= NAMED_MAX || !std::io::stderr().is_terminal() {
            self.bar.suspend(|| eprintln!("left out: {what}"));
        } else if self.named == NAMED_MAX + 1 {
            let text = "more is left out; all is named if standard error goes to a file";
            self.bar.suspend(|| eprintln!("{text}"));
        }
    }
}
