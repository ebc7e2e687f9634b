//! What batches and splits do to the counts.

use bytes::Bytes;
use quorate_storage::engine::{EngineError, View};

use super::rows::{Count, Progress, count_row, group_of, sum, total_row};
use crate::home;
use crate::layout::{DATA, HEADER_BYTES, Space, Spaces};
use crate::txn::Txn;

/// Adds to a shard's counts what its entries have changed. It is called once, behind the last one in the transaction.
///
/// # Errors
///
/// The engine's, and damage found in it. The transaction is unchanged then.
pub fn settle(txn: &mut Txn<'_>, spaces: Spaces) -> Result<(), EngineError> {
    for (row, count) in new_counts(txn, spaces)? {
        count.save(txn, row);
    }
    Ok(())
}

fn new_counts(txn: &Txn<'_>, spaces: Spaces) -> Result<Vec<(Bytes, Count)>, EngineError> {
    let (beneath, changes) = txn.as_layer();
    // A read through the transaction makes it index its changes, which plain SETs are spared.
    let mut counts = beneath;
    let mut differences = Vec::new();
    for (row, value) in changes {
        if row[0] == home::COUNT {
            counts = txn;
        }
        // Keys in another space were flushed by a later entry.
        if row[0] == DATA && row[1..HEADER_BYTES] == spaces.data.0.to_be_bytes() || row[0] == home::KEY {
            let difference = Count::of_row(value.as_ref())? - Count::of_row(beneath.get(row)?.as_ref())?;
            // A change that makes no difference may undo an earlier one.
            if difference != Count::ZERO || !differences.is_empty() {
                differences.push((&row[..], difference));
            }
        }
    }
    if differences.is_empty() {
        return Ok(Vec::new());
    }
    let progress = Progress::load(counts, spaces.sessions)?;
    // The last change of a key wins.
    differences.reverse();
    differences.sort_by_key(|(row, _)| *row);
    differences.dedup_by_key(|(row, _)| *row);
    differences.retain(|(row, difference)| *difference != Count::ZERO && progress.covers(row));

    let mut rows = added(counts, &differences)?;
    let mut total = Count::ZERO;
    for (_, difference) in differences.iter().filter(|(row, _)| row[0] == DATA) {
        total += *difference;
    }
    if let Progress::Complete(slots) = progress
        && total != Count::ZERO
    {
        let row = total_row(spaces.data, &slots);
        total += Count::load(counts, &row)?;
        rows.push((row, total));
    }
    Ok(rows)
}

/// The counts of slots and databases, with the differences of these keys, whose rows ascend.
pub(super) fn added(
    view: &dyn View,
    keys: &[(impl AsRef<[u8]>, Count)],
) -> Result<Vec<(Bytes, Count)>, EngineError> {
    let mut rows = Vec::new();
    for group in keys.chunk_by(|(one, _), (next, _)| next.as_ref().starts_with(group_of(one.as_ref()))) {
        let row = count_row(group[0].0.as_ref());
        let mut count = Count::load(view, &row)?;
        group.iter().for_each(|(_, difference)| count += *difference);
        rows.push((row, count));
    }
    Ok(rows)
}

/// Gives the slots from `border` on to a new shard, whose sessions lie in `child`. Their counts stay where they are.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn split(txn: &mut Txn<'_>, parent: Spaces, child: Space, border: u16) -> Result<(), EngineError> {
    let progress = Progress::load(txn, parent.sessions)?;
    let Progress::Complete(slots) = progress else {
        progress.save(txn, child);
        return Ok(());
    };
    let given = sum(txn, parent.data, border..slots.end)?;
    let kept = Count::load(txn, &total_row(parent.data, &slots))? - given;
    for (space, slots, total) in [
        (parent.sessions, slots.start..border, kept),
        (child, border..slots.end, given),
    ] {
        total.save(txn, total_row(parent.data, &slots));
        Progress::Complete(slots).save(txn, space);
    }
    Ok(())
}
