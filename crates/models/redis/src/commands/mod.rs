//! Redis's commands, as functions of the keys and the arguments.
//!
//! The same function runs for a write in the log, for a read on the leader, and in a transaction. Its arguments are those
//! that the client sent. Each file begins with the [declarations](spec) of its commands.

mod args;
mod bits;
mod blocking;
mod compare;
mod connection;
mod corrected;
mod database;
pub mod dump;
mod failure;
pub mod functions;
mod geo;
mod hash;
mod hyperloglog;
mod key;
mod lcs;
mod limits;
mod list;
pub mod listing;
mod memory;
mod parts;
mod publish;
mod scan;
mod scripts;
mod set;
mod short;
mod sort;
mod sorted_set;
pub mod spec;
mod stream;
mod string;
mod table;
mod time;

use std::borrow::Cow;

use bytes::Bytes;
use quorate_proto::{Answer, Feature, ReplyWriter, Run};
use quorate_storage::engine::EngineError;

pub(crate) use args::Args;
pub use blocking::timeout_ms;
pub use connection::NODE_TEXT;
pub(crate) use corrected::unmark;
pub use corrected::{correct, unmarked};
pub use database::FLUSH_THE_REST;
pub use failure::Failure;
pub use parts::{Part, part};
pub use publish::{CHANNEL_BYTES_MAX, Receivers, count_receivers};
pub use scripts::{FAIL, FIND_SCRIPT, FORGET_SCRIPTS, RUN_SCRIPT, SCRIPTS_EXIST};
pub(crate) use scripts::{keep_script, use_script};
pub use short::{Form, Parsed, Parser, Request};
use spec::{Command, Route, commands};
pub use spec::{Spec, Words};
pub use stream::{LAST_IDS, StreamRead, stream_read};
pub use table::{all, announcer_number, find};

use crate::cross_shard::is_missed_element;
use crate::keys::Keys;
use crate::meter::Meter;

/// Why a command ended without a reply.
#[derive(Debug)]
pub enum Stop {
    /// It was refused, and has changed nothing. [`run`] makes a reply of it.
    Refused(Failure),
    /// A read met a key that has expired by the wall clock and is still there: the caller has it removed through the log and
    /// reads again (T2). Answering "absent" at once could be contradicted by a later read on a node whose clock is behind.
    Expired(Bytes),
    /// The engine's error, or damage found in it. It stops the replica.
    Engine(EngineError),
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::Engine(error)
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Refused(failure)
    }
}

/// What a command's function returns; its reply is in the writer.
pub(crate) type Done = Result<(), Stop>;

/// What a command does.
pub(crate) type Function = fn(&mut Keys<'_, '_>, &Args<'_>, &mut ReplyWriter) -> Done;

impl Command<Function> {
    fn call(&self, keys: &mut Keys<'_, '_>, args: &Args<'_>, reply: &mut ReplyWriter) -> Done {
        match (self.function, self.route) {
            (Some(function), _) => function(keys, args, reply),
            (None, Route::Short(parse)) => short::run(keys, parse(args, keys.now_ms())?, reply),
            (None, _) => unreachable!("{} has neither a function nor a parser", self.name),
        }
    }
}

/// The refusal of a command that needs a later version of the cluster, in whichever form it is.
pub(crate) fn too_new(args: &[Bytes], cluster_version: u16) -> Option<Failure> {
    // Scripts could list keys and ask for the time before transactions could.
    find(unmarked(args.first()?))
        .filter(|spec| spec.feature != Feature::CrossShard)?
        .too_new(&Args(args), cluster_version)
}

/// The arguments of a command that stand for databases.
pub fn databases_of(args: &mut [Bytes]) -> &mut [Bytes] {
    let places = args.first().and_then(|name| find(name)?.databases);
    let places = places.map_or(0..0, |places| places(&Args(args)));
    args.get_mut(places).unwrap_or_default()
}

/// The newest feature that any of these commands came with.
#[must_use]
pub fn feature_of(run: &Run) -> Feature {
    let names = run.commands.iter().filter_map(|args| args.first());
    let features = names.filter_map(|name| find(name)).map(|spec| spec.feature);
    features
        .max_by_key(|feature| feature.since())
        .unwrap_or(Feature::DataTypes)
}

/// The name under which a node asks for a number that stands for what a key holds; clients cannot.
pub const FINGERPRINT: &str = "fingerprint of";

/// Runs commands with nothing between them. One that is refused does not stop the others.
///
/// # Errors
///
/// As [`run`].
pub fn run_all(keys: &mut Keys<'_, '_>, run: &Run) -> Result<Answer, Stop> {
    let mut reply = ReplyWriter::default();
    for (key, fingerprint) in &run.watched {
        if keys.fingerprint(key)? != *fingerprint {
            reply.nil_array();
            return Ok(Answer::Reply(reply.finish()));
        }
    }
    if run.is_transaction {
        reply.array(run.commands.len());
    }
    keys.txn.meter = (run.commands.len() > 1).then(Meter::default);
    for args in &run.commands {
        self::run(keys, args, &mut reply)?;
    }
    keys.txn.meter = None;
    keys.txn.release();
    Ok(Answer::Reply(reply.finish()))
}

/// Whether these commands can only make what is stored smaller, so that a full disk need not refuse them.
#[must_use]
pub fn frees_space(commands: &[Vec<Bytes>], wall_ms: u64) -> bool {
    commands.iter().all(|args| {
        let spec = args.first().and_then(|name| find(name));
        spec.is_none_or(|spec| !spec.writes || spec.frees.holds(&Args(args), wall_ms))
    })
}

/// Runs a command and writes its reply. One that is refused only removes the expired keys that it met.
///
/// # Errors
///
/// [`Stop::Expired`] or [`Stop::Engine`], without a reply. A command that has missed an element at the coordinator is undone.
pub fn run(keys: &mut Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
    keys.expired.clear();
    let savepoint = keys.txn.savepoint();
    let generations = keys.generations.clone();
    let home = (keys.database, keys.home);
    let expired = keys.counts.expired;
    let written = reply.len();
    let published = keys.publications.len();
    let Some(spec) = args.first().and_then(|name| table::command(name)) else {
        reply.error(Failure::UNKNOWN_COMMAND.text());
        return Ok(());
    };
    let is_extended = spec.is_extended && args.len() > spec.arity.unsigned_abs() as usize;
    if !spec.arity_fits(args.len()) && !is_extended {
        reply.error(Failure::arity(spec.name).text());
        return Ok(());
    }
    if spec.writes && limits::has_written_too_much(keys)? {
        reply.error(limits::WRITTEN_TOO_MUCH.text());
        return Ok(());
    }
    // In a packed collection, or one that does not exist, arguments cause work but touch no rows.
    if args.len() > 64 {
        keys.txn.charge(args.len() as u64 / 4)?;
    }
    let mut args = Cow::Borrowed(args);
    keys.is_corrected = args[0].len() > spec.name.len();
    if keys.is_corrected {
        unmark(args.to_mut());
    }
    // A relative deadline is worked out before its key is looked up.
    if keys.clock.is_some()
        && let (at @ 1.., ..) = spec.key_range()
        && let Some(key) = args.get(at as usize)
    {
        keys.use_clock_of(key);
    }
    keys.counts_lookups = !spec.writes && !spec.is_inner;
    let done = spec.call(keys, &Args(&args), reply).and_then(|()| {
        // Late in a transaction, refusing a reply that is shorter than the refusal would save nothing.
        if reply.len() - written > limits::REPLY_TOO_LONG.text().len() {
            limits::check_reply(reply.len())?;
        }
        Ok(())
    });
    let refusal = match done {
        Err(Stop::Refused(failure)) => Ok(failure),
        Err(Stop::Engine(error)) if is_missed_element(&error) => Err(error),
        done => return done,
    };
    keys.txn.roll_back(savepoint);
    keys.publications.truncate(published);
    *keys.generations = generations;
    (keys.database, keys.home) = home;
    keys.counts.expired = expired;
    reply.truncate(written);
    let failure = refusal?;
    keys.remove_expired_again()?;
    reply.error(failure.text());
    Ok(())
}
