//! Checks that a worker answers each client request exactly once, and by its deadline.

use std::collections::BTreeMap;

use quorate_store::{RequestId, Times};

use super::turn::Stop;
use crate::violation::Violation;

/// The requests that a worker has taken and not answered, each with its deadline by the node's monotonic clock.
#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<RequestId, u64>);

impl Deadlines {
    pub(super) fn taken(&mut self, id: RequestId, times: Times, timeout_ms: u32) {
        self.0.insert(id, times.mono_us + u64::from(timeout_ms) * 1000);
    }

    /// Returns whether the request was waiting for an answer.
    pub(super) fn answered(&mut self, id: RequestId) -> bool {
        self.0.remove(&id).is_some()
    }

    /// Checks, after a tick, that no request is overdue by more than one tick.
    pub(super) fn check(&self, times: Times, tick_us: u64) -> Result<(), Stop> {
        let Some((id, due_us)) = self
            .0
            .iter()
            .find(|(_, due_us)| **due_us + tick_us < times.mono_us)
        else {
            return Ok(());
        };
        let detail = format!("request {} was due {} us ago", id.0, times.mono_us - due_us);
        Err(Stop::Violation(Violation::new(
            "every request is answered by its deadline",
            detail,
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_answer_and_a_second_one_are_seen() {
        let at = |mono_us| Times { mono_us, wall_ms: 0 };
        let mut deadlines = Deadlines::default();
        deadlines.taken(RequestId(1), at(0), 5);
        assert!(deadlines.check(at(6_000), 1_000).is_ok());
        assert!(deadlines.check(at(6_001), 1_000).is_err());
        assert!(deadlines.answered(RequestId(1)));
        assert!(deadlines.check(at(6_001), 1_000).is_ok());
        assert!(!deadlines.answered(RequestId(1)));
    }
}
