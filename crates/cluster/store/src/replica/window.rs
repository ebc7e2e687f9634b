//! Sizes a shard's *window*: how much unapplied work its leader admits to the Raft log (A6). Further writes wait in
//! `admission`. The work, or cost, is estimated in *rows*; a row is about a microsecond.
//!
//! The window should hold what the shard finishes in [`TARGET_US`], on top of what is in flight when nothing queues. Less
//! would leave the pipeline from the leader to its followers idle. More would only make each write wait longer in the log,
//! where nobody can pass it and its outcome is open.
//!
//! One proposal at a time is timed until it is applied. By Little's law, the backlog that it joined divided by that time is
//! the shard's speed, whether the disk, a link or the processor limits it.
//!
//! Codes such as A6 name rules in `docs/internals/rules.md`.

use quorate_raft::{Index, Term};

/// How long a write should wait behind others in the log.
const TARGET_US: u64 = 100_000;

/// The highest speed that is assumed. A shard that is quicker at one kind of work may be far slower at the next.
const ROWS_PER_MS_MAX: u64 = 1_000;

/// The smallest window. A backlog of about this size shows the latency of a write that waits for no other.
const ROWS_MIN: u64 = 1_000;

#[derive(Debug)]
pub(super) struct Window {
    rows: u64,
    rows_per_ms: u64,
    /// The latency of a write in an idle shard, as far as it is known.
    idle_us: u64,
    /// The round trip to a majority, which is a lower bound for `idle_us` that no load distorts.
    round_trip_us: u64,
    probe: Option<Probe>,
}

/// The proposal that is being timed.
#[derive(Clone, Copy, Debug)]
struct Probe {
    last: (Term, Index),
    proposed_us: u64,
    /// The cost of the log up to its end.
    backlog_rows: u64,
}

impl Default for Window {
    fn default() -> Self {
        Self {
            rows: TARGET_US * ROWS_PER_MS_MAX / 1000,
            rows_per_ms: ROWS_PER_MS_MAX,
            idle_us: 0,
            round_trip_us: 0,
            probe: None,
        }
    }
}

impl Window {
    #[inline]
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Notes a proposal that ends at `last`.
    #[inline]
    pub(super) fn proposed(&mut self, last: (Term, Index), backlog_rows: u64, now_us: u64) {
        if self.probe.is_none_or(|probe| probe.last.0 != last.0) {
            self.probe = Some(Probe {
                last,
                proposed_us: now_us,
                backlog_rows,
            });
        }
    }

    /// Notes that the log is applied up to `last`.
    #[inline]
    pub(super) fn applied(&mut self, last: (Term, Index), now_us: u64) {
        let Some(probe) = self.probe else { return };
        let took_us = now_us.saturating_sub(probe.proposed_us).max(1);
        if probe.last <= last {
            self.probe = None;
            if probe.last.0 == last.0 {
                self.adapt(probe.backlog_rows, took_us);
            }
        } else if took_us > self.allowed_us() && probe.backlog_rows > 2 * ROWS_MIN {
            // The window is too large, and would be refilled while the probe waits. Its time so far bounds the speed.
            self.set_speed(self.rows_per_ms.min(probe.backlog_rows * 1000 / took_us));
        }
    }

    pub(super) fn set_round_trip(&mut self, us: u64) {
        self.round_trip_us = us;
        self.resize();
    }

    fn adapt(&mut self, backlog_rows: u64, took_us: u64) {
        if took_us < self.idle_us {
            self.idle_us = took_us;
        } else if backlog_rows <= 2 * ROWS_MIN {
            self.idle_us += (took_us - self.idle_us) / 4;
        }
        let measured = backlog_rows * 1000 / took_us;
        let least = if took_us <= self.allowed_us() {
            self.rows_per_ms + self.rows_per_ms.div_ceil(4)
        } else if backlog_rows > 2 * ROWS_MIN {
            0
        } else {
            self.rows_per_ms
        };
        self.set_speed(measured.max(least));
    }

    fn set_speed(&mut self, rows_per_ms: u64) {
        self.rows_per_ms = rows_per_ms.clamp(1, ROWS_PER_MS_MAX);
        self.resize();
    }

    /// A write that just misses a sync or a round trip waits for that one and its own.
    fn allowed_us(&self) -> u64 {
        TARGET_US + 2 * self.idle_us.max(self.round_trip_us)
    }

    fn resize(&mut self) {
        self.rows = (self.rows_per_ms * self.allowed_us() / 1000).max(ROWS_MIN);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps the window of a shard full for some round trips, with at most `offered` rows. Returns the last one's latency.
    fn run(window: &mut Window, (idle_ms, rows_per_ms): (u64, u64), offered: u64, trips: u64) -> u64 {
        let mut took_us = 0;
        for _ in 0..trips {
            let (last, backlog) = ((Term(1), Index(1)), window.rows().min(offered));
            took_us = (idle_ms * 1000).max(backlog * 1000 / rows_per_ms);
            window.proposed(last, backlog, 0);
            window.applied(last, took_us);
        }
        took_us / 1000
    }

    #[test]
    fn under_overload_a_write_waits_about_as_long_whatever_the_speed() {
        for rows_per_ms in [30, 200, 900] {
            let waited_ms = run(&mut Window::default(), (2, rows_per_ms), u64::MAX, 5);
            assert!((80..=130).contains(&waited_ms), "{rows_per_ms}: {waited_ms} ms");
        }
    }

    #[test]
    fn a_far_majority_or_a_slow_sync_does_not_cost_throughput() {
        let (mut far, mut slow) = (Window::default(), Window::default());
        far.set_round_trip(200_000);
        run(&mut far, (201, 500), u64::MAX, 3);
        assert!(far.rows() >= 201 * 500, "{far:?}");
        run(&mut slow, (300, 500), u64::MAX, 40);
        assert!(slow.rows() >= 300 * 500, "{slow:?}");
    }

    #[test]
    fn a_pause_leaves_no_mark_on_a_quiet_shard_and_none_for_long_on_a_busy_one() {
        for (offered, trips) in [(50, 1), (20_000, 7)] {
            let mut window = Window::default();
            run(&mut window, (3_000, 1_000), offered, 1);
            run(&mut window, (1, 1_000), offered, trips);
            assert!((100_000..150_000).contains(&window.rows()), "{window:?}");
        }
    }

    #[test]
    fn the_window_shrinks_while_a_proposal_is_still_late() {
        let mut window = Window::default();
        window.proposed((Term(1), Index(90)), 100_000, 0);
        window.applied((Term(1), Index(9)), 1_000_000);
        assert_eq!(window.rows(), 10_000);
    }

    #[test]
    fn a_proposal_of_an_earlier_term_measures_nothing() {
        let mut window = Window::default();
        window.proposed((Term(1), Index(9)), 50_000, 0);
        window.applied((Term(2), Index(9)), 60_000_000);
        assert_eq!(window.rows(), Window::default().rows());
    }
}
