//! A node's simulated monotonic and wall clocks. Both drift, within the configured bound unless a fault exceeds it. The
//! wall clock can also jump.

use quorate_store::Times;

use crate::rng::Rng;

/// Milliseconds since the Unix epoch at which every simulation starts.
pub(crate) const WALL_START_MS: i64 = 1_700_000_000_000;

/// Clocks of one machine. True time is the simulation's, in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    /// The largest rate error, in parts per million. It is half of the allowed drift between two clocks.
    bound_ppm: i64,
    /// How much faster than true time, in parts per million.
    rate_ppm: i64,
    /// A true time, and the clocks' readings at that time. The clocks are frozen while it is in the future.
    origin_us: u64,
    origin_mono_us: u64,
    origin_wall_us: i64,
    /// How many times the clock was set or changed its rate.
    changes: u64,
}

impl Clock {
    /// `drift_max` is how far two clocks may drift apart, as a fraction. Each clock takes at most half of it.
    pub(crate) fn new(rng: &mut Rng, drift_max: f64) -> Self {
        let bound_ppm = (drift_max * 490_000.0) as i64;
        let mut clock = Self {
            bound_ppm,
            rate_ppm: 0,
            origin_us: 0,
            origin_mono_us: 0,
            origin_wall_us: WALL_START_MS * 1000 + rng.below(200_000) as i64 - 100_000,
            changes: 0,
        };
        clock.drift(0, rng);
        clock.boot(0, rng);
        clock
    }

    /// Picks a new random rate within the bound.
    pub(crate) fn drift(&mut self, now_us: u64, rng: &mut Rng) {
        let half = self.bound_ppm;
        // The extreme rates are the most likely to expose a bug.
        let rate_ppm = match rng.below(4) {
            0 => -half,
            1 => half,
            _ => rng.range(0, 2 * half as u64) as i64 - half,
        };
        self.set_rate(now_us, rate_ppm);
    }

    /// Sets the rate error from now on. It must be above -1,000,000.
    pub(crate) fn set_rate(&mut self, now_us: u64, rate_ppm: i64) {
        assert!(rate_ppm > -1_000_000, "a clock that stands still: {rate_ppm} ppm");
        let passed = self.passed(now_us);
        self.origin_us = self.origin_us.max(now_us);
        self.origin_mono_us += passed;
        self.origin_wall_us += passed as i64;
        self.rate_ppm = rate_ppm;
        self.changes += 1;
    }

    /// Restarts the monotonic clock, as a reboot does.
    pub(crate) fn boot(&mut self, now_us: u64, rng: &mut Rng) {
        self.set_rate(now_us, self.rate_ppm);
        self.origin_mono_us = rng.range(1_000_000, 3_000_000);
    }

    /// Sets the wall clock forward or back.
    pub(crate) fn jump(&mut self, by_ms: i64) {
        self.origin_wall_us += by_ms * 1000;
        self.changes += 1;
    }

    /// Makes the monotonic clock jump forward.
    pub(crate) fn skip(&mut self, by_us: u64) {
        self.origin_mono_us += by_us;
        self.changes += 1;
    }

    /// Freezes both clocks for `for_us`, like those of a paused virtual machine.
    pub(crate) fn freeze(&mut self, now_us: u64, for_us: u64) {
        self.set_rate(now_us, self.rate_ppm);
        self.origin_us = self.origin_us.max(now_us + for_us);
    }

    /// Ends all clock faults: unfreezes the clocks, corrects the wall clock, and brings the rate within the bound.
    pub(crate) fn settle(&mut self, now_us: u64) {
        self.origin_us = self.origin_us.min(now_us);
        let rate_ppm = self.rate_ppm.clamp(-self.bound_ppm, self.bound_ppm);
        self.set_rate(now_us, rate_ppm);
        self.set_wall_right(now_us);
    }

    /// Sets the wall clock to the true time.
    pub(crate) fn set_wall_right(&mut self, now_us: u64) {
        self.origin_wall_us = WALL_START_MS * 1000 + now_us as i64 - self.passed(now_us) as i64;
    }

    /// The number of changes so far and the current rate. `None` while the clock is frozen.
    pub(crate) fn pace(&self, now_us: u64) -> Option<(u64, i64)> {
        (self.origin_us <= now_us).then_some((self.changes, self.rate_ppm))
    }

    /// The time since the origin, as this clock measures it.
    fn passed(&self, now_us: u64) -> u64 {
        let passed = now_us.saturating_sub(self.origin_us) as i64;
        (passed + passed * self.rate_ppm / 1_000_000) as u64
    }

    pub(crate) fn times(&self, now_us: u64) -> Times {
        let passed = self.passed(now_us);
        Times {
            mono_us: self.origin_mono_us + passed,
            wall_ms: ((self.origin_wall_us + passed as i64) / 1000) as u64,
        }
    }

    /// The first true time at which the monotonic clock shows at least `mono_us`.
    pub(crate) fn when(&self, now_us: u64, mono_us: u64) -> u64 {
        let left = mono_us.saturating_sub(self.times(now_us).mono_us);
        let mut at = now_us.max(self.origin_us) + left * 1_000_000 / (1_000_000 + self.rate_ppm) as u64;
        while self.times(at).mono_us < mono_us {
            at += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_stays_within_half_the_bound_and_time_never_goes_back() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut clock = Clock::new(&mut rng, 0.01);
            let mut last = 0;
            for now in (0..10_000).map(|i| i * 37) {
                if rng.one_in(100) {
                    clock.drift(now, &mut rng);
                }
                assert!(clock.rate_ppm.abs() <= 5000, "{}", clock.rate_ppm);
                let mono = clock.times(now).mono_us;
                assert!(mono >= last);
                last = mono;
            }
        }
    }

    #[test]
    fn when_is_the_first_moment_that_is_not_too_early() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut clock = Clock::new(&mut rng, 0.01);
            let now = rng.below(1_000_000);
            if rng.one_in(2) {
                clock.set_rate(now, rng.range(0, 1_500_000) as i64 - 900_000);
            }
            let target = clock.times(now).mono_us + rng.below(100_000);
            let at = clock.when(now, target);
            assert!(clock.times(at).mono_us >= target);
            assert!(at == now || clock.times(at - 1).mono_us <= target);
        }
    }

    #[test]
    fn clocks_that_stand_still_miss_that_time_and_no_more() {
        let mut clock = Clock::new(&mut Rng::new(5), 0.0);
        let before = clock.times(1_000_000);
        clock.freeze(1_000_000, 300_000);
        clock.set_rate(1_200_000, 0);
        assert_eq!(clock.times(1_299_999), before);
        assert_eq!(clock.when(1_100_000, before.mono_us + 10), 1_300_010);
        let after = clock.times(2_300_000);
        assert_eq!(after.mono_us, before.mono_us + 1_000_000);
        assert_eq!(after.wall_ms, before.wall_ms + 1_000);
        clock.freeze(2_300_000, 10_000_000);
        clock.settle(2_400_000);
        assert_eq!(clock.times(2_400_000).wall_ms, WALL_START_MS as u64 + 2_400);
        assert!(clock.times(2_500_000).mono_us > clock.times(2_400_000).mono_us);
    }

    #[test]
    fn a_clock_that_left_its_bound_settles() {
        let mut clock = Clock::new(&mut Rng::new(3), 0.01);
        clock.set_rate(1_000_000, 500_000);
        clock.jump(-40_000);
        clock.skip(2_000_000);
        clock.settle(3_000_000);
        assert!(clock.rate_ppm.abs() <= 5000, "{}", clock.rate_ppm);
        assert_eq!(clock.times(3_000_000).wall_ms, WALL_START_MS as u64 + 3_000);
    }
}
