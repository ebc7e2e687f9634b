//! Oracle: a leader holds no lease between proposing a split and applying it (L3), because the new shard may already
//! accept writes on another node.
//!
//! Codes such as L3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{Entry, Index, Payload, Role, Term};
use quorate_store::ReplicaStatus;

use super::At;
use crate::violation::Violation;

/// The term and index of the last split in each replica's log.
#[derive(Debug, Default)]
pub(crate) struct SplitLease(BTreeMap<At, (Term, Index)>);

impl SplitLease {
    /// Records the last split among appended entries.
    pub(crate) fn appended(&mut self, at: At, entries: &[Entry]) {
        let is_split =
            |entry: &&Entry| matches!(&entry.payload, Payload::Normal(data) if quorate_proto::is_split(data));
        if let Some(split) = entries.iter().rev().find(is_split) {
            self.0.insert(at, (split.term, split.index));
        }
    }

    /// Checks a replica's status after an event-loop turn.
    pub(crate) fn seen(&self, at: At, status: &ReplicaStatus) -> Result<(), Violation> {
        let Some((term, index)) = self.0.get(&at) else {
            return Ok(());
        };
        let is_leader = status.role == Role::Leader && status.term == *term;
        if !(is_leader && status.lease && status.applied < *index) {
            return Ok(());
        }
        let detail = format!(
            "shard {}: node {} has a lease in term {term}, the split at {index} is not applied",
            at.1,
            at.0 + 1
        );
        Violation::err("no lease while a split is under way", detail)
    }

    /// Forgets a replica that no longer exists.
    pub(crate) fn gone(&mut self, at: At) {
        self.0.remove(&at);
    }
}
