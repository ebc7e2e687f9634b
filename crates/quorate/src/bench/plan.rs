//! What the threads of the load generator share: the settings, and the phases of the load.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Barrier, OnceLock};
use std::time::{Duration, Instant};

use super::types::Type;

/// The length of every key in bytes.
pub(super) const KEY_BYTES: usize = 16;

/// The most keys of a history. Their numbers must fit into the keys.
pub(super) const HISTORY_KEYS_MAX: u64 = 1_000_000;

/// The kind of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// PING, which opens a connection. It is not counted.
    Ping,
    Read,
    Write,
}

/// What happens in a phase.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Work {
    /// One PING on each connection, so that no measured operation includes connecting.
    Connect,
    /// Each key is written once. Failed writes are repeated.
    Fill,
    /// The load.
    Mix,
}

/// When clients stop starting operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Limit {
    /// After this time.
    Time(Duration),
    /// After this many operations.
    Ops(u64),
}

/// One phase.
#[derive(Debug)]
pub(super) struct Phase {
    pub(super) work: Work,
    pub(super) limit: Limit,
    /// Whether the operations of this phase are reported.
    pub(super) measured: bool,
    /// Set by the first thread that enters the phase.
    begun: OnceLock<Instant>,
    /// How many operations were started, for `Limit::Ops`.
    taken: AtomicU64,
    /// How many operations were answered, for the progress bar.
    pub(super) done: AtomicU64,
}

impl Phase {
    pub(super) fn new(work: Work, limit: Limit, measured: bool) -> Self {
        Self {
            work,
            limit,
            measured,
            begun: OnceLock::new(),
            taken: AtomicU64::new(0),
            done: AtomicU64::new(0),
        }
    }

    /// When the phase began. The first call sets it, for all threads.
    pub(super) fn begin(&self) -> Instant {
        *self.begun.get_or_init(Instant::now)
    }

    /// When the phase began, or `None` if it has not.
    pub(super) fn begun(&self) -> Option<Instant> {
        self.begun.get().copied()
    }

    /// When the phase ends, if it is limited by time.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.limit {
            Limit::Time(length) => Some(self.begin() + length),
            Limit::Ops(_) => None,
        }
    }

    /// The number of the next operation, or `None` at the end of the phase.
    pub(super) fn take(&self, now: Instant) -> Option<u64> {
        match self.limit {
            Limit::Time(length) => (now < self.begin() + length).then_some(0),
            Limit::Ops(ops) => {
                let n = self.taken.fetch_add(1, Ordering::Relaxed);
                (n < ops).then_some(n)
            }
        }
    }
}

/// The settings and the state that all threads share.
pub(super) struct Plan {
    pub(super) endpoints: Vec<String>,
    /// Login, TLS and database of all connections.
    pub(super) common: quorate_client::Endpoint,
    pub(super) threads: usize,
    pub(super) clients: usize,
    pub(super) pipeline: usize,
    pub(super) value_size: usize,
    pub(super) read_share: f64,
    pub(super) key_type: Type,
    pub(super) keys: u64,
    /// The total number of elements in all keys, where a string counts as one. A "place" is an index below this.
    pub(super) places: u64,
    pub(super) timeout: Duration,
    pub(super) seed: u64,
    /// Whether writes are sent with ONCE, which makes them exactly-once.
    pub(super) once: bool,
    /// If a history is recorded: a tag in the keys' names, which makes them new. A history is checked from empty
    /// keys.
    pub(super) history: Option<u32>,
    /// The zero of the history's times.
    pub(super) epoch: Instant,
    pub(super) phases: Vec<Phase>,
    /// All threads begin a phase together.
    pub(super) gate: Barrier,
    /// Set by Ctrl-C. No further operations are started.
    pub(super) stop: AtomicBool,
}

impl Plan {
    /// The element at one of the places.
    pub(super) fn element(&self, place: u64) -> [u8; KEY_BYTES] {
        digits(place / self.keys)
    }

    /// The key of one of the places.
    pub(super) fn key(&self, place: u64) -> [u8; KEY_BYTES] {
        let key = place % self.keys;
        // A key is a prefix of 4 bytes and a number. For a history it is `h`, the tag in hexadecimal, `-` and a
        // number.
        match self.history {
            None => numbered(self.key_type.first_key(), 4, key),
            Some(tag) => {
                let mut name = *b"h00000000-000000";
                for (at, digit) in (1..9).zip((0..8).rev()) {
                    name[at] = b"0123456789abcdef"[(tag >> (digit * 4)) as usize & 15];
                }
                numbered(name, 10, key)
            }
        }
    }
}

pub(super) fn digits(number: u64) -> [u8; KEY_BYTES] {
    numbered([b'0'; KEY_BYTES], 0, number)
}

/// Writes the number at the end of the name, but not before `from`.
fn numbered(mut out: [u8; KEY_BYTES], from: usize, number: u64) -> [u8; KEY_BYTES] {
    let (mut at, mut rest) = (KEY_BYTES, number);
    while rest > 0 && at > from {
        at -= 1;
        out[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_padded() {
        let key = |number| numbered(*b"key-000000000000", 4, number);
        assert_eq!(&key(0), b"key-000000000000");
        assert_eq!(&key(99_999), b"key-000000099999");
        let largest = numbered(*b"h00000000-000000", 10, HISTORY_KEYS_MAX - 1);
        assert_eq!(&largest, b"h00000000-999999");
    }

    #[test]
    fn a_phase_limited_by_count_returns_each_number_once() {
        let phase = Phase::new(Work::Fill, Limit::Ops(2), false);
        let now = Instant::now();
        assert_eq!(
            [phase.take(now), phase.take(now), phase.take(now)],
            [Some(0), Some(1), None]
        );
    }
}
