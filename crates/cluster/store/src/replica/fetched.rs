//! Lets an entry of the controller be applied without waiting for the disk. Only the reactor (the event loop's thread) has
//! the controller's state machine, so a background job first reads the rows that the entry needs. They are handed over
//! directly, because the engine's caches might evict them first (J5).
//!
//! Codes such as J5 name rules in `docs/internals/rules.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_storage::engine::{EngineError, Pairs, View};

/// The value found for each key that was looked up.
pub(crate) type Fetched = RefCell<BTreeMap<Vec<u8>, Option<Bytes>>>;

/// A view that remembers point lookups in `rows`, and answers repeated ones from there.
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
