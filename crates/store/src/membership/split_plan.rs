//! A split that is being prepared: first its slot is found, then the ids of the new shard.

use quorate_raft::{Index, Term};

use super::size_scan::Sizes;
use crate::replica::{NewWrite, Waiter};

/// A split that a leader is preparing.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) term: Term,
    pub(crate) stage: Stage,
    /// The request for it.
    pub(crate) write: NewWrite,
}

impl Plan {
    /// Whether a split by hand may replace it. That is so while an automatic one still measures the shard, which may
    /// not even lead to a split.
    pub(crate) fn can_be_replaced(&self) -> bool {
        matches!(self.write.waiter, Waiter::None) && matches!(self.stage, Stage::Measuring(_))
    }
}

#[derive(Debug)]
pub(crate) enum Stage {
    /// Measuring the shard to find the slot.
    Measuring(Sizes),
    /// Waiting for ids from the controller.
    AwaitingIds { slot: u16 },
}

/// What this part keeps with each replica about splits and changes of members.
#[derive(Default)]
pub(crate) struct Changing {
    /// The term and index at which this leader has proposed a split (L3).
    pub(super) proposed: Option<(Term, Index)>,
    /// The split that this leader is preparing.
    pub(super) plan: Option<Plan>,
    /// Bytes applied since a leader last measured the shard for a split.
    pub(super) written: u64,
    /// Ticks for which a new shard's replica goes on campaigning, because this store led the shard that was split.
    pub(super) campaign_ticks: u64,
    /// Ticks for which new voters could not be reached (M2).
    pub(super) away_ticks: u64,
    /// Until when the leader waits for a replica that is to be removed.
    pub(super) removal_deadline_us: Option<u64>,
}

impl Changing {
    /// Adds the bytes of an applied entry.
    pub(crate) fn grow(&mut self, bytes: u64) {
        self.written = self.written.saturating_add(bytes);
    }

    pub(crate) fn proposed_split(&self) -> Option<(Term, Index)> {
        self.proposed
    }
}
