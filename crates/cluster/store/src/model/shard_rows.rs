//! Finds the rows to delete after a shard was flushed or removed, for every kind of row that the store or a model writes.
//!
//! A *row* is a key-value pair in the engine. Its key begins with its *kind* (one byte) and a *space*, a number that the
//! store gives out. A shard has one space for its data, which it may share with its neighbors after a split, and one for
//! its exactly-once sessions. While one of Redis's databases moves to a shard of its own, its copy is *staged* in a further
//! space.
//!
//! Codes such as I5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use quorate_model_common::layout::{answer_range, control_range, range_of, session_range};
use quorate_model_common::{Space, Spaces, layout};
use quorate_request::{KeySpace, Span, UnsplittableSet};
use quorate_storage::engine::{EngineError, View};

use super::databases::staging_spaces;
use super::garbage::Garbage;
use super::redis::RowKind;
use super::registry::Models;
use crate::records::descriptor::Descriptor;

const ORDERED: RowKind = |space| range_of(layout::ORDERED, space);

/// The kinds of rows that a session space can have.
fn own_kinds(models: Models) -> impl Iterator<Item = RowKind> {
    let of_store: [RowKind; 3] = [session_range, answer_range, control_range];
    of_store
        .into_iter()
        .chain(models.redis.row_kinds().own.iter().copied())
}

/// The data of a shard.
pub(crate) fn data_in(models: Models, spaces: Spaces, span: &Span) -> Vec<Garbage> {
    models.of(span).data(spaces, span)
}

/// All rows in a shard's session space that are not its data.
pub(crate) fn sessions_of(models: Models, space: Space) -> Vec<Garbage> {
    own_kinds(models)
        .map(|range| Garbage::Keys(space, range(space)))
        .collect()
}

/// The data and exactly-once sessions of a shard.
pub(crate) fn all_of(models: Models, spaces: Spaces, span: &Span) -> Vec<Garbage> {
    [
        data_in(models, spaces, span),
        sessions_of(models, spaces.sessions),
    ]
    .concat()
}

/// All keys of a replica that ends.
pub(crate) fn of_replica(models: Models, descriptor: &Descriptor) -> Vec<Garbage> {
    [
        all_of(models, descriptor.spaces(), &descriptor.span),
        staged_by(
            models,
            descriptor.sessions,
            &descriptor.span,
            descriptor.given_away,
        ),
    ]
    .concat()
}

/// The rows that a shard may have staged for dedicated shards (I5).
pub(crate) fn staged_by(
    models: Models,
    sessions: Space,
    span: &Span,
    given_away: UnsplittableSet,
) -> Vec<Garbage> {
    let spaces = staging_spaces(sessions, span, given_away);
    // Consecutive spaces are covered by one range for each kind.
    let neighbors = spaces.chunk_by(|one, next| one.0 + 1 == next.0);
    let ranges = |spaces: &[Space]| {
        let (first, last) = (spaces[0], spaces[spaces.len() - 1]);
        let kinds = models.redis.row_kinds().staged.iter();
        kinds.map(move |range| Garbage::Keys(first, (range(first).0, range(last).1)))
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
    let staging = descriptors
        .iter()
        .flat_map(|of| staging_spaces(of.sessions, &of.span, of.given_away));
    let staging = Vec::from_iter(staging);
    let data_kinds = models.redis.row_kinds().data.iter().copied().chain([ORDERED]);
    let kinds = data_kinds
        .map(|kind| (kind, true))
        .chain(own_kinds(models).map(|kind| (kind, false)));
    for (range, is_data) in kinds {
        let used = |of: &Descriptor| if is_data { of.space } else { of.sessions };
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
        let data_in = |hole: &Span| {
            let only = key_space
                .is_none()
                .then(|| (hole.slots().start, hole.slots().end));
            data_in(models, Spaces { only, ..space.into() }, hole)
        };
        found.extend(Garbage::with_fewest_scans(holes.iter().flat_map(data_in)));
    }
    Ok(found)
}

/// The space of an engine key: the four bytes after the kind.
fn space_of(key: &[u8]) -> Option<Space> {
    Some(Space(u32::from_be_bytes(key.get(1..5)?.try_into().ok()?)))
}
