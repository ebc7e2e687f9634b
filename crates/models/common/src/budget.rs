//! Limits the work that one operation may do on a view of the engine.
//!
//! A reactor thread serves many clients, so it must not run a long read or wait for the disk. It reads through a
//! [`Budgeted`] view, which fails with a "postponed" error instead. The caller then repeats the operation as a
//! background job.
//!
//! Work is counted in rows (key-value pairs of the engine) rather than in time, so that simulations are deterministic.
//! A row costs about a microsecond.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs, Seen, SizeSample, View, Visitor};

/// Each this many bytes of a value count as one additional row.
pub const BYTES_PER_ROW: usize = 1024;

/// The cost, in rows, of seeking to the start of a range.
const SEEK_ROWS: u64 = 4;

/// A view whose reads are [postponed](EngineError::would_block) once they exceed a budget.
pub struct Budgeted<'a> {
    view: &'a dyn View,
    waits: bool,
    left: Cell<u64>,
    is_spent: Cell<bool>,
    is_cold: Cell<bool>,
    stop: Option<&'a AtomicBool>,
}

impl<'a> Budgeted<'a> {
    /// Creates a view for the reactor. Reads that need the disk are postponed too.
    #[inline]
    pub fn new(view: &'a dyn View, rows: u64) -> Self {
        Self {
            view,
            waits: false,
            left: Cell::new(rows),
            is_spent: Cell::new(false),
            is_cold: Cell::new(false),
            stop: None,
        }
    }

    /// Creates a view for a thread that may wait for the disk.
    #[inline]
    pub fn waiting(view: &'a dyn View, rows: u64) -> Self {
        Self {
            waits: true,
            ..Self::new(view, rows)
        }
    }

    /// Lets another thread end the work: once `stop` is set, the budget counts as spent.
    #[must_use]
    pub fn until(self, stop: &'a AtomicBool) -> Self {
        let stop = Some(stop);
        Self { stop, ..self }
    }

    /// The rows that may still be read.
    #[inline]
    pub fn left(&self) -> u64 {
        self.left.get()
    }

    /// Resets the budget to `rows`.
    #[inline]
    pub fn allow(&self, rows: u64) {
        self.left.set(rows);
        self.is_spent.set(false);
    }

    /// Whether a read was postponed because the budget ran out, rather than because it needed the disk.
    #[inline]
    pub fn is_spent(&self) -> bool {
        self.is_spent.get()
    }

    /// Whether the current budget has run out, or any read through this view has needed the disk.
    #[inline]
    pub fn has_postponed(&self) -> bool {
        self.is_spent.get() | self.is_cold.get()
    }

    #[cold]
    fn note(&self, error: &EngineError) {
        self.is_cold.set(self.is_cold.get() || error.is_would_block());
    }

    fn counted<'s>(&'s self, open: impl FnOnce() -> Pairs<'s>) -> Pairs<'s> {
        if let Err(error) = self.charge(SEEK_ROWS) {
            return Box::new(std::iter::once(Err(error)));
        }
        let mut pairs = Some(open());
        Box::new(std::iter::from_fn(move || {
            let pair = pairs.as_mut()?.next()?.inspect_err(|error| self.note(error));
            let pair = pair.and_then(|pair| self.charge(rows_of(pair.0.len() + pair.1.len())).map(|()| pair));
            if pair.is_err() {
                pairs = None;
            }
            Some(pair)
        }))
    }
}

/// The cost of reading a row of this size.
#[inline]
pub(crate) fn rows_of(bytes: usize) -> u64 {
    1 + (bytes / BYTES_PER_ROW) as u64
}

impl View for Budgeted<'_> {
    #[inline]
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = if self.waits {
            self.view.get(key)
        } else {
            self.view.try_get(key)
        };
        match &found {
            Ok(value) => self.charge(rows_of(value.as_ref().map_or(0, Bytes::len)))?,
            Err(error) => self.note(error),
        }
        found
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let scan = if self.waits { View::scan } else { View::try_scan };
        self.counted(|| scan(self.view, start, end))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        let scan = if self.waits {
            View::scan_reverse
        } else {
            View::try_scan_reverse
        };
        self.counted(|| scan(self.view, start, end))
    }

    fn visit(&self, start: &[u8], end: &[u8], visitor: &mut Visitor<'_>) -> Result<(), EngineError> {
        self.charge(SEEK_ROWS)?;
        let visit = if self.waits { View::visit } else { View::try_visit };
        // An error of the visitor says nothing about the disk.
        let mut is_in_visitor = false;
        let result = visit(self.view, start, end, &mut |key, value| {
            is_in_visitor = true;
            self.charge(rows_of(key.len() + value.len()))?;
            let wants_more = visitor(key, value)?;
            is_in_visitor = false;
            Ok(wants_more)
        });
        if let (Err(error), false) = (&result, is_in_visitor) {
            self.note(error);
        }
        result
    }

    /// Sampling may read from the disk, so the reactor scans instead, within its budget.
    fn sample_size(&self, start: &[u8], end: &[u8]) -> Result<SizeSample, EngineError> {
        if !self.waits {
            return SizeSample::of_scan(self.scan(start, end));
        }
        let sample = self.view.sample_size(start, end)?;
        self.charge(sample.rows_read).map(|()| sample)
    }

    /// Free of charge, because it serves to read the rows that a transaction replaces, whose changes were charged.
    fn peek(&self, keys: &[&[u8]], seen: &mut Seen<'_>) {
        self.view.peek(keys, seen);
    }

    #[inline]
    fn charge(&self, rows: u64) -> Result<(), EngineError> {
        let goes_on = |_: &u64| self.stop.is_none_or(|stop| !stop.load(Ordering::Relaxed));
        let Some(left) = self.left.get().checked_sub(rows).filter(goes_on) else {
            self.is_spent.set(true);
            return Err(EngineError::would_block());
        };
        self.left.set(left);
        Ok(())
    }
}
