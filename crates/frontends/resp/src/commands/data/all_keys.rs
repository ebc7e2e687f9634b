//! Commands on all keys of a database: SCAN, KEYS, RANDOMKEY, DBSIZE, FLUSHDB and FLUSHALL.
//!
//! In cluster mode they cover only the shards that this node leads, because cluster clients ask every node and combine
//! the answers. `cluster::leader_changes` makes sure that no shard is missed when its leader changes meanwhile.

use std::collections::BTreeMap;

use quorate_model_redis::DATABASES_SLOT;
use quorate_model_redis::commands::listing::{SCAN_COUNT, parse_cursor, position, scan_options};
use quorate_proto::{Feature, ForwardBody, Op, ScanPosition};
use quorate_store::{Refusal, RouteMode};

use super::Prepared;
use super::key_scan::{Goal, KeyScan};
use crate::commands::cluster::leader_changes::BETWEEN_SCANS_MS;
use crate::commands::{Handler, commands};
use crate::connection::reply::Shape;
use crate::connection::scatter_gather::Gather;
use crate::connection::{ClientContext, ClientSession, Part};
use crate::failure::{self, Failure, Handled};
use crate::wire::Args;

pub(crate) use quorate_model_redis::commands::listing::PAGE_KEYS;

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
fn scan(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut key_scan = KeyScan::new(Goal::Page(Vec::new()), session, SCAN_COUNT);
    let asked = scan_options(args).map_err(Failure::Fixed)?;
    (key_scan.from, key_scan.limit, key_scan.pattern, key_scan.kind) =
        (asked.from, asked.limit, asked.pattern, asked.kind);
    if session.routing.mode == RouteMode::Redirect {
        let cursor = parse_cursor(args.get(1)).unwrap_or_default();
        key_scan.resume(cursor, ctx);
        if cursor == 0 && ctx.leaders_are_stable(BETWEEN_SCANS_MS) {
            session.check_known_leaders(ctx)?;
        }
        if session.take_leadership_change(ctx) {
            key_scan.cover_all_shards();
        }
    }
    // Before this cluster version every key is a string, so a scan for another type starts at the end.
    if let Some(kind) = key_scan.kind.take_if(|_| !ctx.node.knows(Feature::Databases))
        && !kind.eq_ignore_ascii_case(b"string")
    {
        key_scan.from = position(u64::MAX);
    }
    session.send_scan(ctx, key_scan);
    Ok(())
}

/// KEYS pattern
fn keys(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut key_scan =
        KeyScan::new(Goal::Keys(0, BTreeMap::new()), session, PAGE_KEYS).with_snapshot(session, ctx);
    key_scan.pattern = Some(args.bytes(1)).filter(|pattern| pattern != "*");
    session.send_with_stable_leaders(ctx, |session, ctx| session.send_scan(ctx, key_scan))
}

/// RANDOMKEY: the first key after a random position in scan order.
fn random_key(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut key_scan = KeyScan::new(Goal::Any(None), session, SCAN_COUNT);
    let random = session.random(ctx);
    key_scan.from = ScanPosition {
        slot: (random >> 32) as u16 % key_scan.end_slot,
        hash: random as u32,
    };
    session.send_scan(ctx, key_scan);
    Ok(())
}

/// DBSIZE. A shard that maintains key statistics answers with a single page.
fn dbsize(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let key_scan = KeyScan::new(Goal::Count(0), session, PAGE_KEYS).with_snapshot(session, ctx);
    session.send_with_stable_leaders(ctx, |session, ctx| session.send_scan(ctx, key_scan))
}

/// `FLUSHDB [ASYNC | SYNC]` in database 0, and FLUSHALL. The options change nothing.
pub(crate) fn flush(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let option_known =
        |option: &[u8]| option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync");
    if args.len() > 2 || (args.len() == 2 && !option_known(args.get(1))) {
        return Err(Failure::Syntax);
    }
    let is_all = args.is(0, "flushall");
    if ctx.node.is_atomic && session.routing.mode == RouteMode::Proxy {
        if is_all
            && !session.reaches_dedicated_shards(ctx)
            && let Some(parts) = session.flushes_with_dedicated_shards(ctx.node, true)
        {
            session.send_parts(ctx, (DATABASES_SLOT, true, Gather::AllOk), parts);
            return Ok(());
        }
        let command = Prepared::own(Vec::new(), vec![args.bytes(0)], true);
        return session.run(ctx, vec![command], None, Shape::Plain);
    }
    let part = |shard| Part::to_shard(shard, ForwardBody::Write(Op::Flush));
    let mut parts: Vec<Part> = ctx
        .node
        .covered(session.routing.mode)
        .map(|route| part(route.shard))
        .collect();
    let has_databases = ctx.node.knows(Feature::Databases)
        && ctx
            .node
            .covered(session.routing.mode)
            .any(|route| route.span.first_slot() == DATABASES_SLOT);
    if has_databases && is_all {
        let together = Part::to_slot(DATABASES_SLOT, ForwardBody::Write(Op::FlushDatabases));
        parts.extend(
            session
                .flushes_with_dedicated_shards(ctx.node, false)
                .unwrap_or_else(|| vec![together]),
        );
    }
    let slot = ctx
        .node
        .covered(session.routing.mode)
        .next()
        .map_or(0, |route| route.span.first_slot());
    session.send_with_stable_leaders(ctx, |session, ctx| {
        if !ctx.node.has_all_slots() {
            session.reply(|writer| writer.error(&failure::not_applied(Refusal::NoShard)));
        } else if parts.is_empty() {
            session.reply(|writer| writer.ok());
        } else {
            session.send_parts(ctx, (slot, true, Gather::AllOk), parts);
        }
    })
}
