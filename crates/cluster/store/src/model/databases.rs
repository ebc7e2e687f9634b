//! The store's part in giving a database a dedicated shard.
//!
//! Redis's databases 1 to 15 are never divided by slots, so the code calls each an *unsplittable key space*. They start out
//! in the *home shard*, which has [`Unsplittable::HOME_SLOT`]. A split can give one of them a shard of its own while it is
//! empty, or once the model has staged a copy of its rows for that shard. The home shard records which ones it has *given
//! away*. A split names such a database by a pseudo-slot. A *space* is a key prefix in the engine; the one for a staged
//! copy is derived from that of the shard's session table.

use quorate_model_common::layout::staging_space;
use quorate_model_common::{Space, Txn};
use quorate_proto::{CommandError, Unsplittable, UnsplittableSet};
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View, WriteBatch};

use super::registry::Models;
use crate::records::descriptor::Descriptor;

/// Whether the shard with this span is the home shard.
pub(crate) fn is_home(span: &Span) -> bool {
    span.slots().contains(&Unsplittable::HOME_SLOT)
}

/// The key space that a split at this address would take out of the shard, if any.
pub(crate) fn split_off_at(shard: &Descriptor, border: &Address) -> Option<Unsplittable> {
    Unsplittable::database_space_at(border.slot())
        .filter(|moved| is_home(&shard.span) && !shard.given_away.contains(*moved))
}

/// Checks a split at this address against the shard's rows. Returns the space in which the shard has staged the rows of the
/// new shard, if it has.
pub(crate) fn check_split(
    models: Models,
    view: &dyn View,
    shard: &Descriptor,
    border: &Address,
) -> Result<Result<Option<Space>, CommandError>, EngineError> {
    let Some(moved) = Unsplittable::database_space_at(border.slot()) else {
        return Ok(Ok(None));
    };
    let checked = models.redis.check_move(view, shard.spaces(), moved)?;
    Ok(checked.map(|is_staged| space_for(shard.sessions, moved).filter(|_| is_staged)))
}

fn space_for(sessions: Space, moved: Unsplittable) -> Option<Space> {
    moved
        .database_number()
        .map(|number| staging_space(sessions, number))
}

/// The spaces in which a shard may be staging a key space, in ascending order. Those of the key spaces that it has given away
/// are no longer its own.
pub(super) fn staging_spaces(sessions: Space, span: &Span, given_away: UnsplittableSet) -> Vec<Space> {
    let kept = taken_from(span, UnsplittableSet(!given_away.0)).database_spaces();
    kept.filter_map(|moved| space_for(sessions, moved)).collect()
}

/// The key spaces among `moved`, which have dedicated shards, if they were split off the shard with this span. Otherwise
/// none.
pub(crate) fn taken_from(span: &Span, moved: UnsplittableSet) -> UnsplittableSet {
    let taken = moved.database_spaces().filter(|_| is_home(span));
    taken.fold(UnsplittableSet::NONE, UnsplittableSet::with)
}

/// A shard's state after [`give_up`].
#[derive(Debug)]
pub(crate) struct GivenUp {
    /// The new value for the shard's descriptor.
    pub(crate) given_away: UnsplittableSet,
    pub(crate) rows: WriteBatch,
}

/// Makes up for the moves that a shard has missed, when it is recovered by force from a replica that lagged. Requests for
/// such a key space go to its own shard, so a key that this shard put into it could never be read. Keys that it still has
/// here are outdated.
pub(crate) fn give_up(
    models: Models,
    view: &dyn View,
    shard: &Descriptor,
    moved: UnsplittableSet,
) -> Result<GivenUp, EngineError> {
    let (mut txn, mut given_away) = (Txn::new(view), shard.given_away);
    for missed in taken_from(&shard.span, moved).database_spaces() {
        if !given_away.contains(missed) {
            models.redis.give_away(&mut txn, shard.sessions, missed)?;
            given_away = given_away.with(missed);
        }
    }
    let rows = txn.into_batch();
    Ok(GivenUp { given_away, rows })
}
