//! Looks commands up by name and runs them.
//!
//! A *row* is a key-value pair of the storage engine, and also the unit of work. The *budget* limits the work and memory of
//! a write. A command whose behavior has changed has *revisions*, and a mark after its name selects one, so that old log
//! entries replay as before.
//!
//! Each command runs inside a savepoint of the transaction, so a handler may fail at any point: its changes
//! are rolled back, and the failure becomes its reply.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_proto::{Answer, ReplyWriter, Run};

use super::corrected::{MARKS, Revision};
use super::spec::Addition;
use super::spec::Reach;
use super::{Args, Done, Failure, Stop, find, limits, table, unmark, unmarked};
use crate::keys::Keys;
use crate::keys::misses::is_missed_element;
use crate::layout::DATABASES;
use crate::meter::Meter;
use crate::text::integer;

/// The fixed work that is charged to a command which lists or counts keys. What it really reads cannot be charged, because
/// that depends on whether a replica has applied the entries before it in the same batch.
const LISTING_ROWS: u64 = 1 << 12;

/// Runs commands atomically. A refused command does not stop the others.
///
/// # Errors
///
/// As [`run`].
pub fn run_all(keys: &mut Keys<'_, '_>, run: &Run) -> Result<Answer, Stop> {
    let mut reply = ReplyWriter::default();
    // WATCH: the leader has put the hash of each watched key's value into the entry.
    for (key, fingerprint) in &run.watched {
        if keys.fingerprint(key)? != *fingerprint {
            reply.nil_array();
            return Ok(Answer::Reply(reply.finish()));
        }
    }
    if run.is_transaction {
        reply.array(run.commands.len());
    }
    // A budget replaces the limit on what a transaction writes.
    keys.txn.meter = (run.commands.len() > 1 && keys.txn.budget().is_none()).then(Meter::default);
    for args in &run.commands {
        self::run(keys, args, &mut reply)?;
    }
    keys.txn.meter = None;
    keys.txn.release();
    Ok(Answer::Reply(reply.finish()))
}

/// Runs a command and writes its reply. A refused command changes nothing, except that it removes the expired
/// keys that it encountered.
///
/// # Errors
///
/// [`Stop::Expired`] or [`Stop::Engine`], without a reply. At a coordinator of cross-shard transactions, a command that
/// needs an element which is not fetched yet is rolled back.
pub fn run(keys: &mut Keys<'_, '_>, args: &[Bytes], reply: &mut ReplyWriter) -> Done {
    keys.expired.clear();
    let savepoint = keys.txn.savepoint();
    let generations = keys.generations.clone();
    let location = (keys.database, keys.location);
    let expired = keys.counts.expired;
    let written = reply.len();
    let published = keys.publications.len();
    let Some(spec) = args.first().and_then(|name| table::command(name)) else {
        reply.error(Failure::UNKNOWN_COMMAND.text());
        return Ok(());
    };
    // The leader appends arguments to some commands, such as the number of receivers to PUBLISH.
    let is_extended = spec.is_extended && args.len() > spec.arity.unsigned_abs() as usize;
    if !spec.arity_fits(args.len()) && !is_extended {
        reply.error(Failure::arity(spec.name).text());
        return Ok(());
    }
    if spec.writes && limits::has_written_too_much(keys)? {
        reply.error(limits::WRITTEN_TOO_MUCH.text());
        return Ok(());
    }
    // On a small or missing collection, arguments cause work without touching rows.
    if args.len() > 64 {
        keys.txn.charge(args.len() as u64 / 4)?;
    }
    let mut args = Cow::Borrowed(args);
    keys.revision = if args[0].len() > spec.name.len() {
        unmark(args.to_mut())
    } else {
        Revision::First
    };
    // A relative deadline is computed before its key is looked up, so the key's clock must be selected first.
    if keys.clock.is_some()
        && let (at @ 1.., ..) = spec.key_range()
        && let Some(key) = args.get(at as usize)
    {
        keys.use_clock_of(key);
    }
    keys.counts_lookups = !spec.may_change(&Args(&args)) && !spec.is_inner;
    if !spec.writes
        && spec.keys.is_empty()
        && spec.reach.is_some_and(|reach| reach(&args) == Reach::OwnDatabase)
    {
        keys.txn.count_as(LISTING_ROWS);
    }
    let allowance = reply.allowance();
    limits::allow_key_and_field(keys, reply);
    let done = spec.call(keys, &Args(&args), reply).and_then(|()| {
        // Late in a transaction, refusing a reply that is shorter than the refusal would save nothing.
        if reply.len() - written > limits::REPLY_TOO_LONG.text().len() {
            limits::check_reply(reply)?;
        }
        Ok(())
    });
    reply.set_allowance(allowance);
    keys.txn.note_buffer(reply.len());
    keys.txn.next_command()?;
    let refusal = match done {
        Err(Stop::Refused(failure)) => Ok(limits::for_allowance(failure, allowance)),
        Err(Stop::Engine(error)) if is_missed_element(&error) => Err(error),
        done => return done,
    };
    keys.txn.roll_back(savepoint);
    keys.publications.truncate(published);
    *keys.generations = generations;
    (keys.database, keys.location) = location;
    keys.counts.expired = expired;
    reply.truncate(written);
    let failure = refusal?;
    keys.remove_expired_again()?;
    reply.error(failure.text());
    Ok(())
}

/// The error for a script's command, corrected or not, whose arguments a node would not have taken from a client.
pub(crate) fn refusal_for_script(args: &[Bytes]) -> Option<Failure> {
    limits::check_script_arguments(find(unmarked(args.first()?))?, args).err()
}

/// The arguments of a command that are database numbers.
pub fn databases_of(args: &mut [Bytes]) -> &mut [Bytes] {
    let places = args.first().and_then(|name| find(name)?.databases);
    let places = places.map_or(0..0, |places| places(&Args(args)));
    args.get_mut(places).unwrap_or_default()
}

/// The two databases of a MOVE, a COPY or a SWAPDB, if they differ and are both among 1 to 15.
pub(crate) fn pair_of_databases(selected: u8, args: &[Bytes]) -> Option<[u8; 2]> {
    let spec = find(args.first()?).filter(|spec| spec.writes)?;
    let number = |word: &Bytes| u8::try_from(integer::parse(word)?).ok();
    let pair = match args.get(spec.databases?(&Args(args)))? {
        [to] => [selected, number(to)?],
        [one, other] => [number(one)?, number(other)?],
        _ => return None,
    };
    (pair[0] != pair[1] && pair.iter().all(|database| (1..DATABASES).contains(database))).then_some(pair)
}

/// The newest of the *additions* (sets of commands that a cluster version brought) to which these commands belong.
pub(crate) fn newest_addition(run: &Run) -> Option<Addition> {
    let names = run.commands.iter().filter_map(|args| args.first());
    let additions = names.filter_map(|name| find(name)).map(|spec| spec.added);
    additions.max_by_key(|addition| addition.version())
}

/// The error of a command that is newer than the cluster's version.
pub const NEEDS_UPGRADE: &str =
    "ERR this command works once all nodes run this release and the upgrade is finished";

/// Whether a command must be refused, because nodes of this cluster version may not know it.
pub(crate) fn is_newer_than(cluster_version: u16, args: &[Bytes]) -> bool {
    cluster_version < quorate_proto::CLUSTER_VERSION_MAX
        && (args.first().and_then(|name| find(name)))
            .is_some_and(|spec| spec.added.is_newer_than(cluster_version))
}

/// Whether a command must not run in a request that is served as a read. As in Redis, a read-only script cannot even call
/// those forms of a write that change nothing.
pub(crate) fn is_refused_in_read(args: &[Bytes], is_in_script: bool) -> bool {
    let spec = args.first().and_then(|name| find(unmarked(name)));
    spec.is_some_and(|spec| spec.writes && (is_in_script || spec.may_change(&Args(args))))
}

/// Whether these commands add no data, so that they are allowed on a full disk. Scripts pass: they are judged by the
/// commands that they call.
#[must_use]
pub fn frees_space(commands: &[Vec<Bytes>]) -> bool {
    commands.iter().all(|args| {
        let spec = args.first().and_then(|name| find(name));
        spec.is_none_or(|spec| !spec.adds_data(&Args(args)))
    })
}

/// Marks a command to run in the latest revision that all nodes can run. Most commands have only one, and stay as they are.
pub fn correct(args: &mut [Bytes]) {
    correct_as_of(args, quorate_proto::CLUSTER_VERSION_MIN);
}

/// Like [`correct`], for the revision that a cluster of this version has logged.
pub fn correct_as_of(args: &mut [Bytes], cluster_version: u16) {
    let Some(spec) = args.first().and_then(|name| find(name)) else {
        return;
    };
    let options = spec.later_options.iter();
    let used = options.filter_map(|(addition, has_one)| has_one(&Args(args)).then_some(addition));
    let versions = spec
        .corrections
        .iter()
        .chain(used)
        .map(|addition| addition.version());
    let newest = versions.filter(|version| *version <= cluster_version).max();
    if let Some((_, mark, _)) = MARKS
        .iter()
        .find(|(.., addition)| Some(addition.version()) == newest)
    {
        args[0] = [&args[0][..], mark].concat().into();
    }
}

/// Whether a command needs more than the shard of the keys that it names.
#[must_use]
pub fn reaches_further(database: u8, args: &[Bytes]) -> bool {
    let reach = args.first().and_then(|name| find(name)?.reach);
    match reach.map_or(Reach::NamedKeys, |reach| reach(args)) {
        Reach::NamedKeys => false,
        Reach::OwnDatabase => database == 0,
        Reach::Database(other) => (database == 0) != (other == 0),
        Reach::Everything => true,
    }
}
