//! Walks through a memtable, which may be written between two steps.

use std::sync::Arc;

use bytes::Bytes;

use super::order::Gap;
use super::stripe::Value;
use super::{Memtable, Row};
use crate::engine::lsm::locks::read;
use crate::engine::lsm::merge::{Change, Course};

pub(in super::super) struct MemtableCursor {
    memtable: Arc<Memtable>,
    batch: u64,
    /// Where it goes on, as long as the memtable has so many keys.
    gap: Gap,
    len: Option<usize>,
    row: Row,
    key: Vec<u8>,
}

impl MemtableCursor {
    /// `batch` stays pinned, or nothing is written, as long as this is used.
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

    /// Makes the next step a first one.
    pub(in super::super) fn reset(&mut self) {
        self.len = None;
    }

    /// Goes to the first key of the course, and from then on to the next, which may be beyond it.
    pub(in super::super) fn step(&mut self, course: &Course) -> Option<Change> {
        let memtable = &*self.memtable;
        let order = read(&memtable.order.0);
        match self.len.replace(order.len()) {
            None => {
                self.gap = course
                    .origin()
                    .map_or_else(|| order.end(), |key| order.seek(key, memtable))
            }
            Some(len) if len == order.len() => {}
            Some(_) => {
                self.gap = order.seek(&self.key, memtable);
                if !course.is_reverse {
                    order.forward(&mut self.gap);
                }
            }
        }
        self.row = if course.is_reverse {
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

    /// The same without a copy.
    pub(in super::super) fn with_value<T>(&self, take: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let stripe = read(&self.memtable.stripes[self.row.stripe].0);
        take(match stripe.value(self.row.place, self.batch) {
            None | Some(Value::Deleted) => None,
            Some(Value::Inline(value)) => Some(value),
            Some(Value::Shared(value)) => Some(value),
        })
    }
}
