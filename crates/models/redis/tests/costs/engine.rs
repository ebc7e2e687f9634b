//! A fake engine that keeps every tombstone forever, and counts the rows and bytes that are touched.

use std::cell::Cell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, LsmSnapshot, Pair, Pairs, View};

/// What was read, passed over or written.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Cost {
    pub(crate) rows: usize,
    pub(crate) bytes: usize,
}

#[derive(Clone, Default)]
pub(super) struct Rows {
    pub(super) all: BTreeMap<Bytes, Option<Bytes>>,
    pub(super) touched: Cell<Cost>,
    /// A copy in a node's engine, which then serves the ascending scans.
    pub(super) real: Option<LsmSnapshot>,
}

impl Rows {
    pub(super) fn touch(&self, key: &[u8], value: Option<&Bytes>) {
        self.touched.update(|cost| Cost {
            rows: cost.rows + 1,
            bytes: cost.bytes + key.len() + value.map_or(0, Bytes::len),
        });
    }

    fn range(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Result<Pair, EngineError>> + use<'_> {
        let range = Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end.max(start));
        self.all.range(range).filter_map(|(key, value)| {
            self.touch(key, value.as_ref());
            Some(Ok((key.clone(), value.clone()?)))
        })
    }
}

impl View for Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let value = self.all.get(key).cloned().flatten();
        self.touch(key, value.as_ref());
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        match &self.real {
            Some(real) => real.scan(start, end),
            None => Box::new(self.range(start, end)),
        }
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        Box::new(self.range(start, end).rev())
    }
}
