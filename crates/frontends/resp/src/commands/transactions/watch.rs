//! WATCH and UNWATCH: optimistic concurrency control for transactions.
//!
//! WATCH asks the shard's leader for a mark (a version token) of each key. EXEC sends the marks along, and the leader
//! uses them to tell whether a key has changed (rules V in `docs/internals/rules.md`). With WATCHMARK and IFUNCHANGED
//! the client keeps the marks itself, and can use them on any connection.

use bytes::Bytes;
use quorate_model_redis::watches;
use quorate_proto::{Answer, Feature};
use quorate_store::ReadFrom;

use super::Size;
use crate::commands::{Handler, commands, data};
use crate::connection::reply::Shape;
use crate::connection::{ClientContext, ClientSession};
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
pub(crate) struct Watched {
    /// Each key with its mark.
    pub(super) keys: Vec<(Bytes, u128)>,
    /// The keys of the last WATCH, until their marks arrive.
    pub(super) asked: Vec<Bytes>,
    /// A WATCH has failed, and the next one was not a retry of it.
    pub(super) has_missed: bool,
    pub(super) size: Size,
    /// The database of the watched keys.
    pub(super) database: u8,
}

impl Watched {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Takes the marks of the keys in `asked`.
    pub(crate) fn answered(&mut self, answer: &Answer) {
        let marks = watches::numbers(answer);
        if marks.len() == self.asked.len() {
            self.keys.extend(self.asked.drain(..).zip(marks));
        }
    }
}

impl Size {
    /// Adds a command that watches keys, and has `step` arguments for each key.
    fn add_watch(&mut self, args: &Args, step: usize, ctx: &ClientContext<'_>) -> Result<(), Text> {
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
        self.add(args, (args.len() - 1) / step * size_of::<u128>(), ctx)?;
        self.watched_bytes = watched_bytes;
        Ok(())
    }
}

impl ClientSession {
    /// Adds the keys of IFUNCHANGED to the watched ones.
    fn take_marks(&mut self, args: &Args, ctx: &ClientContext<'_>) -> Result<(), Text> {
        let transaction = self.transaction.as_mut().ok_or("ERR IFUNCHANGED without MULTI")?;
        if args.len().is_multiple_of(2) {
            return Err(Failure::Arity("ifunchanged").to_string().into());
        }
        if self.watched.database != self.routing.database && !self.watched.keys.is_empty() {
            return Err(OTHER_DATABASE.into());
        }
        if transaction.is_aborted {
            return Ok(());
        }
        transaction.size.add_watch(args, 2, ctx)?;
        self.watched.size = transaction.size;
        self.watched.database = self.routing.database;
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

/// `WATCH key [key ...]`
fn watch(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if session.transaction.is_some() {
        return Err(Failure::Fixed("ERR WATCH inside MULTI is not allowed"));
    }
    if !ctx.node.knows(Feature::DataTypes) {
        return data::unknown(session, args, ctx);
    }
    let watched = &mut session.watched;
    let failed = std::mem::replace(
        &mut watched.asked,
        args.iter().skip(1).map(Bytes::copy_from_slice).collect(),
    );
    watched.has_missed |= !failed.is_empty() && failed != watched.asked;
    if let Err(text) = watched.size.add_watch(args, 1, ctx) {
        return session.reply_error(&text);
    }
    if session.watched.database != session.routing.database && !session.watched.keys.is_empty() {
        return Err(Failure::Fixed(OTHER_DATABASE));
    }
    session.watched.database = session.routing.database;
    session.ask_marks(ctx, args, Shape::Watched)
}

/// `WATCHMARK key [key ...]`
fn watch_mark(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if !ctx.node.knows(Feature::Watches) {
        ctx.node.refuse_if_loading()?;
        return Err(Failure::Fixed(
            "ERR WATCHMARK needs version 8 of the cluster; upgrade all nodes",
        ));
    }
    // Stale reads could predate the marks, and the session cannot tell which of its later reads the marks are meant to
    // guard.
    if session.routing.read_from == ReadFrom::Stale {
        return Err(Failure::Fixed(
            "ERR WATCHMARK cannot guard stale reads; send QUORATE READS follower first",
        ));
    }
    if let Err(text) = Size::default().add_watch(args, 1, ctx) {
        return session.reply_error(&text);
    }
    session.ask_marks(ctx, args, Shape::Marks)
}

/// `IFUNCHANGED key mark [key mark ...]`. It comes after MULTI, so that the transaction is aborted if it is refused.
fn if_unchanged(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    match session.take_marks(args, ctx) {
        Ok(()) => session.reply(|writer| writer.ok()),
        Err(text) => {
            session.fail_transaction();
            session.reply(|writer| writer.error(&text));
        }
    }
    Ok(())
}

/// UNWATCH
fn unwatch(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.watched = Watched::default();
    session.reply_ok()
}
