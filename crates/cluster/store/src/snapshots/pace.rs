//! Chooses the rate at which a worker sends snapshots, unless a setting fixes it (M9).
//!
//! Like a delay-based congestion control for background traffic (LEDBAT, RFC 6817), it raises the rate while nothing
//! queues, and halves it when something does:
//!
//! | sign | what is overloaded |
//! | --- | --- |
//! | even the quickest chunk of a period takes longer than chunks did before | the link, or the receiver's reactor |
//! | a chunk is not acknowledged | the receiver's engine, which drops chunks while its flushes lag |
//! | writes and syncs here take longer than they did without snapshots | a disk or link that clients need |
//! | a store at either end reports trouble with its disk | that disk |
//!
//! Codes such as M9 name rules in `docs/internals/rules.md`.

/// The lowest rate, in bytes per second. Repairs must end even if the cluster is always busy.
const RATE_MIN: u64 = 8 << 20;
const RATE_MAX: u64 = 1 << 30;
/// Ticks between two changes of the rate.
const PERIOD_TICKS: u64 = 5;
/// A delay counts as raised if it is half as long again as usual, plus this many microseconds.
const SLACK_US: u64 = 3_000;

fn is_raised(delay_us: u64, usual_us: u64) -> bool {
    delay_us > usual_us + usual_us / 2 + SLACK_US
}

/// What a worker sees in one tick.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Observation {
    pub(super) is_sending: bool,
    /// The rate limit has held a chunk back.
    pub(super) is_limited: bool,
    /// For how long the oldest write of this worker has waited, or else how long a sync takes.
    pub(super) latency_us: u64,
}

/// What has happened since the last change of the rate.
#[derive(Debug, Default)]
struct Period {
    ticks: u64,
    was_sending: bool,
    was_limited: bool,
    is_congested: bool,
    /// The sum over all ticks.
    latency_us: u64,
    /// Whether every chunk that was timed took longer than usual; `None` if none was timed.
    were_chunks_late: Option<bool>,
}

/// The adaptive rate limit.
#[derive(Debug)]
pub(super) struct Pace {
    bytes_per_second: u64,
    /// The smoothed latency of periods without snapshots.
    usual_latency_us: u64,
    period: Period,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            bytes_per_second: RATE_MIN,
            usual_latency_us: 0,
            period: Period::default(),
        }
    }
}

impl Pace {
    pub(super) fn bytes_per_second(&self) -> u64 {
        self.bytes_per_second
    }

    /// Notes the round trip of a chunk, and the shortest one of its snapshot so far.
    pub(super) fn chunk_took(&mut self, took_us: u64, shortest_us: u64) {
        *self.period.were_chunks_late.get_or_insert(true) &= is_raised(took_us, shortest_us);
    }

    /// Notes a lost chunk, or trouble with a disk.
    pub(super) fn note_congestion(&mut self) {
        self.period.is_congested = true;
    }

    pub(super) fn tick(&mut self, seen: Observation) {
        let period = &mut self.period;
        period.ticks += 1;
        period.was_sending |= seen.is_sending;
        period.was_limited |= seen.is_limited;
        period.latency_us += seen.latency_us;
        if period.ticks < PERIOD_TICKS {
            return;
        }
        let period = std::mem::take(period);
        let (rate, latency_us) = (self.bytes_per_second, period.latency_us / PERIOD_TICKS);
        let is_congested = period.is_congested
            || period.were_chunks_late == Some(true)
            || is_raised(latency_us, self.usual_latency_us);
        let rate = if !period.was_sending {
            self.usual_latency_us = (3 * self.usual_latency_us + latency_us) / 4;
            // The rate falls only slowly while nothing is sent, since the next snapshot often follows within seconds.
            rate - rate / 16
        } else if is_congested {
            rate / 2
        } else if period.was_limited {
            rate + rate / 4
        } else {
            rate
        };
        self.bytes_per_second = rate.clamp(RATE_MIN, RATE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITED: Observation = Observation {
        is_sending: true,
        is_limited: true,
        latency_us: 10_000,
    };

    /// Returns the rate in MiB/s.
    fn after(pace: &mut Pace, periods: u64, seen: Observation) -> u64 {
        (0..periods * PERIOD_TICKS).for_each(|_| pace.tick(seen));
        pace.bytes_per_second() >> 20
    }

    #[test]
    fn the_rate_rises_only_while_it_is_the_limit_and_halves_at_each_sign_of_a_queue() {
        let mut pace = Pace::default();
        let idle = Observation {
            latency_us: 10_000,
            ..Observation::default()
        };
        assert_eq!(after(&mut pace, 20, idle), 8);
        assert_eq!(after(&mut pace, 30, LIMITED), 1024);
        let slow_clients = Observation {
            latency_us: 30_000,
            ..LIMITED
        };
        assert_eq!(after(&mut pace, 1, slow_clients), 512);
        pace.note_congestion();
        assert_eq!(after(&mut pace, 1, LIMITED), 256);
        pace.chunk_took(20_000, 1_000);
        assert_eq!(after(&mut pace, 1, LIMITED), 128);
        pace.chunk_took(20_000, 1_000);
        pace.chunk_took(1_200, 1_000);
        assert_eq!(
            after(&mut pace, 1, LIMITED),
            160,
            "the queue has emptied in between"
        );
        let unlimited = Observation {
            is_limited: false,
            ..LIMITED
        };
        assert_eq!(after(&mut pace, 9, unlimited), 160);
        assert_eq!(after(&mut pace, 20, slow_clients), 8);
    }
}
