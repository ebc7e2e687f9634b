//! Picks a key for RANDOMKEY, so that all keys are about equally likely.
//!
//! The first key after a random position would not do: that favors keys after wide gaps, and all but never finds the many
//! keys that share a hash tag. So the sampler narrows a range of slots down by the counts of its parts, and then picks
//! among the keys that it lists there. In a slot with many keys it uses rejection sampling on their hashes.
//!
//! It does no I/O, and only asks for pages of a scan. A node gets those from the shards, and a transaction from its view.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{ScanIn, ScanPosition};
use quorate_random::Rng;

use super::listing::{PAGE_KEYS, cursor, position};
use crate::layout::scan_position;

/// A range with more keys than this is narrowed down further.
const LISTED_MAX: u64 = 32;
/// The number of parts into which a range of slots is divided.
const PARTS: usize = 16;
/// A window of hashes has this many keys on average, and hardly ever more than it has places.
const KEYS_PER_WINDOW: u64 = 8;
const PLACES_PER_WINDOW: u64 = 20;
const WINDOWS_TRIED: u32 = 64;

/// The state of one pick. Call [`next_step`](Self::next_step) and [`take`](Self::take) in turns.
#[derive(Debug)]
pub struct KeySampler {
    rng: Rng,
    database: u8,
    /// The parts that were not chosen yet, for each level of division. The keys of a chosen part may have been deleted since
    /// they were counted, and then the pick goes on among these.
    levels: Vec<Vec<Part>>,
    /// Set once a part is narrow enough.
    listing: Option<Listing>,
}

/// What a [`KeySampler`] needs next.
#[derive(Debug)]
pub enum Sampling {
    /// The pages for these requests, of which there is at least one.
    Ask(Vec<ScanIn>),
    /// The key; `None` if there are no keys.
    Done(Option<Bytes>),
}

/// The answer to a request of a [`KeySampler`].
#[derive(Debug)]
pub struct Page {
    /// Where the scan goes on; `None` at the end of the requested slots.
    pub next: Option<ScanPosition>,
    /// The keys, unless only their number was asked for.
    pub keys: Vec<Bytes>,
    /// The number of keys.
    pub count: u64,
}

#[derive(Debug)]
struct Part {
    slots: Range<u16>,
    keys: u64,
    /// Where counting goes on, until it is complete.
    uncounted: Option<ScanPosition>,
}

/// The keys in a range of cursors.
#[derive(Debug)]
struct Listing {
    /// The cursors that are still to be read.
    unread: Range<u64>,
    /// The most rows that the next page examines. It grows, since they may all have expired.
    limit: u32,
    keys: Vec<Bytes>,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    /// The first keys of a part, which are usually all.
    Start(Part),
    Window(Windows),
}

/// The rejection sampling within one slot.
#[derive(Debug)]
struct Windows {
    /// From the first key to the end of the slot. Keys that are deleted in scan order leave a gap before that.
    cursors: Range<u64>,
    count: u64,
    tries_left: u32,
    /// The reply if no window has a key.
    fallback: Bytes,
}

impl KeySampler {
    /// Begins a pick among the keys of these slots. Each range should lie within a shard.
    pub fn new(database: u8, slots: impl IntoIterator<Item = Range<u16>>, seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            database,
            levels: vec![slots.into_iter().map(Part::new).collect()],
            listing: None,
        }
    }

    /// The result, or up to `requests_max` requests.
    pub fn next_step(&mut self, requests_max: usize) -> Sampling {
        loop {
            if let Some(listing) = self.listing.take_if(|listing| listing.is_complete()) {
                if let Some(key) = self.pick_from(listing) {
                    return Sampling::Done(Some(key));
                }
            } else if let Some(Listing { unread, limit, .. }) = &self.listing {
                let end_slot = position(unread.end - 1).slot + 1;
                return Sampling::Ask(vec![self.request(position(unread.start), end_slot, Some(*limit))]);
            } else if let Some(parts) = self.levels.last() {
                let counts = parts
                    .iter()
                    .filter_map(|part| Some(self.request(part.uncounted?, part.slots.end, None)));
                let requests = Vec::from_iter(counts.take(requests_max.max(1)));
                if !requests.is_empty() {
                    return Sampling::Ask(requests);
                }
                self.narrow_down();
            } else {
                return Sampling::Done(None);
            }
        }
    }

    /// Takes the pages for the last requests, in their order.
    pub fn take(&mut self, pages: Vec<Page>) {
        if let Some(listing) = &mut self.listing {
            pages.into_iter().for_each(|page| listing.add(page));
        } else if let Some(parts) = self.levels.last_mut() {
            let uncounted = parts.iter_mut().filter(|part| part.uncounted.is_some());
            for (part, page) in uncounted.zip(pages) {
                part.keys += page.count;
                // A shard without key statistics counts by scanning, and a page of that must do as an estimate.
                let goes_on =
                    |next: &ScanPosition| next.slot < part.slots.end && part.keys < PAGE_KEYS.into();
                part.uncounted = page.next.filter(goes_on);
            }
        }
    }

    /// A request for a page of up to `limit` keys, or else for their number.
    fn request(&self, from: ScanPosition, end_slot: u16, limit: Option<u32>) -> ScanIn {
        ScanIn {
            database: self.database,
            kind: None,
            from,
            end_slot,
            limit: limit.unwrap_or(PAGE_KEYS),
            pattern: None,
            count_only: limit.is_none(),
        }
    }

    /// Chooses a part of the last level in proportion to its keys, or leaves the level if it has none.
    fn narrow_down(&mut self) {
        let Some(mut parts) = self.levels.pop() else {
            return;
        };
        let (rank, mut passed) = (self.rng.below(parts.iter().map(|part| part.keys).sum()), 0);
        let Some(at) = parts.iter().position(|part| {
            passed += part.keys;
            rank < passed
        }) else {
            return;
        };
        let part = parts.swap_remove(at);
        self.levels.push(parts);
        let Range { start, end } = part.slots;
        if part.keys <= LISTED_MAX || end - start == 1 {
            let cursors = cursor(start_of(start))..cursor(start_of(end));
            self.listing = Some(Listing::new(cursors, LISTED_MAX + 1, Purpose::Start(part)));
        } else {
            let width = part.slots.len().div_ceil(PARTS);
            let starts = part.slots.step_by(width);
            let parts = starts.map(|start| Part::new(start..end.min(start + width as u16)));
            self.levels.push(parts.collect());
        }
    }

    /// Picks a key of a complete listing. If it returns none, the next listing or part is tried.
    fn pick_from(&mut self, mut listing: Listing) -> Option<Bytes> {
        let (listed, first) = (listing.keys.len() as u64, listing.keys.first().map(scan_hash));
        let places = match listing.purpose {
            Purpose::Start(_) => listed,
            Purpose::Window(_) => listed.max(PLACES_PER_WINDOW),
        };
        let place = self.rng.below(places);
        let picked = (place < listed).then(|| listing.keys.swap_remove(place as usize));
        let mut windows = match listing.purpose {
            Purpose::Start(part) if part.slots.len() == 1 && !listing.unread.is_empty() => Windows {
                cursors: cursor(start_of(part.slots.start)) + first?..listing.unread.end,
                count: part.keys.max(listed).div_ceil(KEYS_PER_WINDOW),
                tries_left: WINDOWS_TRIED,
                fallback: picked?,
            },
            Purpose::Window(windows) if picked.is_none() => windows,
            Purpose::Start(_) | Purpose::Window(_) => return picked,
        };
        if windows.tries_left == 0 {
            return Some(windows.fallback);
        }
        windows.tries_left -= 1;
        let (Range { start, end }, nth) = (windows.cursors.clone(), self.rng.below(windows.count));
        let border =
            |nth| start + (u128::from(end - start) * u128::from(nth) / u128::from(windows.count)) as u64;
        let cursors = border(nth)..border(nth + 1);
        self.listing = Some(Listing::new(cursors, PLACES_PER_WINDOW, Purpose::Window(windows)));
        None
    }
}

impl Part {
    fn new(slots: Range<u16>) -> Self {
        Self {
            uncounted: Some(start_of(slots.start)),
            slots,
            keys: 0,
        }
    }
}

impl Listing {
    fn new(unread: Range<u64>, limit: u64, purpose: Purpose) -> Self {
        Self {
            unread,
            limit: limit as u32,
            keys: Vec::new(),
            purpose,
        }
    }

    fn is_complete(&self) -> bool {
        let keys_max = match self.purpose {
            Purpose::Start(_) => LISTED_MAX,
            Purpose::Window(_) => PAGE_KEYS.into(),
        };
        self.unread.is_empty() || self.keys.len() as u64 > keys_max
    }

    fn add(&mut self, mut page: Page) {
        if let Purpose::Window(_) = self.purpose {
            // A request can only end with a slot, so the page may go beyond the window.
            let slot_start = cursor(start_of(position(self.unread.start).slot));
            page.keys
                .retain(|key| slot_start + scan_hash(key) < self.unread.end);
        }
        self.keys.append(&mut page.keys);
        self.unread.start = page.next.map_or(self.unread.end, cursor);
        self.limit = PAGE_KEYS.min(2 * self.limit);
    }
}

fn start_of(slot: u16) -> ScanPosition {
    ScanPosition { slot, hash: 0 }
}

fn scan_hash(key: &Bytes) -> u64 {
    scan_position(key).hash.into()
}
