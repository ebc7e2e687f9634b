//! Iterates over the keys of many shards, one page per request, for SCAN, KEYS, DBSIZE and RANDOMKEY.
//!
//! Keys are ordered by slot and hash, so a position in that order serves as the cursor on any node. KEYS and DBSIZE
//! read from snapshots (a listing) where the cluster supports that, and restart if a shard loses its snapshot. In
//! cluster mode the cursor of SCAN also has a stamp, a hash of the shards' leaders, by which a later call notices that
//! they have changed.
//!
//! KEYS and DBSIZE ask all shards at once. SCAN and RANDOMKEY usually need only one, so they ask one at a time until a
//! whole shard has had too few keys. Then they ask all further ones at once, and use their pages in order.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::listing::{cursor, position};
use quorate_proto::{
    Answer, COORDINATOR_SLOT, CrossShard, Feature, ForwardBody, Query, ScanIn, ScanPosition, Work,
};
use quorate_store::{ClientOutcome, Refusal, RouteMode, SLOTS};

use crate::commands::cluster::leader_changes::{BETWEEN_SCANS_MS, LEADERS_CHANGED};
use crate::connection::reply::long::{Piece, SLICE_BYTES, Unwritten};
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{self, Text};
use crate::wire::{Protocol, Writer, encoded};

/// The bits of a cursor that hold the position. The stamp gets seven more, because JavaScript's integers have only 53
/// bits.
const POSITION_BITS: u32 = 46;
/// The stamp of a SCAN that has restarted over all shards.
const ALL_SHARDS: u64 = 127;
/// How many times a listing is attempted if its shards keep losing their snapshots.
const ATTEMPTS: u64 = 4;

/// What a scan collects.
#[derive(Debug)]
pub(crate) enum Goal {
    /// One page, and the cursor after it (SCAN).
    Page(Vec<Bytes>),
    /// All keys (KEYS): their number, and the pages by their positions. Each page is encoded on arrival, so that
    /// finishing takes little time.
    Keys(usize, BTreeMap<ScanPosition, Bytes>),
    /// The number of keys (DBSIZE).
    Count(u64),
    /// The first key that is found (RANDOMKEY).
    Any(Option<Bytes>),
}

/// A scan over the slots `[from, end_slot)`.
#[derive(Debug)]
pub(crate) struct KeyScan {
    pub(crate) goal: Goal,
    /// Where the next page begins. For KEYS and DBSIZE, where the shards begin that were not asked yet.
    pub(crate) from: ScanPosition,
    pub(crate) end_slot: u16,
    /// The most keys that the next request looks at.
    pub(crate) limit: u32,
    pub(crate) pattern: Option<Bytes>,
    /// Only keys of this type.
    pub(crate) kind: Option<Bytes>,
    pub(crate) database: u8,
    /// RANDOMKEY has wrapped around to the first slot, because there was no key after its starting position.
    has_wrapped: bool,
    /// `Proxy` if the scan covers all shards, `Redirect` if only those that this node leads.
    mode: RouteMode,
    /// For a SCAN in cluster mode: a hash of the leaders with which it began, or [`ALL_SHARDS`].
    stamp: Option<u64>,
    /// If the scan reads snapshots: the id of the current listing, followed by the ids for further attempts.
    listings: Option<Range<u64>>,
    /// In database 0: whether the coordinator has yet to make all shards take their snapshots.
    awaits_views: bool,
    /// The pages that were asked for together, in order. After its answer, a page of KEYS or DBSIZE stands for the rest
    /// of its slots.
    pages: Vec<Page>,
    /// The most pages that are asked for together.
    pages_max: usize,
    /// Whether a whole shard has had too few keys for a SCAN or a RANDOMKEY.
    is_sparse: bool,
}

/// A request for keys of one shard.
#[derive(Debug)]
struct Page {
    from: ScanPosition,
    end_slot: u16,
    /// Whether it begins at the shard's first slot.
    is_whole_shard: bool,
    /// The outcome, until it is used.
    outcome: Option<ClientOutcome>,
}

/// The next step of a scan.
pub(crate) enum Next {
    /// Send these requests.
    Requests(Vec<Part>),
    /// The scan is finished.
    Done,
    /// The scan has failed with this error.
    Failed(Text),
}

impl KeyScan {
    /// A scan over the whole selected database. An unsharded database has all its keys in one slot.
    pub(crate) fn new(goal: Goal, session: &ClientSession, limit: u32) -> Self {
        KeyScan {
            goal,
            from: ScanPosition::default(),
            end_slot: match session.routing.database {
                0 => SLOTS,
                _ => DATABASES_SLOT + 1,
            },
            limit,
            pattern: None,
            kind: None,
            database: session.routing.database,
            has_wrapped: false,
            mode: session.routing.mode,
            stamp: None,
            listings: None,
            awaits_views: false,
            pages: Vec::new(),
            pages_max: session.limits().pipeline_depth_max.max(1),
            is_sparse: false,
        }
    }

    /// Makes the scan read one consistent snapshot, if the cluster supports that.
    pub(crate) fn with_snapshot(mut self, session: &mut ClientSession, ctx: &ClientContext<'_>) -> Self {
        self.awaits_views = self.database == 0 && self.mode == RouteMode::Proxy && ctx.node.is_atomic;
        if self.awaits_views || self.database > 0 && ctx.node.knows(Feature::Corrections) {
            let first = session.identity.next_random(ctx.node.secret) as u64 / 2 + 1;
            self.listings = Some(first..first + ATTEMPTS);
        }
        self
    }

    /// Restarts with a new listing, because a leader does not have the snapshot.
    fn restart(&mut self, ctx: &ClientContext<'_>) -> Next {
        let Some(numbers) = self
            .listings
            .as_mut()
            .filter(|numbers| numbers.start + 1 < numbers.end)
        else {
            return Next::Failed(failure::unavailable(
                "shards keep splitting or changing their leaders",
            ));
        };
        numbers.start += 1;
        self.pages.clear();
        self.awaits_views = self.database == 0;
        self.from = ScanPosition::default();
        match &mut self.goal {
            Goal::Keys(total, pages) => (*total, *pages) = (0, BTreeMap::new()),
            Goal::Count(total) => *total = 0,
            Goal::Page(_) | Goal::Any(_) => {}
        }
        self.next(ctx)
    }

    /// Continues a SCAN in cluster mode from its cursor.
    pub(crate) fn resume(&mut self, cursor: u64, ctx: &ClientContext<'_>) {
        self.from = position(cursor % (1 << POSITION_BITS));
        self.stamp = Some(if cursor == 0 {
            stamp(ctx)
        } else {
            cursor >> POSITION_BITS
        });
        if self.stamp == Some(ALL_SHARDS) {
            self.mode = RouteMode::Proxy;
        }
        self.widen(ctx);
    }

    /// SCAN may repeat keys, but must not miss any. So if leaders have changed, it restarts over all shards. Returns
    /// whether it has.
    fn widen(&mut self, ctx: &ClientContext<'_>) -> bool {
        let is_stale = |known| known != stamp(ctx) || !ctx.leaders_are_stable(BETWEEN_SCANS_MS);
        let widens = self.mode == RouteMode::Redirect && self.stamp.is_some_and(is_stale);
        if widens {
            self.cover_all_shards();
        }
        widens
    }

    /// Restarts a SCAN over all shards, unless it already covers them.
    pub(crate) fn cover_all_shards(&mut self) {
        if self.mode == RouteMode::Redirect {
            (self.mode, self.stamp, self.from) =
                (RouteMode::Proxy, Some(ALL_SHARDS), ScanPosition::default());
        }
    }

    /// Whether the scan needs every key, so that its pages can be used in any order.
    fn needs_all(&self) -> bool {
        matches!(self.goal, Goal::Keys(..) | Goal::Count(_))
    }

    /// The requests for the next pages: the unfinished ones, and those of further shards.
    fn next(&mut self, ctx: &ClientContext<'_>) -> Next {
        if let Some(numbers) = self.listings.as_ref().filter(|_| self.awaits_views) {
            let work = Work::Moment {
                view: numbers.start,
                databases: Vec::new(),
            };
            // The command runs alone on its connection, so it needs no ordering and any stream will do.
            let body = CrossShard::new(numbers.start, work).into_body(false);
            self.pages = vec![Page {
                from: self.from,
                end_slot: self.from.slot,
                is_whole_shard: false,
                outcome: None,
            }];
            return Next::Requests(vec![Part::to_slot(COORDINATOR_SLOT, body)]);
        }
        self.add_pages(ctx);
        if !self.pages.is_empty() {
            return Next::Requests(self.pages.iter().map(|page| self.request(page)).collect());
        }
        if matches!(self.goal, Goal::Any(None)) && !self.has_wrapped {
            self.has_wrapped = true;
            self.from = ScanPosition::default();
            return self.next(ctx);
        }
        // In proxy mode every slot has a shard, unless this node does not know the shards yet.
        if self.mode == RouteMode::Proxy && self.from.slot < self.end_slot {
            return Next::Failed(failure::unavailable(Refusal::NoShard));
        }
        self.from = start_of(self.end_slot);
        Next::Done
    }

    /// Adds a page for each further shard that is to be asked now.
    fn add_pages(&mut self, ctx: &ClientContext<'_>) {
        let pages_max = if self.needs_all() || self.is_sparse {
            self.pages_max
        } else {
            1
        };
        let mut from = self.from;
        for slots in ctx.node.covered(self.mode).map(|route| route.span.slots()) {
            if slots.end <= from.slot {
                continue;
            }
            let is_gap = slots.start > from.slot && self.mode == RouteMode::Proxy;
            if is_gap || slots.start.max(from.slot) >= self.end_slot || self.pages.len() >= pages_max {
                break;
            }
            let end_slot = slots.end.min(self.end_slot);
            self.pages.push(Page {
                from: from.max(start_of(slots.start)),
                end_slot,
                is_whole_shard: from <= start_of(slots.start),
                outcome: None,
            });
            from = start_of(end_slot);
        }
        if self.needs_all() {
            self.from = from;
        }
    }

    fn request(&self, page: &Page) -> Part {
        let (from, end_slot, limit) = (page.from, page.end_slot, self.limit);
        let pattern = self.pattern.clone();
        let count_only = matches!(self.goal, Goal::Count(_));
        let query = if self.database == 0 && self.kind.is_none() && self.listings.is_none() {
            Query::Scan {
                from,
                end_slot,
                limit,
                pattern,
                count_only,
            }
        } else {
            let page = Box::new(ScanIn {
                database: self.database,
                kind: self.kind.clone(),
                from,
                end_slot,
                limit,
                pattern,
                count_only,
            });
            match &self.listings {
                Some(numbers) => Query::Listing {
                    number: numbers.start,
                    page,
                },
                None => Query::ScanIn(page),
            }
        };
        Part::to_slot(from.slot, ForwardBody::Read(query))
    }

    /// Takes the outcome of one of the requests.
    pub(crate) fn take(&mut self, part: usize, outcome: ClientOutcome) {
        let page = &mut self.pages[part];
        match (&mut self.goal, &outcome) {
            (Goal::Keys(total, pages), ClientOutcome::Done(Answer::Page { next, keys, .. }))
                if page.is_advanced_by(*next) =>
            {
                *total += keys.len();
                // Bulk strings are the same in RESP2 and RESP3.
                let keys = encoded(Protocol::Resp2, |writer| {
                    keys.iter().for_each(|key| writer.bulk(key))
                });
                pages.insert(page.from, keys);
                page.from = next.unwrap_or(page.end());
            }
            (Goal::Count(total), ClientOutcome::Done(Answer::Page { next, count, .. }))
                if page.is_advanced_by(*next) =>
            {
                *total += count;
                page.from = next.unwrap_or(page.end());
            }
            _ => page.outcome = Some(outcome),
        }
    }

    /// Continues when all requests have their outcomes.
    pub(crate) fn go_on(&mut self, ctx: &ClientContext<'_>) -> Next {
        let pages = std::mem::take(&mut self.pages);
        if self.widen(ctx) {
            return self.next(ctx);
        }
        for (nth, mut page) in pages.into_iter().enumerate() {
            let (next, keys) = match page.outcome.take() {
                None => {
                    self.pages.extend((page.from < page.end()).then_some(page));
                    continue;
                }
                Some(ClientOutcome::Done(Answer::Page { next, keys, .. })) if page.is_advanced_by(next) => {
                    (next.unwrap_or(page.end()), keys)
                }
                Some(outcome) => return self.take_other(outcome, ctx),
            };
            // The page was asked for before the earlier ones had used a part of the limit.
            if nth > 0 && keys.len() > self.limit as usize && matches!(self.goal, Goal::Page(_)) {
                return Next::Done;
            }
            self.from = next;
            let is_at_end = next == page.end();
            if self.has_enough(keys, is_at_end) {
                // If this was the last shard, the cursor says so at once, which spares the client an empty page.
                let mut routes = ctx.node.covered(self.mode);
                if self.mode == RouteMode::Redirect && routes.all(|route| route.span.slots().end <= next.slot)
                {
                    self.from = start_of(self.end_slot);
                }
                return Next::Done;
            }
            if !is_at_end {
                break;
            }
            self.is_sparse |= page.is_whole_shard;
        }
        self.next(ctx)
    }

    /// Takes the keys of the next page of a SCAN or a RANDOMKEY. Returns whether the command ends with it.
    fn has_enough(&mut self, keys: Vec<Bytes>, is_at_end: bool) -> bool {
        match &mut self.goal {
            // A page that is not full at the end of a shard continues in the next. So, as in Redis, a database with
            // fewer keys than COUNT is scanned in one call.
            Goal::Page(page) => {
                self.limit = self.limit.saturating_sub(keys.len() as u32);
                page.extend(keys);
                !is_at_end || self.limit == 0 || page.iter().map(Bytes::len).sum::<usize>() >= SLICE_BYTES
            }
            Goal::Any(found) => {
                *found = keys.into_iter().next();
                found.is_some()
            }
            Goal::Keys(..) | Goal::Count(_) => unreachable!("their pages are used on arrival"),
        }
    }

    /// Continues after an outcome that is no usable page.
    fn take_other(&mut self, outcome: ClientOutcome, ctx: &ClientContext<'_>) -> Next {
        Next::Failed(match outcome {
            ClientOutcome::Done(Answer::Page { .. }) => failure::unavailable("the scan made no progress"),
            ClientOutcome::Done(Answer::Error(error)) => error.to_string().into_bytes(),
            ClientOutcome::Done(_) if self.awaits_views => {
                self.awaits_views = false;
                return self.next(ctx);
            }
            ClientOutcome::Done(Answer::Nil) if self.listings.is_some() => return self.restart(ctx),
            ClientOutcome::Done(_) => failure::unavailable("the shard did not return a page of keys"),
            ClientOutcome::Redirect { .. } => LEADERS_CHANGED.to_string().into_bytes(),
            ClientOutcome::NotApplied(refusal) => failure::unavailable(refusal),
            ClientOutcome::Unknown(reason) => failure::unavailable(failure::unknown_reason(reason)),
        })
    }

    /// Takes the reply out if it is so long that it must be encoded in slices.
    pub(crate) fn take_long(&mut self) -> Option<Unwritten> {
        match &mut self.goal {
            Goal::Keys(total, pages) if pages.values().map(Bytes::len).sum::<usize>() > SLICE_BYTES => {
                Some(Unwritten::of(
                    Piece::Array(*total),
                    std::mem::take(pages).into_values().map(Piece::Encoded),
                ))
            }
            _ => None,
        }
    }

    pub(crate) fn write(&self, writer: &mut Writer<'_>) {
        let keys = match &self.goal {
            Goal::Count(total) => return writer.int(i64::try_from(*total).unwrap_or(i64::MAX)),
            Goal::Any(None) => return writer.null(),
            Goal::Any(Some(key)) => return writer.bulk(key),
            Goal::Keys(total, pages) => {
                writer.array(*total);
                return writer.encoded(&Vec::from_iter(pages.values().cloned()));
            }
            Goal::Page(keys) => {
                writer.array(2);
                writer.bulk_int(if self.from.slot >= self.end_slot {
                    0
                } else {
                    self.stamp.unwrap_or(0) << POSITION_BITS | cursor(self.from)
                });
                keys
            }
        };
        writer.array(keys.len());
        keys.iter().for_each(|key| writer.bulk(key));
    }
}

impl Page {
    fn end(&self) -> ScanPosition {
        start_of(self.end_slot)
    }

    /// Whether an answer that continues at `next` has made progress.
    fn is_advanced_by(&self, next: Option<ScanPosition>) -> bool {
        next.unwrap_or(self.end()) > self.from
    }
}

/// A hash of the current leaders for a cursor. Never 0, which the cursors of older releases have.
fn stamp(ctx: &ClientContext<'_>) -> u64 {
    1 + ctx.node.leaders.digest % (ALL_SHARDS - 1)
}

fn start_of(slot: u16) -> ScanPosition {
    ScanPosition { slot, hash: 0 }
}

impl ClientSession {
    /// Starts a scan, whose result becomes the reply.
    pub(crate) fn send_scan(&mut self, ctx: &mut ClientContext<'_>, mut key_scan: KeyScan) {
        match key_scan.next(ctx) {
            Next::Failed(text) => self.reply(|writer| writer.error(&text)),
            Next::Done => self.reply(|writer| key_scan.write(writer)),
            Next::Requests(parts) => {
                let slot = key_scan.pages[0].from.slot;
                self.send_parts(ctx, (slot, false, Gather::KeyScan(key_scan)), parts);
            }
        }
    }
}
