//! Rows that a job reads for an entry which only the reactor can apply. The engine's caches might not keep them (J5).

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs, View};

/// The results of lookups.
pub(crate) type Fetched = RefCell<BTreeMap<Vec<u8>, Option<Bytes>>>;

/// A view that looks each row up once.
pub(crate) struct Fetching<'a> {
    pub(crate) view: &'a dyn View,
    pub(crate) rows: &'a Fetched,
}

impl View for Fetching<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(value) = self.rows.borrow().get(key) {
            return Ok(value.clone());
        }
        let value = self.view.get(key)?;
        self.rows.borrow_mut().insert(key.to_vec(), value.clone());
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.view.scan(start, end)
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8]) -> Pairs<'_> {
        self.view.scan_reverse(start, end)
    }
}
