//! Replicates a script by the commands that it has called, if the rows that they change are too many for a log entry.
//!
//! A script usually reaches the replicas as the rows that it has written. That fails for one that trims a long list or copies a
//! large hash, although either command alone succeeds. The leader then runs the script once more, writes all elements to a spill
//! that it discards, and records the calls that have changed something. Replicas repeat those, with the same times and seeds, and
//! so write the same rows. They still run no Lua.
//!
//! The calls travel as the first of the effects' rows, under a name that no row has. The changed rows of keys follow as usual, for
//! watches, blocked clients and locks.

use std::cell::{Cell, OnceCell, RefCell};

use bytes::Bytes;
use quorate_model_common::txn::Budget;
use quorate_proto::{CalledCommand, ReplyWriter, ScriptCalls, decode_script_calls, encode_script_calls};
use quorate_random::{Rng, mix};
use quorate_storage::engine::{Change, EngineError};

use crate::commands;
use crate::error::Stop;
use crate::keys::Keys;
use crate::layout::{CALLS, EntryTime, Generations, Spaces, malformed};
use crate::txn::Txn;

/// The memory of an argument besides its bytes.
const ARGUMENT_BYTES: usize = 64;

/// The calls of one request so far.
#[derive(Debug, Default)]
pub(crate) struct Recording {
    commands: RefCell<Vec<CalledCommand>>,
    bytes: Cell<usize>,
    /// All calls, also those that have changed nothing.
    count: Cell<u64>,
    /// The error of a script that was aborted, which ends the whole request.
    pub(super) abort: OnceCell<Vec<u8>>,
}

impl Recording {
    /// Runs a command as a replica will, and records it if it changes anything.
    pub(super) fn run(
        &self,
        keys: &mut Keys<'_, '_>,
        (args, seed): (&[Bytes], u64),
        reply: &mut ReplyWriter,
    ) -> Result<(), EngineError> {
        let command = CalledCommand {
            database: keys.database,
            seed: mix(seed, self.count.replace(self.count.get() + 1)),
            is_in_script: keys.is_in_script,
            reply_allowance: reply.allowance() as u64,
            args: args.to_vec(),
        };
        let before = keys.txn.change_count();
        run(keys, &command, reply)?;
        if keys.txn.change_count() != before {
            let bytes = args.iter().map(|word| word.len() + ARGUMENT_BYTES);
            self.bytes.set(self.bytes.get() + bytes.sum::<usize>());
            self.commands.borrow_mut().push(command);
        }
        Ok(())
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// The row that carries the calls.
    pub(super) fn into_row(self, time: EntryTime, budget: Budget) -> Change {
        let calls = ScriptCalls {
            shard_ms: time.shard_ms,
            wall_ms: time.now_ms(),
            budget_bytes: budget.bytes,
            commands: self.commands.into_inner(),
        };
        let mut value = Vec::new();
        encode_script_calls(&mut value, &calls);
        (Bytes::from_static(CALLS), Some(value.into()))
    }
}

/// The encoded calls among a script's effects, if it is replicated by them.
#[must_use]
pub fn calls_among(changes: &[Change]) -> Option<&Bytes> {
    changes.first().filter(|(row, _)| row == CALLS)?.1.as_ref()
}

/// Repeats the calls. The leader has run them within their budget, so they cannot be refused.
pub(super) fn apply(txn: &mut Txn<'_>, spaces: Spaces, calls: &Bytes) -> Result<(), EngineError> {
    let calls = decode_script_calls(calls).map_err(|_| malformed("calls of a script"))?;
    let time = EntryTime {
        shard_ms: calls.shard_ms,
        wall_ms: Some(calls.wall_ms),
    };
    // Commands size their steps by it.
    txn.set_budget(Some(Budget {
        bytes: calls.budget_bytes,
        ..Budget::UNLIMITED
    }));
    let mut generations = Generations::new(spaces.sessions);
    for command in &calls.commands {
        let mut keys = Keys::for_write(txn, spaces.data, time, &mut generations, 0);
        if command.database > 0 {
            keys.enter(command.database)?;
        }
        let allowance = usize::try_from(command.reply_allowance).unwrap_or(usize::MAX);
        run(&mut keys, command, &mut ReplyWriter::with_allowance(allowance))?;
    }
    txn.release();
    Ok(())
}

/// Runs a command in a context that does not depend on the commands before it.
fn run(keys: &mut Keys<'_, '_>, command: &CalledCommand, reply: &mut ReplyWriter) -> Result<(), EngineError> {
    (keys.random, keys.is_in_script) = (Rng::new(command.seed), command.is_in_script);
    let usual = (keys.own_strings_from, keys.upkeep_left);
    (keys.own_strings_from, keys.upkeep_left) = (u64::MAX, usize::MAX);
    let done = commands::run(keys, &command.args, reply);
    (keys.own_strings_from, keys.upkeep_left) = usual;
    done.map_err(engine_error)
}

/// Converts the error of a write, which can only be an engine error. Anything else is a bug, and no sign of damaged data,
/// so it fails the request and not the node.
pub(super) fn engine_error(stop: Stop) -> EngineError {
    match stop {
        Stop::Engine(error) => error,
        Stop::Refused(_) | Stop::Expired(_) => unreachable!("a command of a script ends with {stop:?}"),
    }
}
