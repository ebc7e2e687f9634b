//! QUORATE: the command for everything that Redis does not have, mostly administration. `quorate ctl`, `quorate backup`
//! and joining nodes send it.
//!
//! This file dispatches the subcommands, and handles those that only concern the connection.

pub(crate) mod add_replicas;
mod archive;
pub(crate) mod backup;
mod backup_ordered;
mod controller;
mod etcd;
mod listings;
mod recover;
mod shards;

use quorate_api::{Field, route_row};
use quorate_proto::Subject;
use quorate_store::{ReadFrom, RouteMode};

use super::server::acl;
use super::{Handler, commands, diagnosis};
use crate::PipelineOrder;
use crate::connection::CommandContext;
use crate::connection::numbering::Numbering;
use crate::connection::reply::listing::write_field;
use crate::failure::{Failure, Handled};
use crate::wire::Args;

commands! {
    for Handler { group: "connection", acl: "connection" }

    /// Ask about this node or set how this connection is served
    "quorate" "subcommand [arg...]" => quorate {
        arity: -2, flags: "noscript stale", since: "1.0.0", complexity: "Depends on subcommand.",
    }
}

/// The usage and the summary of each subcommand of QUORATE.
pub const SUBCOMMANDS: &[(&str, &str)] = &[
    (
        "ARCHIVE SHARDS|LOG|OPEN|PAGE|CLOSE|FORGET [arg...]",
        "Read the shards' logs and states. `quorate archive` sends it.",
    ),
    (
        "ARCHIVES",
        "List the archives, with the times that each can restore.",
    ),
    (
        "BACKUP MOMENT|OPEN|PAGE|KEEP|CLOSE slot [arg...]",
        "Read a shard as it was at one moment. `quorate backup` sends it.",
    ),
    ("COMPACT", "Begin a full compaction of this node's state engine."),
    (
        "CONFIG [number]",
        "Show the groups, and which of them is to hold which shard.",
    ),
    (
        "DIGEST shard",
        "Show how far this node has applied a shard's log, and a digest of the content.",
    ),
    (
        "ETCD CREATE|QUOTA|RETENTION|COMPACT|DELETE|SHOW|WATCHES [name] [value]",
        "Manage the key spaces of etcd's clients.",
    ),
    (
        "FINISHUPGRADE",
        "On the controller's leader, raise a cluster version that is held. `quorate ctl finish-upgrade` sends it.",
    ),
    ("HOLDS", "List the holds on the safe point of garbage collection."),
    (
        "HOTKEYS",
        "List the keys that the clients of all nodes used most in the last minute.",
    ),
    (
        "JOIN incarnation client peer http roles [label...]",
        "Give a new store its id. New nodes send it.",
    ),
    (
        "MAP [SHARD|KEY|SLOT|BEFORE|FROM] [arg...]",
        "List the shards as the controller knows them.",
    ),
    (
        "MAYSTOP [RESERVE]",
        "Say whether every shard keeps a majority if this node stops now.",
    ),
    (
        "MERGE SLOT|raw|txn|ALLOW slot|key|shard",
        "Merge the shard that begins there with the one before it, or allow the scheduler to.",
    ),
    (
        "MODE [proxy|cluster|direct|single]",
        "Show or set how this connection is served.",
    ),
    (
        "MOVES [RECENT]",
        "List the shards that are not where they are to be, or the scheduler's recent operations.",
    ),
    (
        "ORDER [slot|work|full]",
        "Show or set how far this connection's pipelines keep their order across slots.",
    ),
    (
        "PLACE JOIN|LEAVE|MOVE|GROUP|REBALANCE [arg...]",
        "Change the groups, or which shards they hold.",
    ),
    (
        "PLAN JOIN|LEAVE|MOVE|GROUP|REBALANCE [arg...]",
        "Show what PLACE would change.",
    ),
    (
        "READS [leader|follower|stale]",
        "Show or set which replicas answer the reads of this connection.",
    ),
    (
        "RECOVER PLAN|RUN stores [token...]",
        "Go on without stores that are lost for ever.",
    ),
    (
        "REGISTRY [store]",
        "List the stores as the controller knows them.",
    ),
    (
        "REPLICA ADD|REMOVE|MOVE|ABORT shard [store...]",
        "Change which stores hold a shard.",
    ),
    (
        "RESTORE LOAD|FORGET slot [page...]",
        "Write what a backup holds. `quorate restore` sends it.",
    ),
    (
        "SHARDS [ALL]",
        "List the shards as this node knows them; with ALL, those without slots too.",
    ),
    ("SLOWLOG", "List the newest slow commands of all nodes."),
    (
        "SPLIT shard|raw|txn|DATABASE [slot|key|number]",
        "Split a shard in two.",
    ),
    ("STATUS", "List the replicas of this node."),
    (
        "STORE DRAIN|UNDRAIN|REMOVE store",
        "Change what a store is used for.",
    ),
    ("STORES", "List the stores as this node knows them."),
    (
        "TOKEN seconds",
        "Make a token with which nodes can join a locked cluster.",
    ),
    (
        "TRANSFER shard store",
        "Make another replica the leader of a shard.",
    ),
    (
        "TSO [count]",
        "Get timestamps that increase across the whole cluster.",
    ),
    (
        "USERS DUMP|ADD|REPLACE [dump]",
        "Read the users for a backup, or write those of one.",
    ),
    (
        "WARNINGS",
        "List what lies open on this node, and what is wrong with its settings.",
    ),
];

/// Runs the subcommands that a session (a connection's state) can handle, and leaves all others to the driver (the
/// server's event loop).
fn quorate(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let subcommand = args.get(1).to_ascii_lowercase();
    if matches!(
        &subcommand[..],
        b"compact"
            | b"finishupgrade"
            | b"join"
            | b"merge"
            | b"place"
            | b"recover"
            | b"replica"
            | b"split"
            | b"store"
            | b"transfer"
    ) {
        ctx.audit(args);
    }
    // Backup steps must not overlap: a background job reads each page, and only then is it known where the next begins.
    if subcommand[..] == *b"backup" {
        ctx.run_alone();
    }
    match &subcommand[..] {
        b"backup" if backup_ordered::is_ordered_step(args) => backup_ordered::backup(ctx, args),
        b"restore" if backup_ordered::is_ordered_step(args) => backup_ordered::restore(ctx, args),
        b"backup" => backup::backup(ctx, args),
        b"restore" => backup::restore(ctx, args),
        b"archive" => archive::archive(ctx, args),
        b"archives" | b"holds" => controller::archives_or_holds(ctx, args),
        b"etcd" => etcd::etcd(ctx, args),
        b"users" => backup::users(ctx, args),
        b"help" => {
            ctx.reply_help("QUORATE", SUBCOMMANDS);
            Ok(())
        }
        b"token" => acl::token(ctx, args),
        b"warnings" => acl::warnings(ctx),
        b"hotkeys" => diagnosis::survey(ctx, args, Subject::HotKeys),
        b"slowlog" => diagnosis::survey(ctx, args, Subject::SlowCommands),
        b"maystop" => {
            let reserves = args.is(2, "reserve");
            diagnosis::survey(ctx, args, Subject::Stop { reserves })
        }
        b"mode" => mode(ctx, args),
        b"order" => order(ctx, args),
        b"reads" => reads(ctx, args),
        b"shards" => shards(ctx, args),
        b"stores" => shards::stores(ctx, args),
        b"map" => listings::map(ctx, args),
        b"registry" => listings::registry(ctx, args),
        b"join" => controller::join(ctx, args),
        b"store" => controller::store(ctx, args),
        b"config" => controller::config(ctx, args),
        b"merge" if args.len() == 4 && args.is(2, "allow") => shards::allow_merge(ctx, args),
        b"merge" => controller::merge(ctx, args),
        b"moves" => controller::moves(ctx, args),
        b"place" => controller::place(ctx, args),
        b"recover" => recover::recover(ctx, args),
        b"plan" => controller::plan(ctx, args),
        b"tso" => controller::timestamps(ctx, args),
        b"replica" => shards::replica(ctx, args),
        b"transfer" => shards::transfer(ctx, args),
        b"split" => shards::split(ctx, args),
        _ => {
            ctx.send_to_node(args);
            Ok(())
        }
    }
}

/// `QUORATE MODE [proxy | cluster | direct | single]`: sets how the connection's next commands are served.
fn mode(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match args.len() {
        2 => {
            let mode: &[u8] = match (ctx.routing().mode, ctx.routing().numbering) {
                _ if ctx.routing().is_direct => b"direct",
                (RouteMode::Redirect, _) => b"cluster",
                (RouteMode::Proxy, Numbering::SINGLE) => b"single",
                (RouteMode::Proxy, _) => b"proxy",
            };
            ctx.reply(|writer| writer.bulk(mode));
            return Ok(());
        }
        3 => {}
        _ => return Err(Failure::Arity("quorate|mode")),
    }
    let (mode, numbering) = match args.get(2).to_ascii_lowercase().as_slice() {
        b"proxy" => (RouteMode::Proxy, Numbering::CLUSTER),
        b"single" => (RouteMode::Proxy, Numbering::SINGLE),
        b"cluster" | b"direct" => (RouteMode::Redirect, Numbering::CLUSTER),
        _ => return Err(Failure::Syntax),
    };
    ctx.finish_pipeline();
    ctx.client_mut().routing.choose(mode, numbering);
    if args.is(2, "direct") {
        ctx.client_mut().routing.is_direct = true;
    }
    ctx.reply_ok()
}

/// `QUORATE ORDER [slot | work | full]`
fn order(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match args.len() {
        2 => {
            let name: &[u8] = match ctx.routing().pipeline_order(ctx.node) {
                PipelineOrder::Slot => b"slot",
                PipelineOrder::Work => b"work",
                PipelineOrder::Full => b"full",
            };
            ctx.reply(|writer| writer.bulk(name));
            return Ok(());
        }
        3 => {}
        _ => return Err(Failure::Arity("quorate|order")),
    }
    let order = match args.get(2).to_ascii_lowercase().as_slice() {
        b"slot" => PipelineOrder::Slot,
        b"work" => PipelineOrder::Work,
        b"full" => PipelineOrder::Full,
        _ => return Err(Failure::Syntax),
    };
    // Requests that were sent under different orders must not be in flight together.
    ctx.finish_pipeline();
    ctx.client_mut().routing.order = Some(order);
    ctx.reply_ok()
}

/// `QUORATE READS [leader | follower | stale]`
fn reads(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    match args.len() {
        2 => {
            let name: &[u8] = match ctx.routing().read_from {
                ReadFrom::Leader => b"leader",
                ReadFrom::Follower => b"follower",
                ReadFrom::Stale => b"stale",
            };
            ctx.reply(|writer| writer.bulk(name));
        }
        3 => {
            let read_from = match args.get(2).to_ascii_lowercase().as_slice() {
                b"leader" => ReadFrom::Leader,
                b"follower" => ReadFrom::Follower,
                b"stale" => ReadFrom::Stale,
                _ => return Err(Failure::Syntax),
            };
            ctx.client_mut().routing.read_from = read_from;
            ctx.reply(|writer| writer.ok());
        }
        _ => return Err(Failure::Arity("quorate|reads")),
    }
    Ok(())
}

/// QUORATE SHARDS: per shard its id, first and last slot, leader (or null) and stores.
fn shards(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let regions: &[_] = match args.len() {
        2 => &[],
        3 if args.is(2, "all") => &ctx.node.regions,
        _ => return Err(Failure::Arity("quorate|shards")),
    };
    let rows = ctx.node.routes.iter().chain(regions).map(route_row).collect();
    ctx.reply(|writer| write_field(Field::Rows(rows), writer));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    #[test]
    fn the_help_has_the_subcommands_of_the_page() {
        let page = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../../docs/reference/admin-commands.md"
        ))
        .unwrap();
        let section = page
            .split("# Quorate's own commands")
            .nth(1)
            .unwrap()
            .split("\n#")
            .next()
            .unwrap();
        let rows = section
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split([' ', '`']).next());
        let listed = super::SUBCOMMANDS
            .iter()
            .filter_map(|(usage, _)| usage.split(' ').next());
        assert_eq!(rows.collect::<BTreeSet<_>>(), listed.chain(["HELP"]).collect());
    }
}
