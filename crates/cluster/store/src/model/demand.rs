//! Describes requests to admission control: how much work they may be, and whether they must not wait for their turn.
//!
//! Codes such as A7 name rules in `docs/internals/rules.md`.

use std::hash::{Hash as _, Hasher};
use std::mem::discriminant;

use quorate_model_redis::scripts::{ScriptCall, scripted};
use quorate_model_redis::{self as kv};
use quorate_proto::{Call, CrossShard, ForwardBody, Op, Query, Run, Work};
use quorate_storage::engine::View;
use rustc_hash::FxHasher;

use super::Model;
use crate::pending::cost::Demand;
use crate::records::descriptor::Descriptor;

/// The guess for a script that has not run here. A shard's window holds about eight of them. Scripts are measured before
/// they are proposed, so this costs a pipeline no round trip.
const NEW_SCRIPT_ROWS: u64 = 12_500;

/// What a script does may depend on data that nobody has looked at. This keeps a shard from taking more than about 256
/// scripts at once, which may all turn out slow.
const SCRIPT_ROWS_MIN: u64 = 400;

/// The assumed size of values that are not in memory, or in another shard.
const UNSEEN_ROWS: u64 = 1_000;

/// A command that works on whole values reads their rows and writes as many.
const WORK_PER_ROW: u64 = 2;

/// The demand of a request that is charged to its client: a write, or a transaction at its coordinator. `view` is the
/// applied state, and must not wait for the disk.
#[inline]
pub(crate) fn of_body(view: &dyn View, shard: &Descriptor, body: &ForwardBody) -> Option<Demand> {
    match body {
        ForwardBody::Write(Op::CrossShard(request)) | ForwardBody::Read(Query::CrossShard(request)) => {
            Some(of_transaction(request))
        }
        ForwardBody::Write(op) => Some(of_write(view, shard, op)),
        ForwardBody::Read(_) | ForwardBody::Manage(_) => None,
    }
}

#[inline]
pub(crate) fn of_write(view: &dyn View, shard: &Descriptor, op: &Op) -> Demand {
    let (mut kind, bytes) = (FxHasher::default(), op.bytes());
    let items = match (op, op.commands()) {
        (_, Some((database, run))) => {
            let stored_rows = || kv::sizes::rows_of_keys(view, shard.spaces(), database, &run.keys);
            return of_commands(run, scripted(op).is_some(), stored_rows, bytes);
        }
        (Op::Ran(ran), _) => ran.changes.len(),
        (Op::Prepare(prepare), _) => prepare.changes.len(),
        (Op::Each(pairs), _) => pairs.len(),
        (Op::Sweep { due }, _) => due.len(),
        (op, _) => op.call().map_or(1, |call| {
            call.hash_kind(&mut kind);
            call.keys().count()
        }),
    };
    discriminant(op).hash(&mut kind);
    of_size(kind, items as u64, bytes)
}

fn of_transaction(request: &CrossShard) -> Demand {
    let bytes = request.work.bytes();
    let mut demand = match &request.work {
        Work::Run { run, .. } => {
            let has_script = run.commands.iter().any(|words| ScriptCall::of(words).is_some());
            of_commands(run, has_script, || None, bytes)
        }
        work => {
            let mut kind = FxHasher::default();
            discriminant(work).hash(&mut kind);
            of_size(kind, work.keys().count() as u64, bytes)
        }
    };
    // A coordinator also fetches the rows, so it learns other costs than a shard does for the same commands.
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
    let mut demand = of_size(kind, size, bytes);
    if has_script {
        demand.guessed_rows = demand.guessed_rows.max(NEW_SCRIPT_ROWS);
        demand.rows_min = SCRIPT_ROWS_MIN;
    }
    demand
}

/// Each doubling of the size begins a new kind. So a key that grows, or a pipeline that turns to larger keys, is guessed
/// at anew before it is measured.
#[inline]
fn of_size(mut kind: FxHasher, size: u64, bytes: usize) -> Demand {
    kind.write_u32(size.leading_zeros());
    Demand {
        kind: kind.finish() as u32,
        guessed_rows: WORK_PER_ROW * size,
        rows_min: 0,
        bytes,
    }
}

impl Model {
    /// A7: whether other work may be waiting for this request, which therefore does not wait for its turn.
    pub(crate) fn is_urgent(&self, body: &ForwardBody) -> bool {
        let ForwardBody::Write(op) = body else {
            return false;
        };
        match op {
            Op::Prepare(_) | Op::Finish(_) | Op::Control(_) | Op::Settle { .. } | Op::SettleAt(_) => true,
            op if op.call().is_some_and(Call::is_urgent) => true,
            op => (op.commands().zip(self.sequencer()))
                .is_some_and(|((_, run), sequencer)| sequencer.has_woken(run.seed)),
        }
    }
}
