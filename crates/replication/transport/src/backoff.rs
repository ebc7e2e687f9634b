//! Exponential backoff with jitter for reconnects.

use quorate_random::SplitMix64;

/// The first delay.
const DELAY_US_MIN: u64 = 20_000;
/// The longest delay.
pub(crate) const DELAY_US_MAX: u64 = 1_000_000;
/// A connection that lasted this long resets the backoff. After a shorter one the delay keeps doubling, so that a peer
/// that connects but whose frames are rejected is not redialed constantly.
pub(crate) const GOOD_US: u64 = 1_000_000;

/// The backoff state for one store and channel (Raft or bulk connection).
#[derive(Default)]
pub(crate) struct Backoff {
    failures: u32,
}

impl Backoff {
    /// The delay after one more failure: 20 ms, doubling up to 1 s. Its second half is random, so that nodes that lost
    /// a peer together do not all reconnect at once.
    pub(crate) fn next_delay_us(&mut self, random: &mut SplitMix64) -> u64 {
        let delay = (DELAY_US_MIN << self.failures.min(16)).min(DELAY_US_MAX);
        self.failures = self.failures.saturating_add(1);
        delay / 2 + random.below(delay / 2 + 1)
    }

    pub(crate) fn reset(&mut self) {
        self.failures = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_to_a_second_and_start_over() {
        let (mut backoff, mut random) = (Backoff::default(), SplitMix64::new(1));
        for round in 0..100 {
            let full = (20_000u64 << round.min(6)).min(1_000_000);
            let delay = backoff.next_delay_us(&mut random);
            assert!((full / 2..=full).contains(&delay), "round {round}: {delay}");
        }
        backoff.reset();
        assert!(backoff.next_delay_us(&mut random) <= 20_000);
    }
}
