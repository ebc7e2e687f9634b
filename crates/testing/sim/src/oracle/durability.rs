//! Oracle: acknowledged entries survive a crash (rules P). When a process restarts, its log must still hold every entry
//! that it acknowledged to a leader, unless that entry was replaced later.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Index, Term};

use super::{At, Mirror};
use crate::violation::Violation;

/// The highest acknowledged index of each replica.
#[derive(Debug, Default)]
pub(crate) struct Durable(BTreeMap<At, Index>);

impl Durable {
    /// Records that a replica acknowledged its log up to `index`.
    pub(crate) fn acknowledged_up_to(&mut self, at: At, index: Index) {
        let known = self.0.entry(at).or_default();
        *known = index.max(*known);
    }

    /// The index up to which a replica has acknowledged its log.
    pub(crate) fn acknowledged_index(&self, at: At) -> Index {
        self.0.get(&at).copied().unwrap_or_default()
    }

    /// Forgets a replica that was erased, or that has detected damage to its log.
    pub(crate) fn forget(&mut self, at: At) {
        self.0.remove(&at);
    }

    /// Records that the entries from `first` on are being replaced. The new entries are not acknowledged yet.
    pub(crate) fn appended(&mut self, at: At, first: Index) {
        if let Some(known) = self.0.get_mut(&at) {
            *known = first.prev().min(*known);
        }
    }

    /// Records that a snapshot replaced the log. If the log matched the snapshot's last entry, acknowledged entries
    /// after it must survive. Otherwise they may be dropped.
    pub(crate) fn reset(&mut self, at: At, before: &Mirror, (index, term): (Index, Term)) {
        if before.term(index) != Some(term) {
            self.appended(at, index.next());
        }
    }

    /// Compares the log found at a restart (`after`) with the log that was written (`before`).
    pub(crate) fn restarted(&mut self, at: At, before: &Mirror, after: &Mirror) -> Result<(), Violation> {
        let acknowledged_up_to = self.acknowledged_index(at);
        let violation = |what: String| {
            let detail = format!(
                "shard {} on node {}: {what}; it had vouched up to {acknowledged_up_to}",
                at.1,
                at.0 + 1
            );
            Violation::err("what was vouched for survives", detail)
        };
        if after.last() < acknowledged_up_to {
            return violation(format!("the log ends at {} after a crash", after.last()));
        }
        for (index, term, hash) in before.range(after.base().next(), acknowledged_up_to) {
            if after.get(index) != Some((term, hash)) {
                return violation(format!(
                    "entry {index} of term {term} is another one after a crash"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use quorate_raft::{Entry, Payload};
    use quorate_storage::ShardId;

    #[test]
    fn a_lost_or_changed_entry_is_seen() {
        let at = (0, ShardId(1));
        let log = |terms: &[u64]| {
            let entries: Vec<Entry> = (2..)
                .zip(terms)
                .map(|(i, term)| Entry {
                    index: Index(i),
                    term: Term(*term),
                    payload: Payload::Normal(Bytes::new()),
                })
                .collect();
            Mirror::new(Index(1), None, entries.iter())
        };
        let mut oracle = Durable::default();
        oracle.acknowledged_up_to(at, Index(4));
        let before = log(&[2, 2, 3, 3]);
        assert_eq!(
            oracle.restarted(at, &before, &log(&[2, 2, 3])),
            Ok(()),
            "the last was not acknowledged"
        );
        assert!(oracle.restarted(at, &before, &log(&[2, 2])).is_err());
        assert!(oracle.restarted(at, &before, &log(&[2, 2, 2])).is_err());
        oracle.appended(at, Index(4));
        assert_eq!(
            oracle.restarted(at, &before, &log(&[2, 2])),
            Ok(()),
            "its replacement was not acknowledged"
        );
        oracle.reset(at, &before, (Index(2), Term(2)));
        assert!(
            oracle.restarted(at, &before, &log(&[2])).is_err(),
            "a snapshot of what it had itself excuses nothing behind that"
        );
        oracle.reset(at, &before, (Index(2), Term(5)));
        assert_eq!(
            oracle.restarted(at, &before, &log(&[2])),
            Ok(()),
            "a snapshot of what others had instead took its place"
        );
    }
}
