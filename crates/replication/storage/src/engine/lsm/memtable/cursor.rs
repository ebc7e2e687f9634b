//! An ordered cursor over a memtable, which may be written to between two steps. It reads each key as of write batch number
//! `batch`, and reports one that only later batches have written as `Change::Later`. The order of keys comes from the
//! memtable's B+-tree, in which a `Gap` is a position between two keys. Keys and values are in *stripes*, its hash
//! partitions.

use std::hint::black_box;
use std::sync::Arc;

use bytes::Bytes;

use super::order::{Gap, Order};
use super::stripe::Value;
use super::{Memtable, NEWEST, Row};
use crate::engine::lsm::locks::read;
use crate::engine::lsm::merge::{Change, ScanPlan};

/// A long scan loads this many rows at a time into the CPU cache. Neighbors in key order are far apart in memory, so a
/// flush would otherwise wait for each of them.
const PREFETCHED_ROWS: usize = 32;
/// Shorter scans are mostly of hot rows, which prefetching would only slow down.
const PREFETCHED_FROM: usize = 256;
const CACHE_LINE_BYTES: usize = 64;
/// The hardware prefetcher takes over after this many cache lines of a value.
const VALUE_LINES_MAX: usize = 4;

pub(in super::super) struct MemtableCursor {
    memtable: Arc<Memtable>,
    batch: u64,
    /// The cursor's position. It is valid only while the memtable still has `len` keys.
    gap: Gap,
    len: Option<usize>,
    row: Row,
    key: Vec<u8>,
    steps: usize,
}

impl MemtableCursor {
    /// While the cursor is in use, `batch` must stay pinned or the memtable must not be written.
    pub(in super::super) fn new(memtable: Arc<Memtable>, batch: u64) -> Self {
        Self {
            memtable,
            batch,
            gap: Gap::default(),
            len: None,
            row: Row::default(),
            key: Vec::new(),
            steps: 0,
        }
    }

    /// Makes the next step seek to the start of its range.
    pub(in super::super) fn reset(&mut self) {
        self.len = None;
    }

    /// Moves to the first key of the scan, or else to the next key. The caller checks for the end of the range.
    pub(in super::super) fn step(&mut self, plan: &ScanPlan) -> Option<Change> {
        let memtable = &*self.memtable;
        let order = read(&memtable.order.0);
        match self.len.replace(order.len()) {
            None => {
                self.gap = plan
                    .origin()
                    .map_or_else(|| order.end(), |key| order.seek(key, memtable))
            }
            Some(len) if len == order.len() => {}
            // Keys were inserted since the last step, so the position is found again from the current key.
            Some(_) => {
                self.gap = order.seek(&self.key, memtable);
                if !plan.is_reverse {
                    order.forward(&mut self.gap);
                }
            }
        }
        self.row = advance(&order, &mut self.gap, plan)?;
        self.steps += 1;
        if self.steps >= PREFETCHED_FROM && self.steps.is_multiple_of(PREFETCHED_ROWS) {
            let mut gap = self.gap;
            let ahead = std::iter::from_fn(|| advance(&order, &mut gap, plan));
            prefetch(memtable, &ahead.take(PREFETCHED_ROWS).collect::<Vec<_>>());
        }
        drop(order);
        let stripe = read(&memtable.stripes[self.row.stripe].0);
        self.key.clear();
        self.key.extend_from_slice(stripe.key(self.row.place));
        Some(match stripe.value(self.row.place, self.batch) {
            None => Change::Later,
            Some(Value::Deleted) => Change::Delete,
            Some(_) => Change::Put,
        })
    }

    pub(in super::super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(in super::super) fn value(&self) -> Option<Bytes> {
        let stripe = read(&self.memtable.stripes[self.row.stripe].0);
        stripe.value(self.row.place, self.batch)?.to_bytes()
    }

    /// Returns the current value if it is reference-counted, and otherwise copies it to `buffer`. So its user holds no lock.
    pub(in super::super) fn share_or_copy(&self, buffer: &mut Vec<u8>) -> Option<Bytes> {
        let stripe = read(&self.memtable.stripes[self.row.stripe].0);
        match stripe.value(self.row.place, self.batch) {
            Some(Value::Inline(value)) => value.clone_into(buffer),
            Some(Value::Shared(value)) => return Some(value.clone()),
            Some(Value::Deleted) | None => unreachable!("the cursor is on a put"),
        }
        None
    }

    /// Passes the current value to `take` without copying it.
    pub(in super::super) fn with_value<T>(&self, take: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let stripe = read(&self.memtable.stripes[self.row.stripe].0);
        take(stripe.value(self.row.place, self.batch).and_then(Value::as_slice))
    }
}

/// Loads the keys and values of these rows into the CPU cache.
fn prefetch(memtable: &Memtable, rows: &[Row]) {
    let stripes = memtable.read_stripes(rows.iter().map(|row| row.stripe));
    for row in rows {
        black_box(stripes.get(row.stripe).follow(row.place));
    }
    for row in rows {
        if let Some(Value::Inline(value)) = stripes.get(row.stripe).value(row.place, NEWEST) {
            for byte in value.iter().step_by(CACHE_LINE_BYTES).take(VALUE_LINES_MAX) {
                black_box(*byte);
            }
        }
    }
}

fn advance(order: &Order, gap: &mut Gap, plan: &ScanPlan) -> Option<Row> {
    if plan.is_reverse {
        order.back(gap)
    } else {
        order.forward(gap)
    }
}
