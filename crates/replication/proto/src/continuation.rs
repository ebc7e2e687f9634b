//! Reads that take several requests: long replies, and listings of a shard's keys. The store that has served the first request
//! keeps a snapshot for the others, so they must go there even if the shard has another leader by then.

use crate::{Answer, ForwardBody, Outcome, Query};

/// Names a kept snapshot: the slot and number of a reply, or the end slot and number of a listing.
pub type SnapshotName = (u16, u64);

/// A store drops a snapshot for which no request has come for this long.
pub const IDLE_US_MAX: u64 = 60_000_000;

/// The snapshot from which a request reads, if it is part of such a read.
#[inline]
#[must_use]
pub fn snapshot_of(body: &ForwardBody) -> Option<SnapshotName> {
    match body {
        ForwardBody::Read(Query::Rest(rest)) => Some((rest.slot, rest.number)),
        ForwardBody::Read(Query::Listing { number, page }) => Some((page.end_slot, *number)),
        _ => None,
    }
}

/// Whether only its snapshot can answer a request. A listing can also go on from a new one.
#[must_use]
pub fn needs_its_snapshot(body: &ForwardBody) -> bool {
    matches!(body, ForwardBody::Read(Query::Rest(_)))
}

/// The snapshot that a store's response concerns, and whether that store has it for a further request.
#[inline]
#[must_use]
pub fn after_response(body: &ForwardBody, outcome: &Outcome) -> Option<(SnapshotName, bool)> {
    match (outcome, body) {
        (Outcome::Done(Answer::Part { rest: Some(rest), .. }), _) => Some(((rest.slot, rest.number), true)),
        (_, ForwardBody::Read(Query::Listing { number, page })) if page.database == 0 => {
            let goes_on = matches!(outcome, Outcome::Done(Answer::Page { next: Some(next), .. }) if next.slot < page.end_slot);
            Some(((page.end_slot, *number), goes_on))
        }
        _ => None,
    }
}
