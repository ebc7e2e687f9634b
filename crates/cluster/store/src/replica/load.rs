//! Counts the requests of a shard, for the hot-shard scheduler.
//!
//! Only the leader can count them, because reads leave no trace elsewhere. A new leader starts from zero, and reports
//! nothing until it has counted for a while.

use quorate_raft::Term;

/// Heartbeats for which a new leader counts before it reports a number.
const BEATS_MIN: u32 = 2;

/// Reads and writes that a shard's leader took.
#[derive(Debug, Default)]
pub(crate) struct ShardLoad {
    term: Term,
    /// Requests since the last heartbeat.
    served: u64,
    /// Requests in this term before the last heartbeat.
    earlier: u64,
    /// Heartbeats in this term.
    beats: u32,
    /// Requests per second, smoothed: the last interval counts half, the one before a quarter, and so on.
    per_second: u64,
}

impl ShardLoad {
    pub(crate) fn serve(&mut self, operations: u64) {
        self.served += operations;
    }

    pub(crate) fn served_in_term(&self) -> u64 {
        self.earlier + self.served
    }

    /// Sets the load to a known zero, for a shard that starts to hibernate.
    pub(crate) fn set_zero(&mut self, term: Term) {
        *self = Self {
            term,
            beats: BEATS_MIN,
            ..Self::default()
        };
    }

    /// Ends an interval of `passed_us` in which the replica led in `term`.
    pub(crate) fn beat(&mut self, term: Term, passed_us: u64) {
        let served = std::mem::take(&mut self.served);
        if term != self.term {
            *self = Self {
                term,
                ..Self::default()
            };
            return;
        }
        self.earlier += served;
        let last = served.saturating_mul(1_000_000) / passed_us.max(1);
        self.per_second = match self.beats {
            0 => last,
            _ => self.per_second.midpoint(last),
        };
        self.beats += 1;
    }

    /// Requests per second, once they have been counted for long enough in this term.
    pub(crate) fn per_second(&self, term: Term) -> Option<u64> {
        (self.term == term && self.beats >= BEATS_MIN).then_some(self.per_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_leader_reports_nothing_at_first_and_then_what_it_counted() {
        let mut load = ShardLoad::default();
        load.serve(1_000_000);
        load.beat(Term(3), 1_000_000);
        assert_eq!(load.per_second(Term(3)), None, "it does not know since when");
        for _ in 0..2 {
            assert_eq!(load.per_second(Term(3)), None);
            load.serve(300);
            load.beat(Term(3), 500_000);
        }
        assert_eq!(load.per_second(Term(3)), Some(600));
        load.beat(Term(3), 500_000);
        assert_eq!(load.per_second(Term(3)), Some(300), "it fades");
        assert_eq!(load.per_second(Term(5)), None, "of an earlier leadership");
        load.beat(Term(5), 500_000);
        assert_eq!(load.per_second(Term(5)), None);
    }
}
