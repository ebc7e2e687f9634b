//! Pagination and size limits for the answers to TiKV calls, in the key spaces `raw` and `txn`. A call on a range
//! reads only as many rows (key-value pairs of the storage engine) as its `Budget` allows, and returns the `rest` of
//! the range. A *family* is one kind of row, like a column family.

use bytes::Bytes;
use quorate_model_common::txn::Order;
use quorate_proto::ordered::{Found, KeyRange, Limit, OrderedAnswer, OrderedError, Scan, ScanPage, Stop};
use quorate_storage::engine::{EngineError, Pair, View};

use crate::Shard;
use crate::budget::Budget;
use crate::failure::Outcome;
use crate::rows::layout::Family;

/// Collects all values, or refuses as soon as their total size exceeds the limit.
pub(crate) fn values(bytes_max: u32, found: impl Iterator<Item = Result<Found, EngineError>>) -> Outcome {
    let (mut values, mut bytes) = (Vec::new(), 0);
    for found in found {
        let found = found?;
        bytes += found.bytes();
        check_size(bytes, bytes_max)?;
        values.push(found);
    }
    Ok(OrderedAnswer::Values(values))
}

/// Refuses an answer that exceeds the caller's limit or the global one.
pub(crate) fn check_size(bytes: usize, bytes_max: u32) -> Result<(), OrderedError> {
    if bytes > bytes_max as usize {
        return Err(OrderedError::TooLarge(Limit::Answer));
    }
    Limit::Answer.check(bytes)
}

/// Scans one page of a family. `find` turns each key and row into a result, or into `Found::Nothing` to skip it.
pub(crate) fn scan(
    view: &dyn View,
    shard: Shard<'_>,
    family: Family,
    scan: &Scan,
    mut budget: Budget,
    find: impl Fn(&Bytes, Bytes) -> Result<Found, EngineError>,
) -> Outcome {
    let order = if scan.is_reverse {
        Order::Descending
    } else {
        Order::Ascending
    };
    let bytes_max = (scan.bytes_max as usize).min(quorate_proto::limits::current().ordered_answer);
    let mut rows = family.pairs(view, shard.within(&scan.range), order);
    let (mut pairs, mut bytes, mut passed) = (Vec::new(), 0, None);
    let stop = loop {
        if pairs.len() == scan.limit as usize {
            break Stop::Limit;
        }
        let Some((key, row)) = rows.next().transpose()? else {
            break Stop::End;
        };
        if budget.is_spent() {
            break Stop::Budget;
        }
        budget.spend(key.len() + row.len());
        let found = find(&key, row)?;
        if !matches!(found, Found::Nothing) {
            bytes += key.len() + found.bytes();
            if bytes > bytes_max && !pairs.is_empty() {
                break Stop::Budget;
            }
            pairs.push((key.clone(), found));
        }
        passed = Some(key);
    };
    let rest = match (stop, passed, order) {
        (Stop::End, _, Order::Ascending) => shard.rest_of(&scan.range),
        (Stop::End, _, Order::Descending) => scan.range.below(shard.start),
        (_, Some(key), Order::Ascending) => scan.range.above(&key),
        (_, Some(key), Order::Descending) => scan.range.below(&key),
        (_, None, _) => Some(scan.range.clone()),
    };
    Ok(OrderedAnswer::Page(ScanPage { pairs, rest, stop }))
}

/// Reads one bounded step of a range. Returns the keys with their rows, and the remaining range.
pub(crate) fn step(
    view: &dyn View,
    shard: Shard<'_>,
    family: Family,
    range: &KeyRange,
) -> Result<(Vec<Pair>, Option<KeyRange>), EngineError> {
    let (mut pairs, mut budget) = (Vec::new(), Budget::STEP);
    for pair in family.pairs(view, shard.within(range), Order::Ascending) {
        let (key, row) = pair?;
        if budget.is_spent() {
            return Ok((pairs, range.starting_at(&key)));
        }
        budget.spend(key.len() + row.len());
        pairs.push((key, row));
    }
    Ok((pairs, shard.rest_of(range)))
}
