//! Commands on keys: how they get from a connection to their shards.
//!
//! The Redis model (`quorate_model_redis`) declares and executes these commands; this module only routes them. Simple
//! string commands are parsed here into compact operations. Most others travel as their words, to the shard that has
//! all their keys, or else to the coordinator of cross-shard transactions.
//!
//! | module | for |
//! | --- | --- |
//! | `multi_key`, `validated_read` | MGET, EXISTS, MSET and DEL, which can be split by key |
//! | `all_keys`, `key_scan` | SCAN, KEYS, DBSIZE, RANDOMKEY and the flushes |
//! | `dedicated_shards` | databases that have a shard of their own |

pub(crate) mod all_keys;
pub(crate) mod dedicated_shards;
pub(crate) mod key_scan;
pub(crate) mod multi_key;
pub(crate) mod validated_read;

use bytes::Bytes;
use quorate_model_redis::commands::spec::Route;
use quorate_model_redis::commands::{Parser, Request, Words};
use quorate_model_redis::scripts::ScriptCall;
use quorate_model_redis::{DATABASES_SLOT, commands, cross_shard, slot_of};
use quorate_proto::{Answer, Feature, ForwardBody, Op, Run, Work};
use quorate_random::mix;
use quorate_store::Blocked;

use super::table::CommandSpec;
use super::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{self, Failure, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "generic", acl: "keyspace" }

    /// Show helpful text about the different subcommands
    "object|help" => object_help {
        arity: 2, flags: "loading stale", since: "6.2.0", complexity: "O(1)",
    }
}

const TEXT_NEEDED: Failure = Failure::Fixed(
    "EXECABORT a transaction that uses other databases cannot contain EVALSHA; use EVAL; nothing was run",
);

/// A command with its keys identified, ready to be sent to a shard.
#[derive(Clone, Debug)]
pub(crate) struct Prepared {
    keys: Vec<Bytes>,
    args: Vec<Bytes>,
    writes: bool,
}

impl Prepared {
    pub(crate) fn new(spec: &CommandSpec, args: &Args) -> Self {
        let places = spec.key_places(args);
        // If its keys cannot be found, the command is malformed and the shard replies with the error. That changes
        // nothing, so it is sent as a read.
        let writes = places.is_some() && spec.in_shard.is_none_or(|spec| spec.writes);
        Self {
            keys: places.into_iter().flatten().map(|at| args.bytes(at)).collect(),
            args: args.bytes_from(0).collect(),
            writes,
        }
    }

    /// An internal command that the node sends in place of the client's.
    pub(crate) fn own(keys: Vec<Bytes>, args: Vec<Bytes>, writes: bool) -> Self {
        Self { keys, args, writes }
    }

    pub(crate) fn words(&self) -> &[Bytes] {
        &self.args
    }

    pub(crate) fn args(&self) -> Args {
        Args::of(&self.args)
    }

    /// The length of the keys, which a log entry stores a second time.
    pub(crate) fn key_bytes(&self) -> usize {
        self.keys.iter().map(Bytes::len).sum()
    }

    /// The length of the script text that the command carries, if any.
    pub(crate) fn script_bytes(&self) -> usize {
        ScriptCall::of(&self.args)
            .and_then(|call| call.source)
            .map_or(0, Bytes::len)
    }

    /// A request for the mark of a key: the token by which EXEC later detects a change.
    fn watch(key: Bytes) -> Self {
        Self::own(vec![key.clone()], vec![commands::FINGERPRINT.into(), key], false)
    }

    /// A request with only this command. Its random seed is 0, so the command must not use randomness.
    pub(crate) fn into_run(self) -> Run {
        Run {
            keys: self.keys,
            commands: vec![self.args],
            is_transaction: false,
            watched: Vec::new(),
            seed: 0,
        }
    }
}

impl Words for Args {
    fn count(&self) -> usize {
        self.len()
    }

    fn word(&self, at: usize) -> &[u8] {
        self.get(at)
    }

    fn shared(&self, at: usize) -> Bytes {
        self.bytes(at)
    }

    fn quoted(&self, at: usize) -> Vec<u8> {
        failure::quoting("", self.get(at), "")
    }
}

/// Sends a command on keys, in the way that its declaration specifies.
#[inline]
pub(crate) fn send(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if session.routing.database > 0 {
        return send_whole(session, spec, args, ctx);
    }
    match spec.route {
        Route::Whole => send_whole(session, spec, args, ctx),
        Route::FormerlyShort(_) if is_known(spec, ctx) => send_whole(session, spec, args, ctx),
        Route::Short(parse) | Route::FormerlyShort(parse) => send_short(session, spec, parse, args, ctx),
        Route::GetEach => multi_key::mget(session, spec, args, ctx),
        Route::SetEach => multi_key::mset(session, spec, args, ctx),
        Route::DeleteEach => multi_key::delete(session, spec, args, ctx),
        Route::CountEach => multi_key::exists(session, spec, args, ctx),
        Route::FlushShards => all_keys::flush(session, args, ctx),
        Route::ToDatabases => {
            session.routing.database = 1;
            let handled = send_whole(session, spec, args, ctx);
            session.routing.database = 0;
            handled
        }
    }
}

/// Sends a command that has a compact operation of its own, such as GET or SET.
#[inline]
fn send_short(
    session: &mut ClientSession,
    spec: &CommandSpec,
    parse: Parser,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    match parse(args, ctx.wall_ms) {
        Ok(Request::Read(query)) => session.read(ctx, args.get(1), query, spec.form.into()),
        Ok(Request::Write(op)) => {
            // Checks that the parser cannot make, because it knows neither slots nor this node's settings.
            match &op {
                Op::SetAllIfAbsent { .. } => match multi_key::one_slot(session, args, 2) {
                    Ok(_) => {}
                    Err(_) if session.allows_cross_shard(ctx) => return send_whole(session, spec, args, ctx),
                    Err(failure) => return Err(failure),
                },
                Op::SetRange { offset, value, .. }
                    if offset.saturating_add(value.len() as u64)
                        > ctx.node.config.wire.argument_bytes_max() as u64 =>
                {
                    return session.reply_error(commands::Failure::TOO_LONG.text());
                }
                _ => {}
            }
            session.write(ctx, args.get(1), op, spec.form.into())
        }
        Ok(Request::Whole(_)) if is_known(spec, ctx) => send_whole(session, spec, args, ctx),
        Ok(Request::Whole(_)) if ctx.node.stats.awaits_version => Err(Failure::Loading),
        Ok(Request::Whole(failure)) | Err(failure) => session.reply_error(failure.text()),
    }
}

/// Sends a command as its words, for the shard to parse.
pub(crate) fn send_whole(
    session: &mut ClientSession,
    spec: &CommandSpec,
    args: &Args,
    ctx: &mut ClientContext<'_>,
) -> Handled {
    if let Some(failure) = spec.too_new(args, ctx.node.cluster_version) {
        ctx.node.refuse_if_loading()?;
        return session.reply_error(failure.text());
    }
    if !is_known(spec, ctx) {
        return unknown(session, args, ctx);
    }
    let command = Prepared::new(spec, args);
    if spec.databases.is_some()
        && let Some(text) = session.refusal_between_databases(command.words(), ctx)
    {
        return session.reply_error(text.as_bytes());
    }
    let blocks = spec.blocks && !command.keys.is_empty();
    let Some(timeout_ms) = blocks.then(|| Blocked::timeout_ms(&command.args)).flatten() else {
        return session.run(ctx, vec![command], None, Shape::Plain);
    };
    let run = session.run_of(ctx, vec![command], None);
    let slot = match session.slot_of(&run) {
        Err(_) if session.allows_cross_shard(ctx) => None,
        slot => Some(slot?),
    };
    session.block(ctx, args, run, slot, timeout_ms)
}

/// Replies "unknown command" to a command that needs a newer cluster version.
pub(crate) fn unknown(session: &mut ClientSession, args: &Args, ctx: &ClientContext<'_>) -> Handled {
    ctx.node.refuse_if_loading()?;
    session.reply_error(&failure::unknown_command(args.get(0), args.iter().skip(1)))
}

/// Whether shards can run this command at the cluster's current version.
pub(crate) fn is_known(spec: &CommandSpec, ctx: &ClientContext<'_>) -> bool {
    spec.in_shard
        .is_some_and(|command| ctx.node.knows(command.feature))
}

/// OBJECT HELP
fn object_help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
        "OBJECT",
        &[
            (
                "ENCODING <key>",
                "Return the kind of internal representation used in order to store the value.",
            ),
            ("FREQ <key>", "Refused: the use of keys is not tracked."),
            ("IDLETIME <key>", "Refused, likewise."),
            ("REFCOUNT <key>", "Return the number of references of the value."),
        ],
    );
    Ok(())
}

impl ClientSession {
    /// A pseudo-random number that differs for each command.
    pub(crate) fn random(&self, ctx: &ClientContext<'_>) -> u64 {
        mix(
            mix(ctx.node.secret as u64, ctx.wall_ms),
            self.identity.number << 32 ^ u64::from(self.replies.next()),
        )
    }

    /// Requests the mark of each key of a WATCH or WATCHMARK.
    pub(crate) fn ask_marks(&mut self, ctx: &mut ClientContext<'_>, args: &Args, shape: Shape) -> Handled {
        let keys = args.len() - 1;
        if self.routing.database > 0
            || !self.allows_cross_shard(ctx)
            || multi_key::one_slot(self, args, 1).is_ok()
        {
            let watches = (1..=keys).map(|at| Prepared::watch(args.bytes(at))).collect();
            return self.run(ctx, watches, None, shape);
        }
        let ask = |args: &Args, part: usize| {
            let key = args.bytes(part + 1);
            Part::to_slot(slot_of(&key), Prepared::watch(key).into_run().into_body(0, false))
        };
        let gather = Gather::Marks(vec![Answer::Nil; keys], shape);
        self.send_group(ctx, args, (0, false, gather), (keys, ask));
        Ok(())
    }

    /// Sends commands to the shard that has all their keys, or to the coordinator. With `watched` they are a
    /// transaction, which runs only if these keys have not changed since their marks were taken.
    pub(crate) fn run(
        &mut self,
        ctx: &mut ClientContext<'_>,
        all: Vec<Prepared>,
        watched: Option<Vec<(Bytes, u128)>>,
        shape: Shape,
    ) -> Handled {
        // Only a write stores its answer for a retry, so everything under ONCE (the exactly-once wrapper) is sent as a
        // write.
        let writes = self.executing.once.is_some()
            || watched.as_ref().is_some_and(|watched| !watched.is_empty())
            || all.iter().any(|command| command.writes);
        let mut run = self.run_of(ctx, all, watched);
        let (database, watched_in) = (self.routing.database, self.executing.watched_in);
        if self.allows_cross_shard(ctx)
            && (watched_in.is_some()
                || cross_shard::is_needed(database, &run)
                || self.crosses_dedicated_shards(&run, ctx))
        {
            let lacks_text =
                |command: &Vec<Bytes>| ScriptCall::of(command).is_some_and(|call| call.source.is_none());
            if database > 0 && run.commands.iter().any(lacks_text) {
                return Err(TEXT_NEEDED);
            }
            let work = Work::Run {
                database,
                watched_in: watched_in.unwrap_or(database),
                run,
            };
            return self.send_cross_shard(ctx, work, writes);
        }
        // PUBLISH and scripts without keys go through the log of the shard that has the empty key.
        let is_anywhere = run.keys.is_empty()
            && matches!(
                commands::feature_of(&run),
                Feature::Queues
                    | Feature::Functions
                    | Feature::CrossShard
                    | Feature::Corrections
                    | Feature::Redis8Behavior
            );
        if is_anywhere {
            run.keys.push(Bytes::new());
        }
        let slot = self.slot_of(&run)?;
        let is_plain = shape == Shape::Plain && !run.is_transaction && !is_anywhere;
        let body = run.into_body(database, writes);
        if matches!(&body, ForwardBody::Read(query) if is_plain && self.try_fast_read(ctx, slot, query, shape))
        {
            return Ok(());
        }
        self.send_single(ctx, slot, body, shape)?;
        if is_anywhere {
            ctx.forward_last();
        }
        Ok(())
    }

    /// Builds the request for commands, rewritten as the cluster's version and the connection's numbering require.
    pub(crate) fn run_of(
        &self,
        ctx: &ClientContext<'_>,
        all: Vec<Prepared>,
        watched: Option<Vec<(Bytes, u128)>>,
    ) -> Run {
        let mut run = Run {
            keys: Vec::new(),
            commands: Vec::with_capacity(all.len()),
            is_transaction: watched.is_some(),
            watched: watched.unwrap_or_default(),
            seed: self.random(ctx),
        };
        for command in all {
            let mut args = command.args;
            if !command.keys.is_empty() || ctx.node.knows(Feature::Redis8Behavior) {
                commands::correct(&mut args, ctx.node.cluster_version);
            }
            run.keys.extend(command.keys);
            self.routing.numbering.translate(&mut args);
            if ctx.node.has_queues() {
                commands::dump::name_restore(&mut args);
            }
            run.commands.push(args);
        }
        // A shard uses the keys to check whether a split has moved the entry's slot to another shard.
        if run.keys.is_empty() {
            run.keys.extend(run.watched.first().map(|(key, _)| key.clone()));
        }
        run
    }

    /// The slot of all keys of a request, or CROSSSLOT.
    fn slot_of(&self, run: &Run) -> Result<u16, Failure> {
        if self.routing.database > 0 {
            return Ok(DATABASES_SLOT);
        }
        let watched = run.watched.iter().map(|(key, _)| key);
        let mut slots = run.keys.iter().chain(watched).map(|key| slot_of(key));
        let slot = slots.next().unwrap_or_default();
        if slots.any(|other| other != slot) {
            return Err(Failure::cross_slot(self.routing.mode));
        }
        Ok(slot)
    }
}
