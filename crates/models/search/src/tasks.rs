//! Fills a new index with the documents that a shard already has, and removes the rows of a dropped one.
//!
//! Both go in bounded steps, each of which is a log entry, so all replicas agree on how far they are. Writes index their own
//! documents meanwhile. Indexing a document again changes nothing, so none is missed or counted twice (IX2).
//!
//! Codes such as IX2 name rules in `docs/internals/rules.md`.

use std::ops::Range;

use bytes::Bytes;
use quorate_model_common::budget::BYTES_PER_ROW;
use quorate_model_common::layout::malformed;
use quorate_model_common::{Space, Txn};
use quorate_storage::engine::{EngineError, View};
use serde::{Deserialize, Serialize};

use crate::catalog::{CatalogRows, stored_schema};
use crate::entry::Entry;
use crate::indexer::{reindex, unindex};
use crate::keyspace::Shard;
use crate::rounds::{decode, encode};
use crate::rows::{ENTRY, Rows, end_of, ids_of, split};
use crate::totals;

/// The rows that one step reads and writes, apart from its last document. It is part of what the step's log entry means.
pub const STEP_ROWS: usize = 8192;

/// The keys that a fill lists before it indexes them.
const PAGE_KEYS: usize = 64;

/// What a shard still has to do for an index, and where it continues.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Task {
    /// From this position among the keys.
    Fill(Bytes),
    /// From this entry of the index, without its prefix.
    Remove(Bytes),
}

impl Task {
    pub(crate) fn restarted(&self) -> Self {
        match self {
            Self::Fill(_) => Self::Fill(Bytes::new()),
            Self::Remove(_) => Self::Remove(Bytes::new()),
        }
    }
}

/// Which kinds of tasks a shard has.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Pending {
    /// An index is being filled.
    pub fills: bool,
    /// The rows of a dropped index are being removed.
    pub removals: bool,
}

/// The tasks of the shard with these slots.
///
/// # Errors
///
/// If the storage engine fails, holds corrupt data, or postpones a read.
pub fn pending(view: &dyn View, space: Space, slots: &Range<u16>) -> Result<Pending, EngineError> {
    let tasks = all(view, CatalogRows::new(space, slots))?;
    Ok(Pending {
        fills: tasks.iter().any(|(_, task)| matches!(task, Task::Fill(_))),
        removals: tasks.iter().any(|(_, task)| matches!(task, Task::Remove(_))),
    })
}

/// Works on the shard's tasks for about `rows`. Queries wait for fills, so those come first, if `may_fill`.
///
/// # Errors
///
/// If the storage engine fails, holds corrupt data, or postpones a read.
pub fn step(
    txn: &mut Txn<'_>,
    shard: &Shard<'_>,
    may_fill: bool,
    mut rows: usize,
) -> Result<(), EngineError> {
    let catalog = CatalogRows::new(shard.space, &shard.slots);
    let mut tasks = all(txn, catalog)?;
    tasks.sort_by_key(|(_, task)| matches!(task, Task::Remove(_)));
    for (index, task) in tasks {
        let rest = match task {
            _ if rows == 0 => break,
            Task::Fill(_) if !may_fill => continue,
            Task::Fill(from) => fill(txn, shard, index, from, &mut rows)?.map(Task::Fill),
            Task::Remove(from) => remove(txn, shard, index, &from, &mut rows)?.map(Task::Remove),
        };
        txn.change(catalog.task(index).into(), rest.as_ref().map(encode));
    }
    Ok(())
}

/// Returns where to continue, unless the index is full.
fn fill(
    txn: &mut Txn<'_>,
    shard: &Shard<'_>,
    index: u64,
    from: Bytes,
    rows_left: &mut usize,
) -> Result<Option<Bytes>, EngineError> {
    let schema = stored_schema(&CatalogRows::new(shard.space, &shard.slots).arguments(txn, index)?)?;
    // After a split, the position may lie outside of the shard.
    let mut from = from.max(Bytes::copy_from_slice(&shard.slots.start.to_be_bytes()));
    loop {
        let page = shard
            .keyspace
            .keys(txn, &from, shard.slots.end)
            .take(PAGE_KEYS + 1);
        let page: Vec<_> = page.collect::<Result<_, _>>()?;
        let is_last = page.len() <= PAGE_KEYS;
        for (nth, listed) in page.into_iter().enumerate() {
            from = listed.position;
            if *rows_left == 0 {
                return Ok(Some(from));
            }
            if nth == PAGE_KEYS {
                break;
            }
            let mut work = 1 + listed.bytes / BYTES_PER_ROW;
            if schema
                .prefixes
                .iter()
                .any(|prefix| listed.key.starts_with(prefix))
            {
                work += reindex(
                    txn,
                    shard,
                    (Rows::new(shard.space, index), &schema),
                    &listed.key,
                    0,
                )?;
            }
            *rows_left = rows_left.saturating_sub(work);
        }
        if is_last {
            return Ok(None);
        }
    }
}

/// Returns where to continue, unless no row is left.
///
/// It goes through the documents' entries, which name all their other rows. A shard's entries are one range, while its postings
/// lie between those of the shards that share its space.
fn remove(
    txn: &mut Txn<'_>,
    shard: &Shard<'_>,
    index: u64,
    from: &[u8],
    rows_left: &mut usize,
) -> Result<Option<Bytes>, EngineError> {
    let (rows, ids) = (Rows::new(shard.space, index), ids_of(&shard.slots));
    let [first, end] = [ids.start, ids.end].map(|id| rows.key_of(&[ENTRY], id));
    // After a split, the position may lie outside of the shard.
    let (start, mut entries, mut next) = (rows.at(from).clamp(first, end.clone()), Vec::new(), None);
    txn.visit(&start, &end, &mut |row, entry| {
        if *rows_left == 0 {
            next = Some(Bytes::copy_from_slice(Rows::rest(row)));
            return Ok(false);
        }
        *rows_left = rows_left.saturating_sub(1 + Entry::decode(entry)?.items().count());
        entries.push((split(row)?.1, entry.to_vec()));
        Ok(true)
    })?;
    for (id, entry) in entries {
        unindex(txn, rows, id, &Entry::decode(&entry)?);
    }
    if next.is_none() {
        totals::remove(txn, rows, &shard.slots)?;
    }
    Ok(next)
}

/// A shard's tasks, each with the id of its index.
pub(crate) fn all(view: &dyn View, catalog: CatalogRows) -> Result<Vec<(u64, Task)>, EngineError> {
    let prefix = catalog.tasks();
    let task = |(row, value): (Bytes, Bytes)| {
        let index = row
            .last_chunk()
            .ok_or_else(|| malformed("task of a search index"))?;
        Ok((u64::from_be_bytes(*index), decode(&value)?))
    };
    view.scan(&prefix, &end_of(&prefix))
        .map(|pair| task(pair?))
        .collect()
}

/// How many of a shard's slots may have documents that an index still lacks.
pub(crate) fn unfilled_slots(
    view: &dyn View,
    space: Space,
    slots: &Range<u16>,
    index: u64,
) -> Result<u16, EngineError> {
    let task = view.get(&CatalogRows::new(space, slots).task(index))?;
    let Some(Task::Fill(from)) = task.map(|task| decode(&task)).transpose()? else {
        return Ok(0);
    };
    let slot = from.first_chunk().copied().map_or(0, u16::from_be_bytes);
    Ok(slots.end.saturating_sub(slot.max(slots.start)))
}
