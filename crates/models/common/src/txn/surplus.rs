//! Implements [`View::surplus`] for a transaction: how much its changes add to the number of matching rows in a range.
//! The result is cached and updated incrementally, so that asking after each write is not quadratic.
//!
//! Counting keys inside a transaction uses this, because stored counts lack its uncommitted changes. A row's *share*
//! is -1, 0 or 1: whether it matches with the changes, minus whether it does without them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_storage::engine::{Counted, EngineError, View};

use super::Txn;

/// Skimming this many changes costs about as much as reading one row.
const CHANGES_PER_ROW: usize = 32;
/// The most ranges whose results a transaction caches.
const KEPT_MAX: usize = 16;

/// The cached difference that a transaction makes to the count of one range.
#[derive(Default)]
pub(super) struct Surplus {
    start: Vec<u8>,
    end: Vec<u8>,
    /// Stands for the condition by which rows match. The result is valid only while it stays the same.
    version: [u64; 2],
    /// The number of changes that were already examined.
    known: usize,
    /// The rows whose contribution to `sum`, kept in `shares`, must be recomputed.
    stale: BTreeSet<Bytes>,
    shares: BTreeMap<Bytes, i64>,
    sum: i64,
}

impl Surplus {
    /// Marks a changed row for recomputation.
    pub(super) fn note(&mut self, row: &Bytes) {
        if *row >= self.start && *row < self.end {
            self.stale.insert(row.clone());
        }
    }

    /// Marks the changes from position `from` on, which are being rolled back, for recomputation.
    pub(super) fn forget_from(&mut self, from: usize, changes: &[(Bytes, Option<Bytes>)]) {
        changes[from..].iter().for_each(|(row, _)| self.note(row));
        self.known = self.known.min(from);
    }
}

/// Returns the surplus of `txn` and the layers beneath it. If this fails halfway, the cached result is dropped.
pub(super) fn of(txn: &Txn<'_>, counted: &Counted<'_>) -> Result<i64, EngineError> {
    let mut kept = txn.surpluses.borrow_mut();
    let last = kept
        .extract_if(.., |last| last.start == counted.start && last.end == counted.end)
        .next();
    let mut own = last
        .filter(|last| last.version == counted.version)
        .unwrap_or_else(|| Surplus {
            start: counted.start.to_vec(),
            end: counted.end.to_vec(),
            version: counted.version,
            ..Surplus::default()
        });
    let new = &txn.changes[std::mem::replace(&mut own.known, txn.changes.len())..];
    txn.charge((new.len() / CHANGES_PER_ROW) as u64)?;
    new.iter().for_each(|(row, _)| own.note(row));
    while let Some(row) = own.stale.pop_first() {
        let one_in = |view: &dyn View| match view.get(&row)? {
            Some(value) => (counted.counts)(&value).map(i64::from),
            None => Ok(0),
        };
        let share = one_in(txn)? - one_in(txn.view)?;
        own.sum += share - own.shares.insert(row, share).unwrap_or(0);
    }
    let sum = own.sum;
    kept.truncate(KEPT_MAX - 1);
    kept.insert(0, own);
    Ok(sum + txn.view.surplus(counted)?)
}
