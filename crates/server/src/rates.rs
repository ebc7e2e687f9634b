//! Throughput and latencies of the last five minutes, for the status page and `/status`.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use quorate_resp::histogram::Histogram;
use quorate_resp::latency::{Access, Latencies};
use serde::Serialize;

const PERIOD: Duration = Duration::from_secs(2);
const KEPT: Duration = Duration::from_secs(300);

/// What a node did in about two seconds. A latency is `None` if there was nothing to measure.
#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub(crate) struct Rates {
    pub(crate) commands_per_s: f64,
    pub(crate) reads_per_s: f64,
    pub(crate) writes_per_s: f64,
    pub(crate) syncs_per_s: f64,
    pub(crate) read_us_p50: Option<u64>,
    pub(crate) read_us_p99: Option<u64>,
    pub(crate) write_us_p50: Option<u64>,
    pub(crate) write_us_p99: Option<u64>,
    pub(crate) sync_us_p50: Option<u64>,
    pub(crate) sync_us_p99: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The totals at the start of the current period: reads, writes, other commands, syncs.
    began: Option<(Instant, [Histogram; 4])>,
    /// The finished periods with their end times, oldest first.
    pub(crate) periods: VecDeque<(Instant, Rates)>,
}

impl History {
    /// Ends the current period if it is long enough.
    pub(crate) fn note(&mut self, now: Instant, commands: &Latencies, syncs: &Histogram) {
        if self.began.is_some_and(|(at, _)| now - at < PERIOD) {
            return;
        }
        let [reads, writes, others] = [Access::Read, Access::Write, Access::Other].map(|of| commands.of(of));
        let totals = [reads, writes, others, *syncs];
        let Some((at, before)) = self.began.replace((now, totals)) else {
            return;
        };
        let [reads, writes, others, syncs] = std::array::from_fn(|of| totals[of].since(&before[of]));
        let per_s = |of: &Histogram| (of.count() as f64 / (now - at).as_secs_f64() * 10.0).round() / 10.0;
        let rates = Rates {
            commands_per_s: per_s(&reads.plus(&writes).plus(&others)),
            reads_per_s: per_s(&reads),
            writes_per_s: per_s(&writes),
            syncs_per_s: per_s(&syncs),
            read_us_p50: reads.quantile_us(0.5),
            read_us_p99: reads.quantile_us(0.99),
            write_us_p50: writes.quantile_us(0.5),
            write_us_p99: writes.quantile_us(0.99),
            sync_us_p50: syncs.quantile_us(0.5),
            sync_us_p99: syncs.quantile_us(0.99),
        };
        self.periods.retain(|(at, _)| now - *at < KEPT);
        self.periods.push_back((now, rates));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_only_what_happened_in_it_and_old_ones_go() {
        let (start, mut history, mut syncs) = (Instant::now(), History::default(), Histogram::default());
        for second in 0..=1000 {
            syncs.record(if second < 990 { 80 } else { 20_000 }, 3);
            history.note(start + Duration::from_secs(second), &Latencies::default(), &syncs);
        }
        assert_eq!(history.periods.len(), 150);
        let (oldest, newest) = (history.periods[0].1, history.periods[149].1);
        assert_eq!((oldest.sync_us_p50, newest.sync_us_p50), (Some(75), Some(17_500)));
        assert_eq!(
            (newest.syncs_per_s, newest.reads_per_s, newest.read_us_p99),
            (3.0, 0.0, None)
        );
    }
}
