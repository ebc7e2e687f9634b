//! Encodes a typed request for its destination.
//!
//! A shard finds the slot of a log entry by the entry's first key. So commands without keys borrow a watched key, or get the
//! empty key, whose slot is 0, as a *placeholder*.

use bytes::Bytes;
use quorate_proto::{self as proto, CrossShard, Destination, ForwardBody, Op, Run};

use super::marker::Marker;
use super::words;
use crate::commands::{self, Internal};
use crate::request::step::{Action, Step};
use crate::request::typed::{GatheredStep, Request, Work};

/// Encodes a request of the connection `stream`. Also returns whether a cluster client may be redirected to the destination.
/// It may not if that is a coordinator or the shard of a placeholder, since it could not have known either.
#[inline]
#[must_use]
pub fn encode(request: Request, destination: Destination, stream: u64) -> (ForwardBody, bool) {
    let (database, writes) = (request.database, request.access.writes());
    let Destination::Coordinator(coordinator) = destination else {
        // A shard runs a gathered pipeline only as a write.
        let writes = writes || matches!(request.work, Work::Gathered { .. });
        return match request.work {
            Work::Compact { body, .. } => (*body, true),
            Work::Each(pairs) => (ForwardBody::Write(Op::Each(pairs)), true),
            _ => {
                let (run, has_placeholder) = run_of(request, destination);
                (run.into_body(database, writes), !has_placeholder)
            }
        };
    };
    let work = match request.work {
        Work::Each(pairs) => proto::Work::Each(pairs),
        Work::Snapshot { view, databases } => proto::Work::Moment { view, databases },
        _ => proto::Work::Run {
            database,
            watched_in: request.watched_database(),
            run: encode_commands(request, destination),
        },
    };
    (
        CrossShard {
            stream,
            coordinator,
            work,
        }
        .into_body(writes),
        false,
    )
}

/// Encodes only the commands of a request, as the wait of a blocking command carries them.
///
/// # Panics
///
/// If the request's work does not consist of steps.
#[must_use]
pub fn encode_commands(request: Request, destination: Destination) -> Run {
    run_of(request, destination).0
}

/// Encodes a step that a node asks of a given shard on its own.
#[must_use]
pub fn encode_step(database: u8, step: Step) -> ForwardBody {
    let (mut run, writes) = (Run::default(), step.access.writes());
    add_step(&mut run, step, false);
    run.into_body(database, writes)
}

/// The commands of a request, and whether their first key is a placeholder.
fn run_of(request: Request, destination: Destination) -> (Run, bool) {
    let is_of_client = request.seed.is_some();
    let mut run = Run {
        commands: Vec::with_capacity(request.work.steps().len()),
        seed: request.seed.unwrap_or(0),
        ..Run::default()
    };
    match request.work {
        Work::Compact { command: step, .. } | Work::Single(step) => add_step(&mut run, step, is_of_client),
        Work::Transaction { steps, watches } => {
            steps
                .into_iter()
                .for_each(|step| add_step(&mut run, step, is_of_client));
            (run.is_transaction, run.watched) = (true, watches.marks);
            if run.keys.is_empty() {
                run.keys.extend(run.watched.first().map(|(key, _)| key.clone()));
            }
        }
        Work::Gathered { steps, lists_changes } => {
            return gather(run, steps, lists_changes, destination);
        }
        work @ (Work::Each(_) | Work::Snapshot { .. }) => unreachable!("{work:?} has no commands"),
    }
    // A request that a shard has returned keeps its placeholder, which is a part of its fingerprint.
    let began_at_shard = !destination.is_coordinator() || request.last_refusal.is_some();
    let has_placeholder = run.keys.is_empty() && is_of_client && began_at_shard && takes_placeholder(&run);
    if has_placeholder {
        run.keys.push(Bytes::new());
    }
    (run, has_placeholder)
}

/// Appends a step. A client's command gets its newest revision.
#[inline]
fn add_step(run: &mut Run, step: Step, is_of_client: bool) {
    let Step { keys, action, .. } = step;
    match action {
        Action::Command(mut words) => {
            if is_of_client {
                commands::dump::name_restore(&mut words);
                commands::correct(&mut words);
            }
            run.commands.push(words);
        }
        Action::Script(script) => run.commands.push(script.call(&keys).command()),
        Action::Internal(operation, args) => run.commands.push(words::internal(operation, args)),
        Action::Marks => {
            let mark = |key: &Bytes| words::internal(Internal::Fingerprint, [key.clone()]);
            run.commands.extend(keys.iter().map(mark));
        }
    }
    if run.keys.is_empty() {
        run.keys = keys;
    } else {
        run.keys.extend(keys);
    }
}

/// Whether commands without keys get a placeholder. Released nodes decide that by the newest command, and a
/// retry must have the same fingerprint on every node.
fn takes_placeholder(run: &Run) -> bool {
    use commands::spec::Addition::{
        Corrections, CrossShard, Functions, Queues, Redis8Behavior, Redis88Results,
    };
    matches!(
        commands::newest_addition(run),
        Some(Queues | Functions | CrossShard | Corrections | Redis8Behavior | Redis88Results)
    )
}

/// Like [`run_of`], for a gathered pipeline. `run` has no commands yet.
fn gather(
    mut run: Run,
    steps: Vec<GatheredStep>,
    lists_changes: bool,
    destination: Destination,
) -> (Run, bool) {
    let mut begins_with_placeholder = None;
    run.is_transaction = true;
    for step in steps {
        let (own, has_placeholder) = run_of(step.request, step.destination);
        begins_with_placeholder.get_or_insert(has_placeholder);
        // A coordinator need not lock the empty key, unless a command names it.
        let is_unused = has_placeholder && !own.commands.iter().flatten().any(Bytes::is_empty);
        if !(is_unused && destination.is_coordinator()) {
            run.keys.extend(own.keys);
        }
        let marker = Marker {
            is_transaction: own.is_transaction,
            lists_changes: lists_changes && destination.is_coordinator(),
            once: step.once,
        };
        run.commands.push(marker.command());
        run.commands.extend(own.commands);
    }
    (run, begins_with_placeholder == Some(true))
}
