//! Commands on all keys of a database: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB and FLUSHALL.
//!
//! In cluster mode they cover only the shards that this node leads, because cluster clients ask every node and combine
//! the answers. `cluster::leader_changes` makes sure that no shard is missed when its leader changes meanwhile.

use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::listing::parse_cursor;
use quorate_model_redis::request::{Access, Step, Work};
use quorate_proto::{ForwardBody, Op};
use quorate_store::{Refusal, RouteMode};

use super::dedicated_shards;
use super::key_scan::KeyScan;
use super::random_key::random_key;
use super::shard_flush::ShardFlush;
use crate::commands::cluster::leader_changes::{BETWEEN_SCANS_MS, LeaderGuard};
use crate::commands::multi_step::fan_out::AllOk;
use crate::commands::multi_step::outcomes::Outcomes;
use crate::commands::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::{CommandContext, Part};
use crate::failure::{self, Failure, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "generic", acl: "keyspace" }

    /// Return the number of keys in the selected database
    "dbsize" => dbsize {
        arity: 1, flags: "readonly fast", group: "server", tips: "request_policy:all_shards response_policy:agg_sum",
        alone: true,
        since: "1.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Remove all keys from all databases
    "flushall" "[async(ASYNC@4.0.0 | SYNC@6.2.0)]" => flush {
        arity: -1, flags: "write", group: "server", acl: "keyspace dangerous",
        tips: "request_policy:all_shards response_policy:all_succeeded", alone: true, is_audited: true, order: Plain,
        since: "1.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Find all keys matching the given pattern
    "keys" "pattern" => keys {
        arity: 2, flags: "readonly", acl: "keyspace dangerous",
        tips: "request_policy:all_shards nondeterministic_output_order", alone: true,
        since: "1.0.0", complexity: "O(N), N being the number of keys in the database",
    }

    /// Return a random key from the keyspace
    "randomkey" => random_key {
        arity: 1, flags: "readonly", alone: true,
        tips: "request_policy:all_shards response_policy:special nondeterministic_output",
        since: "1.0.0", complexity: "O(1)",
    }

    /// Incrementally iterate the keys space
    "scan" "cursor:int [MATCH pattern] [COUNT count:int] [TYPE type@6.0.0]" => scan {
        arity: -2, flags: "readonly", alone: true,
        tips: "nondeterministic_output request_policy:special response_policy:special",
        since: "2.8.0",
        complexity: "O(COUNT) for every call, O(N) for all of them, N being the number of keys in the database",
    }
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
///
/// The cursor is a position, so it is valid on every node and after restarts.
fn scan(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let (node, wall_ms) = (ctx.node, ctx.wall_ms);
    let routing = &mut ctx.client_mut().routing;
    let mut key_scan = KeyScan::page(routing, args)?;
    if routing.mode == RouteMode::Redirect {
        let cursor = parse_cursor(args.get(1)).unwrap_or_default();
        key_scan.resume(cursor, node, wall_ms);
        if cursor == 0 && node.leaders_are_stable(wall_ms, BETWEEN_SCANS_MS) {
            routing.check_known_leaders(node)?;
        }
        if routing.take_leadership_change(node) {
            key_scan.cover_all_shards();
        }
    }
    key_scan.start(ctx)
}

/// KEYS pattern
fn keys(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    KeyScan::keys(ctx.routing(), args.bytes(1)).start_exact(ctx)
}

/// DBSIZE. A shard that maintains key statistics answers with a single page.
fn dbsize(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    KeyScan::count(ctx.routing()).start_exact(ctx)
}

/// `FLUSHDB [ASYNC | SYNC]` in database 0, and FLUSHALL. The options change nothing.
pub(crate) fn flush(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let option_known =
        |option: &[u8]| option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync");
    if args.len() > 2 || (args.len() == 2 && !option_known(args.get(1))) {
        return Err(Failure::Syntax);
    }
    let is_all = args.is(0, "flushall");
    if ctx.routing().mode == RouteMode::Proxy {
        if is_all
            && !ctx.routing().reaches_dedicated_shards(ctx.node)
            && let Some(parts) = dedicated_shards::flushes(ctx.node, ctx.stream(), true)
        {
            ctx.start(AllOk::new(Outcomes::of_writes(DATABASES_SLOT)), parts);
            return Ok(());
        }
        let command = Step::command(Vec::new(), vec![args.bytes(0)], Access::Write);
        return ctx.submit(Work::Single(command), Shape::Plain);
    }
    // In cluster mode a node flushes the shards that it leads.
    let covered = ctx.node.covered_slots(RouteMode::Redirect);
    let slot = covered.first().map_or(0, |slots| slots.start);
    let has_databases = covered.iter().any(|slots| slots.start == DATABASES_SLOT);
    let mut flush = ShardFlush::new(slot, LeaderGuard::begin(ctx)?);
    let mut parts = flush.ask(covered);
    if has_databases && is_all {
        let together = Part::to_slot(DATABASES_SLOT, ForwardBody::Write(Op::FlushDatabases));
        parts.extend(
            dedicated_shards::flushes(ctx.node, ctx.stream(), false).unwrap_or_else(|| vec![together]),
        );
    }
    parts.extend(ctx.node.probes_of_other_leaders());

    if ctx.node.routes.is_empty() {
        ctx.reply(|writer| writer.error(&failure::not_applied(Refusal::NoShard)));
    } else if parts.is_empty() {
        ctx.reply(|writer| writer.ok());
    } else {
        ctx.start(flush, parts);
    }
    Ok(())
}
