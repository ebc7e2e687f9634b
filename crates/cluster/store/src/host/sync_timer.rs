//! Measures how long the syncs of one worker's log take, and for how long the log has completed nothing.
//!
//! The driver (the server or the simulator) times each sync where it runs, so a busy reactor adds nothing to the
//! figure. The wait for a sync that has not ended is counted in ticks, so a pause of the process adds nothing to that.

use std::collections::VecDeque;

use quorate_member::LogToken;

use crate::workers::notes::SyncTimes;

/// The mean sync time is forgotten after this many microseconds without a sync.
const STALE_US: u64 = 2_000_000;

/// The slowest disk that counts as healthy takes this long for a MiB, and at most that long for one write.
const US_PER_MIB: u64 = 390_625;
const WRITE_US_MAX: u64 = 25_000_000;

fn time_to_write_us(bytes: u64) -> u64 {
    ((bytes >> 20) * US_PER_MIB).min(WRITE_US_MAX)
}

/// Turns the log's writes and syncs into [`SyncTimes`].
#[derive(Debug, Default)]
pub(crate) struct SyncTimer {
    times: SyncTimes,
    /// The writes that may not be durable yet, each with its bytes and whether it is one large entry.
    pending: VecDeque<(LogToken, u64, bool)>,
    /// Microseconds since the log completed a write, or got one while it was idle.
    quiet_us: u64,
    /// Microseconds since the last sync or probe.
    unmeasured_us: u64,
    /// The longest sync since the last tick.
    longest_us: Option<u64>,
    /// This round's sum of weighted durations, and of their weights.
    round: (u128, u128),
}

impl SyncTimer {
    pub(crate) fn times(&self) -> SyncTimes {
        self.times
    }

    /// The log got a write. If it is a large one, the time that its size takes says nothing about the disk.
    pub(crate) fn given(&mut self, token: LogToken, bytes: u64, is_large: bool) {
        if self.pending.is_empty() {
            self.quiet_us = 0;
        }
        self.pending.push_back((token, bytes, is_large));
    }

    /// Whether the log has so much to write that a healthy disk may still be at it. A sync shows no progress before it ends.
    pub(crate) fn is_busy(&self) -> bool {
        self.quiet_us < time_to_write_us(self.pending.iter().map(|(_, bytes, _)| bytes).sum())
    }

    /// All writes up to `token` are durable.
    pub(crate) fn written(&mut self, token: LogToken) {
        while self.pending.front().is_some_and(|(first, ..)| *first <= token) {
            self.pending.pop_front();
        }
        self.quiet_us = 0;
    }

    /// The write `token` has become durable before a larger one.
    pub(crate) fn overtaken(&mut self, token: LogToken) {
        self.pending.retain(|(other, ..)| *other != token);
        self.quiet_us = 0;
    }

    pub(crate) fn synced(&mut self, took_us: u64) {
        self.longest_us = self.longest_us.max(Some(took_us));
    }

    /// Updates the figures. A sync of `stall_us` or more shows in them at once, any other at the end of its round.
    pub(super) fn tick(&mut self, tick_us: u64, stall_us: u64, ends_round: bool) {
        let allowance_us = (self.pending.front())
            .map(|&(_, bytes, is_large)| if is_large { time_to_write_us(bytes) } else { 0 });
        self.times.waited_us = allowance_us.map_or(0, |us| self.quiet_us.saturating_sub(us));
        self.quiet_us += tick_us;
        self.unmeasured_us += tick_us;
        if let Some(longest_us) = self.longest_us.take() {
            let weight = u128::from(longest_us.max(tick_us));
            self.round.0 += u128::from(longest_us) * weight;
            self.round.1 += weight;
            self.unmeasured_us = 0;
            if longest_us >= stall_us {
                self.times.mean_us = longest_us;
            }
        }
        if ends_round {
            let (sum, weight) = std::mem::take(&mut self.round);
            if let Some(mean_us) = sum.checked_div(weight) {
                self.times.mean_us = mean_us as u64;
            } else if self.pending.is_empty() && self.unmeasured_us >= STALE_US {
                self.times.mean_us = 0;
            }
        }
    }

    /// Whether the log has been idle for `every_us`. If so, the caller must write a probe.
    pub(super) fn take_probe(&mut self, every_us: u64) -> bool {
        let is_due = self.pending.is_empty() && self.unmeasured_us >= every_us;
        if is_due {
            self.unmeasured_us = 0;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000;

    fn tick(timer: &mut SyncTimer, count: u64) -> SyncTimes {
        (1..=count).for_each(|nth| timer.tick(50 * MS, 500 * MS, nth == count));
        timer.times()
    }

    #[test]
    fn syncs_count_by_the_time_that_they_fill() {
        for (one_ms, mean_ms) in [(1, 1), (60, 7), (300, 120)] {
            let mut timer = SyncTimer::default();
            for _ in 0..9 {
                timer.synced(MS);
                timer.tick(50 * MS, 500 * MS, false);
            }
            timer.synced(one_ms * MS);
            assert_eq!(tick(&mut timer, 1).mean_us / MS, mean_ms);
            assert_eq!(
                tick(&mut timer, 10).mean_us / MS,
                mean_ms,
                "a round without syncs"
            );
            assert_eq!(tick(&mut timer, 30).mean_us, 0, "an idle log");
        }
    }

    #[test]
    fn the_wait_begins_anew_with_each_completed_write_and_allows_for_large_ones() {
        let mut timer = SyncTimer::default();
        assert_eq!(tick(&mut timer, 100).waited_us, 0);
        timer.given(LogToken(1), 0, false);
        timer.given(LogToken(2), 4 << 20, true);
        timer.given(LogToken(3), 0, false);
        assert_eq!(tick(&mut timer, 7).waited_us, 300 * MS);
        timer.written(LogToken(1));
        assert_eq!(tick(&mut timer, 31).waited_us, 0);
        assert!(timer.is_busy());
        timer.overtaken(LogToken(3));
        assert_eq!(tick(&mut timer, 35).waited_us, 1_700 * MS - 4 * US_PER_MIB);
        assert!(!timer.is_busy());
        assert!(!timer.take_probe(500 * MS), "a write is pending");
        timer.written(LogToken(3));
        assert_eq!(tick(&mut timer, 1).waited_us, 0);
        assert!(timer.take_probe(500 * MS) && !timer.take_probe(500 * MS));
    }
}
