//! Moves a database that has keys to a dedicated shard, on the leader of the shard of slot 0 (rules I).
//!
//! 1. A request, by an operator or by the controller, proposes the first step. From then on the move is replicated state.
//! 2. Each leader proposes further steps, which copy the database while it serves (`model::redis::moving`).
//! 3. Once a step has left nothing to copy, the leader proposes a split, whose new shard begins on the copy.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{Answer, CommandError, Feature, Outcome, Unsplittable};
use quorate_request::Address;

use super::split_checker::request_split;
use crate::error::StoreError;
use crate::host::Host;
use crate::model::{next_step_of_move, unsplittables};
use crate::pending::waiters::NewWrite;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// A request waits for a move of fewer steps than this. A longer move could outlast its timeout.
const AWAITED_STEPS: u64 = 10;

/// The database that a request to split the shard at `border` moves in steps, if it does.
pub(super) fn database_at(host: &Host, replica: &Replica, border: &Address) -> Option<u8> {
    let may_move =
        host.knows(Feature::MovableDatabases) && unsplittables::lies_in(replica.descriptor(), border);
    Unsplittable::database_at(border.slot()).filter(|_| may_move)
}

/// Takes a request to move a database. It is sent back, and so repeated, until the database has its shard.
pub(super) fn request(host: &mut Host, replica: &mut Replica, times: Times, database: u8, write: NewWrite) {
    let begin = next_step_of_move(database, host.options.work_rows_max);
    let outcome = match replica.model.database_move() {
        None if replica.is_out_of_space(host, &begin) => Outcome::DiskFull,
        Some(long) if long.steps >= AWAITED_STEPS => {
            Outcome::Done(Answer::Error(match long.database == database {
                true => CommandError::DatabaseIsMoving,
                false => CommandError::SplitUnderWay,
            }))
        }
        current => {
            if current.is_none() {
                replica.take_background_write(host, times, begin);
                replica.mark_dirty(host);
            }
            return host.answer(write.waiter.retrying(write.request), Outcome::Busy);
        }
    };
    host.answer(write.waiter, outcome);
}

/// Ends a move whose copy is complete. If the shard cannot be split now, the next tick tries again.
pub(crate) fn tick(host: &mut Host, shards: &mut Shards, times: Times, at: usize) -> Result<(), StoreError> {
    let replica = &shards[at];
    match replica.model.database_move() {
        Some(current)
            if current.is_copied && replica.serves() && replica.raft.transferring_to().is_none() =>
        {
            let border = Unsplittable::Database(current.database).address();
            request_split(host, shards, times, at, Some(&border), None, NewWrite::own())
        }
        _ => Ok(()),
    }
}
