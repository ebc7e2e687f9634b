//! What a leader knows about the expiry of keys.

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
    /// The job to which the three are lent.
    pub(super) search: Search<(Vec<Op>, [SweepCursor; 3])>,
    pub(super) pace: Pace,
}

impl Frontiers {
    /// Those of an earlier term are forgotten: a snapshot may have brought rows since.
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

    /// Takes note of a batch that is applied.
    pub(crate) fn note(&mut self, changes: &[(Bytes, Option<Bytes>)]) {
        self.marks.note(changes);
        self.database_marks.note(changes);
        self.database_deadlines.note(changes);
    }
}

/// What a leader knows about the expiry of its shard's keys.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    /// Whether an entry is under way that removes keys, elements, or rows of the databases from 1 on. None waits
    /// for another kind, which might never end.
    pub(super) is_sweeping: bool,
    pub(super) is_sweeping_elements: bool,
    pub(super) is_sweeping_databases: bool,
    /// Whether the last search has left keys or the rows of expired fields. Then there is one in each tick.
    pub(super) has_backlog: bool,
    /// The time before which no key expires. Searches begin there, and not among the entries that were removed.
    pub(super) no_keys_due: Option<NothingDue>,
    /// The search for expired keys: what it is valid for, the keys, and a time before which no key expires.
    pub(super) search: Search<(NothingDue, Due, u64)>,
    pub(super) frontiers: Frontiers,
    /// The engine key behind which the search for expired keys continues.
    pub(super) swept_through: Option<Bytes>,
}

impl Expiry {
    /// Entries under way were not proposed, or this replica no longer leads.
    pub(crate) fn proposals_failed(&mut self) {
        self.is_sweeping = false;
        self.is_sweeping_elements = false;
        self.is_sweeping_databases = false;
        self.frontiers = Frontiers::default();
    }
}
