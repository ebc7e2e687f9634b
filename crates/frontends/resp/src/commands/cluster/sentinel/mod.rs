//! Redis Sentinel's discovery commands, by which client libraries find a live node, and ROLE.
//!
//! This file has their declarations, the state that a node's workers share, and the replies of the client port. There each
//! node names itself as the master, lists no replicas, and names the others as further Sentinels. That needs no setting,
//! but suits only libraries that stay with one Sentinel. On the Sentinel port, all nodes name the same master.
//!
//! | file | purpose |
//! | --- | --- |
//! | `port` | the commands of the Sentinel port |
//! | `election` | how the nodes choose the master that it names |
//! | `topology` | the master, replicas and Sentinels that it lists, and its events |
//! | `forgery` | reserves the channels of those events on the client port |

pub(crate) mod election;
pub(crate) mod forgery;
pub(crate) mod port;
pub(crate) mod topology;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use quorate_proto::{MasterClaim, Reply};
use quorate_store::RouteMode;

use self::topology::{Event, Topology};
use crate::commands::{Handler, commands};
use crate::connection::identity::Label;
use crate::connection::{CommandContext, NodeView, StoreInfo};
use crate::failure::{Failure, Handled};
use crate::wire::{Args, Writer};

commands! {
    for Handler { group: "server" }

    /// Return the role of this node
    "role" => role {
        arity: 1, flags: "noscript loading stale fast", acl: "admin dangerous", since: "2.8.12", complexity: "O(1)",
    }

    /// A container for Sentinel's commands
    "sentinel" {
        arity: -2, since: "2.8.4", complexity: "Depends on subcommand.",
    }

    /// Check whether enough Sentinels are reachable for a failover
    "sentinel|ckquorum" "master-name" => check_quorum {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// Make another node the master
    "sentinel|failover" "master-name" => failover {
        arity: 3, flags: "admin noscript loading stale", is_audited: true, since: "2.8.4",
        complexity: "O(N), N being the number of nodes",
    }

    /// Return the master's address
    "sentinel|get-master-addr-by-name" "master-name" => address {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// Show helpful text about the different subcommands
    "sentinel|help" => help {
        arity: 2, flags: "noscript loading stale", since: "6.2.0", complexity: "O(1)",
    }

    /// Describe the master
    "sentinel|master" "master-name" => master {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// List the master
    "sentinel|masters" => masters {
        arity: 2, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// Return this node's id
    "sentinel|myid" => myid {
        arity: 2, flags: "noscript loading stale", since: "6.2.0", complexity: "O(1)",
    }

    /// List the replicas
    "sentinel|replicas" "master-name" => replicas {
        arity: 3, flags: "noscript loading stale", since: "5.0.0", complexity: "O(1)",
    }

    /// List the other Sentinels
    "sentinel|sentinels" "master-name" => sentinels {
        arity: 3, flags: "noscript loading stale", since: "2.8.4", complexity: "O(N), N being the number of nodes",
    }

    /// The former name of SENTINEL REPLICAS
    "sentinel|slaves" "master-name" => replicas {
        arity: 3, flags: "noscript loading stale", since: "2.8.0", complexity: "O(1)",
    }
}

const NO_REPLICA: Failure = Failure::Fixed("NOGOODSLAVE No suitable replica to promote");

/// A node's state as a Sentinel, shared by its workers.
#[derive(Debug)]
pub struct Sentinel {
    name: String,
    can_serve: AtomicBool,
    has_clients: AtomicBool,
    /// Without a master unless the node has a Sentinel port.
    topology: Mutex<Topology>,
    /// The monotonic time from which the topology may be out of date.
    expires_us: AtomicU64,
    /// The claim of the last SENTINEL FAILOVER, which is in progress while the topology has a lower one.
    requested: Mutex<Option<MasterClaim>>,
}

/// What follows from a new topology.
#[derive(Debug)]
pub struct TopologyChange {
    /// The events for the subscribers of the Sentinel port.
    pub events: Vec<Event>,
    /// The claim that has won, if it is new.
    pub new_master: Option<MasterClaim>,
    /// Whether the node has just been cut off.
    pub is_cut_off: bool,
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
            topology: Mutex::default(),
            expires_us: AtomicU64::new(0),
            requested: Mutex::default(),
        }
    }

    /// Whether clients should use this node.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.can_serve.load(Ordering::Relaxed)
    }

    /// Replaces what the Sentinel port tells its clients.
    pub fn set_topology(&self, topology: Topology, node: &NodeView) -> TopologyChange {
        let mut current = self.topology();
        if !topology.is_cut_off && topology.claim.is_some_and(|claim| claim.store == node.store) {
            self.has_clients.store(true, Ordering::Relaxed);
        }
        let change = TopologyChange {
            events: topology.events_since(&current, node),
            new_master: topology.claim.filter(|_| topology.claim != current.claim),
            is_cut_off: topology.is_cut_off && !current.is_cut_off,
        };
        *current = topology;
        change
    }

    /// Makes the node count as cut off from this monotonic time on, unless it is called again before.
    pub fn expire_at(&self, expires_us: u64) {
        self.expires_us.store(expires_us, Ordering::Release);
    }

    /// The claim of the last SENTINEL FAILOVER, for the election to adopt.
    #[must_use]
    pub fn requested_claim(&self) -> Option<MasterClaim> {
        *self.requested.lock()
    }

    fn request_failover(&self, topology: &Topology) -> Handled {
        let mut requested = self.requested.lock();
        if *requested > topology.claim {
            return Err(Failure::Fixed("INPROG Failover already in progress"));
        }
        *requested = Some(topology.successor.ok_or(NO_REPLICA)?);
        Ok(())
    }

    /// The topology for a command that runs at this monotonic time.
    fn topology_at(&self, now_us: u64) -> Topology {
        let has_expired = now_us >= self.expires_us.load(Ordering::Acquire);
        let mut topology = self.topology().clone();
        topology.is_cut_off |= has_expired;
        topology
    }

    fn topology(&self) -> MutexGuard<'_, Topology> {
        self.topology.lock()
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
    let own = node
        .store_info(node.store)
        .filter(|_| node.sentinel.can_serve())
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
fn address(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    if check_name(args, ctx.node).is_err() {
        ctx.reply(|writer| writer.reply(&Reply::of(|reply| reply.nil_array())));
        return Ok(());
    }
    let own = offer(ctx.node)?;
    ctx.reply(|writer| {
        writer.array(2);
        writer.bulk(own.client_host.as_bytes());
        writer.bulk_int(own.client_port.into());
    });
    Ok(())
}

/// SENTINEL MASTER name
fn master(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    let own = offer(ctx.node)?;
    ctx.reply(|writer| describe_master(writer, ctx.node, own));
    Ok(())
}

/// SENTINEL MASTERS
fn masters(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    // An empty list instead of an error, after which older versions of redis-py would not try their next Sentinel.
    let is_down = !ctx.node.sentinel.can_serve();
    let own = if is_down { None } else { Some(offer(ctx.node)?) };
    ctx.reply(|writer| {
        writer.array(own.iter().len());
        own.iter().for_each(|own| describe_master(writer, ctx.node, own));
    });
    Ok(())
}

/// SENTINEL REPLICAS name, and SLAVES
fn replicas(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    ctx.reply(|writer| writer.array(0));
    Ok(())
}

/// SENTINEL SENTINELS name
fn sentinels(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    let node = ctx.node;
    check_name(args, node)?;
    ctx.reply(|writer| {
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

/// SENTINEL CKQUORUM name
fn check_quorum(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    let usable = others(ctx.node).filter(|store| store.up).count() + 1;
    reply_quorum(ctx, usable, ctx.node.sentinel.can_serve())
}

fn reply_quorum(ctx: &mut CommandContext<'_>, usable: usize, is_enough: bool) -> Handled {
    if is_enough {
        let text = format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached");
        ctx.reply(|writer| writer.simple(&text));
        return Ok(());
    }
    let text = format!(
        "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the majority and authorize a failover"
    );
    ctx.reply_error(text.as_bytes())
}

/// SENTINEL FAILOVER name, on either port. The client port lists no replicas, so it has none to promote.
fn failover(ctx: &mut CommandContext<'_>, args: &Args) -> Handled {
    check_name(args, ctx.node)?;
    if !ctx.client().is_sentinel {
        return Err(NO_REPLICA);
    }
    let topology = port::current(ctx)?;
    ctx.node.sentinel.request_failover(&topology)?;
    ctx.reply_ok()
}

/// SENTINEL MYID
fn myid(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply(|writer| writer.bulk(ctx.node.cluster_node_id(ctx.node.store).as_bytes()));
    Ok(())
}

/// SENTINEL HELP
fn help(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    ctx.reply_help(
        "SENTINEL",
        &[
            (
                "CKQUORUM <name>",
                "Check whether enough Sentinels are reachable for a failover.",
            ),
            (
                "FAILOVER <name>",
                "Make another node the master. Only on the Sentinel port.",
            ),
            ("GET-MASTER-ADDR-BY-NAME <name>", "Return the master's address."),
            (
                "MASTER <name>",
                "Describe the master. On the client port, that is this node.",
            ),
            ("MASTERS", "The same, as a list. It shows the name."),
            ("MYID", "Return this node's id."),
            (
                "REPLICAS <name>",
                "List the replicas. The client port lists none.",
            ),
            ("SENTINELS <name>", "List the other Sentinels."),
        ],
    );
    Ok(())
}

/// ROLE: a master without replicas, as in INFO, because every node accepts writes.
///
/// The exception is rueidis on a node that the Sentinel port lists as a replica. That library reads only from a replica
/// that calls itself one, and sends ROLE for no other purpose than to check what a Sentinel has told it.
fn role(ctx: &mut CommandContext<'_>, _args: &Args) -> Handled {
    let node = ctx.node;
    let master = node.sentinel.topology().master(node);
    let is_rueidis = ctx
        .client()
        .identity
        .label(Label::Library)
        .starts_with(b"rueidis");
    let master = master.filter(|master| is_rueidis && master.store != node.store);
    ctx.reply(|writer| {
        if let Some(master) = master {
            writer.array(5);
            writer.bulk(b"slave");
            writer.bulk(master.host.as_bytes());
            writer.int(master.port.into());
            writer.bulk(b"connected");
            return writer.int(0);
        }
        writer.array(3);
        writer.bulk(b"master");
        writer.int(0);
        writer.array(0);
    });
    Ok(())
}
