//! Transactions: MULTI, EXEC and DISCARD.
//!
//! The session (a connection's state) queues the commands between MULTI and EXEC. EXEC sends them as one request to the
//! shard that has all their keys, or to the coordinator of cross-shard transactions, so that nothing runs in between.
//! Commands that no shard can run, such as CLIENT or CONFIG, follow on the client's node: see `remainder`. `watch` has
//! WATCH.
//!
//! Until the cluster's version supports transactions, they are refused as a whole. MULTI is accepted even then: after
//! an error reply to it, some clients read no further replies, and others send neither EXEC nor DISCARD.

pub(crate) mod remainder;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::commands::functions::is_on_libraries;
use quorate_model_redis::scripts::ScriptCall;
use quorate_model_redis::{cross_shard, slot_of};
use quorate_proto::Feature;
use quorate_store::{ReadFrom, RouteMode};

use super::data::{self, Prepared};
use super::table::CommandSpec;
use super::{Handler, commands, once, scripts};
use crate::connection::reply::Shape;
use crate::connection::reply_queue::Entry;
use crate::connection::{ClientContext, ClientSession};
use crate::failure::{Failure, Handled, Text};
use crate::wire::Args;
use remainder::Remainder;
use watch::Watched;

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

    /// Mark the start of a transaction block
    "multi" => multi {
        arity: 1, flags: "noscript loading stale fast allow_busy", skips_queue: true, sets_context: true,
        since: "1.2.0", complexity: "O(1)",
    }
}

/// The reply to a command between MULTI and EXEC while the cluster's version has no transactions.
const REFUSED: Failure =
    Failure::Fixed("ERR transactions (MULTI) are not supported; the command was not run");
const ABORTED: Failure = Failure::Fixed("EXECABORT Transaction discarded because of previous errors.");
const AFTER_LOGIN: &str =
    "ERR in a transaction, commands on keys cannot follow a login as another user; send it before MULTI";
/// A command on all keys of the node runs at each shard separately, so it cannot be atomic with anything else.
const NOT_ATOMIC: &str = "ERR in cluster mode, a transaction with KEYS, SCAN, DBSIZE, RANDOMKEY or a flush can have no \
                          other command on keys, no WATCH and no ONCE";

/// The most arguments of a transaction: as many as one command may have.
const ARGUMENTS_MAX: usize = 1 << 20;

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
}

/// The commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    commands: Vec<Queued>,
    /// By digest, the texts of each SCRIPT LOAD that runs on the node, and so too late for a queued EVALSHA.
    loaded: BTreeMap<Bytes, Bytes>,
    /// Whether an AUTH or a HELLO is queued that logs in as another user.
    changes_user: bool,
    /// Whether a command [on all keys of the node](is_on_keys_of_node) is queued.
    covers_node: bool,
    /// Whether such a command, or one for a shard, is queued.
    has_data_commands: bool,
    /// Includes the watched keys.
    size: Size,
    /// A command was refused, so none will run.
    is_aborted: bool,
    /// The user's permissions have changed since MULTI, so EXEC must check the commands again.
    needs_recheck: bool,
}

impl Transaction {
    /// How many commands are queued.
    pub(crate) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Whether EXEC may change data.
    pub(crate) fn writes(&self) -> bool {
        self.commands.iter().any(|queued| queued.spec.may_write())
    }

    /// Whether the last command was queued for a shard. One for the node is monitored and audited when it runs.
    pub(crate) fn has_queued_for_shard(&self) -> bool {
        self.commands.last().is_some_and(|last| last.prepared.is_some())
    }

    /// Leaves FUNCTION to the node if the transaction has business with other shards than that of the libraries. Not a
    /// change of libraries that a call of a function follows: the call would run first, and miss the change.
    fn leave_libraries_to_node(&mut self, is_watching: bool) {
        let mut for_shards = self.commands.iter().filter_map(|queued| queued.prepared.as_ref());
        if is_watching || for_shards.any(|command| !is_on_libraries(command.words())) {
            let mut has_later_call = false;
            for queued in self.commands.iter_mut().rev() {
                has_later_call |= queued.spec.name.starts_with("fcall");
                let may_follow = !has_later_call || !queued.spec.writes;
                queued
                    .prepared
                    .take_if(|command| may_follow && is_on_libraries(command.words()));
            }
        }
    }
}

/// Whether a command is one of those that in cluster mode cover all shards that the node leads.
fn is_on_keys_of_node(spec: &CommandSpec) -> bool {
    matches!(
        spec.name,
        "keys" | "scan" | "dbsize" | "randomkey" | "flushdb" | "flushall"
    )
}

/// Whether a command is an AUTH or a HELLO that names another user than this one.
fn logs_in_as_other(spec: &CommandSpec, args: &Args, user: &[u8]) -> bool {
    match spec.name {
        "auth" if args.len() == 2 => user != quorate_acl::DEFAULT,
        "auth" => args.get(1) != user,
        "hello" => (3..args.len()).any(|at| args.is(at - 1, "auth") && args.get(at) != user),
        _ => false,
    }
}

/// A command that waits for EXEC.
///
/// Invariant: it has `prepared`, `sent`, or both.
#[derive(Debug)]
struct Queued {
    spec: &'static CommandSpec,
    /// The command for the shard. `None` if it runs on the node.
    prepared: Option<Prepared>,
    /// The command as the client sent it, unless `prepared` has the same words.
    sent: Option<Args>,
}

impl Queued {
    fn args(&self) -> Args {
        let prepared = || self.prepared.as_ref().map(Prepared::args);
        self.sent
            .clone()
            .or_else(prepared)
            .unwrap_or_else(|| Args::of(&[]))
    }
}

impl ClientSession {
    /// Queues a command for EXEC if a transaction is open. Returns false if the command is to run now.
    #[inline]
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
        match self.add_to_transaction(spec, args, ctx) {
            Ok(()) => self.reply(|writer| writer.simple("QUEUED")),
            Err(text) => {
                self.fail_transaction();
                self.reply(|writer| writer.error(&text));
            }
        }
        true
    }

    /// Checks a command, and keeps it unless the transaction is aborted already.
    fn add_to_transaction(
        &mut self,
        spec: Result<&'static CommandSpec, &Text>,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> Result<(), Text> {
        ctx.node
            .refuse_if_loading()
            .map_err(|loading| loading.to_string())?;
        if !ctx.node.knows(Feature::DataTypes) {
            return Err(REFUSED.to_string().into());
        }
        let spec = spec.map_err(Text::clone)?;
        if let Some(failure) = spec.too_new(args, ctx.node.cluster_version) {
            return Err(failure.text().to_vec());
        }
        self.check_slot(spec, args, ctx)?;
        let queued = self.prepare_for_exec(spec, args, ctx)?;
        let changes_user = logs_in_as_other(spec, args, self.user_name());
        let Some(transaction) = self
            .transaction
            .as_mut()
            .filter(|transaction| !transaction.is_aborted)
        else {
            return Ok(());
        };
        let prepared = queued.prepared.as_ref();
        // The shards run their commands first, so those would have the permissions of the user before the login.
        if transaction.changes_user && prepared.is_some() {
            return Err(AFTER_LOGIN.into());
        }
        let covers_node = prepared.is_none() && is_on_keys_of_node(spec);
        let uses_data = covers_node || prepared.is_some();
        if transaction.covers_node && uses_data || covers_node && transaction.has_data_commands {
            return Err(NOT_ATOMIC.into());
        }
        transaction.changes_user |= changes_user;
        transaction.covers_node |= covers_node;
        transaction.has_data_commands |= uses_data;
        let more = prepared.map_or(0, |command| command.key_bytes() + command.script_bytes());
        transaction.size.add(args, more, ctx)?;
        if spec.name == "script|load"
            && prepared.is_none()
            && let Ok((digest, Some(text))) = scripts::with_digest(args.bytes(2))
        {
            transaction.loaded.insert(digest, text);
        }
        let is_audited = spec.is_audited && prepared.is_some();
        transaction.commands.push(queued);
        if is_audited {
            self.audit(args);
        } else if spec.name == "client|caching" {
            self.anticipate_caching(args);
        }
        Ok(())
    }

    /// Decides whether a command runs in the shard or on the node, or refuses it.
    fn prepare_for_exec(
        &mut self,
        spec: &'static CommandSpec,
        args: &Args,
        ctx: &ClientContext<'_>,
    ) -> Result<Queued, Text> {
        let is_cluster_select = spec.name == "select" && self.routing.mode == RouteMode::Redirect;
        // In database 0, commands that run alone go to every shard, which a transaction can do only at the coordinator.
        let is_out_of_reach = spec.alone && self.routing.database == 0 && !self.allows_cross_shard(ctx);
        let covers_node =
            is_out_of_reach && self.routing.mode == RouteMode::Redirect && is_on_keys_of_node(spec);
        let (prepared, sent) = if spec.group == "scripting" && self.may_queue_script(spec, ctx) {
            self.find_loaded_script(spec, args);
            (Some(self.prepare_script(spec, args, ctx)?), Some(args.clone()))
        } else if (spec.is_for_node || is_cluster_select || covers_node) && ctx.node.has_queues() {
            (None, Some(args.clone()))
        } else if data::is_known(spec, ctx) && !is_out_of_reach && !is_cluster_select {
            (Some(Prepared::new(spec, args)), None)
        } else {
            return Err(format!("ERR {} is not allowed in transactions", spec.name.to_uppercase()).into());
        };
        Ok(Queued { spec, prepared, sent })
    }

    /// Gives an EVALSHA the text that an earlier command of its transaction loads.
    fn find_loaded_script(&mut self, spec: &CommandSpec, args: &Args) {
        if spec.name.starts_with("evalsha")
            && let Some(transaction) = &self.transaction
            && let Some((digest, text)) = transaction
                .loaded
                .get_key_value(&args.get(1).to_ascii_lowercase()[..])
        {
            let (digest, text) = (digest.clone(), text.clone());
            self.executing.found_script = Some(Ok(Some(Code { digest, text })));
        }
    }

    /// In cluster mode, refuses a command with MOVED or CROSSSLOT when it is queued, as Redis Cluster does. Some
    /// libraries look for a redirect only there. EXEC still gets one if the leader changes meanwhile.
    fn check_slot(&self, spec: &CommandSpec, args: &Args, ctx: &ClientContext<'_>) -> Result<(), Text> {
        if self.routing.mode == RouteMode::Proxy || self.routing.is_direct {
            return Ok(());
        }
        let places = spec.key_places(args).unwrap_or_default();
        let mut slots = places.into_iter().map(|at| slot_of(args.get(at)));
        let Some(slot) = slots.next() else { return Ok(()) };
        if slots.any(|other| other != slot) {
            return Err(Failure::CrossSlot.to_string().into());
        }
        let (node, writes) = (ctx.node, spec.may_write());
        let Some(route) = node.route_of(slot) else {
            return Ok(());
        };
        let reads_here =
            !writes && self.routing.read_from != ReadFrom::Leader && route.stores.contains(&node.store);
        match route.leader.and_then(|leader| node.store_info(leader)) {
            Some(leader) if leader.id != node.store && leader.is_live() && !reads_here => {
                Err(node.moved_error(slot, leader.id, writes))
            }
            _ => Ok(()),
        }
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
            .filter_map(|queued| {
                ScriptCall::of(queued.prepared.as_ref()?.words())?
                    .function
                    .cloned()
            })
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
    let Some(mut transaction) = session.transaction.take() else {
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
        for queued in &transaction.commands {
            if let Err(why) = session.check_permissions(queued.spec, &queued.args(), ctx) {
                return session
                    .reply_error(&[b"EXECABORT Transaction discarded because of: ", &why[..]].concat());
            }
        }
    }
    // A client that pipelines sends EXEC before it has seen the error of its WATCH.
    if has_missed || !asked.is_empty() {
        return Err(Failure::Fixed("EXECABORT a WATCH has failed; nothing was run"));
    }
    if transaction.covers_node && (!watched.is_empty() || session.executing.once.is_some()) {
        return session.reply_error(NOT_ATOMIC.replacen("ERR", "EXECABORT", 1).as_bytes());
    }
    let watched_in = (!watched.is_empty() && database != session.routing.database).then_some(database);
    if watched_in.is_some() && !session.allows_cross_shard(ctx) {
        return Err(Failure::Fixed(
            "EXECABORT the watched keys are in another database; nothing was run",
        ));
    }
    // What runs on the node is not covered by ONCE (the exactly-once wrapper).
    if !session.is_in_script_shard(ctx.node) && session.executing.once.is_none() {
        transaction.leave_libraries_to_node(!watched.is_empty());
    }
    session.executing.watched_in = watched_in;
    let handled = session.run_transaction(transaction.commands, watched, ctx);
    session.executing.watched_in = None;
    handled
}

impl ClientSession {
    /// Sends the commands that are for the shards, and keeps the others until those have run.
    fn run_transaction(
        &mut self,
        all: Vec<Queued>,
        watched: Vec<(Bytes, u128)>,
        ctx: &mut ClientContext<'_>,
    ) -> Handled {
        if all.iter().all(|queued| queued.prepared.is_none()) && watched.is_empty() {
            self.remainder = Some(Box::new(Remainder::new(&all).without_request()));
            return Ok(());
        }
        if self.tracking.is_some() {
            all.iter()
                .for_each(|queued| self.track_keys(queued.spec, &queued.args()));
        }
        let remainder = all
            .iter()
            .any(|queued| queued.prepared.is_none())
            .then(|| Remainder::new(&all));
        let counters = all.iter().map(|queued| queued.spec.counters()).collect();
        let commands = Vec::from_iter(all.into_iter().filter_map(|queued| queued.prepared));
        let selected = commands
            .iter()
            .rev()
            .find_map(|command| cross_shard::selected_by(command.words()));
        let entry_id = self.replies.next();
        self.run_with_libraries(ctx, commands, Some(watched))?;
        let Some(Entry::Single { shape, .. }) = self.replies.get_mut(entry_id) else {
            return Ok(());
        };
        if selected.is_some() || remainder.is_some() {
            let selected = selected.map(|shown| self.routing.numbering.real(shown));
            *shape = Shape::Transaction(selected.unwrap_or(self.routing.database));
            self.order.run_alone();
        }
        match remainder {
            Some(remainder) => self.remainder = Some(Box::new(remainder)),
            None => self.statistics.expect_transaction(entry_id, counters),
        }
        Ok(())
    }
}

/// DISCARD
fn discard(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    if session.transaction.is_none() {
        return Err(Failure::Fixed("ERR DISCARD without MULTI"));
    }
    session.end_transaction();
    session.reply_ok()
}
