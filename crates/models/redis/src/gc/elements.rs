//! Garbage collection of the elements of deleted collections.
//!
//! Deleting a large collection only writes a garbage marker for its generation (the number in the keys of its rows).
//! Sweeps then remove a bounded number of its rows per log entry. The marker's value is the name of the row at which
//! the next sweep starts, so that it need not scan the tombstones of earlier sweeps.

use bytes::Bytes;
use quorate_proto::{Op, limits};
use quorate_storage::engine::{EngineError, Pair, View};

use super::cursor::SweepCursor;
use super::quota::{SweepQuota, Sweeps, weight_of};
use crate::collections::ROWS_SWEPT;
use crate::layout::{
    GARBAGE, Space, Spaces, element_key, garbage_key, malformed, own_range, split_garbage_key,
};
use crate::txn::{Order, Txn};

/// The log entries that remove the next elements of a shard's deleted collections.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn element_sweeps(
    view: &dyn View,
    spaces: Spaces,
    marks: &mut SweepCursor,
    quota: SweepQuota,
) -> Result<Sweeps, EngineError> {
    let marks = marks.first(view, own_range(&spaces, GARBAGE), quota.marks)?;
    sweeps_of_marks(&marks, quota, |mark| {
        let (slot, generation) = split_garbage_key(mark)?;
        Some(Op::SweepElements { slot, generation })
    })
}

/// One sweep for each of the first garbage markers, and with the rest of the quota more for the large collections.
pub(crate) fn sweeps_of_marks(
    marks: &[Pair],
    quota: SweepQuota,
    sweep_of: impl Fn(&[u8]) -> Option<Op>,
) -> Result<Sweeps, EngineError> {
    let (mut sweeps, mut unfinished) = (Sweeps::default(), Vec::new());
    for (mark, next_row) in marks {
        let sweep = sweep_of(mark).ok_or_else(|| malformed("garbage marker"))?;
        if !next_row.is_empty() {
            unfinished.push(sweep.clone());
        }
        sweeps.ops.push(sweep);
    }
    let spare_rows = quota.rows.saturating_sub(marks.len() * quota.rows_per_mark);
    sweeps.repeat(&unfinished, spare_rows / ROWS_SWEPT);
    Ok(Sweeps {
        is_cut_short: marks.len() == quota.marks,
        unfinished,
        ..sweeps
    })
}

/// Removes the next elements of a deleted collection of database 0. Returns their weight.
pub(crate) fn sweep_elements(
    txn: &mut Txn<'_>,
    space: Space,
    (slot, generation): (u16, u64),
) -> Result<usize, EngineError> {
    let [start, end] = [generation, generation + 1].map(|number| element_key(space, slot, number, &[]));
    let mark = garbage_key(space, slot, generation);
    let rows = remove_marked(txn, mark, &[(start, end)], ROWS_SWEPT)?;
    Ok(rows.iter().map(|(_, value)| weight_of(value)).sum())
}

/// Removes and returns at most `limit` of the rows under a garbage marker, and removes the marker with the
/// last of them. The rows are in one of `ranges`, whose start is the common prefix of their keys.
pub(crate) fn remove_marked(
    txn: &mut Txn<'_>,
    mark: Vec<u8>,
    ranges: &[(Vec<u8>, Vec<u8>)],
    limit: usize,
) -> Result<Vec<Pair>, EngineError> {
    let Some(from) = txn.get(&mark)? else {
        return Ok(Vec::new());
    };
    let (mut found, mut bytes, mut next) = (Vec::new(), 0, None);
    for (prefix, end) in ranges {
        for pair in txn.range(&[prefix, &from[..]].concat(), end, Order::Ascending) {
            let (key, value) = pair?;
            if found.len() == limit || bytes >= limits::current().row_step {
                next = Some(Bytes::copy_from_slice(&key[prefix.len()..]));
                break;
            }
            bytes += key.len() + value.len();
            found.push((key, value));
        }
    }
    for (key, _) in &found {
        txn.delete(key.clone());
    }
    match next {
        Some(next) => txn.put(mark, next),
        None => txn.delete(mark),
    }
    Ok(found)
}
