//! Exponential backoff with jitter between the attempts of a command.

use std::time::Duration;

use quorate_random::SplitMix64;

/// The longest pause after the second failure in a row. It doubles with each further one.
const FIRST: Duration = Duration::from_millis(10);
/// The longest pause. It is short, so that commands go on soon after an election.
const MAX: Duration = Duration::from_millis(300);

/// The pause after this many failures in a row. There is none after the first, because another node may answer at once.
/// Then pauses double up to a limit. Half of each is random, so that clients that failed together do not return
/// together.
pub(crate) fn wait(failures: u32, rng: &mut SplitMix64) -> Duration {
    let Some(doublings) = failures.checked_sub(2) else {
        return Duration::ZERO;
    };
    let full = FIRST.saturating_mul(1 << doublings.min(10)).min(MAX);
    let half_us = full.as_micros() as u64 / 2;
    Duration::from_micros(half_us + rng.below(half_us + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_a_limit_and_differ() {
        let mut rng = SplitMix64::new(7);
        assert_eq!(wait(1, &mut rng), Duration::ZERO);
        for failures in 2..100 {
            let full = FIRST.saturating_mul(1 << (failures - 2).min(10)).min(MAX);
            let waits: Vec<_> = (0..50).map(|_| wait(failures, &mut rng)).collect();
            assert!(
                waits.iter().all(|wait| (full / 2..=full).contains(wait)),
                "{failures}: {waits:?}"
            );
            assert!(waits.iter().any(|wait| *wait != waits[0]), "{failures}");
        }
    }
}
