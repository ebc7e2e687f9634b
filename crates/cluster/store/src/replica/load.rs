//! Measures the load of a shard for the schedulers: its requests, and the processor time that they are estimated to cost.
//!
//! Only the leader can count them, because reads leave no trace elsewhere. After an election or a split it starts from
//! zero, and reports nothing until it has counted for a while. Requests only add to counters; prices are applied
//! once per heartbeat.

use quorate_proto::ShardWork;
use quorate_raft::Term;
use quorate_request::Address;

use super::load_sample::LoadSample;
use crate::model::Extent;

/// Heartbeats for which a new leader counts before it reports a number.
const BEATS_MIN: u32 = 2;

/// Microseconds that the leader spends on a request, and that every replica spends on a write besides. A row of the
/// engine costs one more. Only the proportions matter to the schedulers.
const REQUEST_US: u64 = 10;
const WRITE_US: u64 = 10;
/// Microseconds for coordinating a cross-shard transaction.
const TRANSACTION_US: u64 = 40;
/// Written bytes that cost a microsecond: on every replica for the log, flushes and compactions, and on the leader for
/// sending them.
const STORED_BYTES_PER_US: u64 = 256;
const SENT_BYTES_PER_US: u64 = 1024;

/// A term, and a version of the shard. What was counted in one says nothing about another.
pub(crate) type Tenure = (Term, u64);

/// What a leader has counted, in one interval or per second.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    /// Rows that reads have touched on the reactor.
    pub(crate) read_rows: u64,
    /// The work of applying entries, in rows.
    pub(crate) applied_rows: u64,
    /// Bytes of applied entries.
    pub(crate) written_bytes: u64,
    /// Cross-shard transactions that the shard has coordinated.
    transactions: u64,
}

impl Counts {
    fn requests(&self) -> u64 {
        self.reads + self.writes
    }

    fn combine(self, other: Self, with: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            reads: with(self.reads, other.reads),
            writes: with(self.writes, other.writes),
            read_rows: with(self.read_rows, other.read_rows),
            applied_rows: with(self.applied_rows, other.applied_rows),
            written_bytes: with(self.written_bytes, other.written_bytes),
            transactions: with(self.transactions, other.transactions),
        }
    }
}

/// The load of a shard that is led here.
#[derive(Debug, Default)]
pub(crate) struct ShardLoad {
    tenure: Tenure,
    /// What has happened since the last heartbeat.
    pub(crate) counts: Counts,
    /// Requests in this tenure before the last heartbeat.
    earlier: u64,
    /// Heartbeats in this tenure.
    beats: u32,
    /// Smoothed: the last interval counts half, the one before a quarter, and so on.
    per_second: Counts,
    sample: LoadSample,
}

impl ShardLoad {
    /// Counts a read. `extent` is called only if the read is sampled.
    #[inline(always)]
    pub(crate) fn read(&mut self, extent: impl FnOnce() -> Option<Extent>) {
        self.counts.reads += 1;
        self.sample.offer(REQUEST_US, extent);
    }

    /// Offers a client's write to the sample. Writes are counted when they are proposed.
    #[inline(always)]
    pub(crate) fn sample_write(&mut self, extent: impl FnOnce() -> Option<Extent>) {
        self.sample.offer(REQUEST_US + WRITE_US, extent);
    }

    /// Counts the work of applying entries that follow one of `term`. What a leader replays from earlier terms, as after a
    /// restart, is no load: it would make the schedulers split idle shards.
    pub(crate) fn applied(&mut self, term: Term, rows: u64) {
        if term < self.tenure.0 {
            self.counts.written_bytes = 0;
        } else {
            self.counts.applied_rows += rows;
        }
    }

    /// Counts cross-shard transactions that this leader coordinates.
    pub(crate) fn coordinate(&mut self, transactions: u64) {
        self.counts.transactions += transactions;
    }

    pub(crate) fn served_in_tenure(&self) -> u64 {
        self.earlier + self.counts.requests() + self.counts.transactions
    }

    /// Sets the load to a known zero, for a shard that starts to hibernate.
    pub(crate) fn set_zero(&mut self, tenure: Tenure) {
        *self = Self {
            tenure,
            beats: BEATS_MIN,
            ..Self::default()
        };
    }

    /// Ends an interval of `passed_us` in which the replica led in `tenure`. `seed` chooses the requests that are
    /// sampled next.
    pub(crate) fn beat(&mut self, tenure: Tenure, passed_us: u64, seed: u64) {
        let counts = std::mem::take(&mut self.counts);
        if tenure == self.tenure {
            self.earlier += counts.requests() + counts.transactions;
            self.per_second = self.per_second.combine(counts, |before, count| {
                let last = count.saturating_mul(1_000_000) / passed_us.max(1);
                if self.beats == 0 {
                    last
                } else {
                    before.midpoint(last)
                }
            });
            self.beats += 1;
        } else {
            *self = Self {
                tenure,
                ..Self::default()
            };
        }
        self.sample.beat(counts.requests(), seed);
    }

    fn known(&self, tenure: Tenure) -> Option<Counts> {
        (self.tenure == tenure && self.beats >= BEATS_MIN).then_some(self.per_second)
    }

    /// Requests per second, once they have been counted for long enough in this tenure.
    pub(crate) fn per_second(&self, tenure: Tenure) -> Option<u64> {
        self.known(tenure).map(|counts| counts.requests())
    }

    /// The shard's work, once it has been counted for long enough in this tenure. It is divided among the databases only if the shard `is_home`.
    pub(super) fn work(&self, tenure: Tenure, is_home: bool) -> Option<ShardWork> {
        let counts = self.known(tenure)?;
        let leader_us =
            REQUEST_US * counts.requests() + counts.read_rows + counts.written_bytes / SENT_BYTES_PER_US;
        let replica_us =
            WRITE_US * counts.writes + counts.applied_rows + counts.written_bytes / STORED_BYTES_PER_US;
        let database_us = is_home.then(|| self.sample.by_database(leader_us + replica_us));
        Some(ShardWork {
            leader_us,
            replica_us,
            coordinator_us: TRANSACTION_US * counts.transactions,
            written_bytes: counts.written_bytes,
            database_us: database_us.unwrap_or_default(),
        })
    }

    pub(super) fn border(&self, tenure: Tenure) -> Option<&Address> {
        self.sample.border().filter(|_| self.tenure == tenure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(load: &mut ShardLoad, term: u64, passed_us: u64) {
        load.beat((Term(term), 1), passed_us, 0);
    }

    #[test]
    fn entries_of_earlier_terms_are_no_load() {
        for (term, replica_us) in [(2, 0), (3, 101)] {
            let mut load = ShardLoad::default();
            for _ in 0..=BEATS_MIN {
                load.counts.written_bytes = STORED_BYTES_PER_US;
                load.applied(Term(term), 100);
                beat(&mut load, 3, 1_000_000);
            }
            assert_eq!(load.work((Term(3), 1), false).unwrap().replica_us, replica_us);
        }
    }

    #[test]
    fn a_new_leader_reports_nothing_at_first_and_then_what_it_counted() {
        let mut load = ShardLoad::default();
        load.counts.reads = 1_000_000;
        beat(&mut load, 3, 1_000_000);
        assert_eq!(load.per_second((Term(3), 1)), None, "it does not know since when");
        for _ in 0..2 {
            assert_eq!(load.per_second((Term(3), 1)), None);
            (load.counts.reads, load.counts.writes) = (100, 200);
            beat(&mut load, 3, 500_000);
        }
        assert_eq!(load.per_second((Term(3), 1)), Some(600));
        beat(&mut load, 3, 500_000);
        assert_eq!(load.per_second((Term(3), 1)), Some(300), "it fades");
        assert_eq!(load.per_second((Term(5), 1)), None, "of an earlier leadership");
        assert_eq!(load.per_second((Term(3), 2)), None, "from before a split");
        beat(&mut load, 5, 500_000);
        assert_eq!(load.per_second((Term(5), 1)), None);
    }
}
