//! Estimates the work of a Redis request for admission control, by which a leader limits the work that it has accepted and
//! not yet applied (its *window*). Work is counted in *rows*: key-value pairs of the storage engine.
//!
//! The result is a `Demand`. Its *kind* is a hash of the names of the commands or scripts and of their rough size, under
//! which the store learns what such requests really cost. Its size and its guess come from the arguments, and from the
//! stored values that they name.

use std::hash::{Hash as _, Hasher as _};
use std::mem::discriminant;

use quorate_model_redis as kv;
use quorate_model_redis::scripts::{ScriptCall, scripted};
use quorate_proto::{CrossShard, Op, Run, Work};
use quorate_storage::engine::View;
use quorate_store::Descriptor;
use quorate_store::redis_hooks::{Demand, WORK_PER_ROW};
use rustc_hash::FxHasher;

/// The guess for a script that has not run here. A shard's window holds about eight of them. Scripts are measured before
/// they are proposed, so this costs a pipeline no round trip.
const NEW_SCRIPT_ROWS: u64 = 12_500;

/// What a script does may depend on data that nobody has looked at. This keeps a shard from taking more than about 256
/// scripts at once, which may all turn out slow.
const SCRIPT_ROWS_MIN: u64 = 400;

/// The assumed size of values that are not in memory, or in another shard.
const UNSEEN_ROWS: u64 = 1_000;

pub(crate) fn of_write(view: &dyn View, shard: &Descriptor, op: &Op) -> Demand {
    let (database, run) = op.commands().expect("the store asks only about commands");
    let stored_rows = || kv::sizes::rows_of_keys(view, shard.spaces(), database, &run.keys);
    of_commands(run, scripted(op).is_some(), stored_rows, op.bytes())
}

pub(crate) fn of_transaction(request: &CrossShard) -> Demand {
    let bytes = request.work.bytes();
    let mut demand = match &request.work {
        Work::Run { run, .. } => {
            let has_script = run.commands.iter().any(|words| ScriptCall::of(words).is_some());
            of_commands(run, has_script, || None, bytes)
        }
        work => {
            let mut kind = FxHasher::default();
            discriminant(work).hash(&mut kind);
            Demand::of_size(kind, work.keys().count() as u64, bytes)
        }
    };
    // A coordinator also fetches the rows, so the same commands cost more or less there, and get another kind.
    demand.kind = !demand.kind;
    // It takes a commit to measure a script here, so a small window would cost round trips.
    demand.guessed_rows = demand.guessed_rows.min(WORK_PER_ROW * UNSEEN_ROWS);
    demand.rows_min = 0;
    demand
}

/// `stored_rows` is the size of the values that the commands name, if it is known.
#[inline]
fn of_commands(
    run: &Run,
    has_script: bool,
    stored_rows: impl FnOnce() -> Option<u64>,
    bytes: usize,
) -> Demand {
    let (mut kind, mut size, mut uses_whole_values) = (FxHasher::default(), 0, false);
    let mut last_name = None;
    for words in &run.commands {
        size += words.len() as u64;
        let call = has_script.then(|| ScriptCall::of(words)).flatten();
        let name = call.map_or(words.first(), |call| call.function.or(Some(call.digest)));
        // Repetitions of a command change the size, not the kind.
        if let Some(name) = name.filter(|_| std::mem::replace(&mut last_name, name) != name) {
            kind.write(name);
            uses_whole_values |= call.is_none() && kv::sizes::may_use_whole_values(name);
        }
    }
    if uses_whole_values {
        let rows = stored_rows();
        kind.write_u8(rows.is_some().into());
        size += rows.unwrap_or(UNSEEN_ROWS);
    }
    let mut demand = Demand::of_size(kind, size, bytes);
    if has_script {
        demand.guessed_rows = demand.guessed_rows.max(NEW_SCRIPT_ROWS);
        demand.rows_min = SCRIPT_ROWS_MIN;
    }
    demand
}
