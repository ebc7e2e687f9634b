//! Snapshots for KEYS and DBSIZE, and for a search over several shards.
//!
//! These commands read in pages, so that other clients are served in between. All pages come from one snapshot, so that
//! a key that is renamed meanwhile is seen exactly once. Database 0 spans many shards, which take their snapshots while
//! the coordinator has them all locked.
//!
//! Among many shards, some are always changing. So in database 0 only a shard's first page needs its leader. The store
//! serves the further pages even if the shard has split, merged or got another leader.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use quorate_model_common::Spaces;
use quorate_model_redis::{self as kv, KeyCounts, Read, ReadTime};
use quorate_proto::{Answer, Query, ScanIn, ScanPosition};
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_storage::engine::{Engine, Snapshot};
use quorate_store::redis_hooks::{Found, JobKind, Reading, Served, Shared};

/// The most listings of the unsharded databases (1 to 15) that a worker has open at a time. Further ones must wait.
const UNSHARDED_MAX: usize = 64;
/// A node asks for the next page at once, so a listing that is idle for this long has lost its client.
const IDLE_US_MAX: u64 = 10_000_000;

/// The limits for database 0 are higher: it needs a snapshot for each shard, which is idle while other nodes are read.
const SHARDED_MAX: usize = 1 << 15;
const SHARDED_IDLE_US_MAX: u64 = 60_000_000;

/// One shard's part of a listing: the number that identifies the listing, the shard, and the term of its leader. The term
/// matters because a repeated request may have left a snapshot with an earlier leader.
pub(crate) type Part = (u64, ShardId, Term);

type Snapshots = Shared<BTreeMap<Part, Kept>>;

/// A worker's handle of the open snapshots.
pub(crate) struct Listings {
    /// The listings of the databases 1 to 15, each of which is in one shard.
    unsharded: Snapshots,
    /// The parts of listings of database 0. Shared by all workers, because a further page may reach any of them.
    sharded: Snapshots,
}

struct Kept {
    view: Snapshot,
    /// The shard's key prefixes in the engine, and the time for expiry, both as of the snapshot.
    state: (Spaces, ReadTime),
    /// In database 0, the slots that the shard had at the snapshot.
    slots: Option<Range<u16>>,
    /// Whether the leader that took the snapshot was asked for a page, which shows that the listing uses this snapshot.
    is_in_use: bool,
    asked_us: u64,
}

/// A shard's snapshot while a search reads it, with the key prefixes, the time and the slots that the shard had then.
pub(crate) struct Lent {
    pub(crate) view: Snapshot,
    pub(crate) state: (Spaces, ReadTime),
    pub(crate) slots: Range<u16>,
    snapshots: Snapshots,
    part: Part,
}

impl Listings {
    /// `first` is the first worker's handle.
    pub(crate) fn new(first: Option<&Self>) -> Self {
        Self {
            unsharded: Snapshots::default(),
            sharded: first.map(|first| first.sharded.clone()).unwrap_or_default(),
        }
    }

    /// Takes the snapshot of a shard whose slots are all locked.
    pub(crate) fn open(
        &self,
        engine: &dyn Engine,
        part: Part,
        state: (Spaces, ReadTime),
        slots: Range<u16>,
        now_us: u64,
    ) {
        let mut all = self.sharded.lock();
        all.remove(&part);
        // If the table is full, drop the snapshots that have been idle longest: their clients have most likely gone.
        if all.len() >= SHARDED_MAX {
            let mut times = Vec::from_iter(all.values().map(|kept| kept.asked_us));
            let limit_us = *times.select_nth_unstable(SHARDED_MAX / 8).1;
            all.retain(|_, kept| kept.asked_us > limit_us);
        }
        all.insert(part, Kept::new(engine, state, Some(slots), now_us));
    }

    /// Serves a [`Query::Listing`] at the shard's leader. Nil tells the client's node that the snapshot is gone, so that
    /// it must start the listing again.
    pub(crate) fn page(
        &self,
        engine: &dyn Engine,
        state: (Spaces, ReadTime),
        part: Part,
        page: &ScanIn,
        now_us: u64,
    ) -> Served {
        let snapshots = if page.database == 0 {
            &self.sharded
        } else {
            &self.unsharded
        };
        let mut all = snapshots.lock();
        let is_full = all.len() >= UNSHARDED_MAX;
        match all.entry(part) {
            Entry::Occupied(_) => {}
            Entry::Vacant(_) if page.database == 0 || page.from != ScanPosition::default() => {
                return Served::answer(Answer::Nil);
            }
            // Answers "not the leader", which makes the client's node retry.
            Entry::Vacant(_) if is_full => return Served::ELSEWHERE,
            Entry::Vacant(entry) => _ = entry.insert(Kept::new(engine, state, None, now_us)),
        }
        Served::Reading(read(snapshots, &mut all, part, page, now_us))
    }

    /// Serves a further page of database 0 without a replica; `None` unless this store has served an earlier one.
    pub(crate) fn further_page(&self, number: u64, page: &ScanIn, now_us: u64) -> Option<Served> {
        let has_page = |kept: &Kept| {
            kept.is_in_use && (kept.slots.as_ref()).is_some_and(|slots| slots.contains(&page.from.slot))
        };
        let mut all = self.sharded.lock();
        let (&part, _) = all.range(parts_of(number)).find(|(_, kept)| has_page(kept))?;
        let reading = read(&self.sharded, &mut all, part, page, now_us);
        Some(Served::Job(reading, JobKind::Medium))
    }

    /// The snapshot that a shard of database 0 has taken, for a read of another kind than a page.
    pub(crate) fn lend(&self, part: Part, now_us: u64) -> Option<Lent> {
        let mut all = self.sharded.lock();
        let kept = all.get_mut(&part)?;
        kept.asked_us = now_us;
        Some(Lent {
            view: Arc::clone(&kept.view),
            state: kept.state,
            slots: kept.slots.clone()?,
            snapshots: self.sharded.clone(),
            part,
        })
    }

    /// Drops the snapshots that have been idle for too long.
    pub(crate) fn tick(&self, now_us: u64) {
        for (snapshots, idle_us_max) in [
            (&self.sharded, SHARDED_IDLE_US_MAX),
            (&self.unsharded, IDLE_US_MAX),
        ] {
            snapshots
                .lock()
                .retain(|_, kept| now_us.saturating_sub(kept.asked_us) < idle_us_max);
        }
    }
}

impl Lent {
    /// Says that the snapshot is not needed again.
    pub(crate) fn close(&self) {
        self.snapshots.lock().remove(&self.part);
    }
}

impl Kept {
    fn new(engine: &dyn Engine, state: (Spaces, ReadTime), slots: Option<Range<u16>>, now_us: u64) -> Self {
        Self {
            view: engine.snapshot(),
            state,
            slots,
            is_in_use: false,
            asked_us: now_us,
        }
    }
}

fn parts_of(number: u64) -> RangeInclusive<Part> {
    (number, ShardId(0), Term(0))..=(number, ShardId(u64::MAX), Term(u64::MAX))
}

/// The read of a page, which drops the snapshot if it is the last. `all` is the locked content of `snapshots`, and has `part`.
fn read(
    snapshots: &Snapshots,
    all: &mut BTreeMap<Part, Kept>,
    part: Part,
    page: &ScanIn,
    now_us: u64,
) -> Box<Reading> {
    for (other, kept) in all.range_mut(parts_of(part.0)) {
        kept.asked_us = now_us;
        kept.is_in_use |= *other == part;
    }
    let (kept, snapshots) = (&all[&part], snapshots.clone());
    // If the client's node has not learned of a split yet, the shard ends before the slot that it expects.
    let end_slot = kept.slots.as_ref().map(|slots| slots.end.min(page.end_slot));
    let query = Query::ScanIn(Box::new(ScanIn {
        end_slot: end_slot.unwrap_or(page.end_slot),
        ..page.clone()
    }));
    let (spaces, time) = kept.state;
    Reading::of(Arc::clone(&kept.view), move |view| {
        let Read::Answer(mut answer) = kv::query(view, spaces, time, &query)? else {
            unreachable!("a page leaves expired keys out")
        };
        if let Answer::Page {
            next: next @ None, ..
        } = &mut answer
        {
            snapshots.lock().remove(&part);
            *next = end_slot.map(|slot| ScanPosition { slot, hash: 0 });
        }
        Ok(Found::Answer(answer, KeyCounts::default()))
    })
}
