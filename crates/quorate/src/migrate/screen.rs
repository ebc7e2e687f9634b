//! The progress bar of an import, export or restore, and the warnings and left-out items that are printed
//! above it.

use std::io::IsTerminal as _;
use std::sync::atomic::{AtomicU64, Ordering};

use indicatif::ProgressBar;
use quorate_migrate::{Observer, Progress};

/// The most left-out items that are listed on a terminal. A file gets all of them.
const NAMED_MAX: u64 = 20;

pub(crate) struct Screen {
    /// The bar is drawn only on a terminal.
    bar: ProgressBar,
    named: AtomicU64,
}

impl Screen {
    pub(crate) fn new() -> Self {
        let bar = ProgressBar::no_length();
        crate::output::style(&bar, "{msg}");
        Self {
            bar,
            named: AtomicU64::new(0),
        }
    }

    /// Removes the progress bar, before the report or an error is printed.
    pub(crate) fn clear(&self) {
        self.bar.finish_and_clear();
    }
}

impl Observer for Screen {
    fn progress(&self, progress: Progress, message: String) {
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

    fn left_out(&self, what: &str) {
        let before = self.named.fetch_add(1, Ordering::Relaxed);
        if before < NAMED_MAX || !std::io::stderr().is_terminal() {
            self.note(&format!("left out: {what}"));
        } else if before == NAMED_MAX {
            self.note("more is left out; all is named if standard error goes to a file");
        }
    }

    fn note(&self, text: &str) {
        self.bar.suspend(|| eprintln!("{text}"));
    }
}
