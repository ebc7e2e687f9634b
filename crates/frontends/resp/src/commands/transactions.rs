//! Transactions: MULTI, EXEC and DISCARD.
//!
//! The session (a connection's state) queues the commands between MULTI and EXEC. EXEC sends them as one request to the
//! shard that has all their keys, or to the coordinator of cross-shard transactions, so that nothing runs in between.
//! Commands that no shard can run, such as CLIENT or CONFIG, follow on the client's node: see `remainder`. `watch` has
//! WATCH.
//!
//! Until the cluster's version supports transactions, they are refused as a whole. MULTI is accepted even then: after
//! an error reply to it, some clients read no further replies, and others send neither EXEC nor DISCARD.

mod marks;
pub(crate) mod remainder;
pub(crate) mod watch;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_model_redis::commands::functions::Code;
use quorate_model_redis::request::{Step, Watches, Work};
use quorate_model_redis::{cross_shard, slot_of};
use quorate_store::{ReadFrom, RouteMode};

use super::scripts::{self, functions};
use super::table::CommandSpec;
use super::{Handler, commands, data, once, tracking};
use crate::connection::reply::Shape;
use crate::connection::{ARGUMENT_BYTES, CommandContext, NodeView};
use crate::failure::{Failure, Handled, Text};
use crate::wire::{Args, ProtocolError};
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

const ABORTED: Failure = Failure::Fixed("EXECABORT Transaction discarded because of previous errors.");
const AFTER_LOGIN: &str =
    "ERR in a transaction, commands on keys cannot follow a login as another user; send it before MULTI";
/// A command on all keys of the node runs at each shard separately, so it cannot be atomic with anything else.
const NOT_ATOMIC: &str = "ERR in cluster mode, a transaction with KEYS, SCAN, DBSIZE, RANDOMKEY or a flush can have no \
                          other command on keys, no WATCH and no ONCE";

/// The most arguments of a transaction: as many as one command may have.
const ARGUMENTS_MAX: usize = 1 << 20;

/// The memory of a queued command besides its arguments. The list of commands grows by doubling.
const QUEUED_BYTES: usize = 2 * size_of::<Queued>();

/// A connection's open transaction and watched keys.
#[derive(Debug, Default)]
pub(crate) struct TransactionState {
    /// Set between MULTI and EXEC.
    open: Option<Transaction>,
    watched: Watched,
}

impl TransactionState {
    /// Whether the client is between MULTI and EXEC.
    pub(crate) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether a command is to be queued for EXEC, and not to run now.
    #[inline]
    pub(crate) fn queues(&self, spec: Result<&'static CommandSpec, &Text>, args: &Args) -> bool {
        let ends = |spec: &CommandSpec| spec.skips_queue || spec.name == "once" && once::is_of_exec(args);
        self.is_open() && !spec.is_ok_and(ends)
    }

    fn commands(&self) -> &[Queued] {
        self.open.as_ref().map_or(&[], |open| &open.commands)
    }

    /// How many commands are queued, if a transaction is open.
    pub(crate) fn queued_commands(&self) -> Option<usize> {
        self.open.as_ref().map(|open| open.commands.len())
    }

    /// The last few queued commands.
    pub(crate) fn last_queued(&self) -> impl Iterator<Item = (&'static CommandSpec, Args)> {
        self.commands()
            .iter()
            .rev()
            .take(8)
            .map(|queued| (queued.spec, queued.args()))
    }

    /// Whether EXEC may change data.
    pub(crate) fn writes(&self) -> bool {
        self.commands().iter().any(|queued| queued.spec.may_write())
    }

    /// Whether the last command was queued for a shard. One for the node is monitored and audited when it runs.
    pub(crate) fn has_queued_for_shard(&self) -> bool {
        self.commands().last().is_some_and(|last| last.prepared.is_some())
    }

    /// The script of an EVALSHA, if an earlier command of the transaction loads it.
    fn loaded_script(&self, spec: &CommandSpec, args: &Args) -> Option<Code> {
        let open = self.open.as_ref().filter(|_| spec.name.starts_with("evalsha"))?;
        let (digest, text) = open.loaded.get_key_value(&args.get(1).to_ascii_lowercase()[..])?;
        Some(Code {
            digest: digest.clone(),
            text: text.clone(),
        })
    }

    /// Called when a command is refused. If a transaction is open, its EXEC will fail, so the queued commands are
    /// dropped.
    pub(crate) fn fail(&mut self) {
        if let Some(transaction) = &mut self.open {
            *transaction = Transaction {
                is_aborted: true,
                ..Transaction::default()
            };
        }
    }

    /// Makes EXEC check the permissions of the queued commands again.
    pub(crate) fn recheck_at_exec(&mut self) {
        if let Some(transaction) = &mut self.open {
            transaction.needs_recheck = true;
        }
    }

    /// The functions that the transaction calls.
    pub(crate) fn queued_functions(&self) -> BTreeSet<Bytes> {
        self.commands()
            .iter()
            .filter_map(|queued| queued.prepared.as_ref()?.view().script()?.function.cloned())
            .collect()
    }

    /// The memory of the queued commands and the watched keys.
    #[inline]
    pub(crate) fn memory(&self) -> usize {
        let watched = self.watched.size;
        watched.bytes
            + watched.arguments * ARGUMENT_BYTES
            + self.open.as_ref().map_or(0, |transaction| transaction.memory)
    }

    /// The error reply to a malformed request. A malformed EXEC also ends the transaction, and its reply says so.
    pub(crate) fn malformed(&mut self, args: &Args, text: Text) -> Text {
        if !args.is(0, "exec") {
            return text;
        }
        self.end();
        let why = text.strip_prefix(b"ERR ").unwrap_or(&text);
        [b"EXECABORT Transaction discarded because of: ", why].concat()
    }

    /// Forgets the queued commands and the watched keys.
    pub(crate) fn end(&mut self) {
        self.open = None;
        self.watched = Watched::default();
    }
}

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
    fn add(&mut self, args: &Args, more: usize, node: &NodeView) -> Result<(), Text> {
        let (arguments, bytes) = (self.arguments + args.len(), self.bytes + args.wire_bytes() + more);
        let max = node.config.wire.frame_bytes_max;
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
struct Transaction {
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
    /// The position up to which the input is included in `memory`.
    input_counted: usize,
    /// The memory of `commands`. They keep all input since MULTI alive, because their arguments point into it.
    memory: usize,
    /// A command was refused, so none will run.
    is_aborted: bool,
    /// The user's permissions have changed since MULTI, so EXEC must check the commands again.
    needs_recheck: bool,
}

impl Transaction {
    /// Adds a command that ends at this position of the input, unless it cannot be in one transaction with the earlier ones.
    fn push(&mut self, queued: Queued, args: &Args, position: usize, node: &NodeView) -> Result<(), Text> {
        let (spec, prepared) = (queued.spec, queued.prepared.as_ref());
        // The shards run their commands first, so those would have the permissions of the user before the login.
        if self.changes_user && prepared.is_some() {
            return Err(AFTER_LOGIN.into());
        }
        let covers_node = prepared.is_none() && is_on_keys_of_node(spec);
        let uses_data = covers_node || prepared.is_some();
        if self.covers_node && uses_data || covers_node && self.has_data_commands {
            return Err(NOT_ATOMIC.into());
        }
        self.covers_node |= covers_node;
        self.has_data_commands |= uses_data;
        let script_text = prepared.and_then(|step| step.view().script()?.source);
        let more = prepared.map_or(0, Step::key_bytes) + script_text.map_or(0, Bytes::len);
        self.size.add(args, more, node)?;
        if spec.name == "script|load"
            && prepared.is_none()
            && let Ok((digest, Some(text))) = scripts::with_digest(args.bytes(2))
        {
            self.loaded.insert(digest, text);
        }
        self.commands.push(queued);
        let input_bytes = position.wrapping_sub(std::mem::replace(&mut self.input_counted, position));
        self.memory += input_bytes + more + args.len() * ARGUMENT_BYTES + QUEUED_BYTES;
        Ok(())
    }

    /// Leaves FUNCTION to the node if the transaction has business with other shards than that of the libraries. Not a
    /// change of libraries that a call of a function follows: the call would run first, and miss the change.
    fn leave_libraries_to_node(&mut self, is_watching: bool) {
        let mut for_shards = self.commands.iter().filter_map(|queued| queued.prepared.as_ref());
        if is_watching || for_shards.any(|command| !command.view().is_on_libraries()) {
            let mut has_later_call = false;
            for queued in self.commands.iter_mut().rev() {
                has_later_call |= queued.spec.name.starts_with("fcall");
                let may_follow = !has_later_call || !queued.spec.writes;
                queued
                    .prepared
                    .take_if(|command| may_follow && command.view().is_on_libraries());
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
    prepared: Option<Step>,
    /// The command as the client sent it, unless `prepared` has the same words.
    sent: Option<Args>,
}

impl Queued {
    fn args(&self) -> Args {
        let prepared = || self.prepared.as_ref()?.view().command().map(Args::of);
        self.sent
            .clone()
            .or_else(prepared)
            .unwrap_or_else(|| Args::of(&[]))
    }
}

/// Queues a command for EXEC, and replies. `spec` has the error if the command is unknown or malformed.
pub(crate) fn queue(ctx: &mut CommandContext<'_>, spec: Result<&'static CommandSpec, &Text>, args: &Args) {
    match add_to_transaction(ctx, spec, args) {
        Ok(()) => ctx.reply(|writer| writer.simple("QUEUED")),
        Err(text) => {
            ctx.client_mut().transaction.fail();
            ctx.reply(|writer| writer.error(&text));
        }
    }
}

/// Checks a command, and keeps it unless the transaction is aborted already.
fn add_to_transaction(
    ctx: &mut CommandContext<'_>,
    spec: Result<&'static CommandSpec, &Text>,
    args: &Args,
) -> Result<(), Text> {
    let spec = spec.map_err(Text::clone)?;
    spec.check_version(ctx.node.cluster_version)?;
    check_slot(ctx, spec, args)?;
    let queued = prepare_for_exec(ctx, spec, args)?;
    let changes_user = logs_in_as_other(spec, args, ctx.client().auth.user_name());
    if ctx.lacks_memory(ctx.client().transaction.memory(), 0) {
        return Err(ProtocolError::NoMemory.to_line());
    }
    let (node, position) = (ctx.node, ctx.parsed_bytes());
    let Some(transaction) = ctx
        .client_mut()
        .transaction
        .open
        .as_mut()
        .filter(|open| !open.is_aborted)
    else {
        return Ok(());
    };
    let is_audited = spec.is_audited && queued.prepared.is_some();
    transaction.push(queued, args, position, node)?;
    transaction.changes_user |= changes_user;
    if is_audited {
        ctx.audit(args);
    } else if spec.name == "client|caching"
        && let Some(tracking) = &mut ctx.client_mut().tracking
    {
        tracking.anticipate_caching(args);
    }
    Ok(())
}

/// Decides whether a command runs in the shard or on the node, or refuses it.
fn prepare_for_exec(
    ctx: &mut CommandContext<'_>,
    spec: &'static CommandSpec,
    args: &Args,
) -> Result<Queued, Text> {
    let is_cluster_select = spec.name == "select" && ctx.routing().mode == RouteMode::Redirect;
    // In database 0, commands that run alone go to every shard, which a transaction can do only at the coordinator.
    let is_out_of_reach = spec.alone && ctx.routing().database == 0 && !ctx.allows_cross_shard();
    let covers_node =
        is_out_of_reach && ctx.routing().mode == RouteMode::Redirect && is_on_keys_of_node(spec);
    let (prepared, sent) = if spec.group == "scripting" && scripts::may_queue_script(ctx, spec) {
        let loaded = ctx.client().transaction.loaded_script(spec, args);
        (
            Some(scripts::prepare_script(ctx, spec, args, loaded)?),
            Some(args.clone()),
        )
    } else if spec.is_for_node || is_cluster_select || covers_node {
        (None, Some(args.clone()))
    } else if spec.in_shard.is_some() && !is_out_of_reach {
        (Some(data::step_of(spec, args)), None)
    } else {
        return Err(format!("ERR {} is not allowed in transactions", spec.name.to_uppercase()).into());
    };
    Ok(Queued { spec, prepared, sent })
}

/// In cluster mode, refuses a command with MOVED or CROSSSLOT when it is queued, as Redis Cluster does. Some
/// libraries look for a redirect only there. EXEC still gets one if the leader changes meanwhile.
fn check_slot(ctx: &CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Result<(), Text> {
    if ctx.routing().mode == RouteMode::Proxy || ctx.routing().is_direct {
        return Ok(());
    }
    let places = spec.key_places(args).unwrap_or_default();
    let mut slots = places.into_iter().map(|at| slot_of(args.get(at)));
    let Some(slot) = slots.next() else { return Ok(()) };
    if slots.any(|other| other != slot) {
        return Err(Failure::CrossSlot.to_string().into());
    }
    let (node, writes) = (ctx.node, spec.may_write() && !spec.is_read_only_form(args));
    let Some(route) = node.route_of(slot) else {
        return Ok(());
    };
    let reads_here =
        !writes && ctx.routing().read_from != ReadFrom::Leader && route.stores.contains(&node.store);
    match route.leader.and_then(|leader| node.store_info(leader)) {
        Some(leader) if leader.id != node.store && leader.is_live() && !reads_here => {
            Err(node.moved_error(slot, leader.id, writes))
        }
        _ => Ok(()),
    }
}

/// MULTI
fn multi(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    if ctx.client().transaction.is_open() {
        return Err(Failure::Fixed("ERR MULTI calls can not be nested"));
    }
    ctx.client_mut().transaction.open = Some(Transaction {
        size: ctx.client().transaction.watched.size,
        input_counted: ctx.parsed_bytes(),
        ..Transaction::default()
    });
    ctx.reply_ok()
}

/// EXEC
fn exec(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let state = &mut ctx.client_mut().transaction;
    let memory = state.memory();
    let Some(mut transaction) = state.open.take() else {
        return Err(Failure::Fixed("ERR EXEC without MULTI"));
    };
    let Watched {
        keys: watched,
        database,
        asked,
        has_missed,
        ..
    } = std::mem::take(&mut state.watched);
    if transaction.is_aborted {
        return Err(ABORTED);
    }
    if transaction.needs_recheck {
        for queued in &transaction.commands {
            if let Err(why) = ctx.check_permissions(queued.spec, &queued.args()) {
                return ctx
                    .reply_error(&[b"EXECABORT Transaction discarded because of: ", &why[..]].concat());
            }
        }
    }
    // A client that pipelines sends EXEC before it has seen the error of its WATCH.
    if has_missed || !asked.is_empty() {
        return Err(Failure::Fixed("EXECABORT a WATCH has failed; nothing was run"));
    }
    if transaction.covers_node && (!watched.is_empty() || ctx.once().is_some()) {
        return ctx.reply_error(NOT_ATOMIC.replacen("ERR", "EXECABORT", 1).as_bytes());
    }
    if !watched.is_empty() && database != ctx.routing().database && !ctx.allows_cross_shard() {
        return Err(Failure::Fixed(
            "EXECABORT the watched keys are in another database; nothing was run",
        ));
    }
    // What runs on the node is not covered by ONCE (the exactly-once wrapper).
    if !ctx.routing().is_in_script_shard(ctx.node) && ctx.once().is_none() {
        transaction.leave_libraries_to_node(!watched.is_empty());
    }
    let watches = Watches {
        database,
        marks: watched,
    };
    let handled = run_transaction(ctx, transaction.commands, watches);
    ctx.charge_memory(memory);
    handled
}

/// Sends the commands that are for the shards, and keeps the others until those have run.
fn run_transaction(ctx: &mut CommandContext<'_>, all: Vec<Queued>, watches: Watches) -> Handled {
    if all.iter().all(|queued| queued.prepared.is_none()) && watches.marks.is_empty() {
        ctx.reply_in_elements(Remainder::new(&all).without_request());
        return Ok(());
    }
    if ctx.client().tracking.is_some() {
        all.iter()
            .for_each(|queued| tracking::track_keys(ctx, queued.spec, &queued.args()));
    }
    let remainder = all
        .iter()
        .any(|queued| queued.prepared.is_none())
        .then(|| Remainder::new(&all));
    let counters = all.iter().map(|queued| queued.spec.counters()).collect();
    let steps = Vec::from_iter(all.into_iter().filter_map(|queued| queued.prepared));
    let selected = steps
        .iter()
        .rev()
        .find_map(|step| cross_shard::selected_by(step.view().command()?));
    let shape = match selected {
        Some(shown) => Shape::Transaction(ctx.routing().numbering.real(shown)),
        None if remainder.is_some() => Shape::Transaction(ctx.routing().database),
        None => Shape::Plain,
    };
    functions::run_with_libraries(ctx, Work::Transaction { steps, watches }, shape)?;
    if !ctx.awaits_answer() {
        return Ok(());
    }
    if shape != Shape::Plain {
        ctx.run_alone();
    }
    match remainder {
        Some(remainder) => ctx.reply_in_elements(remainder),
        None => ctx.count_with_answer(counters),
    }
    Ok(())
}

/// DISCARD
fn discard(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    if !ctx.client().transaction.is_open() {
        return Err(Failure::Fixed("ERR DISCARD without MULTI"));
    }
    ctx.client_mut().transaction.end();
    ctx.reply_ok()
}
