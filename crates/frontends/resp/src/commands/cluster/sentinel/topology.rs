//! What a Sentinel port knows of the master, its replicas and the other Sentinels, and the events that announce changes.
//!
//! Each node with a Sentinel port appears twice: as a Sentinel with that port's address, and as the master or a replica
//! with its client address.

use quorate_proto::MasterClaim;
use quorate_storage::StoreId;

use crate::connection::NodeView;

/// A snapshot of the [`Election`](crate::Election).
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The master, once one is known.
    pub claim: Option<MasterClaim>,
    /// The claim that SENTINEL FAILOVER would make. `None` if no candidate is as reachable as the master.
    pub successor: Option<MasterClaim>,
    /// Whether the others may have chosen a master of which this node knows nothing.
    pub is_cut_off: bool,
    /// How many Sentinels a failover needs.
    pub(super) quorum: usize,
    pub(super) down_after_ms: u64,
    /// The nodes with a Sentinel port, including this one.
    pub(super) members: Vec<Member>,
}

/// A node with a Sentinel port.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) store: StoreId,
    pub(super) sentinel_host: String,
    pub(super) sentinel_port: u16,
    /// The time since its last hello.
    pub(super) silent_ms: u64,
    pub(super) is_heard: bool,
    /// Whether its connection has broken since its last hello.
    pub(super) is_disconnected: bool,
    pub(super) can_serve: bool,
    /// Whether most Sentinels cannot connect to its client address, although the master's is reachable.
    pub(super) is_unreachable: bool,
}

/// The roles in which Redis Sentinel lists an instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Master,
    Replica,
    Sentinel,
}

/// A node in one of its roles.
pub(super) struct Instance<'a> {
    pub(super) role: Role,
    pub(super) store: StoreId,
    pub(super) host: &'a str,
    pub(super) port: u16,
    pub(super) silent_ms: u64,
    pub(super) is_down: bool,
    is_disconnected: bool,
}

/// A channel of the Sentinel port, and a message on it.
pub type Event = (&'static str, String);

impl Topology {
    /// The master. `None` also while its client address is unknown.
    pub(super) fn master<'a>(&self, node: &'a NodeView) -> Option<Instance<'a>> {
        self.server(node, self.claim?.store)
    }

    pub(super) fn replicas<'a>(&self, node: &'a NodeView) -> Vec<Instance<'a>> {
        let servers = self
            .members
            .iter()
            .filter_map(|member| self.server(node, member.store));
        servers.filter(|server| server.role == Role::Replica).collect()
    }

    /// The Sentinels other than this one.
    pub(super) fn sentinels(&self, node: &NodeView) -> Vec<Instance<'_>> {
        let others = self.members.iter().filter(|member| member.store != node.store);
        let sentinels = others.map(|member| Instance {
            role: Role::Sentinel,
            store: member.store,
            host: &member.sentinel_host,
            port: member.sentinel_port,
            silent_ms: member.silent_ms,
            is_down: !member.is_heard,
            is_disconnected: member.is_disconnected,
        });
        sentinels.collect()
    }

    /// A node as the master or a replica.
    fn server<'a>(&self, node: &'a NodeView, store: StoreId) -> Option<Instance<'a>> {
        let info = node.store_info(store).filter(|info| info.has_address())?;
        let member = self.members.iter().find(|member| member.store == store);
        let is_master = self.claim.is_some_and(|claim| claim.store == store);
        Some(Instance {
            role: if is_master { Role::Master } else { Role::Replica },
            store,
            host: &info.client_host,
            port: info.client_port,
            silent_ms: member.map_or(0, |member| member.silent_ms),
            is_down: !member
                .is_some_and(|member| member.is_heard && member.can_serve && !member.is_unreachable),
            is_disconnected: member.is_some_and(|member| member.is_disconnected),
        })
    }

    /// The events that Redis Sentinel would publish for the change from `before`.
    pub(super) fn events_since(&self, before: &Self, node: &NodeView) -> Vec<Event> {
        let Some(master) = self.master(node) else {
            return Vec::new();
        };
        let mut events = Vec::new();
        let mut known = before.sentinels(node);
        match before.master(node) {
            Some(old) if old.store != master.store => {
                let (name, epoch) = (&node.sentinel.name, self.claim.map_or(0, |claim| claim.epoch));
                // After SENTINEL FAILOVER, the old master is still up.
                if !old.is_down && self.server(node, old.store).is_none_or(|now| now.is_down) {
                    events.push(("+sdown", old.label(node)));
                }
                events.push(("+new-epoch", epoch.to_string()));
                let switch = format!("{name} {} {} {} {}", old.host, old.port, master.host, master.port);
                events.push((super::Sentinel::SWITCH_CHANNEL, switch));
            }
            // The replicas are known only under the same master. After a switch, each is announced again.
            old => known.extend(before.replicas(node).into_iter().chain(old)),
        }
        let of_master = format!(" @ {} {} {}", node.sentinel.name, master.host, master.port);
        let others = self.replicas(node).into_iter().chain(self.sentinels(node));
        for now in [master].into_iter().chain(others) {
            let was = known.iter().find(|was| was.key() == now.key());
            let (arrival, text) = match now.role {
                Role::Master => (None, now.label(node)),
                Role::Replica => (Some("+slave"), now.label(node) + &of_master),
                Role::Sentinel => (Some("+sentinel"), now.label(node) + &of_master),
            };
            events.extend(
                arrival
                    .filter(|_| was.is_none())
                    .map(|channel| (channel, text.clone())),
            );
            if now.is_down != was.is_some_and(|was| was.is_down) {
                events.push((if now.is_down { "+sdown" } else { "-sdown" }, text));
            }
        }
        events
    }
}

impl Role {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Replica => "slave",
            Self::Sentinel => "sentinel",
        }
    }
}

impl Instance<'_> {
    pub(super) fn name(&self, node: &NodeView) -> String {
        match self.role {
            Role::Master => node.sentinel.name.clone(),
            Role::Replica => self.address(),
            Role::Sentinel => node.cluster_node_id(self.store),
        }
    }

    /// As in Redis, a broken connection shows before the instance counts as down. node-redis relies on that: it would
    /// connect to a dead master for ever, and ignore the switch.
    pub(super) fn flags(&self) -> String {
        let role = self.role.name();
        match (self.is_down, self.is_disconnected) {
            (true, _) => format!("s_down,{role},disconnected"),
            (false, true) => format!("{role},disconnected"),
            (false, false) => role.to_owned(),
        }
    }

    pub(super) fn address(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// How an event names the instance.
    fn label(&self, node: &NodeView) -> String {
        let (role, name) = (self.role.name(), self.name(node));
        format!("{role} {name} {} {}", self.host, self.port)
    }

    fn key(&self) -> (Role, StoreId, &str, u16) {
        (self.role, self.store, self.host, self.port)
    }
}
