//! What a shard's leader remembers between its searches for expired keys and for the rows of deleted collections, so that it
//! need not read the same ranges again. The searches are in `sweeps`.
//!
//! A *sweep* is a log entry that removes some of what was found. A *cycle* is one search, and the applying of its sweeps.

use bytes::Bytes;
use quorate_model_redis::{SweepCursor, Sweeps};
use quorate_raft::Term;
use quorate_store::redis_hooks::{NothingDue, Search};

use crate::expiry::pace::Pace;

/// How far a leader has searched for rows to remove.
#[derive(Debug, Default)]
pub(crate) struct Frontiers {
    term: Option<Term>,
    /// The cursor over the garbage markers of database 0, each of which stands for a deleted large collection.
    pub(crate) marks: SweepCursor,
    /// The cursors over the garbage markers and the expiry index of the databases 1 to 15.
    pub(crate) database_marks: SweepCursor,
    pub(crate) database_deadlines: SweepCursor,
    /// The background search that has borrowed the three cursors.
    pub(crate) search: Search<(Sweeps, [SweepCursor; 3])>,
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

    pub(crate) fn each(&mut self) -> [&mut SweepCursor; 3] {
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
pub(crate) struct DueKeys {
    /// The term and the space for which it is valid.
    pub(crate) searched: NothingDue,
    pub(crate) sweeps: Sweeps,
    /// No key expires before this time.
    pub(crate) first_ms: u64,
    /// See [`Expiry::swept_through`].
    pub(crate) swept_through: Option<Bytes>,
}

/// What a leader knows about the expiry of its shard's keys.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    pub(crate) pace: Pace,
    /// The time of the last tick, by the clock that ignores brief jumps (`SteadyClock`). Cycles between two ticks remove
    /// what was due then.
    pub(crate) steady_ms: u64,
    /// Whether the next cycle searches for the expired keys of database 0.
    pub(crate) wants_keys: bool,
    /// The time before which no key expires. Searches begin there, which skips the tombstones of removed index entries.
    pub(crate) no_keys_due: Option<NothingDue>,
    pub(crate) search: Search<DueKeys>,
    pub(crate) frontiers: Frontiers,
    /// The engine key after which the search for expired keys continues.
    pub(crate) swept_through: Option<Bytes>,
}

impl Expiry {
    /// Whether a search is running, or some of its sweeps are not applied yet.
    pub(crate) fn is_in_cycle(&self) -> bool {
        self.search.is_under_way() || self.frontiers.search.is_under_way() || !self.pace.is_cycle_applied()
    }

    /// Resets the state after proposals were refused or leadership was lost.
    pub(crate) fn proposals_failed(&mut self) {
        self.pace = Pace::default();
        self.frontiers = Frontiers::default();
    }
}
