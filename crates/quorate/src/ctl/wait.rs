//! Lets a `ctl` command wait for a change in the cluster, and shows its progress on a terminal.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget};
use quorate_proto::CommandError;

use crate::cli::Failure;

/// How long to wait until the controller's map shows a change.
pub(super) const MAP_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which a change in progress is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Waits that are shorter than this show no progress bar.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Args, Clone, Copy, Debug)]
pub(super) struct Wait {
    /// Seconds to wait until the change is complete; 0 does not wait
    #[arg(long = "wait", default_value_t = 60, value_name = "S")]
    pub(super) seconds: u64,
}

/// Whether the output goes to a terminal.
pub(super) fn is_interactive() -> bool {
    std::io::stderr().is_terminal() && std::io::stdout().is_terminal()
}

/// A wait of limited length. Its progress is on standard error if that is a terminal, and vanishes when this is dropped.
pub(super) struct Waiting {
    began: Instant,
    limit: Duration,
    bar: ProgressBar,
    is_shown: bool,
}

impl Waiting {
    pub(super) fn up_to(seconds: u64) -> Self {
        Self {
            began: Instant::now(),
            limit: Duration::from_secs(seconds),
            bar: ProgressBar::hidden(),
            is_shown: false,
        }
    }

    /// Shows what is being waited for and, if known, how many items are left. The bar's length is the highest count
    /// seen.
    pub(super) fn tell(&self, what: impl Into<String>, left: Option<u64>) {
        let template = match left {
            Some(left) => {
                let all = self.bar.length().unwrap_or_default().max(left);
                self.bar.set_length(all);
                self.bar.set_position(all - left);
                "{msg} [{bar:24}] {pos}/{len}, {elapsed}"
            }
            None => "{msg}, {elapsed}",
        };
        crate::output::style(&self.bar, template);
        self.bar.set_message(what.into());
    }

    /// Sleeps until the next poll. Returns false if the time limit has passed.
    pub(super) fn goes_on(&mut self) -> bool {
        if self.began.elapsed() >= self.limit {
            return false;
        }
        if !self.is_shown && self.began.elapsed() >= QUIET {
            self.is_shown = true;
            // This target draws nothing unless it is a terminal.
            self.bar.set_draw_target(ProgressDrawTarget::stderr());
        }
        self.bar.tick();
        std::thread::sleep(POLL_INTERVAL);
        true
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Whether the cluster has refused for now, and may accept the same command later.
pub(super) fn is_busy(failure: &Failure) -> bool {
    failure.has_error_code("BUSY")
}

/// Repeats the request while the controller's leader does not know enough of the cluster yet.
pub(super) fn retry_until_known<T>(mut ask: impl FnMut() -> Result<T, Failure>) -> Result<T, Failure> {
    let mut waiting = Waiting::up_to(MAP_TIMEOUT.as_secs());
    waiting.tell("waiting until all shards have reported", None);
    loop {
        match ask() {
            Err(failure) if failure.is(CommandError::NotHeardYet) && waiting.goes_on() => {}
            result => return result,
        }
    }
}
