//! Sums over the documents of an index, for FT.INFO, for scores, and to tell whether what is cached is current.
//!
//! They are kept for each slot, so that a split can divide them, and for each *group* of 128 hash slots, so that a query
//! reads few rows. A group that a shard's border cuts has a row on each side.
//!
//! A write subtracts the totals of the document's old *entry* (the row that lists its indexed values) and adds those
//! of the new one.

use std::ops::Range;

use quorate_model_common::Txn;
use quorate_storage::engine::{EngineError, View};
use serde::{Deserialize, Serialize};

use crate::entry::Entry;
use crate::rounds::{decode, encode};
use crate::rows::{self, DEADLINE, GROUP_TOTALS, Id, Rows, SLOT_TOTALS, SORT_KEY, VECTOR, slot_of_row};

const GROUP_SLOTS: u16 = 128;

/// The sums wrap around, so that one value can also be a difference.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) documents: u64,
    /// The documents that could not be indexed. They are not among `documents`.
    pub(crate) failures: u64,
    /// The sum of the documents' lengths.
    pub(crate) length: u64,
    /// The postings by which queries find documents, and about their size.
    pub(crate) postings: u64,
    pub(crate) posting_bytes: u64,
    pub(crate) entry_bytes: u64,
    /// The size of the vectors with their codes.
    pub(crate) vector_bytes: u64,
    /// The sum of the hashes of the entries, by which the cache notices that a document has changed. An entry
    /// includes its document's key, and the hashes of its vectors.
    pub(crate) fingerprint: u128,
}

impl Totals {
    /// What one document adds. `row` is its encoded entry.
    pub(crate) fn of(entry: &Entry<'_>, row: &[u8]) -> Self {
        if !entry.is_indexed() {
            return Self {
                failures: entry.failure().is_some().into(),
                fingerprint: rows::hash(row),
                ..Self::default()
            };
        }
        let mut totals = Self {
            documents: 1,
            fingerprint: rows::hash(row),
            length: entry.head.length.into(),
            entry_bytes: row.len() as u64,
            ..Self::default()
        };
        for item in entry.items() {
            match item.name[0] {
                DEADLINE | SORT_KEY => {}
                VECTOR => {
                    totals.vector_bytes += item.data.first_chunk().copied().map_or(0, u64::from_le_bytes);
                }
                _ => {
                    totals.postings += 1;
                    totals.posting_bytes += (item.name.len() + size_of::<Id>()) as u64;
                }
            }
        }
        totals
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        self.combine(other, u128::wrapping_add)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.combine(other, u128::wrapping_sub)
    }

    fn combine(self, other: Self, operation: impl Fn(u128, u128) -> u128) -> Self {
        let narrow = |own: u64, other: u64| operation(own.into(), other.into()) as u64;
        Self {
            documents: narrow(self.documents, other.documents),
            failures: narrow(self.failures, other.failures),
            length: narrow(self.length, other.length),
            postings: narrow(self.postings, other.postings),
            posting_bytes: narrow(self.posting_bytes, other.posting_bytes),
            entry_bytes: narrow(self.entry_bytes, other.entry_bytes),
            vector_bytes: narrow(self.vector_bytes, other.vector_bytes),
            fingerprint: operation(self.fingerprint, other.fingerprint),
        }
    }

    pub(crate) fn sum(parts: &[(u16, Self)]) -> Self {
        parts
            .iter()
            .fold(Self::default(), |sum, (_, part)| sum.plus(*part))
    }

    /// Adds this difference to the rows of a slot, in the shard that has `slots`.
    pub(crate) fn add_to(
        self,
        txn: &mut Txn<'_>,
        rows: Rows,
        slots: &Range<u16>,
        slot: u16,
    ) -> Result<(), EngineError> {
        if self == Self::default() {
            return Ok(());
        }
        for row in [
            rows.totals(SLOT_TOTALS, slot),
            rows.totals(GROUP_TOTALS, group_of(slots, slot).start),
        ] {
            let before: Option<Self> = txn.get(&row)?.map(|value| decode(&value)).transpose()?;
            before.unwrap_or_default().plus(self).store(txn, row);
        }
        Ok(())
    }

    fn store(self, txn: &mut Txn<'_>, row: Vec<u8>) {
        txn.change(row.into(), (self != Self::default()).then(|| encode(&self)));
    }
}

/// The slots of a shard that are in one group with `slot`.
pub(crate) fn group_of(slots: &Range<u16>, slot: u16) -> Range<u16> {
    let first = slot - slot % GROUP_SLOTS;
    first.max(slots.start)..(first + GROUP_SLOTS).min(slots.end)
}

/// The rows of one kind of totals in a range of slots, each with its slot.
pub(crate) fn read(
    view: &dyn View,
    rows: Rows,
    kind: u8,
    slots: &Range<u16>,
) -> Result<Vec<(u16, Totals)>, EngineError> {
    let mut found = Vec::new();
    view.visit(
        &rows.totals(kind, slots.start),
        &rows.totals(kind, slots.end),
        &mut |row, value| {
            found.push((slot_of_row(row).unwrap_or_default(), decode(value)?));
            Ok(true)
        },
    )?;
    Ok(found)
}

/// Recomputes the row of the group of `slot`, after a border in it has come or gone. The shard now has `slots`.
pub(crate) fn regroup(
    txn: &mut Txn<'_>,
    rows: Rows,
    slots: &Range<u16>,
    slot: u16,
) -> Result<(), EngineError> {
    let group = group_of(slots, slot);
    for (stale, _) in read(txn, rows, GROUP_TOTALS, &group)? {
        txn.delete(rows.totals(GROUP_TOTALS, stale));
    }
    Totals::sum(&read(txn, rows, SLOT_TOTALS, &group)?).store(txn, rows.totals(GROUP_TOTALS, group.start));
    Ok(())
}

/// Removes the totals of some slots, and of the groups that begin there.
pub(crate) fn remove(txn: &mut Txn<'_>, rows: Rows, slots: &Range<u16>) -> Result<(), EngineError> {
    for kind in [SLOT_TOTALS, GROUP_TOTALS] {
        for (slot, _) in read(txn, rows, kind, slots)? {
            txn.delete(rows.totals(kind, slot));
        }
    }
    Ok(())
}
