//! Iterates over the keys of many shards, one page per request, for SCAN, KEYS and DBSIZE.
//!
//! Keys are ordered by slot and hash, so a position in that order serves as the cursor on any node. KEYS and DBSIZE
//! read from snapshots (a listing), and restart if a shard loses its snapshot. In
//! cluster mode the cursor of SCAN also has a stamp, a hash of the shards' leaders, by which a later call notices that
//! they have changed.
//!
//! KEYS and DBSIZE ask all shards at once. SCAN usually needs only one, so it asks one at a time until a whole shard has
//! had too few keys. Then it asks all further ones at once, and uses their pages in order.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::listing::{PAGE_KEYS, cursor, position, scan_options};
use quorate_model_redis::request::{Request, Work};
use quorate_proto::{Answer, ForwardBody, Query, ScanIn, ScanPosition};
use quorate_store::{ClientOutcome, Refusal, RouteMode, SLOTS};

use crate::commands::cluster::leader_changes::{BETWEEN_SCANS_MS, LEADERS_CHANGED, LeaderGuard};
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::multi_step::{FinalReply, MultiStep, Next};
use crate::connection::reply::long::SLICE_BYTES;
use crate::connection::routing::Routing;
use crate::connection::{CommandContext, NodeView, Part};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Protocol, encoded};

/// The bits of a cursor that hold the position. The stamp gets seven more, because JavaScript's integers have only 53
/// bits.
const POSITION_BITS: u32 = 46;
/// The stamp of a SCAN that has restarted over all shards.
const ALL_SHARDS: u64 = 127;
/// How many times a listing is attempted if its shards keep losing their snapshots.
const ATTEMPTS: u64 = 4;

/// What a scan collects.
#[derive(Debug)]
enum Goal {
    /// One page, and the cursor after it (SCAN).
    Page(Vec<Bytes>),
    /// All keys (KEYS): their number, and the pages by their positions. Each page is encoded on arrival, so that
    /// finishing takes little time.
    Keys(usize, BTreeMap<ScanPosition, Bytes>),
    /// The number of keys (DBSIZE).
    Count(u64),
}

/// A scan over the slots `[from, end_slot)`.
#[derive(Debug)]
pub(crate) struct KeyScan {
    goal: Goal,
    /// Where the next page begins. For KEYS and DBSIZE, where the shards begin that were not asked yet.
    from: ScanPosition,
    end_slot: u16,
    /// The most keys that the next request looks at.
    limit: u32,
    pattern: Option<Bytes>,
    /// Only keys of this type.
    kind: Option<Bytes>,
    database: u8,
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
    /// Whether a whole shard has had too few keys for a SCAN.
    is_sparse: bool,
    leaders: LeaderGuard,
    probes: Probes,
    /// Has an error once `leaders` has noticed a change, or a probe has failed. The pages keep their own outcomes.
    outcomes: Outcomes,
}

/// In cluster mode, the requests by which a scan that has reached its end makes sure that the other leaders are alive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Probes {
    /// The client does not combine the answer with those of other nodes.
    Needless,
    Due,
    Sent,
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

impl KeyScan {
    /// A scan over the whole selected database.
    fn new(goal: Goal, routing: &Routing, limit: u32) -> Self {
        KeyScan {
            goal,
            from: ScanPosition::default(),
            end_slot: end_slot_of(routing.database),
            limit,
            pattern: None,
            kind: None,
            database: routing.database,
            mode: routing.mode,
            stamp: None,
            listings: None,
            awaits_views: false,
            pages: Vec::new(),
            pages_max: 1,
            is_sparse: false,
            leaders: LeaderGuard::default(),
            probes: if routing.mode == RouteMode::Redirect {
                Probes::Due
            } else {
                Probes::Needless
            },
            outcomes: Outcomes::of_reads(0),
        }
    }

    /// The scan of a SCAN with these arguments.
    pub(crate) fn page(routing: &Routing, args: &Args) -> Result<Self, Failure> {
        let asked = scan_options(args).map_err(Failure::Fixed)?;
        Ok(Self {
            from: asked.from,
            pattern: asked.pattern,
            kind: asked.kind,
            ..Self::new(Goal::Page(Vec::new()), routing, asked.limit)
        })
    }

    /// The scan of KEYS.
    pub(crate) fn keys(routing: &Routing, pattern: Bytes) -> Self {
        Self {
            pattern: Some(pattern).filter(|pattern| pattern != "*"),
            ..Self::new(Goal::Keys(0, BTreeMap::new()), routing, PAGE_KEYS)
        }
    }

    /// The scan of DBSIZE.
    pub(crate) fn count(routing: &Routing) -> Self {
        Self::new(Goal::Count(0), routing, PAGE_KEYS)
    }

    /// Counts the keys that database 0 has in one slot.
    pub(crate) fn count_in_slot(routing: &Routing, slot: u16) -> Self {
        Self {
            database: 0,
            from: start_of(slot),
            end_slot: slot + 1,
            probes: Probes::Needless,
            ..Self::count(routing)
        }
    }

    /// Starts the scan, whose result becomes the reply.
    pub(crate) fn start(mut self, ctx: &mut CommandContext<'_>) -> Handled {
        self.pages_max = ctx.window();
        match self.next(ctx.node) {
            Next::Round(parts) => ctx.start(self, parts),
            Next::Reply(reply) => ctx.reply(|writer| reply.write(writer)),
            Next::Retry(_) | Next::Resume(_) => unreachable!("a scan goes in rounds until it replies"),
        }
        Ok(())
    }

    /// Starts a scan that must see each key exactly once. It reads one consistent snapshot, except in cluster mode.
    pub(crate) fn start_exact(mut self, ctx: &mut CommandContext<'_>) -> Handled {
        self.awaits_views = self.database == 0 && self.mode == RouteMode::Proxy;
        if self.awaits_views || self.database > 0 {
            let first = ctx.unguessable() as u64 / 2 + 1;
            self.listings = Some(first..first + ATTEMPTS);
        }
        self.leaders = LeaderGuard::begin(ctx)?;
        self.start(ctx)
    }

    /// Restarts with a new listing, because a leader does not have the snapshot.
    fn restart(&mut self, node: &NodeView) -> Next {
        let Some(numbers) = self
            .listings
            .as_mut()
            .filter(|numbers| numbers.start + 1 < numbers.end)
        else {
            return Next::error(failure::unavailable(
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
            Goal::Page(_) => {}
        }
        self.next(node)
    }

    /// Continues a SCAN in cluster mode from its cursor.
    pub(crate) fn resume(&mut self, cursor: u64, node: &NodeView, wall_ms: u64) {
        self.from = position(cursor % (1 << POSITION_BITS));
        self.stamp = Some(if cursor == 0 {
            stamp(node)
        } else {
            cursor >> POSITION_BITS
        });
        if self.stamp == Some(ALL_SHARDS) {
            (self.mode, self.probes) = (RouteMode::Proxy, Probes::Needless);
        }
        self.widen(node, wall_ms);
    }

    /// SCAN may repeat keys, but must not miss any. So if leaders have changed, it restarts over all shards. Returns
    /// whether it has.
    fn widen(&mut self, node: &NodeView, wall_ms: u64) -> bool {
        let is_stale = |known| known != stamp(node) || !node.leaders_are_stable(wall_ms, BETWEEN_SCANS_MS);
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
            self.probes = Probes::Needless;
        }
    }

    /// Whether the scan needs every key, so that its pages can be used in any order.
    fn needs_all(&self) -> bool {
        matches!(self.goal, Goal::Keys(..) | Goal::Count(_))
    }

    /// The requests for the next pages: the unfinished ones, and those of further shards.
    fn next(&mut self, node: &NodeView) -> Next {
        if let Some(numbers) = self.listings.as_ref().filter(|_| self.awaits_views) {
            let work = Work::Snapshot {
                view: numbers.start,
                databases: Vec::new(),
            };
            // The command runs alone on its connection, so it needs no ordering and any stream will do.
            let snapshot = Part::routed(Request::of_node(0, work), node, numbers.start);
            self.pages = vec![Page {
                from: self.from,
                end_slot: self.from.slot,
                is_whole_shard: false,
                outcome: None,
            }];
            return Next::Round(vec![snapshot]);
        }
        self.add_pages(node);
        if !self.pages.is_empty() {
            return Next::Round(self.pages.iter().map(|page| self.request(page)).collect());
        }
        // In proxy mode every slot has a shard, unless this node does not know the shards yet.
        if self.mode == RouteMode::Proxy && self.from.slot < self.end_slot {
            return Next::error(failure::unavailable(Refusal::NoShard));
        }
        self.from = start_of(self.end_slot);
        self.reply(node)
    }

    /// Adds a page for each further shard that is to be asked now.
    fn add_pages(&mut self, node: &NodeView) {
        let pages_max = if self.needs_all() || self.is_sparse {
            self.pages_max
        } else {
            1
        };
        let mut from = self.from;
        for slots in node.covered_slots(self.mode) {
            if slots.end <= from.slot {
                continue;
            }
            if slots.start.max(from.slot) >= self.end_slot || self.pages.len() >= pages_max {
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
        let asked = ScanIn {
            database: self.database,
            kind: self.kind.clone(),
            from: page.from,
            end_slot: page.end_slot,
            limit: self.limit,
            pattern: self.pattern.clone(),
            count_only: matches!(self.goal, Goal::Count(_)),
        };
        page_request(asked, self.listings.as_ref().map(|numbers| numbers.start))
    }

    /// Takes the keys of the next page of a SCAN. Returns whether the command ends with it.
    fn has_enough(&mut self, keys: Vec<Bytes>, is_at_end: bool) -> bool {
        match &mut self.goal {
            // A page that is not full at the end of a shard continues in the next. So, as in Redis, a database with
            // fewer keys than COUNT is scanned in one call.
            Goal::Page(page) => {
                self.limit = self.limit.saturating_sub(keys.len() as u32);
                page.extend(keys);
                !is_at_end || self.limit == 0 || page.iter().map(Bytes::len).sum::<usize>() >= SLICE_BYTES
            }
            Goal::Keys(..) | Goal::Count(_) => unreachable!("their pages are used on arrival"),
        }
    }

    /// Continues after an outcome that is no usable page.
    fn take_other(&mut self, outcome: ClientOutcome, node: &NodeView) -> Next {
        match outcome {
            ClientOutcome::Done(Answer::Page { .. } | Answer::Error(_)) => page_failure(outcome),
            ClientOutcome::Done(_) if self.awaits_views => {
                self.awaits_views = false;
                self.next(node)
            }
            ClientOutcome::Done(Answer::Nil) if self.listings.is_some() => self.restart(node),
            outcome => page_failure(outcome),
        }
    }

    /// Ends the scan with what it has collected, after the probes if they are due.
    fn reply(&mut self, node: &NodeView) -> Next {
        if self.probes == Probes::Due && self.from.slot >= self.end_slot {
            self.probes = Probes::Sent;
            let probes = node.probes_of_other_leaders();
            if !probes.is_empty() {
                return Next::Round(probes);
            }
        }
        Next::Reply(match &mut self.goal {
            Goal::Count(total) => Answer::Int(i64::try_from(*total).unwrap_or(i64::MAX)).into(),
            Goal::Keys(total, pages) => {
                FinalReply::EncodedArray(*total, std::mem::take(pages).into_values().collect())
            }
            Goal::Page(keys) => {
                let elements = encoded(Protocol::Resp2, |writer| {
                    writer.bulk_int(if self.from.slot >= self.end_slot {
                        0
                    } else {
                        self.stamp.unwrap_or(0) << POSITION_BITS | cursor(self.from)
                    });
                    writer.array(keys.len());
                    keys.iter().for_each(|key| writer.bulk(key));
                });
                FinalReply::EncodedArray(2, vec![elements])
            }
        })
    }
}

impl MultiStep for KeyScan {
    fn take(&mut self, index: usize, outcome: ClientOutcome, node: &NodeView) -> Option<(usize, Part)> {
        self.leaders.check(node, &mut self.outcomes);
        if self.probes == Probes::Sent {
            self.outcomes.record(outcome, node);
            return None;
        }
        let page = &mut self.pages[index];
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
        None
    }

    fn advance(&mut self, node: &NodeView, wall_ms: u64) -> Next {
        if let Some(text) = self.outcomes.error() {
            return Next::error(text);
        }
        let pages = std::mem::take(&mut self.pages);
        if self.widen(node, wall_ms) {
            return self.next(node);
        }
        if self.probes == Probes::Sent {
            return self.reply(node);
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
                Some(outcome) => return self.take_other(outcome, node),
            };
            // The page was asked for before the earlier ones had used a part of the limit.
            if nth > 0 && keys.len() > self.limit as usize && matches!(self.goal, Goal::Page(_)) {
                return self.reply(node);
            }
            self.from = next;
            let is_at_end = next == page.end();
            if self.has_enough(keys, is_at_end) {
                // If this was the last shard, the cursor says so at once, which spares the client an empty page.
                let mut routes = node.covered(self.mode);
                if self.mode == RouteMode::Redirect && routes.all(|route| route.span.slots().end <= next.slot)
                {
                    self.from = start_of(self.end_slot);
                }
                return self.reply(node);
            }
            if !is_at_end {
                break;
            }
            self.is_sparse |= page.is_whole_shard;
        }
        self.next(node)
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

/// The end of the slots that a database uses. An unsharded one has all its keys in one slot.
pub(super) fn end_slot_of(database: u8) -> u16 {
    match database {
        0 => SLOTS,
        _ => DATABASES_SLOT + 1,
    }
}

/// The request for a page, from the snapshot of a listing if there is one.
pub(super) fn page_request(asked: ScanIn, listing: Option<u64>) -> Part {
    let slot = asked.from.slot;
    let query = match listing {
        Some(number) => Query::Listing {
            number,
            page: Box::new(asked),
        },
        None if asked.database == 0 && asked.kind.is_none() => Query::Scan {
            from: asked.from,
            end_slot: asked.end_slot,
            limit: asked.limit,
            pattern: asked.pattern,
            count_only: asked.count_only,
        },
        None => Query::ScanIn(Box::new(asked)),
    };
    Part::to_slot(slot, ForwardBody::Read(query))
}

/// The error reply for an outcome that is no usable page.
pub(super) fn page_failure(outcome: ClientOutcome) -> Next {
    Next::error(match outcome {
        ClientOutcome::Done(Answer::Page { .. }) => failure::unavailable("the scan made no progress"),
        ClientOutcome::Done(Answer::Error(error)) => error.to_string().into_bytes(),
        ClientOutcome::Done(_) => failure::unavailable("the shard did not return a page of keys"),
        ClientOutcome::Redirect { .. } => LEADERS_CHANGED.to_string().into_bytes(),
        ClientOutcome::NotApplied(refusal) => failure::unavailable(refusal),
        ClientOutcome::Unknown(reason) => failure::unavailable(failure::unknown_reason(reason)),
    })
}

/// A hash of the current leaders for a cursor. Never 0.
fn stamp(node: &NodeView) -> u64 {
    1 + node.leaders.digest % (ALL_SHARDS - 1)
}

fn start_of(slot: u16) -> ScanPosition {
    ScanPosition { slot, hash: 0 }
}

#[cfg(test)]
mod tests {
    use quorate_store::ClientOutcome::Done;
    use quorate_store::Target::Slot;

    use super::*;
    use crate::commands::multi_step::testing::{last_page, node, reply, round, targets};

    fn proxy() -> Routing {
        Routing::new(RouteMode::Proxy, 0)
    }

    #[test]
    fn a_page_that_is_not_full_continues_in_the_next_shard() {
        let mut scan = KeyScan::page(&proxy(), &Args::of(&["scan".into(), "0".into()])).unwrap();
        assert_eq!(targets(scan.next(&node())), [Slot(0)]);
        assert_eq!(targets(round(&mut scan, [last_page(&["b"], 1)])), [Slot(8192)]);
        assert_eq!(
            reply(round(&mut scan, [last_page(&["a"], 1)])),
            "*2 $1 0 *2 $1 b $1 a"
        );
    }

    #[test]
    fn a_count_starts_over_if_a_shard_has_lost_its_snapshot() {
        let mut scan = KeyScan {
            pages_max: 2,
            listings: Some(1..3),
            ..KeyScan::count(&proxy())
        };
        assert_eq!(targets(scan.next(&node())), [Slot(0), Slot(8192)]);
        let next = round(&mut scan, [last_page(&[], 5), Done(Answer::Nil)]);
        assert_eq!(targets(next).len(), 1, "new snapshots are requested");
        assert_eq!(targets(round(&mut scan, [Done(Answer::Ok)])).len(), 2);
        assert_eq!(
            reply(round(&mut scan, [last_page(&[], 5), last_page(&[], 2)])),
            ":7"
        );
    }
}
