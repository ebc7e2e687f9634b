//! An online checker for a key that is set to unique values, expired and deleted. It checks that a value which is gone
//! never comes back.
//!
//! A value is gone once an operation that began after its acknowledgement finds another value or none, or overwrites
//! it. No later read may return it. Reads at a deposed leader, or clocks that disagree about an expiry time (T2), would
//! break this.
//!
//! Codes such as T2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use super::{LINEARIZABLE, OUTCOME};
use crate::violation::Violation;

/// What is known of a register's history. Times are from the simulator's true clock.
#[derive(Debug, Default)]
pub(crate) struct Register {
    /// Acknowledged values that may still be current, with the time of the acknowledgement.
    live: BTreeMap<u32, u64>,
    /// Values that are gone, with the time at which that became known.
    gone: BTreeMap<u32, u64>,
    refused: BTreeSet<u32>,
    seen: BTreeSet<u32>,
}

impl Register {
    /// An operation that began at `begun_us` showed that the key held `value` and nothing else.
    fn holds(&mut self, begun_us: u64, now_us: u64, value: Option<u32>) {
        let replaced: Vec<u32> = self
            .live
            .iter()
            .filter(|(live, acknowledged)| **acknowledged < begun_us && Some(**live) != value)
            .map(|(live, _)| *live)
            .collect();
        for old in replaced {
            self.live.remove(&old);
            self.gone.insert(old, now_us);
        }
    }

    /// Records an acknowledged SET.
    pub(crate) fn set(&mut self, begun_us: u64, now_us: u64, value: u32) {
        self.holds(begun_us, now_us, Some(value));
        if !self.gone.contains_key(&value) {
            self.live.insert(value, now_us);
        }
    }

    /// Records an acknowledged deletion.
    pub(crate) fn deleted(&mut self, begun_us: u64, now_us: u64) {
        self.holds(begun_us, now_us, None);
    }

    /// Checks a SET that was reported as not applied.
    pub(crate) fn refused(&mut self, value: u32) -> Result<(), Violation> {
        self.refused.insert(value);
        if self.seen.contains(&value) {
            let detail = format!("value {value} was read although its SET was said not to be applied");
            return Violation::err(OUTCOME, detail);
        }
        Ok(())
    }

    /// Checks a read.
    pub(crate) fn read(&mut self, begun_us: u64, now_us: u64, value: Option<u32>) -> Result<(), Violation> {
        if let Some(value) = value {
            self.seen.insert(value);
            if self.refused.contains(&value) {
                return self.refused(value);
            }
            if let Some(gone_us) = self.gone.get(&value).filter(|gone_us| **gone_us < begun_us) {
                let detail = format!("value {value} was read again although it was gone at {gone_us} us");
                return Violation::err(LINEARIZABLE, detail);
            }
        }
        self.holds(begun_us, now_us, value);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_comes_back_is_seen() {
        let mut register = Register::default();
        register.set(1, 2, 7);
        assert_eq!(register.read(3, 4, Some(7)), Ok(()));
        assert_eq!(register.read(3, 6, None), Ok(()), "it expired");
        assert_eq!(
            register.read(5, 8, Some(7)),
            Ok(()),
            "began before that was known"
        );
        assert!(register.read(7, 9, Some(7)).is_err());
    }

    #[test]
    fn a_value_that_was_overwritten_or_refused_is_seen() {
        let mut register = Register::default();
        register.set(1, 2, 7);
        register.set(3, 4, 8);
        assert!(register.read(5, 6, Some(7)).is_err());
        assert_eq!(register.refused(9), Ok(()));
        assert!(register.read(7, 8, Some(9)).is_err());
    }
}
