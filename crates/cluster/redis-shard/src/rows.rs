//! Describes the storage of a Redis shard to the generic store, which measures, deletes, splits, merges and backs up shards
//! without knowing their format.
//!
//! A *row* is a key-value pair of the storage engine. A shard's rows lie under two key prefixes, its *spaces*: one for the
//! keys of database 0, and one (`sessions`) for what survives their flush, such as the databases 1 to 15.

use quorate_model_common::{Spaces, Txn};
use quorate_model_redis::dedicated::{MoveState, staging};
use quorate_model_redis::{self as kv, Generations, ReadTime, backup, database_ranges, dedicated, key_stats};
use quorate_model_search as search;
use quorate_proto::CommandError;
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View};
use quorate_store::Descriptor;
use quorate_store::plugin::KeyRanges;
use quorate_store::redis_hooks::{Garbage, PageStart, RowKinds};

pub(crate) const KINDS: RowKinds = RowKinds {
    data: &[
        kv::data_range,
        kv::expiry_range,
        kv::element_range,
        kv::garbage_range,
        key_stats::slot_counts_range,
        kv::catalog_range,
        kv::index_range,
    ],
    own: &[
        kv::generations_range,
        kv::cross_shard::participant::prepared_range,
        database_ranges::table,
        database_ranges::keys,
        database_ranges::elements,
        database_ranges::garbage,
        database_ranges::counts,
        database_ranges::expiry,
    ],
    staged: &[
        database_ranges::keys,
        database_ranges::elements,
        database_ranges::garbage,
        database_ranges::counts,
        database_ranges::expiry,
    ],
};

/// The data of a shard. In a space that other shards use too, the index of deadlines and the search indexes have their rows between its own.
pub(crate) fn data(spaces: Spaces) -> Vec<Garbage> {
    let space = spaces.data;
    let Some((start, end)) = spaces.only else {
        return Vec::from_iter(KINDS.data.iter().map(|range| Garbage::Keys(space, range(space))));
    };
    let deadlines = Garbage::Scattered {
        space,
        range: kv::expiry_range(space),
        spans: vec![Span::from_slots(start..end)],
        address_of: |row| kv::split_expiry_key(row).map(|(_, key)| Address::hashed(&key)),
    };
    let indexes = Garbage::Scattered {
        space,
        range: kv::index_range(space),
        spans: vec![Span::from_slots(start..end)],
        address_of: |row| search::slot_of_row(row).map(Address::from_slot),
    };
    let by_slot = kv::slot_ranges(space, start, end).map(|range| Garbage::Keys(space, range));
    by_slot.into_iter().chain([deadlines, indexes]).collect()
}

pub(crate) fn sized_ranges(descriptor: &Descriptor) -> KeyRanges {
    if descriptor.span.is_coordinator() {
        return Vec::new();
    }
    vec![
        kv::own_keys(&descriptor.spaces()),
        kv::own_elements(&descriptor.spaces()),
        database_ranges::keys(descriptor.sessions),
        database_ranges::elements(descriptor.sessions),
    ]
}

/// The slot of a row of database 0. The other databases stay with the shard's start.
pub(crate) fn address_of_row(descriptor: &Descriptor, row: &[u8]) -> Option<Address> {
    let is_in = |(start, end): (Vec<u8>, Vec<u8>)| (&start[..]..&end[..]).contains(&row);
    let has_slot = is_in(kv::data_range(descriptor.space)) || is_in(kv::element_range(descriptor.space));
    has_slot
        .then(|| kv::slot_of_data_key(row))?
        .map(Address::from_slot)
}

/// Whether the first count of a shard's keys, and their conversion to new encodings, have ended.
pub(crate) fn is_migrated(view: &dyn View, descriptor: &Descriptor) -> Result<bool, EngineError> {
    Ok(key_stats::is_complete(view, descriptor.spaces())?
        && Generations::new(descriptor.sessions)
            .stage(&Txn::new(view))?
            .is_converted)
}

/// Whether a split can take a database out of the shard now. If so, whether it was staged; otherwise it is empty.
pub(crate) fn check_move(
    view: &dyn View,
    spaces: Spaces,
    database: u8,
) -> Result<Result<bool, CommandError>, EngineError> {
    Ok(if is_staged(view, spaces, database)? {
        staging::can_finish(view, spaces, database)?
            .then_some(true)
            .ok_or(CommandError::DatabaseIsMoving)
    } else {
        dedicated::is_empty(view, spaces.sessions, database)?
            .then_some(false)
            .ok_or(CommandError::DatabaseNotEmpty)
    })
}

fn is_staged(view: &dyn View, spaces: Spaces, database: u8) -> Result<bool, EngineError> {
    Ok(MoveState::load(view, spaces.sessions)? == MoveState::Staging(database))
}

/// Gives the new shard of a split its generation counter (which numbers large collections), and its database or its key
/// statistics and search indexes.
pub(crate) fn split(txn: &mut Txn<'_>, parent: &Descriptor, child: &Descriptor) -> Result<(), EngineError> {
    if let Some(database) = child.span.database() {
        match is_staged(txn, parent.spaces(), database)? {
            true => staging::finish(txn, parent.spaces(), database)?,
            false => dedicated::begin(txn, child.sessions, database),
        }
        dedicated::give_away(txn, parent.sessions, database)?;
    }
    Generations::new(parent.sessions).copy_to(txn, child.sessions)?;
    if child.span.as_unsplittable().is_none() {
        key_stats::split(txn, parent.spaces(), child.sessions, child.span.first_slot())?;
        let slots = parent.span.first_slot()..child.span.slots().end;
        search::split(txn, parent.space, &slots, child.span.first_slot())?;
    }
    Ok(())
}

pub(crate) fn merge(
    txn: &mut Txn<'_>,
    (left, right): (&Descriptor, &Descriptor),
    merged: &Descriptor,
) -> Result<(), EngineError> {
    key_stats::merge(txn, merged.spaces(), &left.span.slots(), &right.span.slots())?;
    search::merge(txn, merged.space, &merged.span.slots(), right.span.first_slot())?;
    Generations::new(merged.sessions).merge(txn, &mut Generations::new(right.sessions))
}

/// Where a page of a backup begins.
enum Place {
    /// At the search index with this number.
    Index(usize),
    Keys(backup::Cursor),
}

/// Where the backup of a shard begins, if it starts at `slot`. All shards have the same search indexes, so only the first one
/// lists them, before its keys.
pub(crate) fn backup_place(descriptor: &Descriptor, time: ReadTime, slot: u16) -> PageStart {
    let state = (descriptor.spaces(), time);
    let first = match descriptor.span.has_hash_slots() && slot == 0 {
        true => Place::Index(0),
        false => Place::Keys(backup::Cursor::first(slot)),
    };
    PageStart::new(time.wall_ms, first, move |view, span, from| {
        let cursor = match from {
            Place::Index(nth) => match search::Definition::nth(view, state.0.data, &span.slots(), *nth)? {
                Some(index) => return Ok((backup::encode_index(&index), Some(Place::Index(nth + 1)))),
                None => &backup::Cursor::first(slot),
            },
            Place::Keys(cursor) => cursor,
        };
        let page = backup::page(view, state, &span.slots(), cursor)?;
        Ok((page.records, page.next.map(Place::Keys)))
    })
}
