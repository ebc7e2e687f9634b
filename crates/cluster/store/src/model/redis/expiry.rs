//! The leader's in-memory state for active expiry and garbage collection. The searches that use it are in `sweeps`.

use bytes::Bytes;
use quorate_model_redis::{Due, SweepCursor};
use quorate_proto::Op;
use quorate_raft::Term;

use super::pace::Pace;
use crate::pending::search::Search;
use crate::time::NothingDue;

/// How far a leader has searched for rows to remove.
#[derive(Debug, Default)]
pub(crate) struct Frontiers {
    term: Option<Term>,
    pub(super) marks: SweepCursor,
    pub(super) database_marks: SweepCursor,
    pub(super) database_deadlines: SweepCursor,
    /// The background search that has borrowed the three cursors.
    pub(super) search: Search<(Vec<Op>, [SweepCursor; 3])>,
    pub(super) pace: Pace,
}

impl Frontiers {
    /// The cursors for `term`. Those of an earlier term are reset, since a snapshot may have brought new rows.
    pub(crate) fn in_term(&mut self, term: Term) -> &mut Self {
        if self.term != Some(term) {
            *self = Self {
                term: Some(term),
                ..Self::default()
            };
        }
        self
    }

    pub(super) fn each(&mut self) -> [&mut SweepCursor; 3] {
        [
            &mut self.marks,
            &mut self.database_marks,
            &mut self.database_deadlines,
        ]
    }

    /// Updates the cursors for rows that were applied.
    pub(crate) fn note(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        self.marks.note(changes);
        self.database_marks.note(changes);
        self.database_deadlines.note(changes);
    }
}

/// What a leader knows about the expiry of its shard's keys.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// Whether an entry is in flight that removes keys, elements, or rows of the databases from 1 on. The three kinds
    /// are independent, since one of them might never run out of work.
    pub(super) is_sweeping: bool,
    pub(super) is_sweeping_elements: bool,
    pub(super) is_sweeping_databases: bool,
    /// Whether the last search left expired keys or fields behind. If so, there is a search at every tick.
    pub(super) has_backlog: bool,
    /// The time before which no key expires. Searches begin there, which skips the tombstones of removed index entries.
    pub(super) no_keys_due: Option<NothingDue>,
    /// The search for expired keys: what it is valid for, the keys, and a time before which no key expires.
    pub(super) search: Search<(NothingDue, Due, u64)>,
    pub(super) frontiers: Frontiers,
    /// The engine key after which the search for expired keys continues.
    pub(super) swept_through: Option<Bytes>,
}

impl Expiry {
    /// Resets the state after proposals were refused or leadership was lost.
    pub(crate) fn proposals_failed(&mut self) {
        self.is_sweeping = false;
        self.is_sweeping_elements = false;
        self.is_sweeping_databases = false;
        self.frontiers = Frontiers::default();
    }
}
