//! The commands of the Sentinel port (`--sentinel-listen`), which replies as Redis Sentinel does.
//!
//! Its connections are ordinary sessions, so logins, permissions and limits apply as on the client port. This module
//! hides the commands that a Sentinel lacks, and replaces the handlers of those that it answers differently.

use quorate_proto::Reply;

use super::topology::{Instance, Member, Role, Topology};
use super::{check_name, reply_quorum};
use crate::commands::Handler;
use crate::commands::table::CommandSpec;
use crate::connection::{Client, CommandContext, NodeView};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, Writer};

/// All other commands are unknown here.
const COMMANDS: [&str; 14] = [
    "acl",
    "auth",
    "client",
    "command",
    "hello",
    "info",
    "ping",
    "psubscribe",
    "publish",
    "punsubscribe",
    "role",
    "sentinel",
    "subscribe",
    "unsubscribe",
];
const INFO_SECTIONS: [&str; 5] = ["Server", "Clients", "Stats", "CPU", "Sentinel"];
const CUT_OFF: Failure = Failure::Fixed("CLUSTERDOWN this node is starting or cut off: ask another Sentinel");

/// Whether the Sentinel port has this command at all.
pub(crate) fn knows(args: &Args) -> bool {
    COMMANDS.iter().any(|name| args.is(0, name))
}

/// The handler of a command that the Sentinel port answers differently from the client port.
pub(crate) fn handler(ctx: &CommandContext<'_>, spec: &CommandSpec) -> Option<Handler> {
    let handler: Handler = match spec.name {
        // Some libraries try their next Sentinel only if the handshake fails.
        "hello" | "ping" if current(ctx).is_err() => |_, _| Err(CUT_OFF),
        // There are no keys to track.
        "client|tracking" => |ctx, _| ctx.reply_ok(),
        "publish" => |_, _| {
            Err(Failure::Fixed(
                "ERR Only HELLO messages are accepted by Sentinel instances.",
            ))
        },
        "role" => role,
        "sentinel|ckquorum" => check_quorum,
        "sentinel|get-master-addr-by-name" => address,
        "sentinel|master" => master,
        "sentinel|masters" => masters,
        "sentinel|replicas" | "sentinel|slaves" | "sentinel|sentinels" => others,
        _ => return None,
    };
    Some(handler)
}

/// The port to which the client has connected, for INFO.
pub(crate) fn tcp_port(client: &Client, node: &NodeView) -> u16 {
    let own = |member: &&Member| client.is_sentinel && member.store == node.store;
    let topology = node.sentinel.topology();
    let member = topology.members.iter().find(own);
    member.map_or(node.tcp_port, |member| member.sentinel_port)
}

/// Whether INFO has this section on the connection's port.
pub(crate) fn has_info_section(client: &Client, name: &str) -> bool {
    if client.is_sentinel {
        INFO_SECTIONS.contains(&name)
    } else {
        name != "Sentinel"
    }
}

/// The topology, unless it may be out of date. After an error, libraries ask their next Sentinel.
pub(super) fn current(ctx: &CommandContext<'_>) -> Result<Topology, Failure> {
    let node = ctx.node;
    let topology = node.sentinel.topology_at(ctx.now_us());
    if topology.is_cut_off || topology.master(node).is_none() {
        return Err(CUT_OFF);
    }
    Ok(topology)
}

/// The lines of INFO's Sentinel section.
pub(crate) fn info(ctx: &CommandContext<'_>) -> Vec<(&'static str, String)> {
    let node = ctx.node;
    let topology = node.sentinel.topology_at(ctx.now_us());
    let master = topology.master(node).map(|master| {
        let status = if master.is_down || topology.is_cut_off {
            "sdown"
        } else {
            "ok"
        };
        format!(
            "name={},status={status},address={}:{},slaves={},sentinels={}",
            node.sentinel.name,
            master.host,
            master.port,
            topology.replicas(node).len(),
            topology.members.len()
        )
    });
    let counts = [
        ("sentinel_masters", i32::from(master.is_some())),
        ("sentinel_tilt", 0),
        ("sentinel_tilt_since_seconds", -1),
        ("sentinel_total_tilt", 0),
        ("sentinel_running_scripts", 0),
        ("sentinel_scripts_queue_length", 0),
        ("sentinel_simulate_failure_flags", 0),
    ];
    let counts = counts.into_iter().map(|(name, count)| (name, count.to_string()));
    counts.chain(master.map(|master| ("master0", master))).collect()
}

/// Writes an instance with Redis's fields, in its order. All values are strings. Hellos stand for Redis's pings.
fn describe(writer: &mut Writer<'_>, node: &NodeView, topology: &Topology, instance: &Instance<'_>) {
    let mut fields = Vec::new();
    let mut add = |name: &'static str, value: &dyn ToString| fields.push((name, value.to_string()));
    let (role, silent_ms) = (instance.role.name(), instance.silent_ms);
    add("name", &instance.name(node));
    add("ip", &instance.host);
    add("port", &instance.port);
    add("runid", &node.cluster_node_id(instance.store));
    add("flags", &instance.flags());
    add("link-pending-commands", &0);
    add("link-refcount", &1);
    add("last-ping-sent", &0);
    add("last-ok-ping-reply", &silent_ms);
    add("last-ping-reply", &silent_ms);
    if instance.is_down {
        add("s-down-time", &silent_ms.saturating_sub(topology.down_after_ms));
    }
    add("down-after-milliseconds", &topology.down_after_ms);
    if instance.role != Role::Sentinel {
        add("info-refresh", &silent_ms);
        add("role-reported", &role);
        add("role-reported-time", &silent_ms);
    }
    match instance.role {
        Role::Master => {
            add("config-epoch", &topology.claim.map_or(0, |claim| claim.epoch));
            add("num-slaves", &topology.replicas(node).len());
            add("num-other-sentinels", &topology.sentinels(node).len());
            add("quorum", &topology.quorum);
            add("failover-timeout", &topology.down_after_ms);
            add("parallel-syncs", &1);
        }
        Role::Replica => {
            let master = topology.master(node);
            let (host, port) = master.map_or(("?", 0), |master| (master.host, master.port));
            add("master-link-down-time", &0);
            add("master-link-status", &if instance.is_down { "err" } else { "ok" });
            add("master-host", &host);
            add("master-port", &port);
            add("slave-priority", &100);
            add("slave-repl-offset", &0);
            add("replica-announced", &1);
        }
        Role::Sentinel => {
            add("last-hello-message", &silent_ms);
            add("voted-leader", &"?");
            add("voted-leader-epoch", &0);
        }
    }
    writer.map(fields.len());
    for (name, value) in fields {
        writer.bulk(name.as_bytes());
        writer.bulk(value.as_bytes());
    }
}

fn reply_list(ctx: &mut CommandContext<'_>, topology: &Topology, instances: &[Instance<'_>]) {
    ctx.reply(|writer| {
        writer.array(instances.len());
        for instance in instances {
            describe(writer, ctx.node, topology, instance);
        }
    });
}

/// SENTINEL GET-MASTER-ADDR-BY-NAME name
fn address(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if check_name(args, ctx.node).is_err() {
        ctx.reply(|writer| writer.reply(&Reply::of(|reply| reply.nil_array())));
        return Ok(());
    }
    let master = current(ctx)?.master(ctx.node).ok_or(CUT_OFF)?;
    ctx.reply(|writer| {
        writer.array(2);
        writer.bulk(master.host.as_bytes());
        writer.bulk_int(master.port.into());
    });
    Ok(())
}

/// SENTINEL MASTER name
fn master(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    let topology = current(ctx)?;
    let master = topology.master(ctx.node).ok_or(CUT_OFF)?;
    ctx.reply(|writer| describe(writer, ctx.node, &topology, &master));
    Ok(())
}

/// SENTINEL MASTERS
fn masters(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    // An empty list instead of an error, after which older versions of redis-py would not try their next Sentinel.
    let topology = current(ctx).unwrap_or_default();
    reply_list(ctx, &topology, topology.master(ctx.node).as_slice());
    Ok(())
}

/// SENTINEL REPLICAS name, SLAVES and SENTINELS
fn others(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    let topology = current(ctx)?;
    let instances = if args.is(1, "sentinels") {
        topology.sentinels(ctx.node)
    } else {
        topology.replicas(ctx.node)
    };
    reply_list(ctx, &topology, &instances);
    Ok(())
}

/// SENTINEL CKQUORUM name
fn check_quorum(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    let topology = ctx.node.sentinel.topology_at(ctx.now_us());
    let usable = topology.members.iter().filter(|member| member.is_heard).count();
    reply_quorum(ctx, usable, usable >= topology.quorum && !topology.is_cut_off)
}

/// ROLE
fn role(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply(|writer| {
        writer.array(2);
        writer.bulk(b"sentinel");
        writer.array(1);
        writer.bulk(ctx.node.sentinel.name.as_bytes());
    });
    Ok(())
}
