//! Transactions: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! The session (a connection's state) queues the commands between MULTI and EXEC. EXEC sends them as one request to the
//! shard that has all their keys, or to the coordinator of cross-shard transactions, so that nothing runs in between.
//!
//! WATCH is optimistic concurrency control. It asks the shard's leader for a mark (a version token) of each key. EXEC
//! sends the marks along, and the leader uses them to tell whether a key has changed (rules V). With WATCHMARK and
//! IFUNCHANGED the client keeps the marks itself, and can use them on any connection.
//!
//! Until the cluster's version supports transactions, they are refused as a whole. MULTI is accepted even then: after
//! an error reply to it, some clients read no further replies, and others send neither EXEC nor DISCARD.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_model_redis::commands::NODE_TEXT;
use quorate_model_redis::scripts::ScriptCall;
use quorate_model_redis::{cross_shard, watches};
use quorate_proto::{Answer, Feature, Token};
use quorate_store::{ReadFrom, RouteMode};

use super::data::{self, Prepared};
use super::server::info;
use super::table::{self, CommandSpec};
use super::{Handler, commands, once};
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled, Text};
use crate::wire::Args;

commands! {
    for Handler { group: "transactions", acl: "transaction" }

    /// Discard all commands issued after MULTI
    "discard" => discard {
        arity: 1, flags: "noscript loading stale fast allow_busy", skips_queue: true, sets_context: true,
        since: "2.0.0", complexity: "O(N), when N is the number of queued commands",
    }

    /// Execute all commands issued after MULTI
    "exec" => exec {
        arity: 1, flags: "noscript loading stale skip_slowlog", returns_data: Always, skips_queue: true, writes: true,
        may_be_put_off: true, order: Announces,
        since: "1.2.0", complexity: "Depends on commands in the transaction",
    }

    /// Run the transaction only if keys have not changed since WATCHMARK
    "ifunchanged" "key_mark(key mark)..." => if_unchanged {
        arity: -3, flags: "noscript loading stale fast allow_busy", keys: &[key_range(1, -1, 2, "RO")],
        skips_queue: true,
        since: "1.0.0", complexity: "O(1) for every key",
    }

    /// Mark the start of a transaction block
    "multi" => multi {
        arity: 1, flags: "noscript loading stale fast allow_busy", skips_queue: true, sets_context: true,
        since: "1.2.0", complexity: "O(1)",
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

/// The reply to a command between MULTI and EXEC while the cluster's version has no transactions.
const REFUSED: Failure =
    Failure::Fixed("ERR transactions (MULTI) are not supported; the command was not run");
const ABORTED: Failure = Failure::Fixed("EXECABORT Transaction discarded because of previous errors.");
const OTHER_DATABASE: &str = "ERR keys of another database are watched";
const BAD_MARK: &str = "ERR invalid mark, must be the 32 hexadecimal digits that WATCHMARK gave";

/// The most arguments of a transaction: as many as one command may have.
const ARGUMENTS_MAX: usize = 1 << 20;

/// The limit on the memory that one transaction's watched keys take at their leader. If they took more than the leader
/// keeps, EXEC could never succeed.
const WATCHED_BYTES_MAX: usize = watches::BYTES_MAX / 2;

/// The size of the commands queued for EXEC. They become one log entry, which must fit into one message.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    arguments: usize,
    bytes: usize,
    /// The memory that the watched keys take at their leader.
    watched_bytes: usize,
}

impl Size {
    /// Adds a command that takes `more` bytes than the client has sent. Fails if the transaction would become too
    /// large.
    fn add(&mut self, args: &Args, more: usize, ctx: &ClientContext<'_>) -> Result<(), Text> {
        let (arguments, bytes) = (self.arguments + args.len(), self.bytes + args.wire_bytes() + more);
        let max = ctx.node.config.wire.frame_bytes_max;
        if arguments > ARGUMENTS_MAX {
            return Err(
                format!("ERR the transaction has more than {ARGUMENTS_MAX} commands and arguments").into(),
            );
        }
        if bytes > max {
            return Err(format!(
                "ERR the transaction is longer than the {max} bytes that are allowed (frame_bytes_max)"
            )
            .into());
        }
        (self.arguments, self.bytes) = (arguments, bytes);
        Ok(())
    }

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

/// The commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queued commands. If the node has rewritten one, the client's original is kept for permission checks and
    /// tracking.
    commands: Vec<(Prepared, Option<Args>)>,
    /// Includes the watched keys.
    size: Size,
    /// A command was refused, so none will run.
    is_aborted: bool,
    /// The user's permissions have changed since MULTI, so EXEC must check the commands again.
    needs_recheck: bool,
}

/// The watched keys.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// Each key with its mark.
    keys: Vec<(Bytes, u128)>,
    /// The keys of the last WATCH, until their marks arrive.
    asked: Vec<Bytes>,
    /// A WATCH has failed, and the next one was not a retry of it.
    has_missed: bool,
    size: Size,
    /// The database of the watched keys.
    database: u8,
}

impl Watched {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Takes the marks of the keys in `asked`.
    pub(crate) fn answered(&mut self, answer: &Answer) {
        let marks = watches::numbers(answer);
        if marks.len() == self.asked.len() {
            self.keys.extend(self.asked.drain(..).zip(marks));
        }
    }
}

impl ClientSession {
    /// Queues a command for EXEC if a transaction is open. Returns false if the command is to run now.
    pub(crate) fn queue(
        &mut self,
        spec: Result<&'static CommandSpec, &Text>,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> bool {
        let ends = |spec: &CommandSpec| spec.skips_queue || spec.name == "once" && once::is_of_exec(args);
        if self.transaction.is_none() || spec.is_ok_and(ends) {
            return false;
        }
        let script = spec
            .ok()
            .filter(|spec| spec.group == "scripting" && self.may_queue_script(spec, ctx));
        let mut made = script.map(|spec| self.prepare_script(spec, args, ctx));
        if spec.is_ok_and(|spec| spec.name == "info") && ctx.node.knows(Feature::CrossShard) {
            let Some(text) = info::for_transaction(self, args, ctx) else {
                return true;
            };
            made = Some(Ok(Prepared::own(
                Vec::new(),
                vec![NODE_TEXT.into(), text.into()],
                false,
            )));
        }
        let allows_cross_shard = self.allows_cross_shard(ctx);
        let Some(transaction) = &mut self.transaction else {
            return false;
        };
        let is_refused = |spec: &CommandSpec| {
            // In database 0, commands that run alone go to every shard, which a transaction can do only at the
            // coordinator.
            !data::is_known(spec, ctx)
                || spec.alone && self.routing.database == 0 && !allows_cross_shard
                || spec.name == "select" && self.routing.mode == RouteMode::Redirect
        };
        let queued = if let Err(loading) = ctx.node.refuse_if_loading() {
            Err(loading.to_string().into_bytes())
        } else if !ctx.node.knows(Feature::DataTypes) {
            Err(REFUSED.to_string().into_bytes())
        } else if let Some(failure) = spec
            .ok()
            .and_then(|spec| spec.too_new(args, ctx.node.cluster_version))
        {
            Err(failure.text().to_vec())
        } else {
            match spec {
                Err(text) => Err(text.clone()),
                Ok(spec) if made.is_none() && is_refused(spec) => Err(format!(
                    "ERR {} is not allowed in transactions",
                    spec.name.to_uppercase()
                )
                .into_bytes()),
                Ok(_) if transaction.is_aborted => Ok(None),
                Ok(spec) => {
                    let sent = made.is_some().then(|| args.clone());
                    made.unwrap_or_else(|| Ok(Prepared::new(spec, args)))
                        .and_then(|command| {
                            let text = command.words().last().filter(|_| spec.name == "info");
                            let more =
                                command.key_bytes() + command.script_bytes() + text.map_or(0, Bytes::len);
                            transaction.size.add(args, more, ctx)?;
                            Ok(Some((command, sent)))
                        })
                }
            }
        };
        match queued {
            Ok(command) => {
                transaction.commands.extend(command);
                if spec.is_ok_and(|spec| spec.is_audited) {
                    self.audit(args);
                }
                self.reply(|writer| writer.simple("QUEUED"));
            }
            Err(text) => {
                self.fail_transaction();
                self.reply(|writer| writer.error(&text));
            }
        }
        true
    }

    /// Called when a command is refused. If a transaction is open, its EXEC will fail, so the queued commands are
    /// dropped.
    pub(crate) fn fail_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            *transaction = Transaction {
                is_aborted: true,
                ..Transaction::default()
            };
        }
    }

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

    /// Whether a transaction is open and has not been aborted.
    pub(crate) fn keeps_commands(&self) -> bool {
        self.transaction
            .as_ref()
            .is_some_and(|transaction| !transaction.is_aborted)
    }

    /// Makes EXEC check the permissions of the queued commands again.
    pub(crate) fn recheck_at_exec(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.needs_recheck = true;
        }
    }

    /// The functions that the transaction calls.
    pub(crate) fn queued_functions(&self) -> BTreeSet<Bytes> {
        let commands = self
            .transaction
            .iter()
            .flat_map(|transaction| &transaction.commands);
        commands
            .filter_map(|(command, _)| ScriptCall::of(command.words())?.function.cloned())
            .collect()
    }

    /// The size of the queued commands and the watched keys.
    pub(crate) fn queued_bytes(&self) -> usize {
        let queued = self
            .transaction
            .as_ref()
            .map_or(0, |transaction| transaction.size.bytes);
        queued.max(self.watched.size.bytes)
    }

    /// The error reply to a malformed request. A malformed EXEC also ends the transaction, and its reply says so.
    pub(crate) fn malformed(&mut self, args: &Args, text: Text) -> Text {
        if !args.is(0, "exec") {
            return text;
        }
        self.end_transaction();
        let why = text.strip_prefix(b"ERR ").unwrap_or(&text);
        [b"EXECABORT Transaction discarded because of: ", why].concat()
    }

    /// Forgets the queued commands and the watched keys.
    pub(crate) fn end_transaction(&mut self) {
        self.transaction = None;
        self.watched = Watched::default();
    }
}

/// MULTI
fn multi(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if session.transaction.is_some() {
        return Err(Failure::Fixed("ERR MULTI calls can not be nested"));
    }
    session.transaction = Some(Transaction {
        size: session.watched.size,
        ..Transaction::default()
    });
    session.reply_ok()
}

/// EXEC
fn exec(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let Some(transaction) = session.transaction.take() else {
        return Err(Failure::Fixed("ERR EXEC without MULTI"));
    };
    let Watched {
        keys: watched,
        database,
        asked,
        has_missed,
        ..
    } = std::mem::take(&mut session.watched);
    if !ctx.node.knows(Feature::DataTypes) {
        ctx.node.refuse_if_loading()?;
        return Err(Failure::Fixed(
            "EXECABORT transactions (MULTI) are not supported; nothing was run",
        ));
    }
    if transaction.is_aborted {
        return Err(ABORTED);
    }
    if transaction.needs_recheck {
        for (command, sent) in &transaction.commands {
            let args = sent.clone().unwrap_or_else(|| command.args());
            if let Err(why) =
                table::look_up(&args).and_then(|spec| session.check_permissions(spec, &args, ctx))
            {
                return session
                    .reply_error(&[b"EXECABORT Transaction discarded because of: ", &why[..]].concat());
            }
        }
    }
    // A client that pipelines sends EXEC before it has seen the error of its WATCH.
    if has_missed || !asked.is_empty() {
        return Err(Failure::Fixed("EXECABORT a WATCH has failed; nothing was run"));
    }
    let watched_in = (!watched.is_empty() && database != session.routing.database).then_some(database);
    if watched_in.is_some() && !session.allows_cross_shard(ctx) {
        return Err(Failure::Fixed(
            "EXECABORT the watched keys are in another database; nothing was run",
        ));
    }
    if transaction.commands.is_empty() && watched.is_empty() {
        session.reply(|writer| writer.array(0));
        return Ok(());
    }
    if session.tracking.is_some() {
        for (command, sent) in &transaction.commands {
            let args = sent.clone().unwrap_or_else(|| command.args());
            if let Ok(spec) = table::resolve(&args) {
                session.track_keys(spec, &args);
            }
        }
    }
    let commands = Vec::from_iter(transaction.commands.into_iter().map(|(command, _)| command));
    let entry_id = session.replies.next();
    let selected = commands
        .iter()
        .rev()
        .find_map(|command| cross_shard::selected_by(command.words()));
    session.executing.watched_in = watched_in;
    let handled = session.run_with_libraries(ctx, commands, Some(watched));
    session.executing.watched_in = None;
    if let Some(shown) = selected
        && let Some(Entry::Single { shape, .. }) = session.replies.get_mut(entry_id)
    {
        *shape = Shape::Selecting(session.routing.numbering.real(shown));
        session.order.run_alone();
    }
    handled
}

/// Whether an EXEC with this answer has run its commands.
pub(crate) fn has_run(answer: &Answer) -> bool {
    matches!(answer, Answer::Reply(reply) if matches!(reply.tokens().next(), Some(Token::Array(_))))
}

/// DISCARD
fn discard(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if session.transaction.is_none() {
        return Err(Failure::Fixed("ERR DISCARD without MULTI"));
    }
    session.end_transaction();
    session.reply_ok()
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
