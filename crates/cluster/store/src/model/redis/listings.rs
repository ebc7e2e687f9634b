//! Snapshots for KEYS and DBSIZE.
//!
//! These commands read in pages, so that other clients are served in between. All pages come from one snapshot, so that
//! a key that is renamed meanwhile is seen exactly once. Database 0 spans many shards, which take their snapshots while
//! the coordinator has them all locked.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use quorate_model_common::Spaces;
use quorate_model_redis::{self as kv, Read, ReadTime};
use quorate_proto::{Answer, Query, ScanIn, ScanPosition};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_storage::engine::Engine;

use crate::model::reading::{Found, PartialRead, Reading};
use crate::model::verdicts::Served;
use quorate_storage::engine::Snapshot;

/// The most listings of the unsharded databases (1 to 15) that are open at a time. Further ones must wait.
const UNSHARDED_MAX: usize = 64;
/// A node asks for the next page at once, so a listing that is idle for this long has lost its client.
const IDLE_US_MAX: u64 = 10_000_000;

/// The limits for database 0 are higher: it needs a snapshot for each shard, which is idle while other nodes are read.
const SHARDED_MAX: usize = 1 << 15;
const SHARDED_IDLE_US_MAX: u64 = 60_000_000;

/// One shard's part of a listing: the number that identifies the listing, the shard, and the term of its leader.
pub(crate) type Part = (u64, ShardId, Term);

/// The open snapshots. The term is part of their key, because a duplicated request may have left one with an earlier
/// leader.
pub(crate) struct Listings {
    /// Listings of the databases 1 to 15, each of which is in one shard, by term and listing number.
    unsharded: BTreeMap<(Term, u64), Kept>,
    /// The parts of listings of database 0, each with the slots that its shard had at the snapshot.
    sharded: BTreeMap<Part, (Kept, Range<u16>)>,
}

struct Kept {
    view: Snapshot,
    /// The shard's key prefixes in the engine, and the time for expiry, both as of the snapshot.
    state: (Spaces, ReadTime),
    asked_us: u64,
}

impl Listings {
    pub(crate) fn new() -> Self {
        Self {
            unsharded: BTreeMap::new(),
            sharded: BTreeMap::new(),
        }
    }

    /// Takes the snapshot of a shard whose slots are all locked.
    pub(crate) fn open(
        &mut self,
        engine: &dyn Engine,
        part: Part,
        state: (Spaces, ReadTime),
        slots: Range<u16>,
        now_us: u64,
    ) {
        self.sharded.remove(&part);
        if self.sharded.len() < SHARDED_MAX {
            let kept = Kept {
                view: engine.snapshot(),
                state,
                asked_us: now_us,
            };
            self.sharded.insert(part, (kept, slots));
        }
    }

    fn sharded_page(&mut self, part: Part, page: &ScanIn, now_us: u64) -> Served {
        let all_parts = (part.0, ShardId(0), Term(0))..=(part.0, ShardId(u64::MAX), Term(0));
        for (_, (kept, _)) in self.sharded.range_mut(all_parts) {
            kept.asked_us = now_us;
        }
        let Some((kept, slots)) = self.sharded.get(&part) else {
            // Nil tells the client's node that the snapshot is gone, so that it must start the listing again.
            return Served::answer(Answer::Nil);
        };
        kept.read(ScanIn {
            end_slot: page.end_slot.min(slots.end),
            ..page.clone()
        })
    }

    /// Serves a [`Query::Listing`].
    pub(crate) fn page(
        &mut self,
        engine: &dyn Engine,
        state: (Spaces, ReadTime),
        part: Part,
        page: &ScanIn,
        now_us: u64,
    ) -> Served {
        if page.database == 0 {
            return self.sharded_page(part, page, now_us);
        }
        let (number, _, term) = part;
        let is_full = self.unsharded.len() >= UNSHARDED_MAX;
        let kept = match self.unsharded.entry((term, number)) {
            Entry::Occupied(kept) => kept.into_mut(),
            // A later page whose snapshot is gone.
            Entry::Vacant(_) if page.from != ScanPosition::default() => return Served::answer(Answer::Nil),
            // Answers "not the leader", which makes the client's node retry.
            Entry::Vacant(_) if is_full => return Served::ELSEWHERE,
            Entry::Vacant(entry) => entry.insert(Kept {
                view: engine.snapshot(),
                state,
                asked_us: now_us,
            }),
        };
        kept.asked_us = now_us;
        kept.read(page.clone())
    }

    /// Completes a page that was read, and drops the snapshot after the last page.
    pub(crate) fn page_read(&mut self, part: Part, page: &ScanIn, mut answer: Answer) -> Answer {
        let Answer::Page {
            next: next @ None, ..
        } = &mut answer
        else {
            return answer;
        };
        if page.database > 0 {
            self.unsharded.remove(&(part.2, part.0));
            return answer;
        }
        let Some((_, slots)) = self.sharded.remove(&part) else {
            return Answer::Nil;
        };
        // Tell the client's node at which slot to continue. If it has not learned of a split yet, this shard ends
        // before the slot that it expects.
        *next = Some(ScanPosition {
            slot: page.end_slot.min(slots.end),
            hash: 0,
        });
        answer
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        self.sharded
            .retain(|_, (kept, _)| now_us.saturating_sub(kept.asked_us) < SHARDED_IDLE_US_MAX);
        self.unsharded
            .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < IDLE_US_MAX);
    }
}

impl Kept {
    fn read(&self, page: ScanIn) -> Served {
        let ((spaces, time), query) = (self.state, Query::ScanIn(Box::new(page)));
        Served::Reading(Reading::of(Arc::clone(&self.view), move |view| match kv::query(
            view, spaces, time, &query,
        )? {
            Read::Answer(answer) => Ok(Found::Partial(PartialRead::Next(answer))),
            Read::ExpiredByWall { .. } => unreachable!("a page leaves expired keys out"),
        }))
    }
}
