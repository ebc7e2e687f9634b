//! Moves one of the Redis databases from 1 on to a dedicated shard.
//!
//! These databases start out in the shard that has slot 0. A split can give one of them a shard of its own, once its
//! rows are staged for that shard (see `redis::moving`), or while it is empty. The old shard records which databases it has
//! given away.

use quorate_model_common::{Space, Txn};
use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::dedicated::{self, MoveState, staging};
use quorate_proto::{CommandError, ForwardBody, Op, Query, Unsplittable, UnsplittableSet};
use quorate_request::{Address, Span};
use quorate_storage::engine::{EngineError, View, WriteBatch};

use crate::records::descriptor::Descriptor;

/// The spaces from this one on hold the copies of moving databases, and are never allocated.
pub(crate) const FIRST_STAGING_SPACE: Space = dedicated::FIRST_STAGING_SPACE;

/// The allocated space that must not be given out again while `space` has rows.
pub(crate) fn allocated_space(space: Space) -> Space {
    dedicated::allocated_space(space)
}

/// The unsplittable key space that a request belongs to, if any. The request is routed there once it has a dedicated
/// shard.
pub(crate) fn of_body(body: &ForwardBody) -> Option<Unsplittable> {
    match body {
        ForwardBody::Write(op) => of_op(op),
        ForwardBody::Read(query) => of_query(query),
        ForwardBody::Manage(_) => None,
    }
}

pub(crate) fn of_op(op: &Op) -> Option<Unsplittable> {
    dedicated::unsplittable_of_op(op)
}

pub(crate) fn of_query(query: &Query) -> Option<Unsplittable> {
    dedicated::unsplittable_of_query(query)
}

/// Reads which databases a shard has given away.
pub(crate) fn given_away(view: &dyn View, space: Space) -> Result<UnsplittableSet, EngineError> {
    dedicated::given_away(view, space)
}

/// The only row that [`given_away`] reads.
pub(crate) fn row_of_given_away(space: Space) -> Vec<u8> {
    dedicated::row_of_given_away(space)
}

/// Whether a split at this address would take a database out of the shard.
pub(crate) fn lies_in(shard: &Descriptor, border: &Address) -> bool {
    shard.span.slots().contains(&DATABASES_SLOT)
        && Unsplittable::database_at(border.slot())
            .is_some_and(|database| !shard.given_away.contains(Unsplittable::Database(database)))
}

/// Why the shard's rows forbid a split at this address, if they do.
pub(crate) fn objection(
    view: &dyn View,
    shard: &Descriptor,
    border: &Address,
) -> Result<Option<CommandError>, EngineError> {
    Ok(match Unsplittable::database_at(border.slot()) {
        Some(database) if staged_space(view, shard, border)?.is_some() => {
            (!staging::can_finish(view, shard.spaces(), database)?).then_some(CommandError::DatabaseIsMoving)
        }
        Some(database) if !dedicated::is_empty(view, shard.sessions, database)? => {
            Some(CommandError::DatabaseNotEmpty)
        }
        _ => None,
    })
}

/// The space in which the shard has staged the rows for the new shard of a split at this address, if it has.
pub(crate) fn staged_space(
    view: &dyn View,
    shard: &Descriptor,
    border: &Address,
) -> Result<Option<Space>, EngineError> {
    let Some(database) = Unsplittable::database_at(border.slot()) else {
        return Ok(None);
    };
    let is_staged = MoveState::load(view, shard.sessions)? == MoveState::Staging(database);
    Ok(is_staged.then(|| dedicated::staging_space(shard.sessions, database)))
}

/// The spaces in which a shard may be staging a database, in ascending order. Those of the databases that it has given away
/// are no longer its own.
pub(super) fn staging_spaces(sessions: Space, span: &Span, given_away: UnsplittableSet) -> Vec<Space> {
    let databases = taken_from(span, UnsplittableSet(!given_away.0)).databases();
    databases
        .map(|database| dedicated::staging_space(sessions, database))
        .collect()
}

/// Writes the rows with which a shard without keys begins.
pub(crate) fn begin(txn: &mut Txn<'_>, shard: &Descriptor) {
    if let Some(database) = shard.span.database() {
        dedicated::begin(txn, shard.sessions, database);
    }
}

/// Writes into both shards which of them has the database.
pub(super) fn split_off(
    txn: &mut Txn<'_>,
    parent: &Descriptor,
    child: &Descriptor,
) -> Result<(), EngineError> {
    let Some(database) = child.span.database() else {
        return Ok(());
    };
    match staged_space(txn, parent, child.span.start())? {
        Some(_) => staging::finish(txn, parent.spaces(), database)?,
        None => begin(txn, child),
    }
    dedicated::give_away(txn, parent.sessions, database)
}

/// The databases among `moved`, which have dedicated shards, if they were split off the shard with this span. Otherwise
/// none.
pub(crate) fn taken_from(span: &Span, moved: UnsplittableSet) -> UnsplittableSet {
    let databases = moved
        .databases()
        .filter(|_| span.slots().contains(&DATABASES_SLOT));
    databases
        .map(Unsplittable::Database)
        .fold(UnsplittableSet::NONE, UnsplittableSet::with)
}

/// A shard's state after [`give_up`].
#[derive(Debug)]
pub(crate) struct GivenUp {
    /// The new value for the shard's descriptor.
    pub(crate) given_away: UnsplittableSet,
    pub(crate) rows: WriteBatch,
}

/// Makes up for the splits of databases that a shard has missed. Requests for such a database go to its own shard, so a key
/// that this shard moved into it could never be read. Keys that it still has here are outdated.
pub(crate) fn give_up(
    view: &dyn View,
    shard: &Descriptor,
    moved: UnsplittableSet,
) -> Result<GivenUp, EngineError> {
    let (mut txn, mut given_away) = (Txn::new(view), shard.given_away);
    for database in taken_from(&shard.span, moved).databases() {
        if !given_away.contains(Unsplittable::Database(database)) {
            dedicated::give_away(&mut txn, shard.sessions, database)?;
            given_away = given_away.with(Unsplittable::Database(database));
        }
    }
    let rows = txn.into_batch();
    Ok(GivenUp { given_away, rows })
}

/// Rewrites an `Op::SettleAt` for nodes of an older version. In their cluster, no database has left the slot of the
/// empty key.
pub(crate) fn ask_as_before(question: &mut ForwardBody) {
    if of_body(question).is_some() {
        *question = ForwardBody::Write(Op::Settle {
            key: Default::default(),
        });
    }
}
