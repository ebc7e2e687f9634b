//! Redis Sentinel's discovery commands, by which client libraries find a live node, and ROLE.
//!
//! Every node serves all keys, so each names itself as the master, and the others as further Sentinels. That needs no
//! agreement, and a node that answers is alive, whereas an elected master would be named until its death was noticed.
//! No replicas are listed, because libraries check that a replica calls itself one.

use std::sync::atomic::{AtomicBool, Ordering};

use quorate_proto::Reply;
use quorate_store::RouteMode;

use crate::commands::{Handler, commands};
use crate::connection::{ClientContext, ClientSession, NodeView, StoreInfo};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, Writer};

commands! {
    for Handler { group: "server" }

    /// Return the role of this node, which is always that of a master
    "role" => role {
        arity: 1, flags: "noscript loading stale fast", acl: "admin dangerous", since: "2.8.12", complexity: "O(1)",
    }

    /// A container for Sentinel's discovery commands
    "sentinel" {
        arity: -2, since: "2.8.4", complexity: "Depends on subcommand.",
    }

    /// Return this node's address, if it can serve
    "sentinel|get-master-addr-by-name" "master-name" => address {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// Show helpful text about the different subcommands
    "sentinel|help" => help {
        arity: 2, flags: "noscript loading stale", since: "6.2.0", complexity: "O(1)",
    }

    /// Describe this node, if it can serve
    "sentinel|master" "master-name" => master {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// List this node, if it can serve
    "sentinel|masters" => masters {
        arity: 2, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// Return this node's id
    "sentinel|myid" => myid {
        arity: 2, flags: "noscript loading stale", since: "6.2.0", complexity: "O(1)",
    }

    /// List the replicas, of which there are none
    "sentinel|replicas" "master-name" => replicas {
        arity: 3, flags: "noscript loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// List the other nodes
    "sentinel|sentinels" "master-name" => sentinels {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// The former name of SENTINEL REPLICAS
    "sentinel|slaves" "master-name" => replicas {
        arity: 3, flags: "noscript loading stale", since: "2.8.0", complexity: "O(1)",
    }
}

/// A node's state as a Sentinel, shared by its workers.
#[derive(Debug)]
pub struct Sentinel {
    name: String,
    can_serve: AtomicBool,
    has_clients: AtomicBool,
}

impl Sentinel {
    /// The channel on which the message of [`Sentinel::switch`] is published.
    pub const SWITCH_CHANNEL: &str = "+switch-master";

    /// `name` is the master name that clients ask for. The node starts as unable to serve.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            can_serve: AtomicBool::new(false),
            has_clients: AtomicBool::new(false),
        }
    }

    /// Sets whether the node offers itself as the master. Returns whether it has stopped serving clients that it had
    /// offered itself to, which must now look for another node.
    #[must_use]
    pub fn set_can_serve(&self, can_serve: bool) -> bool {
        self.can_serve.store(can_serve, Ordering::Relaxed);
        !can_serve && self.has_clients.swap(false, Ordering::Relaxed)
    }

    /// The `+switch-master` message that sends clients from a lost node to this one. Calling this counts as offering
    /// this node to clients.
    #[must_use]
    pub fn switch(&self, lost: &StoreInfo, own: &StoreInfo) -> String {
        self.has_clients.store(true, Ordering::Relaxed);
        let address = |store: &StoreInfo| format!("{} {}", store.client_host, store.client_port);
        format!("{} {} {}", self.name, address(lost), address(own))
    }
}

/// Offers this node to a client as the master. After an error, libraries ask their next Sentinel.
fn offer(node: &NodeView) -> Result<&StoreInfo, Failure> {
    if node.mode_default == RouteMode::Redirect {
        return Err(Failure::Fixed(
            "ERR SENTINEL is not allowed in cluster mode: use a cluster client",
        ));
    }
    let can_serve = node.sentinel.can_serve.load(Ordering::Relaxed);
    let own = node
        .store_info(node.store)
        .filter(|_| can_serve)
        .ok_or(Failure::Fixed(
            "CLUSTERDOWN this node is starting or cut off: ask another",
        ))?;
    node.sentinel.has_clients.store(true, Ordering::Relaxed);
    Ok(own)
}

fn check_name(args: &Args, node: &NodeView) -> Handled {
    if args.get(2) == node.sentinel.name.as_bytes() {
        Ok(())
    } else {
        Err(Failure::Fixed("ERR No such master with that name"))
    }
}

/// The other nodes whose addresses are known.
fn others(node: &NodeView) -> impl Iterator<Item = &StoreInfo> {
    node.stores
        .iter()
        .filter(|store| store.id != node.store && store.client_port != 0)
}

/// Writes the description of a master or Sentinel. As in Redis, all values are strings.
fn describe(writer: &mut Writer<'_>, node: &NodeView, store: &StoreInfo, name: &str, more: &[(&str, &str)]) {
    let (port, id) = (store.client_port.to_string(), node.cluster_node_id(store.id));
    let common = [
        ("name", name),
        ("ip", &store.client_host),
        ("port", &port),
        ("runid", &id),
    ];
    writer.map(common.len() + more.len());
    for (field, value) in common.iter().chain(more) {
        writer.bulk(field.as_bytes());
        writer.bulk(value.as_bytes());
    }
}

fn describe_master(writer: &mut Writer<'_>, node: &NodeView, own: &StoreInfo) {
    let sentinels = others(node).count().to_string();
    let more = [
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", "0"),
        ("num-slaves", "0"),
        ("num-other-sentinels", &sentinels),
        ("quorum", "1"),
    ];
    describe(writer, node, own, &node.sentinel.name, &more);
}

/// SENTINEL GET-MASTER-ADDR-BY-NAME name
fn address(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    if check_name(args, ctx.node).is_err() {
        session.reply(|writer| writer.reply(&Reply::of(|reply| reply.nil_array())));
        return Ok(());
    }
    let own = offer(ctx.node)?;
    session.reply(|writer| {
        writer.array(2);
        writer.bulk(own.client_host.as_bytes());
        writer.bulk_int(own.client_port.into());
    });
    Ok(())
}

/// SENTINEL MASTER name
fn master(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    check_name(args, ctx.node)?;
    let own = offer(ctx.node)?;
    session.reply(|writer| describe_master(writer, ctx.node, own));
    Ok(())
}

/// SENTINEL MASTERS
fn masters(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    // An empty list instead of an error, after which older versions of redis-py would not try their next Sentinel.
    let is_down = !ctx.node.sentinel.can_serve.load(Ordering::Relaxed);
    let own = if is_down { None } else { Some(offer(ctx.node)?) };
    session.reply(|writer| {
        writer.array(own.iter().len());
        own.iter().for_each(|own| describe_master(writer, ctx.node, own));
    });
    Ok(())
}

/// SENTINEL REPLICAS name, and SLAVES
fn replicas(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    check_name(args, ctx.node)?;
    session.reply(|writer| writer.array(0));
    Ok(())
}

/// SENTINEL SENTINELS name
fn sentinels(session: &mut ClientSession, args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    let node = ctx.node;
    check_name(args, node)?;
    session.reply(|writer| {
        writer.array(others(node).count());
        for store in others(node) {
            let flags = if store.up {
                "sentinel"
            } else {
                "s_down,sentinel,disconnected"
            };
            let id = node.cluster_node_id(store.id);
            describe(writer, node, store, &id, &[("flags", flags)]);
        }
    });
    Ok(())
}

/// SENTINEL MYID
fn myid(session: &mut ClientSession, _args: &Args, ctx: &mut ClientContext<'_>) -> Handled {
    session.reply(|writer| writer.bulk(ctx.node.cluster_node_id(ctx.node.store).as_bytes()));
    Ok(())
}

/// SENTINEL HELP
fn help(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply_help(
        "SENTINEL",
        &[
            (
                "GET-MASTER-ADDR-BY-NAME <name>",
                "Return this node's address, if it can serve.",
            ),
            ("MASTER <name>", "Describe this node, if it can serve."),
            ("MASTERS", "The same, as a list. It shows the name."),
            ("MYID", "Return this node's id."),
            ("REPLICAS <name>", "Return an empty list: every node is a master."),
            ("SENTINELS <name>", "List the other nodes."),
        ],
    );
    Ok(())
}

/// ROLE: a master without replicas, as in INFO.
fn role(session: &mut ClientSession, _args: &Args, _ctx: &mut ClientContext<'_>) -> Handled {
    session.reply(|writer| {
        writer.array(3);
        writer.bulk(b"master");
        writer.int(0);
        writer.array(0);
    });
    Ok(())
}
