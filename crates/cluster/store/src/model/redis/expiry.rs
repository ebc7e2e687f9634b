//! The leader's in-memory state for active expiry and garbage collection. The searches that use it are in `sweeps`.

use bytes::Bytes;
use quorate_model_redis::{SweepCursor, Sweeps};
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
    pub(super) search: Search<(Sweeps, [SweepCursor; 3])>,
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

/// The result of a search for the expired keys of database 0.
#[derive(Debug)]
pub(super) struct DueKeys {
    /// The term and the space for which it is valid.
    pub(super) searched: NothingDue,
    pub(super) sweeps: Sweeps,
    /// No key expires before this time.
    pub(super) first_ms: u64,
    /// See [`Expiry::swept_through`].
    pub(super) swept_through: Option<Bytes>,
}

/// What a leader knows about the expiry of its shard's keys.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    pub(super) pace: Pace,
    /// The steady time of the last tick. Cycles between two ticks remove what was due then.
    pub(super) steady_ms: u64,
    /// Whether the next cycle searches for the expired keys of database 0.
    pub(super) wants_keys: bool,
    /// The time before which no key expires. Searches begin there, which skips the tombstones of removed index entries.
    pub(super) no_keys_due: Option<NothingDue>,
    pub(super) search: Search<DueKeys>,
    pub(super) frontiers: Frontiers,
    /// The engine key after which the search for expired keys continues.
    pub(super) swept_through: Option<Bytes>,
}

impl Expiry {
    /// Whether a search is running, or some of its sweeps are not applied yet.
    pub(super) fn is_in_cycle(&self) -> bool {
        self.search.is_under_way() || self.frontiers.search.is_under_way() || !self.pace.is_cycle_applied()
    }

    /// Resets the state after proposals were refused or leadership was lost.
    pub(crate) fn proposals_failed(&mut self) {
        self.pace = Pace::default();
        self.frontiers = Frontiers::default();
    }
}
