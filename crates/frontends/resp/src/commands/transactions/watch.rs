//! WATCH and UNWATCH: optimistic concurrency control for transactions.
//!
//! WATCH asks the shard's leader for a mark (a version token) of each key. EXEC sends the marks along, and the leader
//! uses them to tell whether a key has changed (rules V in `docs/internals/rules.md`). With WATCHMARK and IFUNCHANGED
//! the client keeps the marks itself, and can use them on any connection.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::watches;
use quorate_proto::Answer;
use quorate_store::ReadFrom;

use super::{Size, TransactionState, marks};
use crate::commands::data::multi_key;
use crate::commands::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, NodeView};
use crate::failure::{Failure, Handled, Text};
use crate::wire::Args;

commands! {
    for Handler { group: "transactions", acl: "transaction" }

    /// Run the transaction only if keys have not changed since WATCHMARK
    "ifunchanged" "key_mark(key mark)..." => if_unchanged {
        arity: -3, flags: "noscript loading stale fast allow_busy", keys: &[key_range(1, -1, 2, "RO")],
        skips_queue: true,
        since: "1.0.0", complexity: "O(1) for every key",
    }

    /// Forget about all watched keys
    "unwatch" => unwatch {
        arity: 1, flags: "noscript loading stale fast allow_busy", since: "2.2.0", complexity: "O(1)",
    }

    /// Watch the given keys to determine execution of the MULTI/EXEC block
    "watch" "key..." => watch {
        arity: -2, flags: "noscript loading stale fast allow_busy", keys: &[keys_from(1, "RO")], skips_queue: true,
        sets_context: true, alone: true,
        since: "2.2.0", complexity: "O(1) for every key",
    }

    /// Watch keys for a transaction on any connection
    "watchmark" "key..." => watch_mark {
        arity: -2, flags: "noscript loading stale fast allow_busy", keys: &[keys_from(1, "RO")],
        since: "1.0.0", complexity: "O(1) for every key",
    }
}

const OTHER_DATABASE: &str = "ERR keys of another database are watched";
const BAD_MARK: &str = "ERR invalid mark, must be the 32 hexadecimal digits that WATCHMARK gave";

/// The limit on the memory that one transaction's watched keys take at their leader. If they took more than the leader
/// keeps, EXEC could never succeed.
const WATCHED_BYTES_MAX: usize = watches::BYTES_MAX / 2;

/// The watched keys.
#[derive(Debug, Default)]
pub(super) struct Watched {
    /// Each key with its mark.
    pub(super) keys: Vec<(Bytes, u128)>,
    /// The keys among them that a WATCH has named.
    names: BTreeSet<Bytes>,
    /// The new keys of the last WATCH, until their marks arrive.
    pub(super) asked: Vec<Bytes>,
    /// The size without `asked`.
    marked_size: Size,
    /// A WATCH has failed, and the next one was not a retry of it.
    pub(super) has_missed: bool,
    pub(super) size: Size,
    /// The database of the watched keys.
    pub(super) database: u8,
}

impl TransactionState {
    /// How many keys are watched.
    pub(crate) fn watched_keys(&self) -> usize {
        self.watched.keys.len()
    }

    /// Makes EXEC fail, because a WATCH was refused before its keys were looked at.
    pub(crate) fn note_refused_watch(&mut self) {
        self.watched.has_missed = true;
    }

    /// A WATCH without the keys that are watched already, or that it repeats. As in Redis, a key's first watch counts.
    fn without_watched(&self, args: &Args, database: u8) -> Args {
        let (watched, mut seen) = (&self.watched, BTreeSet::new());
        let is_new = |at: &usize| {
            let key = args.get(*at);
            !(watched.database == database && watched.names.contains(key)) && seen.insert(key)
        };
        let kept = Vec::from_iter([0].into_iter().chain((1..args.len()).filter(is_new)));
        if kept.len() == args.len() {
            return args.clone();
        }
        Args::of(&Vec::from_iter(kept.into_iter().map(|at| args.bytes(at))))
    }

    /// Notes the new keys of a WATCH in this database, whose marks are requested next.
    fn begin_watch(&mut self, args: &Args, database: u8, node: &NodeView) -> Result<(), Text> {
        let watched = &mut self.watched;
        let keys = args.iter().skip(1).map(Bytes::copy_from_slice).collect();
        let failed = std::mem::replace(&mut watched.asked, keys);
        watched.has_missed |= !failed.is_empty() && failed != watched.asked;
        watched.size = watched.marked_size;
        if watched.asked.is_empty() {
            return Ok(());
        }
        watched.size.add_watch(args, 1, node)?;
        if watched.database != database && !watched.keys.is_empty() {
            return Err(OTHER_DATABASE.into());
        }
        watched.database = database;
        Ok(())
    }

    /// Takes the marks of the keys of the last WATCH.
    pub(crate) fn take_marks(&mut self, answer: &Answer) {
        let (marks, watched) = (watches::numbers(answer), &mut self.watched);
        if marks.len() == watched.asked.len() {
            watched.names.extend(watched.asked.iter().cloned());
            watched.keys.extend(watched.asked.drain(..).zip(marks));
            watched.marked_size = watched.size;
        }
    }

    /// Adds the keys of IFUNCHANGED to the watched ones.
    fn add_marks(&mut self, args: &Args, database: u8, node: &NodeView) -> Result<(), Text> {
        let transaction = self.open.as_mut().ok_or("ERR IFUNCHANGED without MULTI")?;
        if args.len().is_multiple_of(2) {
            return Err(Failure::Arity("ifunchanged").to_string().into());
        }
        if self.watched.database != database && !self.watched.keys.is_empty() {
            return Err(OTHER_DATABASE.into());
        }
        if transaction.is_aborted {
            return Ok(());
        }
        transaction.size.add_watch(args, 2, node)?;
        self.watched.size = transaction.size;
        self.watched.database = database;
        for at in (1..args.len()).step_by(2) {
            let digits = std::str::from_utf8(args.get(at + 1))
                .ok()
                .filter(|digits| digits.len() == 32);
            let mark = digits
                .and_then(|digits| u128::from_str_radix(digits, 16).ok())
                .ok_or(BAD_MARK)?;
            self.watched
                .keys
                .push((Bytes::copy_from_slice(args.get(at)), mark));
        }
        Ok(())
    }
}

impl Size {
    /// Adds a command that watches keys, and has `step` arguments for each key.
    fn add_watch(&mut self, args: &Args, step: usize, node: &NodeView) -> Result<(), Text> {
        let keys = args.iter().skip(1).step_by(step);
        let watched_bytes =
            self.watched_bytes + keys.map(|key| watches::WATCH_BYTES + key.len()).sum::<usize>();
        if watched_bytes > WATCHED_BYTES_MAX {
            let each = watches::WATCH_BYTES;
            return Err(format!(
                "ERR the watched keys take more than {WATCHED_BYTES_MAX} bytes; each counts {each} plus its length"
            )
            .into());
        }
        self.add(args, (args.len() - 1) / step * size_of::<u128>(), node)?;
        self.watched_bytes = watched_bytes;
        Ok(())
    }
}

/// `WATCH key [key ...]`
fn watch(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if ctx.client().transaction.is_open() {
        return Err(Failure::Fixed("ERR WATCH inside MULTI is not allowed"));
    }
    let (node, database) = (ctx.node, ctx.routing().database);
    // Keys of several slots get their CROSSSLOT even if they are watched.
    let new = if database == 0 && !ctx.allows_cross_shard() && multi_key::one_slot(ctx, args, 1).is_err() {
        args.clone()
    } else {
        ctx.client().transaction.without_watched(args, database)
    };
    if let Err(text) = ctx.client_mut().transaction.begin_watch(&new, database, node) {
        return ctx.reply_error(&text);
    }
    if new.len() == 1 {
        return ctx.reply_ok();
    }
    marks::ask(ctx, &new, Shape::Watched)
}

/// `WATCHMARK key [key ...]`
fn watch_mark(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    // Stale reads could predate the marks, and the session cannot tell which of its later reads the marks are meant to
    // guard.
    if ctx.routing().read_from == ReadFrom::Stale {
        return Err(Failure::Fixed(
            "ERR WATCHMARK cannot guard stale reads; send QUORATE READS follower first",
        ));
    }
    if let Err(text) = Size::default().add_watch(args, 1, ctx.node) {
        return ctx.reply_error(&text);
    }
    marks::ask(ctx, args, Shape::Marks)
}

/// `IFUNCHANGED key mark [key mark ...]`. It comes after MULTI, so that the transaction is aborted if it is refused.
fn if_unchanged(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (node, database) = (ctx.node, ctx.routing().database);
    match ctx.client_mut().transaction.add_marks(args, database, node) {
        Ok(()) => ctx.reply(|writer| writer.ok()),
        Err(text) => {
            ctx.client_mut().transaction.fail();
            ctx.reply(|writer| writer.error(&text));
        }
    }
    Ok(())
}

/// UNWATCH
fn unwatch(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.client_mut().transaction.watched = Watched::default();
    ctx.reply_ok()
}
