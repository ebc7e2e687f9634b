//! Databases that have been given a dedicated shard (docs/adr/0024).
//!
//! Databases 1 to 15 normally live in the shard that has slot 0. A dedicated shard is split from that shard,
//! and has the same rows and accepts the same requests. So a request still names slot 0, and its database
//! number decides which shard gets it. [`staging`] copies a database that has keys before that split.
//!
//! Codes such as I4 name rules in `docs/internals/rules.md`.

pub mod staging;

use quorate_proto::{Op, Query, Run, RunIn, Unsplittable, UnsplittableSet};
use quorate_storage::engine::{EngineError, View};

use crate::commands;
use crate::layout::{Databases, Space};
use crate::request::StepView;
use crate::txn::Txn;

pub use crate::layout::databases::REFUSAL;
pub use crate::layout::staging::{MoveState, staging_space};

/// The unsharded database that a write must be routed to, if any.
#[must_use]
pub fn database_of_op(op: &Op) -> Option<Unsplittable> {
    match op {
        Op::RunIn(run_in) => unsplittable_of_run(run_in),
        Op::SettleAt(address) => Unsplittable::at(address.slot()),
        // The first byte of a record is its database.
        Op::Load { records, .. } => database_of(*records.first()?),
        _ => None,
    }
}

/// The unsharded database that a read must be routed to, if any.
#[must_use]
pub fn database_of_query(query: &Query) -> Option<Unsplittable> {
    match query {
        Query::RunIn(run_in) => unsplittable_of_run(run_in),
        Query::ScanIn(page) | Query::Listing { page, .. } => database_of(page.database),
        Query::Wait(wait) => database_of(wait.database),
        Query::Leave { slot, .. } => Unsplittable::at(*slot),
        _ => None,
    }
}

fn database_of(database: u8) -> Option<Unsplittable> {
    (database > 0).then_some(Unsplittable::Database(database))
}

fn unsplittable_of_run(RunIn { database, run }: &RunIn) -> Option<Unsplittable> {
    let stays = run.watched.is_empty()
        && run
            .commands
            .iter()
            .all(|command| StepView::of(command).is_common_to_databases());
    database_of(*database).filter(|_| !stays)
}

/// The pairs of databases among 1 to 15 that these commands use together, if `selected` is selected.
pub fn pairs_of(selected: u8, run: &Run) -> impl Iterator<Item = [u8; 2]> {
    run.commands
        .iter()
        .filter_map(move |command| commands::pair_of_databases(selected, command))
}

/// Whether a write has a MOVE, COPY or SWAPDB for which this shard lacks a database. Nothing of such a write runs here, and
/// its node sends it to the coordinator (I4).
///
/// A shard that has never taken part in a move must go on applying its older entries as it did. It runs the write, and the
/// command fails with [`REFUSAL`].
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn needs_coordinator(txn: &Txn<'_>, space: Space, op: &Op) -> Result<bool, EngineError> {
    let Op::RunIn(run_in) = op else { return Ok(false) };
    for pair in pairs_of(run_in.database, &run_in.run) {
        if !Databases::load(txn, space)?.has_all(pair) {
            return Ok(MoveState::load(txn, space)? != MoveState::Never);
        }
    }
    Ok(false)
}

/// Whether a database has no keys in the shard whose session space (the row prefix that a flush keeps) is `space`.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn is_empty(view: &dyn View, space: Space, database: u8) -> Result<bool, EngineError> {
    let txn = Txn::new(view);
    Databases::load(&txn, space)?.is_empty(&txn, database)
}

/// The databases that have moved from this shard to dedicated shards.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn given_away(view: &dyn View, space: Space) -> Result<UnsplittableSet, EngineError> {
    Ok(Databases::load(&Txn::new(view), space)?.given_away())
}

/// The only row that [`given_away`] reads.
#[must_use]
pub fn row_of_given_away(space: Space) -> Vec<u8> {
    crate::layout::unsharded::table_key(space)
}

/// Records that a database has moved from this shard to a dedicated shard.
///
/// # Errors
///
/// Fails if the storage engine fails or holds corrupt data.
pub fn give_away(txn: &mut Txn<'_>, space: Space, database: u8) -> Result<(), EngineError> {
    if MoveState::load(&*txn, space)? == MoveState::Staging(database) {
        MoveState::Ended.save(txn, space);
    }
    Databases::load(txn, space)?.give_away(txn, database)
}

/// Writes the initial state of the dedicated shard of an empty database.
pub fn begin(txn: &mut Txn<'_>, space: Space, database: u8) {
    Databases::dedicate(txn, space, database, None);
}
