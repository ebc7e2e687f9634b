//! An ordered cursor over a memtable, which may be written to between two steps.

use std::sync::Arc;

use bytes::Bytes;

use super::order::Gap;
use super::stripe::Value;
use super::{Memtable, Row};
use crate::engine::lsm::locks::read;
use crate::engine::lsm::merge::{Change, ScanPlan};

pub(in super::super) struct MemtableCursor {
    memtable: Arc<Memtable>,
    batch: u64,
    /// The cursor's position. It is valid only while the memtable still has `len` keys.
    gap: Gap,
    len: Option<usize>,
    row: Row,
    key: Vec<u8>,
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
            Some(_) => {
                self.gap = order.seek(&self.key, memtable);
                if !plan.is_reverse {
                    order.forward(&mut self.gap);
                }
            }
        }
        self.row = if plan.is_reverse {
            order.back(&mut self.gap)
        } else {
            order.forward(&mut self.gap)
        }?;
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

    /// Passes the current value to `take` without copying it.
    pub(in super::super) fn with_value<T>(&self, take: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let stripe = read(&self.memtable.stripes[self.row.stripe].0);
        take(match stripe.value(self.row.place, self.batch) {
            None | Some(Value::Deleted) => None,
            Some(Value::Inline(value)) => Some(value),
            Some(Value::Shared(value)) => Some(value),
        })
    }
}
