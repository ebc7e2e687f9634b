//! Commands on all keys.
//!
//! In cluster mode they cover only the shards that this node leads, because cluster clients ask every node and combine
//! the answers. `leaders` sees to it that no shard falls between two nodes.

use quorate_proto::{Feature, ForwardBody, Op, ScanPosition};
use quorate_store::kv::DATABASES_SLOT;
pub(super) use quorate_store::kv::commands::listing::PAGE_KEYS;
use quorate_store::kv::commands::listing::{SCAN_COUNT, parse_cursor, position, scan_options};
use quorate_store::{Refusal, RouteMode, Target};

use super::data::Prepared;
use super::failure::{self, Failure};
use super::gather::{Gather, Part};
use super::leaders::BETWEEN_SCANS_MS;
use super::reply::Shape;
use super::walk::{Aim, Walk};
use super::{ClientContext, ClientSession, Handled, Handler, commands};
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
        arity: 1, flags: "readonly", tips: "request_policy:all_shards nondeterministic_output", alone: true,
        since: "1.0.0", complexity: "O(1)",
    }

    /// Incrementally iterate the keys space
    "scan" "cursor:int [MATCH pattern] [COUNT count:int] [TYPE type@6.0.0]" => scan {
        arity: -2, flags: "readonly", tips: "nondeterministic_output request_policy:special", alone: true,
        since: "2.8.0",
        complexity: "O(COUNT) for every call, O(N) for all of them, N being the number of keys in the database",
    }
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
///
/// The cursor is a position, so it is valid on every node and after restarts.
fn scan(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut walk = Walk::new(Aim::Page(Vec::new()), session, SCAN_COUNT);
    let asked = scan_options(args).map_err(Failure::Fixed)?;
    (walk.from, walk.limit, walk.pattern, walk.kind) = (asked.from, asked.limit, asked.pattern, asked.kind);
    if session.routing.mode() == RouteMode::Redirect {
        let cursor = parse_cursor(args.get(1)).unwrap_or_default();
        walk.resume(cursor, ctx);
        if cursor == 0 && ctx.leaders_have_stayed(BETWEEN_SCANS_MS) {
            session.check_known_leaders(ctx)?;
        }
        if session.notice_other_share(ctx) {
            walk.cover_all_shards();
        }
    }
    // Every key is a string, so a walk for another type begins at its end.
    if let Some(kind) = walk.kind.take_if(|_| !ctx.node.knows(Feature::Databases))
        && !kind.eq_ignore_ascii_case(b"string")
    {
        walk.from = position(u64::MAX);
    }
    session.send_walk(ctx, walk);
    Ok(())
}

/// KEYS pattern
fn keys(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut walk = Walk::new(Aim::Keys(0, Vec::new()), session, PAGE_KEYS).at_one_moment(session, ctx);
    walk.pattern = Some(args.bytes(1)).filter(|pattern| pattern != "*");
    session.while_leaders_stay(ctx, |session, ctx| session.send_walk(ctx, walk))
}

/// RANDOMKEY: one of the keys behind a random place in the order of the scan.
fn random_key(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let mut walk = Walk::new(Aim::Any(None), session, SCAN_COUNT);
    let random = session.random(ctx);
    walk.from = ScanPosition {
        slot: (random >> 32) as u16 % walk.end_slot,
        hash: random as u32,
    };
    session.send_walk(ctx, walk);
    Ok(())
}

/// DBSIZE. A shard that has its keys counted answers with a single page.
fn dbsize(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let walk = Walk::new(Aim::Count(0), session, PAGE_KEYS).at_one_moment(session, ctx);
    session.while_leaders_stay(ctx, |session, ctx| session.send_walk(ctx, walk))
}

/// `FLUSHDB [ASYNC | SYNC]` in database 0, and FLUSHALL. The options change nothing.
pub(super) fn flush(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let option_known =
        |option: &[u8]| option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync");
    if args.len() > 2 || (args.len() == 2 && !option_known(args.get(1))) {
        return Err(Failure::Syntax);
    }
    let is_all = args.get(0).eq_ignore_ascii_case(b"flushall");
    if ctx.node.is_atomic && session.routing.mode() == RouteMode::Proxy {
        if is_all && let Some(parts) = session.flushes_apart(ctx.node, true) {
            session.send_parts(ctx, (DATABASES_SLOT, true, Gather::AllOk), parts);
            return Ok(());
        }
        let command = Prepared::own(Vec::new(), vec![args.bytes(0)], true);
        return session.run(ctx, vec![command], None, Shape::Plain);
    }
    let part = |shard| Part {
        target: Target::Shard(shard),
        body: ForwardBody::Write(Op::Flush),
    };
    let mut parts: Vec<Part> = ctx
        .node
        .covered(session.routing.mode())
        .map(|route| part(route.shard))
        .collect();
    let has_databases = ctx.node.knows(Feature::Databases)
        && ctx
            .node
            .covered(session.routing.mode())
            .any(|route| route.span.first_slot() == DATABASES_SLOT);
    if has_databases && is_all {
        let together = Part {
            target: Target::Slot(DATABASES_SLOT),
            body: ForwardBody::Write(Op::FlushDatabases),
        };
        parts.extend(
            session
                .flushes_apart(ctx.node, false)
                .unwrap_or_else(|| vec![together]),
        );
    }
    let slot = ctx
        .node
        .covered(session.routing.mode())
        .next()
        .map_or(0, |route| route.span.first_slot());
    session.while_leaders_stay(ctx, |session, ctx| {
        if !ctx.node.has_all_slots() {
            session.reply(|writer| writer.error(&failure::not_applied(Refusal::NoShard)));
        } else if parts.is_empty() {
            session.reply(|writer| writer.ok());
        } else {
            session.send_parts(ctx, (slot, true, Gather::AllOk), parts);
        }
    })
}
