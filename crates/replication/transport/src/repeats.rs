//! Log deduplication: a recurring problem is logged once, then only counted, and logged again when it has stopped.

use std::collections::BTreeMap;
use std::fmt::Display;

use quorate_storage::StoreId;

use crate::Channel;

/// A problem that has not occurred for this long has ended. A peer that is away is dialed again within a second, and a
/// handshake is given up after two.
const QUIET_US: u64 = 10_000_000;
/// The limit on problems tracked at a time. Peers supply the reasons, so there could be any number.
const KEPT_MAX: usize = 256;

/// Identifies a problem: the log message, the peer and the reason.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Problem {
    /// The text in the log.
    pub(crate) what: &'static str,
    /// The other side, if it is known.
    pub(crate) store: Option<StoreId>,
    pub(crate) channel: Option<Channel>,
    pub(crate) reason: String,
}

#[derive(Debug)]
struct Times {
    first_us: u64,
    last_us: u64,
    count: u64,
}

/// A problem that has ended.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Ended {
    pub(crate) problem: Problem,
    /// How many times it occurred, the first time included.
    pub(crate) times: u64,
    /// Between the first time and the last.
    pub(crate) seconds: u64,
}

/// Counts problems that repeat themselves.
#[derive(Default)]
pub(crate) struct Repeats {
    kept: BTreeMap<Problem, Times>,
}

impl Repeats {
    /// Whether to log this problem, because it has not occurred lately.
    pub(crate) fn should_log(
        &mut self,
        now_us: u64,
        what: &'static str,
        store: Option<StoreId>,
        channel: Option<Channel>,
        reason: &dyn Display,
    ) -> bool {
        let problem = Problem {
            what,
            store,
            channel,
            reason: reason.to_string(),
        };
        if let Some(times) = self.kept.get_mut(&problem) {
            times.last_us = now_us;
            times.count += 1;
            return false;
        }
        if self.kept.len() >= KEPT_MAX {
            return false;
        }
        let times = Times {
            first_us: now_us,
            last_us: now_us,
            count: 1,
        };
        self.kept.insert(problem, times);
        true
    }

    /// Forgets problems that have ended, and returns those that occurred more than once.
    pub(crate) fn take_ended(&mut self, now_us: u64) -> Vec<Ended> {
        let mut ended = Vec::new();
        self.kept.retain(|problem, times| {
            let goes_on = now_us.saturating_sub(times.last_us) < QUIET_US;
            if !goes_on && times.count > 1 {
                ended.push(Ended {
                    problem: problem.clone(),
                    times: times.count,
                    seconds: (times.last_us - times.first_us) / 1_000_000,
                });
            }
            goes_on
        });
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_repeats_itself_is_told_once_and_once_more_at_its_end() {
        let mut repeats = Repeats::default();
        let lost = |repeats: &mut Repeats, second: u64, reason: &str| {
            repeats.should_log(
                second * 1_000_000,
                "lost",
                Some(StoreId(2)),
                Some(Channel::Raft),
                &reason,
            )
        };
        assert!(lost(&mut repeats, 1, "reset"));
        for second in 2..=60 {
            assert!(
                !lost(&mut repeats, second, "reset"),
                "told again after {second} s"
            );
            assert_eq!(repeats.take_ended(second * 1_000_000), []);
        }
        assert!(lost(&mut repeats, 61, "silent"), "another reason is news");
        let ended = repeats.take_ended(70_000_000);
        let reasons: Vec<_> = ended
            .iter()
            .map(|e| (&e.problem.reason[..], e.times, e.seconds))
            .collect();
        assert_eq!(reasons, [("reset", 60, 59)]);
        assert_eq!(
            repeats.take_ended(100_000_000),
            [],
            "what happened once was told whole"
        );
        assert!(lost(&mut repeats, 101, "reset"), "it begins anew");
    }

    #[test]
    fn reasons_from_outside_take_no_more_memory_than_that() {
        let mut repeats = Repeats::default();
        let told = (0..10_000)
            .filter(|n| repeats.should_log(0, "refused", None, None, n))
            .count();
        assert_eq!((told, repeats.kept.len()), (KEPT_MAX, KEPT_MAX));
    }
}
