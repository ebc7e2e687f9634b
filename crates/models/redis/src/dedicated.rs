//! Databases that have a shard of their own (docs/adr/0024).
//!
//! Such a shard has the same rows and takes the same requests as the shard of slot 0, from which it was split. So a request
//! still names that slot, and its database says which of the two it is for.

use bytes::Bytes;
use quorate_proto::{Op, Query, RunIn, Unsplittable, UnsplittableSet};
use quorate_storage::engine::{EngineError, View};

use crate::commands;
use crate::commands::functions::is_on_libraries;
use crate::layout::Space;
use crate::layout::databases::Databases;
use crate::scripts::{ScriptCall, ScriptMode};
use crate::txn::Txn;

pub use crate::layout::databases::REFUSAL;

/// The database from 1 on that a write follows.
#[must_use]
pub fn unsplittable_of_op(op: &Op) -> Option<Unsplittable> {
    match op {
        Op::RunIn(run_in) => unsplittable_of_run(run_in),
        Op::SettleAt(address) => Unsplittable::at(address.slot()),
        // A record begins with its database.
        Op::Load { records, .. } => unsplittable_of(*records.first()?),
        _ => None,
    }
}

/// The database from 1 on that a read follows.
#[must_use]
pub fn unsplittable_of_query(query: &Query) -> Option<Unsplittable> {
    match query {
        Query::RunIn(run_in) => unsplittable_of_run(run_in),
        Query::ScanIn(page) | Query::Listing { page, .. } => unsplittable_of(page.database),
        Query::Wait(wait) => unsplittable_of(wait.database),
        Query::Leave { slot, .. } => Unsplittable::at(*slot),
        _ => None,
    }
}

fn unsplittable_of(database: u8) -> Option<Unsplittable> {
    (database > 0).then_some(Unsplittable::Database(database))
}

fn unsplittable_of_run(RunIn { database, run }: &RunIn) -> Option<Unsplittable> {
    let stays = run.watched.is_empty() && run.commands.iter().all(|command| is_common(command));
    unsplittable_of(*database).filter(|_| !stays)
}

/// Whether a command is on what all databases share, whichever is selected.
fn is_common(command: &[Bytes]) -> bool {
    let spec = command.first().and_then(|name| commands::find(name));
    spec.is_some_and(|spec| spec.is_common_to_databases)
        || is_on_libraries(command)
        || ScriptCall::of(command)
            .is_some_and(|call| matches!(call.mode, ScriptMode::Load | ScriptMode::Keep))
}

/// Whether a database has no key in the shard whose sessions lie in `space`.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn is_empty(view: &dyn View, space: Space, database: u8) -> Result<bool, EngineError> {
    let txn = Txn::new(view);
    Databases::load(&txn, space)?.is_empty(&txn, database)
}

/// The databases that have left that shard.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn given_away(view: &dyn View, space: Space) -> Result<UnsplittableSet, EngineError> {
    Ok(Databases::load(&Txn::new(view), space)?.given_away())
}

/// The only row that [`given_away`] reads.
#[must_use]
pub fn row_of_given_away(space: Space) -> Vec<u8> {
    crate::layout::unsharded::table_key(space)
}

/// Records that a database has left that shard.
///
/// # Errors
///
/// The engine's, and damage found in it.
pub fn give_away(txn: &mut Txn<'_>, space: Space, database: u8) -> Result<(), EngineError> {
    Databases::load(txn, space)?.give_away(txn, database)
}

/// Writes the first state of a database's own shard.
pub fn begin(txn: &mut Txn<'_>, space: Space, database: u8) {
    Databases::dedicate(txn, space, database);
}
