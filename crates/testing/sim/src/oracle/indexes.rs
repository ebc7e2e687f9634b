//! Oracle: each search index of a replica has the rows that it would have if it were built anew from the replica's keys (IX1,
//! IX2). Comparing digests cannot show this, because a write that forgets an index does so on every replica.
//!
//! Codes such as IX1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use quorate_model_redis::{self as kv, Documents, Space, Txn};
use quorate_model_search::tasks::{self, Pending};
use quorate_model_search::{Error, Shard, define, definitions, slot_of_row};
use quorate_storage::engine::{Pair, View};

use crate::violation::Violation;

/// No shard has this prefix of rows.
const ANEW: Space = Space(u32::MAX - 1);

/// Checks the indexes of the shard with these slots, unless one is being filled or removed. Returns how many have documents.
pub(super) fn check(view: &dyn View, space: Space, slots: &Range<u16>) -> Result<u64, Violation> {
    let both = || -> Result<_, Error> {
        if slots.is_empty() || tasks::pending(view, space, slots)? != Pending::default() {
            return Ok([Vec::new(), Vec::new()]);
        }
        let mut txn = Txn::new(view);
        for (id, definition) in (0..).zip(definitions(view, space, slots)?) {
            let words = [
                vec![Bytes::from("FT.CREATE"), definition.name],
                definition.arguments,
            ]
            .concat();
            define(
                &mut txn,
                (ANEW, std::slice::from_ref(slots)),
                (&words, &[Bytes::new()]),
                id,
                &|_| Ok(()),
            )?;
        }
        let shard = Shard {
            space: ANEW,
            slots: slots.clone(),
            keyspace: &Documents(space),
        };
        tasks::step(&mut txn, &shard, true, usize::MAX)?;
        Ok([
            rows_by_index(view, space, slots)?,
            rows_by_index(&txn, ANEW, slots)?,
        ])
    };
    let [stored, anew] = both().map_err(|error| Violation::unreadable(format!("{error:?}")))?;
    if stored != anew {
        let [stored, anew] = [&stored, &anew].map(|indexes| indexes.iter().flatten().map(Some).chain([None]));
        return Violation::err(
            "an index equals one that is built anew",
            format!(
                "the first rows that differ are {:?}",
                stored.zip(anew).find(|(one, other)| one != other)
            ),
        );
    }
    Ok(stored.len() as u64)
}

/// The rows of each index without their prefix, in an order that does not depend on the ids of the indexes.
fn rows_by_index(view: &dyn View, space: Space, slots: &Range<u16>) -> Result<Vec<Vec<Pair>>, Error> {
    let ((start, end), mut indexes) = (kv::index_range(space), BTreeMap::<_, Vec<_>>::new());
    for pair in view.scan(&start, &end) {
        let (mut row, value) = pair?;
        if slot_of_row(&row).is_none_or(|slot| slots.contains(&slot)) {
            indexes
                .entry(row.split_to(start.len() + size_of::<u64>()))
                .or_default()
                .push((row, value));
        }
    }
    let mut indexes = Vec::from_iter(indexes.into_values());
    indexes.sort();
    Ok(indexes)
}
