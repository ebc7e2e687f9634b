//! Measures how long a worker's Redis commands take, for the latency histograms and SLOWLOG. To save a clock reading per
//! command, a command counts as ended at the event loop's first reading after its reply.

use quorate_resp::LatencyEvent;
use quorate_resp::latency::{Answered, Latencies, Throttle};

use super::Reactor;

#[derive(Default)]
pub(super) struct CommandLatency {
    /// Answered commands whose latency is recorded at the next reading of the clock.
    pub(super) answered: Answered,
    pub(super) histograms: Latencies,
    throttle: Throttle,
}

impl Reactor {
    /// Records the latency of the commands that have been answered, with `now_us` as their end.
    #[inline]
    pub(super) fn end_answered(&mut self, now_us: u64) {
        if !self.latency.answered.is_empty() {
            self.record_latencies(now_us);
        }
    }

    #[inline(never)]
    fn record_latencies(&mut self, now_us: u64) {
        let (latency, diagnosis) = (&mut self.latency, &self.view.view().diagnosis);
        let (slow, wall_ms) = ((diagnosis.slow_us(), &mut latency.throttle), self.times.wall_ms);
        let longest_us = (latency.answered).end(now_us, &mut latency.histograms, slow, |slow| {
            diagnosis.log_slow(slow, self.connections.session(slow.connection), wall_ms);
        });
        diagnosis.note_latency(LatencyEvent::Command, longest_us, wall_ms);
    }
}
