//! An online linearizability checker for a key that is only incremented by one. The value only grows, so it serves as a
//! version: no operation may see a value older than one seen before it began, and no two increments return the same
//! value.

use std::collections::BTreeSet;

use super::{LINEARIZABLE, OUTCOME};
use crate::violation::Violation;

/// What is known of a counter's history.
#[derive(Debug, Default)]
pub(crate) struct Counter {
    begun: i64,
    refused: i64,
    acknowledged: BTreeSet<i64>,
    newest: i64,
}

impl Counter {
    /// The lowest value that an operation which begins now may see.
    pub(crate) fn floor(&self) -> i64 {
        self.newest
    }

    pub(crate) fn begin_increment(&mut self) {
        self.begun += 1;
    }

    fn sees(&mut self, value: i64) -> Result<(), Violation> {
        self.newest = self.newest.max(value);
        if self.newest > self.begun - self.refused {
            let detail = format!(
                "a counter stands at {} after {} increments, of which {} were said not to be applied",
                self.newest, self.begun, self.refused
            );
            return Violation::err(OUTCOME, detail);
        }
        Ok(())
    }

    /// Checks an acknowledged increment. `floor` is the result of `floor()` when it began.
    pub(crate) fn incremented(&mut self, floor: i64, value: i64) -> Result<(), Violation> {
        if value <= floor || !self.acknowledged.insert(value) {
            let detail = format!(
                "an increment answers {value}; {floor} had been seen when it began, or another one answered it"
            );
            return Violation::err(LINEARIZABLE, detail);
        }
        self.sees(value)
    }

    /// Checks an increment that was reported as not applied.
    pub(crate) fn refused(&mut self) -> Result<(), Violation> {
        self.refused += 1;
        self.sees(self.newest)
    }

    /// Checks a read. `floor` is the result of `floor()` when it began.
    pub(crate) fn read(&mut self, floor: i64, value: i64) -> Result<(), Violation> {
        if value < floor {
            let detail = format!(
                "a read of a counter saw {value}; when it began, {floor} had been seen (a stale read)"
            );
            return Violation::err(LINEARIZABLE, detail);
        }
        self.sees(value)
    }

    /// Checks, after the final read, that no acknowledged increment was lost.
    pub(crate) fn end(&self) -> Result<(), Violation> {
        let acknowledged = self.acknowledged.len() as i64;
        if self.newest < acknowledged {
            let detail = format!(
                "a counter ends at {} after {acknowledged} acknowledged increments",
                self.newest
            );
            return Violation::err("acknowledged writes are there in the end", detail);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_repeated_stale_and_refused_increments_are_seen() {
        let three = || Counter {
            begun: 3,
            ..Counter::default()
        };
        let mut fits = three();
        assert_eq!(fits.incremented(0, 2), Ok(()));
        assert_eq!(fits.read(2, 3), Ok(()));
        assert_eq!(fits.end(), Ok(()));
        assert!(fits.read(3, 2).is_err(), "stale");
        assert!(three().read(0, 4).is_err(), "one ran twice");
        assert!(fits.refused().is_err(), "a refused one ran");
        let mut twice = three();
        assert_eq!(twice.incremented(0, 1), Ok(()));
        assert!(twice.incremented(0, 1).is_err(), "one was lost");
    }
}
