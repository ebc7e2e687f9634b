//! Limits for a check. Checking linearizability is NP-complete, so a check must be able to give up with the verdict
//! "unknown".

use std::time::{Duration, Instant};

/// The limits of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Budget {
    /// Steps that the search may take for one key: points visited and transitions tried.
    pub steps: u64,
    /// The approximate memory limit in bytes.
    pub bytes: usize,
    /// Wall time, if any, for all keys together. A verdict then depends on the machine.
    pub time: Option<Duration>,
}

impl Default for Budget {
    /// Fifty million steps, half a gigabyte, and no time limit.
    fn default() -> Self {
        Self {
            steps: 50_000_000,
            bytes: 512 << 20,
            time: None,
        }
    }
}

/// The budget of a running check, with its time limit as a deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) steps: u64,
    pub(super) bytes: usize,
    pub(super) until: Option<(Instant, Duration)>,
    /// Overrides the step limit of the search's first attempt, for tests.
    pub(super) first_attempt: Option<u64>,
}

impl Budget {
    pub(super) fn start(&self) -> Limits {
        Limits {
            steps: self.steps,
            bytes: self.bytes,
            until: self.time.map(|time| (Instant::now() + time, time)),
            first_attempt: None,
        }
    }
}

impl Limits {
    /// Lowers the step limit to at most `steps`.
    pub(super) fn with_steps(self, steps: u64) -> Self {
        Self {
            steps: steps.min(self.steps),
            ..self
        }
    }
}
