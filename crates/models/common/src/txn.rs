//! A write batch with read-your-own-writes, on top of a view of the engine. Every model applies its commands through
//! it.
//!
//! Unlike the transactions that clients see, a [`Txn`] has no locks and no conflicts. It only buffers changes, so that
//! later commands see them, they can be rolled back to a savepoint, and they reach the engine atomically.
//!
//! Two optional parts bound the memory of a command, whatever data it meets: `usage` counts what it holds against a
//! [`Budget`], and `overflow` moves the rows of a large batch to disk.

mod index;
mod ordered;
mod overflow;
mod preloaded;
mod surplus;
mod usage;

use std::{
    cell::{Cell, RefCell},
    cmp::Ordering,
    iter,
    ops::{Bound, Range},
};

use bytes::Bytes;
use quorate_storage::engine::{
    Counted, EngineError, Layer, Pairs, ScanHint, View, Visitor, WriteBatch, visit_pairs,
};

use self::index::{Index, hash_of};
use self::ordered::Ordered;
use self::overflow::Overflow;
pub use self::overflow::Spilling;
use self::preloaded::Preloaded;
use self::surplus::Surplus;
use self::usage::Usage;
pub use self::usage::{Budget, Mark, ROW_BYTES};
use crate::budget::rows_of;
use crate::meter::Meter;

/// An ascending scan tries to skip ahead after passing this many consecutive deletes; see `Ordered::deleted_ranges`.
const SKIP_EVERY: usize = 16;

/// Room for so many changes is allocated with the first. That is 1 KiB, and enough for most batches of a pipeline.
const FIRST_CAPACITY: usize = 16;

/// A transaction that reads from a view and sees its own changes. It collects the commands that a shard applies
/// together, and becomes one engine batch.
///
/// Changes are appended to a list. Most transactions are plain SETs that never read, so the list is indexed lazily: the
/// first read builds a hash index, and later reads bring it up to date. From then on a second write to a key replaces
/// the first, so a counter that is incremented a hundred times is one change. Range scans have a separate ordered
/// index, also built lazily.
pub struct Txn<'a> {
    view: &'a dyn View,
    changes: Vec<(Bytes, Option<Bytes>)>,
    /// The number of changes at the savepoint. `replaced` is the undo log for those among them that were overwritten
    /// since.
    kept: usize,
    replaced: Vec<(usize, Option<Bytes>)>,
    /// The positions of the changes that were overwritten since [`Txn::begin_journal`].
    journal: Option<Vec<usize>>,
    bytes: usize,
    /// See [`Txn::work`] and [`Txn::allow`].
    work: Cell<u64>,
    work_max: u64,
    /// If set, counts the bytes that are written.
    pub meter: Option<Meter>,
    /// In a `RefCell` because reads extend it.
    index: RefCell<Index>,
    ordered: RefCell<Ordered>,
    surpluses: RefCell<Vec<Surplus>>,
    /// Boxed, because most transactions have none and are moved several times.
    preloaded: Option<Box<Preloaded>>,
    overflow: Option<Box<Overflow<'a>>>,
    /// The budget of the current write or read. Entries of cluster versions before 20 have none.
    budget: Option<Budget>,
    /// Absent while the work is too small to reach any budget.
    usage: Option<Box<Usage>>,
}

/// A point in a transaction to which it can be rolled back.
#[derive(Clone, Copy, Debug)]
pub struct Savepoint {
    changes: usize,
    /// The savepoint of the spill, if there was one.
    spill: Option<u64>,
}

/// The direction of an ordered read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// From the least key on.
    Ascending,
    /// From the greatest key on.
    Descending,
}

impl Order {
    /// The other direction.
    #[must_use]
    pub fn reversed(self) -> Self {
        match self {
            Self::Ascending => Self::Descending,
            Self::Descending => Self::Ascending,
        }
    }
}

impl<'a> Txn<'a> {
    /// A transaction without changes.
    #[must_use]
    #[inline]
    pub fn new(view: &'a dyn View) -> Self {
        Self {
            view,
            changes: Vec::new(),
            kept: 0,
            replaced: Vec::new(),
            journal: None,
            bytes: 0,
            work: Cell::new(0),
            work_max: u64::MAX,
            meter: None,
            index: RefCell::default(),
            ordered: RefCell::default(),
            surpluses: RefCell::default(),
            preloaded: None,
            overflow: None,
            budget: None,
            usage: None,
        }
    }

    /// The value of an engine key, with the changes made so far.
    ///
    /// # Errors
    ///
    /// If the underlying view fails, or postpones the read.
    #[inline]
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.is_spent() {
            return Err(EngineError::would_block());
        }
        let found = match self.change_of(key) {
            Some(value) => {
                self.count(length(value.as_ref()));
                Ok(value.clone())
            }
            None => match self.preloaded(key) {
                Some(value) => self.view.charge(1).map(|()| value.clone()),
                None => self.base().get(key),
            },
        };
        match &self.usage {
            None => found,
            Some(usage) => usage.count_found(found),
        }
    }

    /// Like [`Txn::get`], for a key that cannot be in the underlying view.
    ///
    /// # Errors
    ///
    /// As [`Txn::get`].
    #[inline]
    pub fn get_new(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.is_spent() || self.change_of(key).is_some() {
            return self.get(key);
        }
        let found = self.spilled_value(key);
        match &self.usage {
            None => found,
            Some(usage) => usage.count_found(found),
        }
    }

    /// A copy from which a command can read while it writes to this transaction. It holds none of its reads, and must be dropped
    /// before the next rollback.
    #[must_use]
    pub fn frozen(&self) -> Self {
        let mut frozen = Self {
            changes: self.changes.clone(),
            overflow: self.overflow.as_ref().map(|overflow| Box::new(overflow.frozen())),
            ..Self::new(self.view)
        };
        if self.usage.is_some() {
            frozen.begin_counting(|_| false);
            frozen.set_holds_reads(false);
        }
        frozen.budget = self.budget;
        frozen
    }

    /// The view beneath the changes that are in memory.
    #[inline]
    fn base(&self) -> &dyn View {
        self.overflow.as_deref().map_or(self.view, |overflow| overflow)
    }

    /// Like [`Txn::get`] for each key, but faster, because the waits for the processor's cache overlap. The budget is
    /// checked only after all rows in memory are copied, so they must be few and short.
    ///
    /// # Errors
    ///
    /// If the underlying view fails, or postpones a read.
    pub fn get_all(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>, EngineError> {
        if self.has_spilled() {
            return keys.iter().map(|key| self.get(key)).collect();
        }
        let places = Vec::from_iter((0..keys.len()).filter(|at| self.change_of(&keys[*at]).is_none()));
        let (unchanged, mut found) = (places.iter().map(|at| &keys[*at][..]), vec![None; keys.len()]);
        self.view.peek(&Vec::from_iter(unchanged), &mut |at, value| {
            found[places[at]] = Some(value.map(Bytes::copy_from_slice));
        });
        let value = |(key, found): (&Vec<u8>, _)| match found {
            Some(value) if !self.is_spent() => {
                let found = (self.view.charge(rows_of(length(Option::as_ref(&value))))).map(|()| value);
                match &self.usage {
                    None => found,
                    Some(usage) => usage.count_found(found),
                }
            }
            _ => self.get(key),
        };
        keys.iter().zip(found).map(value).collect()
    }

    /// Reads rows that will be needed soon, all together, which is faster than one by one. It leaves out those that are
    /// long or not in memory, so it costs no budget and cannot fail.
    pub fn preload(&mut self, mut keys: Vec<Vec<u8>>) {
        keys.retain(|key| self.change_of(key).is_none() && !self.has_spilled());
        self.preloaded.get_or_insert_default().add(self.view, keys);
    }

    /// How many more keys may be [preloaded](Self::preload).
    #[must_use]
    #[inline]
    pub fn room_to_preload(&self) -> usize {
        self.preloaded
            .as_deref()
            .map_or(preloaded::KEYS_MAX, Preloaded::room)
    }

    /// The value of a [preloaded](Self::preload) key before any changes.
    #[must_use]
    #[inline]
    pub fn preloaded(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.preloaded.as_ref()?.get(key)
    }

    /// See [`View::charge`].
    ///
    /// # Errors
    ///
    /// If the underlying view fails, or postpones the read.
    #[inline]
    pub fn charge(&self, rows: u64) -> Result<(), EngineError> {
        if let Some(usage) = &self.usage {
            usage.add_work(rows);
        }
        self.view.charge(rows)
    }

    /// The latest change of an engine key, if it has one that is not [spilled](Self::spill_to).
    #[inline]
    pub fn change_of(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        if self.changes.is_empty() {
            return None;
        }
        let mut index = self.index.borrow_mut();
        index.catch_up(&self.changes);
        let at = index.find(&self.changes, hash_of(key), key)?;
        Some(&self.changes[at].1)
    }

    /// The pairs of `[start, end)`, with the changes made so far.
    pub fn range(&self, start: &[u8], end: &[u8], order: Order) -> Pairs<'_> {
        let stored = match order {
            Order::Ascending => self.base().scan(start, end),
            Order::Descending => self.base().scan_reverse(start, end),
        };
        self.counted(self.merge(stored, start..end, order, order == Order::Ascending))
    }

    #[inline]
    fn counted<'p>(&'p self, pairs: Pairs<'p>) -> Pairs<'p> {
        match &self.usage {
            None => pairs,
            Some(usage) => usage.count_pairs(pairs),
        }
    }

    /// Merges the changes in a range into its `stored` pairs. Ranges of deleted rows may be skipped only if `stored` is
    /// ascending and leaves no pair out.
    fn merge<'p>(
        &'p self,
        stored: Pairs<'p>,
        range: Range<&[u8]>,
        order: Order,
        may_skip: bool,
    ) -> Pairs<'p> {
        if self.changes.is_empty() {
            return stored;
        }
        self.ordered.borrow_mut().catch_up(&self.changes);
        let mut stored = stored.peekable();
        let mut left = (
            Bound::Included(range.start.to_vec()),
            Bound::Excluded(range.end.to_vec()),
        );
        let mut own = self.first_changed(&left, order);
        Box::new(iter::from_fn(move || {
            let (mut deletes, mut first) = (0, None);
            loop {
                let (key, at) = match (stored.peek(), &own) {
                    (Some(Ok((key, _))), Some((changed, _))) => match (order, changed.cmp(key)) {
                        (Order::Ascending, Ordering::Greater) | (Order::Descending, Ordering::Less) => {
                            return stored.next();
                        }
                        (_, Ordering::Equal) => {
                            stored.next();
                            own.take()?
                        }
                        _ => own.take()?,
                    },
                    (None, Some(_)) => own.take()?,
                    (Some(Err(_)), _) | (_, None) => {
                        // Stop after an error, since stored rows between the remaining changes would be missed.
                        own = None;
                        return stored.next();
                    }
                };
                match order {
                    Order::Ascending => left.0 = Bound::Excluded(key.to_vec()),
                    Order::Descending => left.1 = Bound::Excluded(key.to_vec()),
                }
                own = self.first_changed(&left, order);
                self.count(length(self.changes[at].1.as_ref()));
                if self.is_spent() {
                    return Some(Err(EngineError::would_block()));
                }
                if let Some(value) = &self.changes[at].1 {
                    return Some(Ok((key, value.clone())));
                }
                deletes += 1;
                if deletes % SKIP_EVERY == 0
                    && may_skip
                    && let Bound::Excluded(end) = &left.1
                {
                    let first = first.get_or_insert_with(|| key.clone()).clone();
                    let reach = self.ordered.borrow_mut().note_deleted_range(first, key.clone());
                    if reach > key {
                        let rest: Pairs<'_> = if reach < *end {
                            self.base().scan(&reach, end)
                        } else {
                            Box::new(iter::empty())
                        };
                        (stored, left.0) = (rest.peekable(), Bound::Included(reach.to_vec()));
                        own = self.first_changed(&left, order);
                    }
                }
            }
        }))
    }

    /// The first changed key between two bounds, and the position of its latest change.
    fn first_changed(
        &self,
        bounds: &(Bound<Vec<u8>>, Bound<Vec<u8>>),
        order: Order,
    ) -> Option<(Bytes, usize)> {
        let (start, end) = (
            bounds.0.as_ref().map(Vec::as_slice),
            bounds.1.as_ref().map(Vec::as_slice),
        );
        let is_empty = match (start, end) {
            (Bound::Included(start), Bound::Excluded(end)) => start >= end,
            (Bound::Excluded(start), Bound::Excluded(end)) => start >= end,
            _ => false,
        };
        if is_empty {
            return None;
        }
        let ordered = self.ordered.borrow();
        let mut range = ordered.latest.range::<[u8], _>((start, end));
        let found = match order {
            Order::Ascending => range.next(),
            Order::Descending => range.next_back(),
        };
        found.map(|(key, at)| (key.clone(), *at))
    }

    /// Sets an engine key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.change(key.into(), Some(value.into()));
    }

    /// Removes an engine key.
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.change(key.into(), None);
    }

    /// Rewrites a key with its current value, so that a WATCH sees a write. The meter does not count this, because
    /// replicas of older versions omit the write and must refuse the same commands.
    #[inline]
    pub fn touch(&mut self, key: Bytes, held: Option<Bytes>) {
        let meter = self.meter.take();
        self.change(key, held);
        self.meter = meter;
    }

    /// Accounts for a write that is omitted because it would change nothing and must not trigger a WATCH. The meter
    /// still counts it, as in older versions.
    #[inline]
    pub fn spare(&mut self, key: &Bytes, value_bytes: usize) {
        if let Some(meter) = &mut self.meter {
            meter.add(key, value_bytes);
        }
    }

    /// Returns a savepoint. Until the next one, the transaction can be rolled back to it.
    #[inline]
    pub fn savepoint(&mut self) -> Savepoint {
        self.kept = self.changes.len();
        self.replaced.clear();
        self.position()
    }

    #[inline]
    fn position(&mut self) -> Savepoint {
        Savepoint {
            changes: self.changes.len(),
            spill: self.overflow.as_mut().and_then(|overflow| overflow.savepoint()),
        }
    }

    /// Releases the savepoint, so that no old values are kept for it.
    #[inline]
    pub fn release(&mut self) {
        self.kept = 0;
        self.replaced.clear();
    }

    /// Undoes all changes since the savepoint, which must be the latest one.
    pub fn roll_back(&mut self, to: Savepoint) {
        assert_eq!(
            to.changes, self.kept,
            "only the latest savepoint can be rolled back to"
        );
        while let Some((at, value)) = self.replaced.pop() {
            self.replace(at, value);
        }
        self.truncate(to);
    }

    /// Removes the changes that were added since a savepoint.
    fn truncate(&mut self, to: Savepoint) {
        let has_spilled = self.has_spilled();
        if let Some(overflow) = &mut self.overflow {
            overflow.roll_back(to.spill);
        }
        if to.changes == self.changes.len() && !has_spilled {
            return;
        }
        let index = self.index.get_mut();
        index.forget_from(to.changes, &self.changes);
        for surplus in self.surpluses.get_mut() {
            surplus.forget_from(to.changes, &self.changes);
        }
        let undone = self.changes.drain(to.changes..);
        self.bytes -= undone
            .map(|(key, value)| key.len() + length(value.as_ref()))
            .sum::<usize>();
        // A rollback is rare, so the index is built again.
        *self.ordered.get_mut() = Ordered::default();
    }

    /// Starts to record which engine keys are written. Pass the result to [`Txn::end_journal`].
    pub fn begin_journal(&mut self) -> usize {
        self.journal = Some(Vec::new());
        self.changes.len()
    }

    /// The engine keys that were written since the journal began, unless they were spilled. May contain duplicates, and
    /// writes that were rolled back.
    #[must_use]
    pub fn journal(&self, begun: usize) -> Vec<Bytes> {
        let replaced = self.journal.iter().flatten().copied().filter(|at| *at < begun);
        let places = replaced.chain(begun..self.changes.len());
        places.map(|at| self.changes[at].0.clone()).collect()
    }

    /// Stops recording, and returns the [`Txn::journal`].
    pub fn end_journal(&mut self, begun: usize) -> Vec<Bytes> {
        let rows = self.journal(begun);
        self.journal = None;
        rows
    }

    /// Sets a budget for [`Txn::work`], and resets the count. Writes cannot fail, so exceeding it postpones the next
    /// read.
    #[inline]
    pub fn allow(&mut self, rows: u64) {
        self.work.set(0);
        self.work_max = rows;
    }

    /// The work that a [`Budgeted`](crate::Budgeted) view does not see: rows that were written, or read from among the changes.
    #[must_use]
    #[inline]
    pub fn work(&self) -> u64 {
        self.work.get()
    }

    /// Whether [`Txn::work`] has exceeded its budget.
    #[must_use]
    #[inline]
    pub fn is_spent(&self) -> bool {
        self.work() > self.work_max
    }

    /// Whether the changes will be discarded: the work is [spent](Self::is_spent), or has exceeded its budget. A long loop that
    /// only writes asks this, because no read would stop it.
    #[must_use]
    #[inline]
    pub fn is_abandoned(&self) -> bool {
        self.is_spent() || self.excess().is_some()
    }

    #[inline]
    fn count(&self, bytes: usize) {
        self.work.set(self.work() + rows_of(bytes));
    }

    /// Whether there are no changes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The underlying view and the changes, except those that are [spilled](Self::spill_to).
    #[must_use]
    #[inline]
    pub fn as_layer(&self) -> Layer<'_> {
        (self.view, &self.changes)
    }

    /// The number of changes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// The total size of the changed keys and their values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// About the memory that the changes take.
    #[must_use]
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.changes.len() * ROW_BYTES
    }

    /// The changes, to be written at once.
    ///
    /// # Panics
    ///
    /// If it [may spill](Self::spill_to), and [`Self::take_spill`] was not called.
    #[must_use]
    #[inline]
    pub fn into_batch(self) -> WriteBatch {
        assert!(self.overflow.is_none(), "the spill must be taken first");
        WriteBatch {
            changes: self.changes,
        }
    }

    /// Overwrites the value of the change at `at`, and returns the old value.
    fn replace(&mut self, at: usize, value: Option<Bytes>) -> Option<Bytes> {
        self.bytes += length(value.as_ref());
        let old = std::mem::replace(&mut self.changes[at].1, value);
        self.bytes -= length(old.as_ref());
        let (key, value) = &self.changes[at];
        if old.is_none() && value.is_some() {
            self.ordered.get_mut().note_put(key);
        }
        for surplus in self.surpluses.get_mut() {
            surplus.note(key);
        }
        old
    }

    /// Sets an engine key, or removes it.
    pub fn change(&mut self, key: Bytes, value: Option<Bytes>) {
        self.count(key.len() + length(value.as_ref()));
        if let Some(meter) = &mut self.meter {
            meter.add(&key, length(value.as_ref()));
        }
        if self.usage.is_some() || self.overflow.is_some() {
            return self.change_counted(key, value);
        }
        self.change_in_memory(key, value);
    }

    #[inline(never)]
    fn change_counted(&mut self, key: Bytes, value: Option<Bytes>) {
        // Beyond the budget all changes are undone anyway, and a loop that only writes would not learn of it.
        if (self.usage.as_mut()).is_some_and(|usage| !usage.count_change(&key, length(value.as_ref()))) {
            return;
        }
        if self.spills(&key) {
            self.spill(key, value);
        } else {
            self.change_in_memory(key, value);
        }
        if let Some(usage) = &self.usage {
            usage.note_batch(self.memory_bytes());
        }
    }

    #[inline(always)]
    fn change_in_memory(&mut self, key: Bytes, value: Option<Bytes>) {
        let index = self.index.get_mut();
        // A change may only be replaced if the index has the whole list. Otherwise a later change of the same key could
        // win.
        if index.is_current(&self.changes) {
            let hash = hash_of(&key);
            if let Some(at) = index.find(&self.changes, hash, &key) {
                let old = self.replace(at, value);
                if let Some(journal) = &mut self.journal {
                    journal.push(at);
                }
                if let Some(usage) = &mut self.usage {
                    usage.note_replaced(at, &old);
                }
                if at < self.kept {
                    self.replaced.push((at, old));
                }
                return;
            }
            index.push(hash);
        }
        self.bytes += key.len() + length(value.as_ref());
        if self.changes.capacity() == 0 {
            self.changes = Vec::with_capacity(FIRST_CAPACITY);
        }
        self.changes.push((key, value));
    }
}

/// Lets transactions be nested.
impl View for Txn<'_> {
    fn layer(&self) -> Option<Layer<'_>> {
        Some(self.as_layer())
    }

    fn surplus(&self, counted: &Counted<'_>) -> Result<i64, EngineError> {
        surplus::of(self, counted)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Txn::get(self, key)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.range(start, end, Order::Ascending)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.range(start, end, Order::Descending)
    }

    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        match &self.usage {
            _ if !self.changes.is_empty() => visit_pairs(self.scan(start, end), visitor),
            None => self.base().visit(start, end, visitor),
            Some(usage) => self.base().visit(start, end, &mut |key, value| {
                usage.count_pair(key.len() + value.len())?;
                visitor(key, value)
            }),
        }
    }

    fn scan_hinted(&self, start: &[u8], end: &[u8], hint: ScanHint<'_>) -> Pairs<'_> {
        let stored = self.base().scan_hinted(start, end, hint);
        self.counted(self.merge(stored, start..end, Order::Ascending, hint.filter.is_none()))
    }

    fn charge(&self, rows: u64) -> Result<(), EngineError> {
        Txn::charge(self, rows)
    }
}

fn length(value: Option<&Bytes>) -> usize {
    value.map_or(0, Bytes::len)
}

impl std::fmt::Debug for Txn<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Txn")
            .field("changes", &self.changes)
            .finish_non_exhaustive()
    }
}
