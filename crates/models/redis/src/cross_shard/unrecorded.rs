//! Decides which exactly-once writes may share a *batch*: the cross-shard transactions that a coordinator commits together
//! (C10). A shard's *session table* records the answer of each such write, so that a retry does not run again.
//!
//! The writes of a batch are all looked up in the shards' session tables before any is recorded there. So a write must not
//! share a batch with an earlier one that would have changed the result of its lookup.
//!
//! Codes such as C10 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::Session;

/// Writes that the session tables do not have yet.
#[derive(Debug, Default)]
pub struct UnrecordedWrites {
    /// The session id and sequence number of each write.
    numbers: BTreeSet<(u128, u64)>,
    /// By session id, the sequence number below which these writes acknowledge all answers.
    lowest: BTreeMap<u128, u64>,
}

impl UnrecordedWrites {
    /// Whether one of these writes has the number of a later one, or acknowledges it.
    #[must_use]
    pub fn affect(&self, later: Session) -> bool {
        self.numbers.contains(&(later.client, later.seq))
            || (self.lowest.get(&later.client)).is_some_and(|lowest| later.seq < *lowest)
    }

    /// Adds a write.
    pub fn add(&mut self, write: Session) {
        self.numbers.insert((write.client, write.seq));
        let lowest = self.lowest.entry(write.client).or_default();
        *lowest = write.lowest.max(*lowest);
    }
}
