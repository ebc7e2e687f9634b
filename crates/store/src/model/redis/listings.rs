//! KEYS and DBSIZE. They are read in pages, so that other clients are served in between, and
//! from one view, so that a key which is renamed meanwhile is met once. In database 0 the shards take their views
//! while the coordinator holds them all.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_keyspace::{self as kv, Read, ReadTime};
use quorate_proto::{Answer, Outcome, Query, ScanIn, ScanPosition};
use quorate_raft::Term;
use quorate_shard::Spaces;
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, EngineError, View};

/// The most that are kept at a time. Others have to wait.
const KEPT_MAX: usize = 64;
/// A node asks for the next page at once, so a listing that rests for so long has lost its client.
const IDLE_US_MAX: u64 = 10_000_000;

/// The same for the views of database 0, of which there is one for each shard, and which rest while other nodes are read.
const SPREAD_MAX: usize = 1 << 15;
const SPREAD_IDLE_US_MAX: u64 = 60_000_000;

/// The number of a listing in database 0, a shard, and the term of its leader.
pub(crate) type Part = (u64, ShardId, Term);

/// Views are kept by term too: a request that was sent twice may have left one with an earlier leader.
pub(crate) struct Listings<E: Engine> {
    together: BTreeMap<(Term, u64), Kept<E>>,
    spread: BTreeMap<Part, (Kept<E>, Range<u16>)>,
}

struct Kept<E: Engine> {
    view: E::Snapshot,
    state: (Spaces, ReadTime),
    asked_us: u64,
}

impl<E: Engine> Listings<E> {
    pub(crate) fn new() -> Self {
        Self {
            together: BTreeMap::new(),
            spread: BTreeMap::new(),
        }
    }

    /// Takes the view of a shard whose slots are all held.
    pub(crate) fn open(
        &mut self,
        engine: &E,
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

    fn spread_page(&mut self, part: Part, page: &ScanIn, now_us: u64) -> Result<Answer, EngineError> {
        let all_parts = (part.0, ShardId(0), Term(0))..=(part.0, ShardId(u64::MAX), Term(0));
        for (_, (kept, _)) in self.spread.range_mut(all_parts) {
            kept.asked_us = now_us;
        }
        let Some((kept, slots)) = self.spread.get(&part) else {
            return Ok(Answer::Nil);
        };
        let end_slot = page.end_slot.min(slots.end);
        let mut answer = read(
            &kept.view,
            kept.state,
            &Query::ScanIn(Box::new(ScanIn {
                end_slot,
                ..page.clone()
            })),
        )?;
        if let Answer::Page {
            next: next @ None, ..
        } = &mut answer
        {
            // The node may not know of a split yet.
            *next = Some(ScanPosition {
                slot: end_slot,
                hash: 0,
            });
            self.spread.remove(&part);
        }
        Ok(answer)
    }

    /// Answers a [`Query::Listing`].
    pub(crate) fn page(
        &mut self,
        engine: &E,
        state: (Spaces, ReadTime),
        (shard, term): (ShardId, Term),
        query: &Query,
        now_us: u64,
    ) -> Result<Outcome, EngineError> {
        let Query::Listing { number, page } = query else {
            unreachable!("{query:?} is no listing")
        };
        if page.database == 0 {
            return self
                .spread_page((*number, shard, term), page, now_us)
                .map(Outcome::Done);
        }
        let kept = self.together.remove(&(term, *number));
        let answer = match &kept {
            Some(kept) => read(&kept.view, kept.state, query)?,
            None if page.from != ScanPosition::default() => Answer::Nil,
            None if self.together.len() >= KEPT_MAX => return Ok(Outcome::Busy),
            None => read(engine, state, query)?,
        };
        if matches!(answer, Answer::Page { next: Some(_), .. }) {
            let (view, state) =
                kept.map_or_else(|| (engine.snapshot(), state), |kept| (kept.view, kept.state));
            self.together.insert(
                (term, *number),
                Kept {
                    view,
                    state,
                    asked_us: now_us,
                },
            );
        }
        Ok(Outcome::Done(answer))
    }

    pub(crate) fn tick(&mut self, now_us: u64) {
        self.spread
            .retain(|_, (kept, _)| now_us.saturating_sub(kept.asked_us) < SPREAD_IDLE_US_MAX);
        self.together
            .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < IDLE_US_MAX);
    }
}

fn read(view: &impl View, (spaces, time): (Spaces, ReadTime), query: &Query) -> Result<Answer, EngineError> {
    match kv::query(view, spaces, time, query)? {
        Read::Answer(answer) => Ok(answer),
        Read::ExpiredByWall { .. } => unreachable!("a page leaves expired keys out"),
    }
}
