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

use crate::model::reading::{Found, Reading, Step};
use crate::model::verdicts::Served;
use quorate_storage::engine::Snapshot;

/// The most listings of the databases from 1 on that are open at a time. Further ones must wait.
const KEPT_MAX: usize = 64;
/// A node asks for the next page at once, so a listing that is idle for this long has lost its client.
const IDLE_US_MAX: u64 = 10_000_000;

/// The limits for database 0 are higher: it needs a snapshot for each shard, which is idle while other nodes are read.
const SPREAD_MAX: usize = 1 << 15;
const SPREAD_IDLE_US_MAX: u64 = 60_000_000;

/// The number of a listing in database 0, a shard, and the term of its leader.
pub(crate) type Part = (u64, ShardId, Term);

/// The open snapshots. The term is part of their key, because a duplicated request may have left one with an earlier
/// leader.
pub(crate) struct Listings {
    together: BTreeMap<(Term, u64), Kept>,
    spread: BTreeMap<Part, (Kept, Range<u16>)>,
}

struct Kept {
    view: Snapshot,
    state: (Spaces, ReadTime),
    asked_us: u64,
}

impl Listings {
    pub(crate) fn new() -> Self {
        Self {
            together: BTreeMap::new(),
            spread: BTreeMap::new(),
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
        self.spread.remove(&part);
        if self.spread.len() < SPREAD_MAX {
            self.spread.insert(
                part,
                (
                    Kept {
                        view: engine.snapshot(),
                        state,
                        asked_us: now_us,
                    },
                    slots,
                ),
            );
        }
    }

    fn spread_page(&mut self, part: Part, page: &ScanIn, now_us: u64) -> Served {
        let all_parts = (part.0, ShardId(0), Term(0))..=(part.0, ShardId(u64::MAX), Term(0));
        for (_, (kept, _)) in self.spread.range_mut(all_parts) {
            kept.asked_us = now_us;
        }
        let Some((kept, slots)) = self.spread.get(&part) else {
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
            return self.spread_page(part, page, now_us);
        }
        let (number, _, term) = part;
        let is_full = self.together.len() >= KEPT_MAX;
        let kept = match self.together.entry((term, number)) {
            Entry::Occupied(kept) => kept.into_mut(),
            Entry::Vacant(_) if page.from != ScanPosition::default() => return Served::answer(Answer::Nil),
            Entry::Vacant(_) if is_full => return Served::ELSEWHERE,
            Entry::Vacant(place) => place.insert(Kept {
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
            self.together.remove(&(part.2, part.0));
            return answer;
        }
        let Some((_, slots)) = self.spread.remove(&part) else {
            return Answer::Nil;
        };
        // The node may not know of a split yet.
        *next = Some(ScanPosition {
            slot: page.end_slot.min(slots.end),
            hash: 0,
        });
        answer
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        self.spread
            .retain(|_, (kept, _)| now_us.saturating_sub(kept.asked_us) < SPREAD_IDLE_US_MAX);
        self.together
            .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < IDLE_US_MAX);
    }
}

impl Kept {
    fn read(&self, page: ScanIn) -> Served {
        let ((spaces, time), query) = (self.state, Query::ScanIn(Box::new(page)));
        Served::Reading(Reading::of(Arc::clone(&self.view), move |view| match kv::query(
            view, spaces, time, &query,
        )? {
            Read::Answer(answer) => Ok(Found::Step(Step::Next(answer))),
            Read::ExpiredByWall { .. } => unreachable!("a page leaves expired keys out"),
        }))
    }
}
