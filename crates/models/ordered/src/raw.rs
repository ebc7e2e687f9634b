//! The `raw` key space: plain key-value pairs, one row each, without versions or locks.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_proto::ordered::{ANSWER_BYTES_MAX, Column, Found, KeyRange, OrderedAnswer, Scan};
use quorate_storage::engine::View;

use crate::budget::Budget;
use crate::failure::Outcome;
use crate::rows::layout::Family;
use crate::{Shard, page};

/// The budget of one page. It is generous, because separate pages of a raw scan do not see the same snapshot. The byte
/// limit matters only for key-only scans, which read values without returning them.
const PAGE: Budget = Budget::new(65_536, 8 * ANSWER_BYTES_MAX);

pub(crate) fn get(view: &dyn View, shard: Shard<'_>, column: Column, keys: &[Bytes]) -> Outcome {
    page::values(
        u32::MAX,
        keys.iter().map(|key| {
            let value = view.get(&Family::from(column).row(shard.space, key))?;
            Ok(value.map_or(Found::Nothing, Found::Value))
        }),
    )
}

pub(crate) fn scan(view: &dyn View, shard: Shard<'_>, column: Column, scan: &Scan) -> Outcome {
    page::scan(view, shard, column.into(), scan, PAGE, |_, value| {
        Ok(Found::Value(if scan.keys_only { Bytes::new() } else { value }))
    })
}

pub(crate) fn write(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    column: Column,
    changes: &[(Bytes, Option<Bytes>)],
) -> OrderedAnswer {
    for (key, value) in changes {
        txn.change(Family::from(column).row(shard.space, key).into(), value.clone());
    }
    OrderedAnswer::Done
}

pub(crate) fn delete_range(txn: &mut Txn<'_>, shard: Shard<'_>, column: Column, range: &KeyRange) -> Outcome {
    let family = Family::from(column);
    let (pairs, rest) = page::step(txn, shard, family, range)?;
    for (key, _) in pairs {
        txn.delete(family.row(shard.space, &key));
    }
    Ok(OrderedAnswer::Step { rest })
}

pub(crate) fn compare_and_swap(
    txn: &mut Txn<'_>,
    shard: Shard<'_>,
    column: Column,
    key: &[u8],
    expected: Option<&Bytes>,
    value: Option<Bytes>,
    bytes_max: u32,
) -> Outcome {
    let row = Family::from(column).row(shard.space, key);
    let previous = txn.get(&row)?;
    page::check_size(previous.as_ref().map_or(0, Bytes::len), bytes_max)?;
    let succeeded = previous.as_ref() == expected;
    if succeeded {
        txn.change(row.into(), value);
    }
    Ok(OrderedAnswer::Swapped { succeeded, previous })
}
