//! Commands on keys: how they get from a connection to their shards.
//!
//! The Redis model (`quorate_model_redis`) declares and executes these commands; this module makes their requests. Simple
//! string commands are parsed here into compact operations. Most others travel as their words, to the shard that has
//! all their keys, or else to the coordinator of cross-shard transactions.
//!
//! | module | for |
//! | --- | --- |
//! | `multi_key`, `validated_read` | MGET, EXISTS, MSET and DEL, which can be split by key |
//! | `all_keys`, `key_scan`, `random_key`, `shard_flush` | SCAN, KEYS, DBSIZE, RANDOMKEY and the flushes |
//! | `dedicated_shards` | databases that have a shard of their own |

pub(crate) mod all_keys;
pub(crate) mod dedicated_shards;
pub(crate) mod key_scan;
pub(crate) mod multi_key;
mod random_key;
pub(crate) mod shard_flush;
pub(crate) mod validated_read;

use bytes::Bytes;
use quorate_model_redis::commands::spec::Route;
use quorate_model_redis::commands::{self, Compact, Words};
use quorate_model_redis::request::{Access, SHARED_DATABASE, Step, Work, wire};
use quorate_proto::Op;
use quorate_redis_shard::Blocked;

use super::table::CommandSpec;
use super::{Handler, blocking, commands, search};
use crate::connection::CommandContext;
use crate::connection::reply::Shape;
use crate::failure::{self, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "generic", acl: "keyspace" }

    /// Show helpful text about the different subcommands
    "object|help" => object_help {
        arity: 2, flags: "loading stale", since: "6.2.0", complexity: "O(1)",
    }
}

/// A client's command with its keys identified.
#[inline]
pub(crate) fn step_of(spec: &CommandSpec, args: &Args) -> Step {
    let (mut keys, words) = (Vec::with_capacity(1), args.bytes_from(0).collect());
    match spec.each_key(args, |at, _| keys.push(args.bytes(at))) {
        Some(()) => Step::command(
            keys,
            words,
            Access::of(spec.in_shard.is_none_or(|spec| spec.writes) && !spec.is_read_only_form(args)),
        ),
        // The command is malformed, and a shard replies with the error. That changes nothing, so it is sent as a read.
        None => Step::command(Vec::new(), words, Access::Read),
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
pub(crate) fn send(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if ctx.routing().database > 0 && !matches!(spec.route, Route::ToIndexes) {
        return send_whole(ctx, spec, args);
    }
    match spec.route {
        Route::Whole | Route::ToDatabases => send_whole(ctx, spec, args),
        Route::Short(parse) => send_compact(ctx, spec, args, parse(args, ctx.wall_ms)),
        Route::GetEach => multi_key::mget(ctx, spec, args),
        Route::SetEach => multi_key::mset(ctx, spec, args),
        Route::DeleteEach => multi_key::delete(ctx, spec, args),
        Route::CountEach => multi_key::exists(ctx, spec, args),
        Route::FlushShards => all_keys::flush(ctx, args),
        Route::ToIndexes => search::send(ctx, spec, args),
    }
}

/// Whether [`send_compact`] has more to check before this operation is sent.
#[inline]
pub(crate) fn needs_checks(op: &Op) -> bool {
    matches!(op, Op::SetAllIfAbsent { .. } | Op::SetRange { .. })
}

/// Sends a command that has a compact operation of its own, given what its parser has made of it.
pub(crate) fn send_compact(
    ctx: &mut CommandContext<'_>,
    spec: &CommandSpec,
    args: &Args,
    parsed: Result<Compact, commands::Failure>,
) -> Handled {
    match parsed {
        Ok(Compact::Read(query)) => ctx.read(spec, args, query),
        Ok(Compact::Write(op)) => {
            // Checks that the parser cannot make, because it knows neither slots nor this node's settings.
            // `needs_checks` must list the same operations, or the connection sends them without coming here.
            match &op {
                Op::SetAllIfAbsent { .. } => match multi_key::one_slot(ctx, args, 2) {
                    Ok(_) => {}
                    Err(_) if ctx.allows_cross_shard() => return send_whole(ctx, spec, args),
                    Err(failure) => return Err(failure),
                },
                Op::SetRange { offset, value, .. }
                    if offset.saturating_add(value.len() as u64)
                        > ctx.node.config.wire.argument_bytes_max() as u64 =>
                {
                    return ctx.reply_error(commands::Failure::TOO_LONG.text());
                }
                _ => {}
            }
            ctx.write(spec, args, op)
        }
        Ok(Compact::NoCompactForm { .. }) => send_whole(ctx, spec, args),
        Err(failure) => ctx.reply_error(failure.text()),
    }
}

/// Sends a command as its words, for the shard to parse.
pub(crate) fn send_whole(ctx: &mut CommandContext<'_>, spec: &CommandSpec, args: &Args) -> Handled {
    if spec.in_shard.is_none() {
        return ctx.reply_error(&failure::unknown_command(args.get(0), args.iter().skip(1)));
    }
    let step = step_of(spec, args);
    let words = step.view().command().unwrap_or_default();
    if spec.databases.is_some()
        && let Some(text) = dedicated_shards::refusal_between_databases(ctx, words)
    {
        return ctx.reply_error(text.as_bytes());
    }
    let database = match (ctx.routing().database, spec.route) {
        (0, Route::ToDatabases) => SHARED_DATABASE,
        (selected, _) => selected,
    };
    let blocks = spec.blocks && !step.keys().is_empty();
    let Some(timeout_ms) = blocks.then(|| Blocked::timeout_ms(words)).flatten() else {
        return ctx.submit_in(database, Work::Single(step), Shape::Plain);
    };
    let (destination, request) = ctx.address(database, Work::Single(step))?;
    let run = wire::encode_commands(request, destination);
    let slot = (!destination.is_coordinator()).then(|| destination.slot());
    blocking::keys::block(ctx, args, run, slot, timeout_ms)
}

/// OBJECT HELP
fn object_help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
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
