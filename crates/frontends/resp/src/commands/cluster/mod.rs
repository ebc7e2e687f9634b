//! CLUSTER, ASKING, READONLY and READWRITE: the commands by which Redis Cluster clients discover the topology.
//!
//! `slot_map` decides which node is shown as the owner of which slots. `sentinel` is discovery for Sentinel clients,
//! and `leader_changes` protects commands that a cluster client sends to every node. `shard_channels` ends the sharded
//! subscriptions of slots that move.

pub(crate) mod leader_changes;
pub(crate) mod sentinel;
pub(crate) mod shard_channels;
mod slot_map;

use std::fmt::Write as _;

use quorate_model_redis::slot_of;
use quorate_store::{ReadFrom, RouteMode, SLOTS};

use super::data::key_scan::KeyScan;
use super::{Handler, commands, integer};
use crate::connection::{CommandContext, NodeView, StoreInfo};
use crate::failure::{self, Failure, Handled};
use crate::wire::{Args, Writer};
use slot_map::{MapKind, Role, SlotMap, health};

commands! {
    for Handler { group: "cluster" }

    /// Sent by cluster clients after an -ASK redirect
    "asking" => accept {
        arity: 1, flags: "fast", acl: "connection", since: "3.0.0", complexity: "O(1)",
    }

    /// A container for cluster commands
    "cluster" {
        arity: -2, since: "3.0.0", complexity: "Depends on subcommand.",
    }

    /// Return the number of local keys in the specified hash slot
    "cluster|countkeysinslot" "slot:int" => countkeysinslot {
        arity: 3, flags: "stale", alone: true,
        since: "3.0.0", complexity: "O(1)",
    }

    /// Show helpful text about the different subcommands
    "cluster|help" => help {
        arity: 2, flags: "loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// Provides info about Redis Cluster node state
    "cluster|info" => info {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output",
        since: "3.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Returns the hash slot of the specified key
    "cluster|keyslot" "key:string" => keyslot {
        arity: 3, flags: "loading stale", since: "3.0.0", complexity: "O(1)",
    }

    /// List this node's connections to other nodes
    "cluster|links" => links {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output",
        since: "7.0.0", complexity: "O(N), N being the number of nodes",
    }

    /// Return the node id
    "cluster|myid" => myid {
        arity: 2, flags: "loading stale", since: "3.0.0", complexity: "O(1)",
    }

    /// Return the id of the node's shard. To cluster clients each node is a master, and so a shard of its own
    "cluster|myshardid" => myid {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output", since: "7.2.0", complexity: "O(1)",
    }

    /// Get Cluster config for the node
    "cluster|nodes" => nodes {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output",
        since: "3.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Get array of cluster slots to node mappings
    "cluster|shards" => shards {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output",
        since: "7.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Get array of Cluster slot to node mappings
    "cluster|slots" => slots {
        arity: 2, flags: "loading stale", tips: "nondeterministic_output",
        since: "3.0.0", complexity: "O(S), S being the number of shards",
    }

    /// Enables read queries for a connection to a cluster replica node
    "readonly" => readonly {
        arity: 1, flags: "loading stale fast", acl: "connection", since: "3.0.0", complexity: "O(1)",
    }

    /// Disables read queries for a connection to a cluster replica node
    "readwrite" => readwrite {
        arity: 1, flags: "loading stale fast", acl: "connection", since: "3.0.0", complexity: "O(1)",
    }
}

/// READONLY. Reads stay linearizable: some libraries send it on every connection, whatever the application wants.
fn readonly(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if ctx.routing().read_from == ReadFrom::Leader {
        ctx.client_mut().routing.read_from = ReadFrom::Follower;
    }
    accept(ctx, args)
}

/// READWRITE
fn readwrite(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    ctx.client_mut().routing.read_from = ReadFrom::Leader;
    accept(ctx, args)
}

/// ASKING changes nothing, because a slot is never partly migrated.
fn accept(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_ok()
}

/// CLUSTER SLOTS
fn slots(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let node = ctx.node;
    let map = SlotMap::new(node, MapKind::of(ctx.client(), ctx.node)?);
    ctx.client_mut().routing.knows_leaders_ms = ctx.wall_ms;
    ctx.reply(|writer| {
        writer.array(map.ranges.len());
        for range in &map.ranges {
            writer.array(3 + range.replicas.len());
            writer.int(i64::from(range.slots.0));
            writer.int(i64::from(range.slots.1));
            for store in std::iter::once(&range.owner).chain(&range.replicas) {
                writer.array(4);
                writer.bulk(store.client_host.as_bytes());
                writer.int(i64::from(store.client_port));
                writer.bulk(node.cluster_node_id(store.id).as_bytes());
                // The endpoint has no other names.
                writer.map(0);
            }
        }
    });
    Ok(())
}

/// CLUSTER SHARDS: one element for each owning node, as in Redis, not one for each Raft group.
fn shards(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let node = ctx.node;
    let map = SlotMap::new(node, MapKind::of(ctx.client(), ctx.node)?);
    ctx.client_mut().routing.knows_leaders_ms = ctx.wall_ms;
    ctx.reply(|writer| {
        let masters = map.masters();
        writer.array(masters.len());
        for (owner, ranges) in masters {
            writer.map(2);
            writer.bulk(b"slots");
            writer.array(2 * ranges.len());
            for range in &ranges {
                writer.int(i64::from(range.slots.0));
                writer.int(i64::from(range.slots.1));
            }
            let mut replicas: Vec<&StoreInfo> =
                ranges.iter().flat_map(|range| &range.replicas).copied().collect();
            replicas.sort_unstable_by_key(|store| store.id);
            replicas.dedup_by_key(|store| store.id);
            writer.bulk(b"nodes");
            writer.array(1 + replicas.len());
            write_shard_node(node, owner, "master", writer);
            for replica in replicas {
                write_shard_node(node, replica, "replica", writer);
            }
        }
    });
    Ok(())
}

fn write_shard_node(node: &NodeView, store: &StoreInfo, role: &str, writer: &mut Writer<'_>) {
    writer.map(7);
    for (field, value) in [
        ("id", &node.cluster_node_id(store.id)),
        ("ip", &store.client_host),
        ("endpoint", &store.client_host),
    ] {
        writer.bulk(field.as_bytes());
        writer.bulk(value.as_bytes());
        if field == "id" {
            writer.bulk(b"port");
            writer.int(i64::from(store.client_port));
        }
    }
    writer.bulk(b"role");
    writer.bulk(role.as_bytes());
    writer.bulk(b"replication-offset");
    writer.int(0);
    writer.bulk(b"health");
    writer.bulk(if store.up { b"online" } else { b"fail" });
}

/// CLUSTER NODES
fn nodes(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let node = ctx.node;
    let map = SlotMap::new(node, MapKind::of(ctx.client(), ctx.node)?);
    ctx.client_mut().routing.knows_leaders_ms = ctx.wall_ms;
    let mut text = String::new();
    for store in map.nodes() {
        let myself = if store.id == node.store { "myself," } else { "" };
        let (role, master) = match map.role(store.id) {
            Role::Master => ("master", "-".to_owned()),
            Role::ReplicaOf(owner) => ("slave", node.cluster_node_id(owner)),
        };
        let (failed, link) = if store.up {
            ("", "connected")
        } else {
            (",fail", "disconnected")
        };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "{} {}:{}@{} {myself}{role}{failed} {master} 0 0 0 {link}",
            node.cluster_node_id(store.id),
            store.client_host,
            store.client_port,
            store.peer_port,
        );
        for range in map.ranges.iter().filter(|range| range.owner.id == store.id) {
            let (first, last) = range.slots;
            let _ = if first == last {
                write!(text, " {first}")
            } else {
                write!(text, " {first}-{last}")
            };
        }
        text.push('\n');
    }
    ctx.reply(|writer| writer.verbatim(&text));
    Ok(())
}

/// CLUSTER INFO
///
/// Slots whose shard is electing a leader will soon be served again, so they count as `pfail`, not as failed.
fn info(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let map = SlotMap::new(ctx.node, MapKind::of(ctx.client(), ctx.node)?);
    let [served, waiting, failed] = health(ctx.node);
    let text = format!(
        "cluster_state:{}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{served}\r\n\
         cluster_slots_pfail:{waiting}\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{}\r\ncluster_size:{}\r\n\
         cluster_current_epoch:0\r\ncluster_my_epoch:0\r\n",
        if failed == 0 { "ok" } else { "fail" },
        map.nodes().count(),
        map.masters().len(),
    );
    ctx.reply(|writer| writer.verbatim(&text));
    Ok(())
}

/// CLUSTER LINKS. Redis has a connection for each direction, so a connected peer is listed twice.
fn links(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let node = ctx.node;
    MapKind::of(ctx.client(), node)?;
    let peers = || {
        node.stores
            .iter()
            .filter(|store| store.up && store.id != node.store)
    };
    ctx.reply(|writer| {
        writer.array(2 * peers().count());
        for peer in peers() {
            for direction in ["to", "from"] {
                writer.map(2);
                for word in ["direction", direction, "node", &node.cluster_node_id(peer.id)] {
                    writer.bulk(word.as_bytes());
                }
            }
        }
    });
    Ok(())
}

/// CLUSTER KEYSLOT key
fn keyslot(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let slot = slot_of(args.get(2));
    ctx.reply(|writer| writer.int(i64::from(slot)));
    Ok(())
}

/// CLUSTER MYID and MYSHARDID
fn myid(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let id = ctx.node.cluster_node_id(ctx.node.store);
    ctx.reply(|writer| writer.bulk(id.as_bytes()));
    Ok(())
}

/// CLUSTER COUNTKEYSINSLOT slot
fn countkeysinslot(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let slot = u16::try_from(integer(args.get(2))?)
        .ok()
        .filter(|slot| *slot < SLOTS);
    let slot = slot.ok_or(Failure::Fixed("ERR Invalid slot"))?;
    if ctx.routing().mode == RouteMode::Redirect && ctx.node.route_of(slot).is_none() {
        return ctx.reply_error(&failure::unavailable(quorate_store::Refusal::NoShard));
    }
    KeyScan::count_in_slot(ctx.routing(), slot).start(ctx)
}

/// CLUSTER HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "CLUSTER",
        &[
            ("COUNTKEYSINSLOT <slot>", "Return the number of keys in <slot>."),
            ("INFO", "Return information about the cluster."),
            ("KEYSLOT <key>", "Return the hash slot for <key>."),
            ("LINKS", "Return the nodes to which this one is connected."),
            ("MYID", "Return the node id."),
            ("MYSHARDID", "The same."),
            (
                "NODES",
                "Return the nodes and the slots that each leads. Output format:",
            ),
            ("", "<id> <ip:port@peer-port> <flags> - 0 0 0 <link> <slot> ..."),
            ("SHARDS", "Return slot range mappings and the nodes of each."),
            ("SLOTS", "Return information about slots range mappings."),
        ],
    );
    Ok(())
}
