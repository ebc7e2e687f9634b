//! The [`View`] on which a coordinator runs the commands of cross-shard transactions: the rows that it has fetched from the
//! shards. Reading any other row is a *miss*. It is recorded, so that the row is fetched for the next execution, or *pass*.
//!
//! The value of a missed key is guessed, so that one pass finds many misses: whatever value a key has, the database is in
//! a valid state. That is not true of the elements of a collection, so reading one
//! [fails](crate::keys::misses), and so does a scan where it leaves the fetched range.
//!
//! Commands pass engine keys, which are `kind:u8 space:u32 rest`. The *space* is a shard's row prefix; here all
//! fetched rows appear in the space `FETCHED`, and any other is the empty one after a flush. Fetched rows and needs
//! are named without it. The elements of a large value are separate rows, whose names have a *generation*: a number
//! that the value gets when it becomes large.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use quorate_proto::RowRange;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, Pair, Pairs, ScanHint, View};

use super::chain::{self, Trail};
use super::fetched::Fetched;
use super::matching::{Filter, real_name};
use super::need::{Need, SEQUENTIAL_ROWS_MAX};
use super::recent::RecentKeys;
use super::rows::{collection_of, slot_of, space_of, with_space};
use super::speculation::{Guess, Speculation};
use crate::collections::Tree;
use crate::key_stats::CountRequest;
use crate::keys::clocks::TransactionClock;
use crate::keys::deferred_copies::DeferredCopies;
use crate::keys::misses::{missed, missed_element};
use crate::layout::{
    self, EntryTime, FETCHED, FLUSHED, Stored, generations_of, tags, unsharded, without_space,
};

/// Read-ahead: a missed range is fetched with this many rows, plus `AHEAD_FACTOR` for each row that the pass
/// has read there.
const AHEAD_ROWS: u32 = 32;
const AHEAD_FACTOR: u32 = 4;
const AHEAD_ROWS_MAX: u32 = SEQUENTIAL_ROWS_MAX;

/// Descending a tree takes one pass per level. This many passes are allowed for that before neighbors are
/// fetched.
const DESCENT_PASSES: u32 = 6;

/// Once the names of the missed rows add up to this size, a further miss aborts the run.
const MISSED_BYTES_MAX: usize = 4 << 20;

/// A part of a collection that is scanned: the collection's prefix plus the next byte of the row name, and whether
/// the scan runs backwards.
pub(super) type Region = (Bytes, bool);

/// The last range that was read in a region, and the number of rows read there in total.
type Reads = (RowRange, Rc<Cell<u32>>);

pub(super) struct PartialView<'a> {
    pub(super) fetched: &'a Fetched,
    pub(super) clock: TransactionClock<'a>,
    pub(super) copies: DeferredCopies,
    /// The last generation (the number under which a large value's rows are stored) that the batch has given out.
    given: u64,
    /// Counts the needs of the whole pass.
    misses: &'a AtomicUsize,
    /// Whether the running transaction ignores the payload of strings.
    pub(super) omits_strings: Cell<bool>,
    /// If set, this guesses the missing keys. Otherwise they are guessed to be absent.
    pub(super) speculation: RefCell<Option<Speculation>>,
    /// Set in a reconnaissance pass, where this supplies the missing keys.
    pub(super) recent: Option<&'a RecentKeys>,
    /// If set, this looks for chains of keys.
    pub(super) trail: RefCell<Option<Trail>>,
    /// Whether a command has listed or counted keys.
    pub(super) has_listed_keys: Cell<bool>,
    needs: RefCell<Vec<Need>>,
    missed_bytes: Cell<usize>,
    /// The rows among `needs`. Each change of a tree misses the same upper pages.
    missed_rows: RefCell<BTreeSet<Bytes>>,
    /// The regions that already have a range in `needs`. Further ranges there would mostly fetch the same
    /// rows again.
    missed_regions: RefCell<BTreeSet<Region>>,
    reads: RefCell<BTreeMap<Region, Reads>>,
    /// The name of the row that is being looked up, so that a hit allocates nothing.
    row_buffer: RefCell<Vec<u8>>,
}

impl<'a> PartialView<'a> {
    pub(super) fn new(fetched: &'a Fetched, given: u64, misses: &'a AtomicUsize) -> Self {
        Self {
            fetched,
            clock: TransactionClock::new(&fetched.clocks),
            copies: DeferredCopies::default(),
            given,
            misses,
            omits_strings: Cell::default(),
            speculation: RefCell::default(),
            recent: None,
            trail: RefCell::default(),
            has_listed_keys: Cell::default(),
            needs: RefCell::default(),
            missed_bytes: Cell::default(),
            missed_rows: RefCell::default(),
            missed_regions: RefCell::default(),
            reads: RefCell::default(),
            row_buffer: RefCell::default(),
        }
    }

    pub(super) fn note(&self, need: Need) {
        self.misses.fetch_add(1, Ordering::Relaxed);
        self.needs.borrow_mut().push(need);
    }

    /// Notes a need without which the transaction cannot go on.
    pub(super) fn miss(&self, need: Need) -> EngineError {
        self.note(need);
        missed()
    }

    /// Counts a missed row, and returns whether the run may continue.
    fn affords_miss(&self, row: &[u8]) -> bool {
        self.missed_bytes.set(self.missed_bytes.get() + row.len());
        self.missed_bytes.get() <= MISSED_BYTES_MAX
    }

    fn miss_element(&self, row: &Bytes) -> EngineError {
        if self.missed_rows.borrow_mut().insert(row.clone()) {
            self.note(Need::Row(row.clone()));
        }
        if self.affords_miss(row) {
            missed_element()
        } else {
            missed()
        }
    }

    fn miss_range(&self, region: &Region, range: RowRange) -> EngineError {
        if collection_of(&range.start).is_none() {
            return self.miss(Need::Range(range));
        }
        let may_continue = self.affords_miss(&range.start);
        if self.missed_regions.borrow_mut().insert(region.clone()) {
            self.note(Need::Range(range));
        }
        if may_continue { missed_element() } else { missed() }
    }

    /// Asks for the elements on both sides of the first one that was missed, for a transaction that walks a collection in small steps.
    pub(super) fn read_around(&self, doublings: u32) {
        let first = self.needs.borrow().iter().find_map(|need| match need {
            Need::Row(row) | Need::Range(RowRange { start: row, .. }) => {
                collection_of(row).map(|_| row.clone())
            }
            _ => None,
        });
        let row = first.unwrap_or_default();
        let Some((prefix, generation)) = collection_of(&row) else {
            return;
        };
        let is_page = Tree::has_row(&row[prefix.len()..]);
        let Some(doublings) = doublings.checked_sub(if is_page { DESCENT_PASSES } else { 0 }) else {
            return;
        };
        let after = [
            &prefix[..prefix.len() - size_of::<u64>()],
            &(generation + 1).to_be_bytes(),
        ]
        .concat();
        let sides = [
            (row.slice_ref(prefix), row.clone(), true),
            (row.clone(), after.into(), false),
        ];
        for (start, end, is_descending) in sides.into_iter().filter(|(start, end, _)| start < end) {
            self.note(Need::Range(RowRange {
                start,
                end,
                is_descending,
                limit: (AHEAD_ROWS << doublings.min(16)).min(AHEAD_ROWS_MAX),
                omits_strings: false,
            }));
        }
    }

    pub(super) fn has_missed(&self) -> bool {
        self.misses.load(Ordering::Relaxed) > 0
    }

    pub(super) fn has_needs(&self) -> bool {
        !self.needs.borrow().is_empty()
    }

    pub(super) fn take_needs(&self) -> Vec<Need> {
        self.missed_rows.take();
        self.missed_regions.take();
        let mut needs = self.needs.take();
        if let Some(trail) = self.trail.take().filter(|_| needs.len() <= chain::MISSES_MAX) {
            needs.extend(trail.chains.into_iter().map(|chain| Need::Chain(Box::new(chain))));
        }
        needs
    }

    /// The ranges of elements that were read, each with the number of rows as its limit.
    pub(super) fn take_reads(&self) -> impl Iterator<Item = (Region, RowRange)> + use<> {
        let reads = self.reads.take().into_iter();
        reads
            .map(|(region, (range, rows))| {
                (
                    region,
                    RowRange {
                        limit: rows.get(),
                        ..range
                    },
                )
            })
            .filter(|(_, range)| !range.omits_strings)
    }

    /// No collection outside this batch has a higher generation.
    fn stored_generation(&self) -> u64 {
        self.recent
            .map_or(self.fetched.generation, |recent| recent.generation)
    }

    /// Whether the row is an element of a collection that this batch has made large, so that no shard has it.
    fn is_new(&self, row: &[u8]) -> bool {
        let stored_as = |generation| tags::toggle(generation, tags::of(generation));
        collection_of(row).is_some_and(|(_, generation)| stored_as(generation) > self.stored_generation())
    }

    /// The lock that a change of a row needs, unless the batch has it. `has_generations` says whether its transaction has
    /// given out any.
    pub(super) fn lock_for(&self, row: &[u8], value: Option<&Bytes>, has_generations: bool) -> Option<Need> {
        let is_new = |generation| generation > self.stored_generation();
        let has_new_generation = |row: &[u8]| match row[0] {
            layout::DATA => value
                .and_then(|value| Stored::decode(value).ok())
                .is_some_and(|stored| generations_of(&stored).any(is_new)),
            layout::ELEMENT | layout::GARBAGE => {
                // The name begins with `kind:u8 slot:u16 generation:u64`.
                (row[3..].first_chunk()).is_some_and(|generation| is_new(u64::from_be_bytes(*generation)))
            }
            _ => false,
        };
        let row = without_space(row);
        let mut need = match row[0] {
            _ if has_generations && has_new_generation(&row) => Need::Slot(slot_of(&row)),
            layout::DATA if self.fetched.has_locked(&row) || self.missed_rows.borrow().contains(&row) => {
                return None;
            }
            layout::DATA => Need::outline(row),
            kind if unsharded::KINDS.contains(&kind) => Need::Slot(slot_of(&row)),
            _ => return None,
        };
        self.fetched.lacks(&mut need).then_some(need)
    }

    fn note_found(&self, row: &Bytes, value: &Bytes) {
        if let Some(speculation) = self.speculation.borrow_mut().as_mut() {
            speculation.found(row, value);
        }
        if let Some(trail) = self.trail.borrow_mut().as_mut() {
            trail.found(row, value);
        }
    }

    /// Records the miss of a row that is not an element, and guesses its value.
    fn guess(&self, row: Bytes) -> Result<Option<Bytes>, EngineError> {
        if self.missed_rows.borrow_mut().insert(row.clone()) {
            if self
                .trail
                .borrow_mut()
                .as_mut()
                .is_some_and(|trail| trail.missed(&row))
            {
                // A guessed value would only lead back into the chain.
                self.speculation.take();
            }
            let is_outline = row[0] == layout::DATA && self.omits_strings.get();
            let need = if is_outline { Need::outline } else { Need::Row };
            self.note(need(row.clone()));
        }
        if !self.affords_miss(&row) || ![layout::DATA, unsharded::KEY].contains(&row[0]) {
            return Err(missed());
        }
        match self
            .speculation
            .borrow_mut()
            .as_mut()
            .map(|speculation| speculation.guess(&row))
        {
            None => Ok(self.recent.and_then(|recent| recent.get(&row))),
            Some(Some(Guess::Value(value))) => Ok(Some(value)),
            Some(Some(Guess::Large)) => Err(missed_element()),
            Some(None) => Err(missed()),
        }
    }

    /// Misses unless the batch has locked all shards of database 0 as a whole.
    fn lock_all_shards(&self) -> Result<(), EngineError> {
        self.has_listed_keys.set(true);
        let mut slot = 0;
        while slot < SLOTS {
            slot = (self.fetched.locked_shard(slot))
                .ok_or_else(|| self.miss(Need::Shards(slot..SLOTS)))?
                .end;
        }
        Ok(())
    }

    /// Sends a [`CountRequest`] to the shards of its database, and sums up their answers.
    fn count(&self, row: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.has_listed_keys.set(true);
        let (mut slot, mut sum, mut miss) = (0, Some(0), None);
        while slot < SLOTS {
            let time = self.clock.of(slot.max(tags::slot(tags::of_row(row))));
            let asked = CountRequest::for_slot(row, slot, time.map(EntryTime::read));
            slot = match self.fetched.locked_shard(slot) {
                _ if row[0] == unsharded::COUNT => SLOTS,
                Some(slots) => slots.end,
                None => return Err(self.miss(Need::Shards(slot..SLOTS))),
            };
            match self.fetched.rows.get(&asked) {
                Some(value) => {
                    sum = sum.and_then(|sum| Some(sum + CountRequest::number_in(value.as_ref()?)?))
                }
                None => miss = Some(self.miss(Need::Row(asked))),
            }
        }
        miss.map_or(Ok(sum.map(CountRequest::value_of)), Err)
    }

    /// Counts the keys in some slots of database 0 by the tables of their shards.
    fn count_in(&self, slots: Range<u16>) -> Result<Option<Bytes>, EngineError> {
        let (mut slot, mut sum, mut miss) = (slots.start, Some(0), None);
        while slot < slots.end {
            let Some(shard) = self.fetched.locked_shard(slot) else {
                return Err(self.miss(Need::Shards(slot..SLOTS)));
            };
            let row = CountRequest::table_row(shard.start);
            let own = slot - shard.start..slots.end.min(shard.end) - shard.start;
            match self.fetched.rows.get(&row) {
                Some(table) => {
                    sum =
                        sum.and_then(|sum| Some(sum + CountRequest::number_in_table(table.as_ref()?, own)?));
                }
                None if self.missed_rows.borrow_mut().insert(row.clone()) => {
                    miss = Some(self.miss(Need::Row(row)))
                }
                None => miss = Some(missed()),
            }
            slot = shard.end;
        }
        miss.map_or(Ok(sum.map(CountRequest::value_of)), Err)
    }

    fn range(&self, start: &[u8], end: &[u8], is_descending: bool, hint: ScanHint<'_>) -> Pairs<'_> {
        let is_flushed = space_of(start) != FETCHED;
        let end = match space_of(end) {
            FETCHED => without_space(end),
            _ => [&start[..1], &SLOTS.to_be_bytes()].concat().into(),
        };
        let start = without_space(start);
        if is_flushed || start >= end {
            return Box::new(iter::empty());
        }
        if self.is_new(&start) {
            let Some(copy) = self.copies.of(&start) else {
                return Box::new(iter::empty());
            };
            let [start, end] = [start, end].map(|bound| with_space(&copy.old_name(&bound)));
            let renamed = move |(row, value): Pair| (with_space(&copy.new_name(&without_space(&row))), value);
            return Box::new(
                self.range(&start, &end, is_descending, hint)
                    .map(move |pair| pair.map(&renamed)),
            );
        }
        let filter = hint.filter.map(Filter::of).unwrap_or_default();
        let (start, end) = (filter.name(start), filter.name(end));
        let collection = collection_of(&start).map(|(prefix, _)| prefix);
        self.has_listed_keys.update(|has| has || collection.is_none());
        let region = start.slice(..start.len().min(collection.map_or(0, <[u8]>::len) + 1));
        let region = (region, is_descending);
        let mut rest = RowRange {
            omits_strings: collection.is_none(),
            start: start.clone(),
            end: end.clone(),
            is_descending,
            limit: AHEAD_ROWS.max(hint.pairs),
        };
        let count = self.note_read(region.clone(), &rest);
        let known: Box<dyn Iterator<Item = (&Bytes, &Bytes)>> = if is_descending {
            rest.end = self.fetched.known_before(&end).max(&start).clone();
            Box::new(self.fetched.listed.range(rest.end.clone()..end).rev())
        } else {
            rest.start = self.fetched.known_from(&start).min(&end).clone();
            Box::new(self.fetched.listed.range(start..rest.start.clone()))
        };
        let rest = (rest.start < rest.end).then_some(rest);
        let counted = Rc::clone(&count);
        let known = known.map(move |(row, value)| {
            counted.set(counted.get().saturating_add(1));
            Ok((with_space(real_name(row)), value.clone()))
        });
        Box::new(known.chain(rest.into_iter().map(move |mut rest| {
            let ahead = count
                .get()
                .saturating_mul(AHEAD_FACTOR)
                .saturating_add(AHEAD_ROWS);
            rest.limit = rest.limit.max(ahead.min(AHEAD_ROWS_MAX));
            Err(self.miss_range(&region, rest))
        })))
    }

    /// Records a scan, and returns the counter of the rows read in its region.
    fn note_read(&self, region: Region, range: &RowRange) -> Rc<Cell<u32>> {
        let mut reads = self.reads.borrow_mut();
        let count = reads
            .get(&region)
            .map_or_else(Rc::default, |(_, count)| Rc::clone(count));
        reads.insert(region, (range.clone(), Rc::clone(&count)));
        count
    }
}

impl View for PartialView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if key[0] == layout::GENERATIONS {
            let last = self.given.max(self.stored_generation());
            return Ok(Some(Bytes::copy_from_slice(&last.to_le_bytes())));
        }
        if key == [layout::CATALOG] {
            return self.lock_all_shards().map(|()| None);
        }
        if key[0] == FLUSHED || space_of(key) != FETCHED {
            return Ok(None);
        }
        let mut row = self.row_buffer.borrow_mut();
        row.clear();
        row.push(key[0]);
        row.extend_from_slice(&key[layout::HEADER_BYTES..]);
        if self.is_new(&row) {
            let old = self.copies.of(&row).map(|copy| copy.old_name(&row));
            drop(row);
            return old.map_or(Ok(None), |old| self.get(&with_space(&old)));
        }
        match CountRequest::of(&row).map(|request| request.slots) {
            Some(slots) if slots == (0..SLOTS) => return self.count(&row),
            Some(slots) => return self.count_in(slots),
            None => {}
        }
        if let Some((row, value)) = self.fetched.rows.get_key_value(&row[..]) {
            if let Some(value) = value {
                self.note_found(row, value);
            }
            return Ok(value.clone());
        }
        let row = Bytes::copy_from_slice(&row);
        let is_element = collection_of(&row).is_some();
        if (is_element || self.omits_strings.get()) && *self.fetched.known_from(&row) != row {
            return Ok(self.fetched.listed.get(&row).cloned());
        }
        if is_element {
            return Err(self.miss_element(&row));
        }
        self.guess(row)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.range(start, end, false, ScanHint::default())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.range(start, end, true, ScanHint::default())
    }

    fn scan_hinted(&self, start: &[u8], end: &[u8], hint: ScanHint<'_>) -> Pairs<'_> {
        self.range(start, end, false, hint)
    }
}
