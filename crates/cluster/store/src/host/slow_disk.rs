//! Decides whether this store's disk is slow or hung, from its own sync times and its peers' (H2, H4; docs/adr/0046).
//!
//! A sync time is an *outlier* if it is far above the peers' median, both as a ratio and in milliseconds. The disk is
//! slow if its time was an outlier in half of the recent rounds, or at once if the outlier reaches an election timeout.
//! Without any peer's figure, only a write that has been pending for an election timeout counts.
//!
//! A slow disk stays so until it has been healthy for a period, which grows with each relapse. That bounds how often
//! leaders move because of a disk that is slow now and then.
//!
//! Codes such as H2 name rules in `docs/internals/rules.md`.

use quorate_proto::{DiskReport, DiskState};

use crate::workers::notes::SyncTimes;

const SECOND_US: u64 = 1_000_000;

/// Sync times are averaged, compared and reported once in this many microseconds.
pub(super) const ROUND_US: u64 = SECOND_US / 2;

/// An outlier is at least this many times the peers' median, and at least this many microseconds above it.
const OUTLIER_RATIO: u64 = 3;
const OUTLIER_MARGIN_US: u64 = 50_000;

/// How many rounds are remembered.
const ROUNDS: u32 = 20;
/// So many outliers among them make a disk slow.
const OUTLIERS_SLOW: u32 = ROUNDS / 2;
/// So many restart the healthy period. Fewer are noise, which would keep a good disk waiting for ever.
const OUTLIERS_RESTART: u32 = 3;

/// The shortest healthy period after a single stall, and after lasting slowness.
const PERIOD_AFTER_STALL_US: u64 = SECOND_US;
const PERIOD_US: u64 = 30 * SECOND_US;
/// Each relapse multiplies the period by this.
const PERIOD_GROWTH: u64 = 4;
/// The longest period. Earlier slowness is forgotten when a store has been fit to lead for equally long.
const PERIOD_US_MAX: u64 = 600 * SECOND_US;

/// A log that completes nothing for this many election timeouts, and at least this many microseconds, hangs.
const HUNG_TIMEOUTS: u64 = 10;
const HUNG_US_MIN: u64 = 5 * SECOND_US;

/// What is known in one tick.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    pub(super) tick_us: u64,
    pub(super) election_timeout_us: u64,
    pub(super) ends_round: bool,
    /// The worst figures of the store's workers.
    pub(super) own: SyncTimes,
    /// For how long the state engine has been stalled, if it is.
    pub(super) engine_stalled_us: Option<u64>,
    /// The median sync time of the peers that have reported one.
    pub(super) peers_us: Option<u64>,
    /// Whether any peer is connected. If none is, no leader can move, and a healthy period would serve nothing.
    pub(super) has_peers: bool,
}

/// The detector of a slow disk. The store's first worker runs it.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    /// A bit for each remembered round, set if it ended with an outlier. The lowest is the newest.
    outliers: u32,
    /// The highest sync time in this round and in the one before.
    peaks_us: [u64; 2],
    is_slow: bool,
    /// While slow: the part of the healthy period that has passed. Otherwise: the time since it ended.
    healthy_us: u64,
    /// The length of the present or the last healthy period.
    period_us: u64,
}

impl SlowDisk {
    /// Takes one tick's observation, and returns the verdict.
    pub(super) fn tick(&mut self, seen: Observation) -> DiskReport {
        let timeout_us = seen.election_timeout_us;
        let sync_us = seen.own.mean_us.max(seen.own.waited_us);
        let has_hung = |us: &u64| *us >= HUNG_US_MIN.max(HUNG_TIMEOUTS * timeout_us);
        let hung_us = Some(seen.own.waited_us)
            .filter(has_hung)
            .max(seen.engine_stalled_us);
        let is_outlier = hung_us.is_some()
            || seen
                .peers_us
                .is_some_and(|peers_us| is_far_above(sync_us, peers_us));
        let is_stalled = match seen.peers_us {
            Some(_) => is_outlier && sync_us >= timeout_us,
            None => seen.own.waited_us >= timeout_us,
        };
        self.peaks_us[0] = self.peaks_us[0].max(sync_us);
        let peak_us = self.peaks_us[0].max(self.peaks_us[1]);
        if seen.ends_round {
            self.peaks_us = [0, self.peaks_us[0]];
            self.outliers = (self.outliers << 1 | u32::from(is_outlier)) % (1 << ROUNDS);
        }
        let outliers_max = if self.is_slow {
            OUTLIERS_RESTART
        } else {
            OUTLIERS_SLOW
        };
        let is_lasting = seen.ends_round && is_outlier && self.outliers.count_ones() >= outliers_max;
        if is_stalled || is_lasting || hung_us.is_some() {
            self.restart_period(seen.has_peers);
        } else {
            self.continue_period(seen.tick_us);
        }
        // The comparison begins early, so that the peers' figures have arrived when a wait reaches an election timeout.
        let is_suspect = self.outliers != 0 || peak_us >= OUTLIER_MARGIN_US.min(timeout_us / 4);
        let state = match hung_us {
            Some(us) => DiskState::Hung(us / 1000),
            None if self.is_slow && self.healthy_us <= 2 * ROUND_US => DiskState::Slow,
            None if self.is_slow => DiskState::Recovering((self.period_us - self.healthy_us) / 1000),
            None if is_suspect => DiskState::Suspect,
            None => DiskState::Healthy,
        };
        DiskReport {
            state,
            sync_us: peak_us,
            peers_sync_us: seen.peers_us.filter(|_| state != DiskState::Healthy),
        }
    }

    /// The disk is slow at this moment.
    fn restart_period(&mut self, has_peers: bool) {
        if !self.is_slow {
            let is_relapse = self.healthy_us < PERIOD_US_MAX;
            self.period_us = if is_relapse {
                self.period_us * PERIOD_GROWTH
            } else {
                0
            };
        }
        let least_us = match self.outliers.count_ones() {
            _ if !has_peers => 0,
            OUTLIERS_SLOW.. => PERIOD_US,
            _ => PERIOD_AFTER_STALL_US,
        };
        self.period_us = self.period_us.clamp(least_us, PERIOD_US_MAX);
        (self.is_slow, self.healthy_us) = (true, 0);
    }

    fn continue_period(&mut self, tick_us: u64) {
        self.healthy_us += tick_us;
        if self.is_slow && self.healthy_us >= self.period_us {
            (self.is_slow, self.healthy_us) = (false, 0);
        }
    }
}

fn is_far_above(sync_us: u64, peers_us: u64) -> bool {
    sync_us / OUTLIER_RATIO >= peers_us && sync_us.saturating_sub(peers_us) >= OUTLIER_MARGIN_US
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    /// A detector at default settings.
    #[derive(Default)]
    struct Bench {
        disk: SlowDisk,
        ticks: u64,
        is_alone: bool,
    }

    impl Bench {
        fn tick(&mut self, (mean_ms, waited_ms): (u64, u64), peers_ms: Option<u64>) -> DiskReport {
            self.ticks += 1;
            self.disk.tick(Observation {
                tick_us: 50 * MS,
                election_timeout_us: 500 * MS,
                ends_round: self.ticks.is_multiple_of(10),
                own: SyncTimes {
                    mean_us: mean_ms * MS,
                    waited_us: waited_ms * MS,
                },
                engine_stalled_us: None,
                peers_us: peers_ms.map(|ms| ms * MS),
                has_peers: !self.is_alone,
            })
        }

        /// Milliseconds with these sync times until the verdict is `is_slow`; `None` if it is not within 20 minutes.
        fn until(&mut self, is_slow: bool, mean_ms: u64, peers_ms: Option<u64>) -> Option<u64> {
            let found = (1..=24_000).find(|_| self.tick((mean_ms, 0), peers_ms).is_slow() == is_slow);
            found.map(|ticks| ticks * 50)
        }
    }

    #[test]
    fn a_disk_is_slow_only_if_it_is_far_behind_its_peers() {
        for (own_ms, peers_ms, slow_after_ms) in [
            (150, Some(2), Some(5_000)),
            (300, Some(90), Some(5_000)),
            (800, Some(2), Some(50)),
            (45, Some(0), None),
            (300, Some(110), None),
            (800, Some(700), None),
            (300, None, None),
        ] {
            let found = Bench::default().until(true, own_ms, peers_ms);
            assert_eq!(found, slow_after_ms, "{own_ms} ms beside {peers_ms:?}");
        }
    }

    #[test]
    fn the_healthy_period_grows_with_each_relapse_until_that_is_forgotten() {
        let mut bench = Bench::default();
        let period_s = |bench: &mut Bench, mean_ms| {
            bench.until(true, mean_ms, Some(2)).unwrap();
            bench.until(false, 2, Some(2)).unwrap() / 1000
        };
        assert_eq!(
            [150; 5].map(|ms| period_s(&mut bench, ms)),
            [30, 120, 480, 600, 600]
        );
        assert_eq!(bench.until(true, 2, Some(2)), None);
        assert_eq!([800; 4].map(|ms| period_s(&mut bench, ms)), [1, 4, 16, 64]);
    }

    #[test]
    fn frequent_outliers_restart_the_healthy_period_and_rare_ones_do_not() {
        for (every_rounds, recovers) in [(4, false), (15, true)] {
            let mut bench = Bench::default();
            bench.until(true, 150, Some(2)).unwrap();
            let mean_ms = |tick: u64| {
                if (tick / 10).is_multiple_of(every_rounds) {
                    150
                } else {
                    2
                }
            };
            let has_recovered = (0..2_000).any(|tick| !bench.tick((mean_ms(tick), 0), Some(2)).is_slow());
            assert_eq!(has_recovered, recovers, "every {every_rounds} rounds");
        }
    }

    #[test]
    fn without_figures_of_peers_a_pending_write_decides() {
        for is_alone in [false, true] {
            let mut bench = Bench {
                is_alone,
                ..Bench::default()
            };
            assert_eq!(bench.tick((2, 450), None).state, DiskState::Suspect);
            assert_eq!(bench.tick((2, 500), None).state, DiskState::Slow);
            assert_eq!(
                bench.until(false, 2, None),
                Some(if is_alone { 50 } else { 1_000 })
            );
        }
    }

    #[test]
    fn a_disk_hangs_whatever_its_peers_do() {
        let mut bench = Bench::default();
        assert_eq!(bench.tick((2, 4_950), Some(4_950)).state, DiskState::Suspect);
        assert_eq!(bench.tick((2, 5_000), Some(5_000)).state, DiskState::Hung(5_000));
    }
}
