//! Finds the engine ranges to delete after a shard was flushed or removed, for every kind of row that a model writes.
//!
//! Codes such as I5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_common::layout::{self, range_of};
use quorate_model_common::{Space, Spaces};
use quorate_model_redis as kv;
use quorate_request::{Address, KeySpace, Span, UnsplittableSet};
use quorate_storage::engine::{EngineError, View, WriteBatch};

use super::data_model::{DataModel, Models, ShardData};
use super::unsplittables;
use crate::records::descriptor::Descriptor;

/// Keys that nothing refers to.
#[derive(Clone, Debug)]
pub(crate) enum Garbage {
    /// A range of keys in a space (key prefix).
    Keys(Space, (Vec<u8>, Vec<u8>)),
    /// The entries of these spans in the expiry index. The index is not sorted by slot, so all of it is scanned,
    /// starting after the given engine key if there is one.
    Expiry(Space, Vec<Span>, Option<Bytes>),
}

/// The keys of one kind in a space.
type Range = fn(Space) -> (Vec<u8>, Vec<u8>);

const DATA: [Range; 5] = [
    kv::data_range,
    kv::expiry_range,
    kv::element_range,
    kv::garbage_range,
    kv::key_stats::slot_counts_range,
];
const ORDERED: Range = |space| range_of(layout::ORDERED, space);
const SESSIONS: [Range; 11] = [
    kv::session_range,
    kv::answer_range,
    kv::control_range,
    kv::generations_range,
    kv::cross_shard::participant::prepared_range,
    kv::database_ranges::table,
    kv::database_ranges::keys,
    kv::database_ranges::elements,
    kv::database_ranges::garbage,
    kv::database_ranges::counts,
    kv::database_ranges::expiry,
];

const STAGED: [Range; 5] = [
    kv::database_ranges::keys,
    kv::database_ranges::elements,
    kv::database_ranges::garbage,
    kv::database_ranges::counts,
    kv::database_ranges::expiry,
];

/// The data of a shard.
pub(crate) fn data_of(spaces: Spaces) -> Vec<Garbage> {
    let space = spaces.data;
    match spaces.only {
        None => DATA.map(|range| Garbage::Keys(space, range(space))).into(),
        Some((start, end)) => slots_of(space, vec![Span::from_slots(start..end)]),
    }
}

/// The data of ranges of slots, in a space that other shards use too.
fn slots_of(space: Space, spans: Vec<Span>) -> Vec<Garbage> {
    let ranges = spans
        .iter()
        .map(Span::slots)
        .flat_map(|slots| kv::slot_ranges(space, slots.start, slots.end));
    let mut all: Vec<_> = ranges.map(|range| Garbage::Keys(space, range)).collect();
    all.push(Garbage::Expiry(space, spans, None));
    all
}

/// The data of a span of ordered keys.
fn keys_of(model: &dyn DataModel, space: Space, span: &Span) -> Vec<Garbage> {
    let ranges = model.ranges(ShardData { space, span }).into_iter();
    ranges.map(|range| Garbage::Keys(space, range)).collect()
}

/// The data of a shard of any key space.
pub(crate) fn data_in(models: Models, spaces: Spaces, span: &Span) -> Vec<Garbage> {
    match models.of(span) {
        None => data_of(spaces),
        Some(model) => keys_of(model, spaces.data, span),
    }
}

/// All rows in a shard's session space that are not its data.
pub(crate) fn sessions_of(space: Space) -> Vec<Garbage> {
    SESSIONS.map(|range| Garbage::Keys(space, range(space))).into()
}

/// The data and exactly-once sessions of a shard.
pub(crate) fn all_of(models: Models, spaces: Spaces, span: &Span) -> Vec<Garbage> {
    let mut all = data_in(models, spaces, span);
    all.extend(sessions_of(spaces.sessions));
    all
}

/// All keys of a replica that ends.
pub(crate) fn of_replica(models: Models, of: &Descriptor) -> Vec<Garbage> {
    [
        all_of(models, of.spaces(), &of.span),
        staged_by(of.sessions, &of.span, of.given_away),
    ]
    .concat()
}

/// The rows that a shard may have staged for a database's dedicated shard (I5).
pub(crate) fn staged_by(sessions: Space, span: &Span, given_away: UnsplittableSet) -> Vec<Garbage> {
    let spaces = unsplittables::staging_spaces(sessions, span, given_away);
    let neighbors = spaces.chunk_by(|one, next| one.0 + 1 == next.0);
    let ranges = |spaces: &[Space]| {
        let (first, last) = (spaces[0], spaces[spaces.len() - 1]);
        STAGED.map(|range| Garbage::Keys(first, (range(first).0, range(last).1)))
    };
    neighbors.flat_map(ranges).collect()
}

/// Finds keys that belong to no shard, without reading those that do. For spaces that several shards share, it returns
/// the slots that no shard has, whether or not they hold keys.
pub(crate) fn unreferenced(
    models: Models,
    view: &dyn View,
    descriptors: &[Descriptor],
) -> Result<Vec<Garbage>, EngineError> {
    let mut found = Vec::new();
    let staging_spaces =
        |of: &Descriptor| unsplittables::staging_spaces(of.sessions, &of.span, of.given_away);
    let staging = Vec::from_iter(descriptors.iter().flat_map(staging_spaces));
    for (at, range) in DATA.into_iter().chain([ORDERED]).chain(SESSIONS).enumerate() {
        let used = |descriptor: &Descriptor| {
            if at <= DATA.len() {
                descriptor.space
            } else {
                descriptor.sessions
            }
        };
        let mut from = Space(0);
        loop {
            let (start, _) = range(from);
            let (_, end) = range(Space(u32::MAX));
            let Some(pair) = view.scan(&start, &end).next() else {
                break;
            };
            let (key, _) = pair?;
            let Some(space) = space_of(&key) else { break };
            if descriptors.iter().all(|descriptor| used(descriptor) != space) && !staging.contains(&space) {
                found.push(Garbage::Keys(space, range(space)));
            }
            if space.0 == u32::MAX {
                break;
            }
            from = Space(space.0 + 1);
        }
    }
    let shared: BTreeSet<(Space, Option<KeySpace>)> = descriptors
        .iter()
        .filter(|descriptor| descriptor.is_shared)
        .map(|descriptor| (descriptor.space, descriptor.span.key_space()))
        .collect();
    for (space, key_space) in shared {
        let sharing = descriptors.iter().filter(|descriptor| descriptor.space == space);
        let holes = key_space
            .map_or(Span::ALL_SLOTS, Span::whole)
            .gaps(sharing.map(|descriptor| &descriptor.span));
        if let Some(model) = key_space.map(models.0) {
            found.extend(holes.iter().flat_map(|hole| keys_of(model, space, hole)));
        } else if !holes.is_empty() {
            found.extend(slots_of(space, holes));
        }
    }
    Ok(found)
}

/// The batch that deletes all of this garbage at once.
pub(crate) fn removals(view: &dyn View, garbage: Vec<Garbage>) -> Result<WriteBatch, EngineError> {
    let mut changes = Vec::new();
    for garbage in garbage {
        match &garbage {
            Garbage::Keys(_, (start, end)) => {
                for pair in view.scan(start, end) {
                    changes.push((pair?.0, None));
                }
            }
            Garbage::Expiry(..) => changes.extend(garbage.next_entries(view, usize::MAX)?.0.changes),
        }
    }
    Ok(WriteBatch { changes })
}

impl Garbage {
    pub(crate) fn space(&self) -> Space {
        match self {
            Garbage::Keys(space, _) | Garbage::Expiry(space, ..) => *space,
        }
    }

    /// Looks at `limit` entries of an expiry index. Returns the removals of those that are garbage, and what is left to do.
    pub(crate) fn next_entries(
        &self,
        view: &dyn View,
        limit: usize,
    ) -> Result<(WriteBatch, Option<Self>), EngineError> {
        let Garbage::Expiry(space, spans, after) = self else {
            unreachable!("the engine drops ranges by itself")
        };
        let due = kv::due(view, *space, u64::MAX, after.as_deref(), limit)?;
        let gone = |key: &Bytes| {
            let address = Address::hashed(key);
            spans.iter().any(|span| span.contains(&address))
        };
        let entries = due.entries.into_iter().filter(|(_, key)| gone(key));
        let changes = entries
            .map(|(deadline_ms, key)| (kv::expiry_key(*space, deadline_ms, &key).into(), None))
            .collect();
        let rest = due
            .more
            .map(|after| Garbage::Expiry(*space, spans.clone(), Some(after)));
        Ok((WriteBatch { changes }, rest))
    }
}

/// The space of an engine key: the four bytes after the kind (see `kv`).
fn space_of(key: &[u8]) -> Option<Space> {
    Some(Space(u32::from_be_bytes(key.get(1..5)?.try_into().ok()?)))
}
