//! The slot map for cluster clients: which node owns which slots. CLUSTER SLOTS, SHARDS, NODES and INFO are all written
//! from it.
//!
//! For ordinary cluster clients every slot always has an owner, because redis-py, Jedis and Lettuce refuse a map with
//! holes.
//!
//! In proxy mode every node serves all keys, and a command such as KEYS covers them all. A cluster client sends such a
//! command to each owner and combines the answers, so there must be only one owner, or the client would get each key
//! several times. All nodes name the same one.

use quorate_storage::StoreId;
use quorate_store::{RouteMode, SLOTS, ShardRoute};

use crate::connection::identity::Label;
use crate::connection::{Client, NodeView, StoreInfo};
use crate::failure::Failure;

/// Which map a client gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MapKind {
    /// For cluster clients in proxy mode: one node owns all slots, and the others are its replicas.
    OneOwner,
    /// For clients in cluster mode: the leaders own their slots. A slot without a known leader is assigned to another
    /// store, which will know the leader, or be the leader, by the time it is asked.
    AllOwned,
    /// For clients that have sent QUORATE MODE, as Quorate's own does: only the known leaders. A hole means that an
    /// election is in progress.
    KnownLeaders,
}

impl MapKind {
    /// The kind of map for a connection.
    ///
    /// # Errors
    ///
    /// In proxy mode, the error of a Redis without cluster mode if the node is set to give it. StackExchange.Redis
    /// and rueidis always get it: they ask every server for its slots, and if one answers, they refuse or split commands on
    /// keys of several slots.
    pub(super) fn of(client: &Client, node: &NodeView) -> Result<Self, Failure> {
        let names = (
            client.identity.label(Label::Library),
            client.identity.label(Label::Name),
        );
        let is_stack_exchange =
            names.0.starts_with(b"SE.Redis") || names.1.windows(11).any(|part| part == b"(SE.Redis-v");
        let guesses_mode = is_stack_exchange || names.0.starts_with(b"rueidis");
        match client.routing.mode {
            RouteMode::Redirect => Ok(Self::AllOwned),
            RouteMode::Proxy if client.routing.has_chosen_mode => Ok(Self::KnownLeaders),
            RouteMode::Proxy if guesses_mode || !node.answers_cluster_probes => {
                Err(Failure::Fixed("ERR This instance has cluster support disabled"))
            }
            RouteMode::Proxy => Ok(Self::OneOwner),
        }
    }
}

/// A range of slots with one owner.
pub(super) struct SlotRange<'a> {
    /// First and last slot.
    pub(super) slots: (u16, u16),
    pub(super) owner: &'a StoreInfo,
    /// Stores that hold replicas of these slots and own no slots. An owner must not be listed: redis-py keeps the role
    /// in which it first sees a node, so its SCAN and DBSIZE would skip the slots that this node owns.
    pub(super) replicas: Vec<&'a StoreInfo>,
}

/// The role of a node, for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    Master,
    /// A replica of this store.
    ReplicaOf(StoreId),
}

pub(super) struct SlotMap<'a> {
    node: &'a NodeView,
    /// In slot order.
    pub(super) ranges: Vec<SlotRange<'a>>,
}

impl<'a> SlotMap<'a> {
    pub(super) fn new(node: &'a NodeView, kind: MapKind) -> Self {
        let mut ranges = match kind {
            MapKind::OneOwner => one_owner(node),
            MapKind::AllOwned => owners(node),
            MapKind::KnownLeaders => leaders(node),
        };
        let mut masters: Vec<StoreId> = ranges.iter().map(|range| range.owner.id).collect();
        masters.sort_unstable();
        masters.dedup();
        for range in &mut ranges {
            range
                .replicas
                .retain(|store| store.is_live() && masters.binary_search(&store.id).is_err());
        }
        Self { node, ranges }
    }

    /// The owners, each with its ranges, in the order of their first slots.
    pub(super) fn masters(&self) -> Vec<(&'a StoreInfo, Vec<&SlotRange<'a>>)> {
        let mut masters: Vec<(&StoreInfo, Vec<&SlotRange<'_>>)> = Vec::new();
        for range in &self.ranges {
            match masters.iter_mut().find(|(owner, _)| owner.id == range.owner.id) {
                Some((_, ranges)) => ranges.push(range),
                None => masters.push((range.owner, vec![range])),
            }
        }
        masters
    }

    /// The nodes to which clients can connect.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &'a StoreInfo> {
        self.node.stores.iter().filter(|store| store.has_address())
    }

    pub(super) fn role(&self, store: StoreId) -> Role {
        if self.ranges.iter().any(|range| range.owner.id == store) {
            return Role::Master;
        }
        let held = self
            .node
            .routes
            .iter()
            .find(|route| route.stores.contains(&store));
        let range = held.and_then(|route| self.range_of(route.span.first_slot()));
        range.map_or(Role::Master, |range| Role::ReplicaOf(range.owner.id))
    }

    fn range_of(&self, slot: u16) -> Option<&SlotRange<'a>> {
        self.ranges
            .iter()
            .find(|range| (range.slots.0..=range.slots.1).contains(&slot))
    }
}

/// The numbers of slots that are served, that wait for a leader, and that have lost their majority, as far as this node
/// knows.
pub(super) fn health(node: &NodeView) -> [u32; 3] {
    let mut slots = [0, 0, u32::from(SLOTS)];
    for route in &node.routes {
        let up = replicas(node, route).filter(|store| store.up).count();
        let state = match leader(node, route) {
            Some(_) => 0,
            None if up > route.stores.len() / 2 => 1,
            None => continue,
        };
        let count = u32::from(route.span.slot_count());
        slots[state] += count;
        slots[2] -= count;
    }
    slots
}

/// The leader, unless this node has no connection to it.
fn leader<'a>(node: &'a NodeView, route: &ShardRoute) -> Option<&'a StoreInfo> {
    node.store_info(route.leader?).filter(|store| store.is_live())
}

fn replicas<'a>(node: &'a NodeView, route: &'a ShardRoute) -> impl Iterator<Item = &'a StoreInfo> {
    route.stores.iter().filter_map(|store| node.store_info(*store))
}

/// A map in which the lowest store id among the leaders owns all slots. A store that dies, stops or drains soon leads
/// nothing, which all nodes learn within moments. And a store that leads has up-to-date routes.
fn one_owner(node: &NodeView) -> Vec<SlotRange<'_>> {
    let holders = || node.routes.iter().flat_map(|route| replicas(node, route));
    let least = |stores: &mut dyn Iterator<Item = &'_ StoreInfo>| {
        stores.filter(|store| store.is_live()).map(|store| store.id).min()
    };
    let owner = least(&mut node.routes.iter().filter_map(|route| leader(node, route)))
        .or_else(|| least(&mut holders()))
        .unwrap_or(node.store);
    let mut replicas: Vec<&StoreInfo> = holders().filter(|store| store.id != owner).collect();
    replicas.sort_unstable_by_key(|store| store.id);
    replicas.dedup_by_key(|store| store.id);
    let range = |owner| SlotRange {
        slots: (0, SLOTS - 1),
        owner,
        replicas,
    };
    node.store_info(owner).map(range).into_iter().collect()
}

/// A map in which the leaders own their slots, and substitutes own the slots without a leader.
fn owners(node: &NodeView) -> Vec<SlotRange<'_>> {
    let mut ranges = Vec::with_capacity(node.routes.len());
    let mut next = 0;
    let itself = node.store_info(node.store);
    for route in &node.routes {
        if route.span.first_slot() > next {
            ranges.extend(itself.map(|owner| gap(next, route.span.first_slot(), owner)));
        }
        next = route.span.slots().end;
        let owner = leader(node, route).or_else(|| substitute(node, route)).or(itself);
        ranges.extend(owner.map(|owner| SlotRange {
            slots: (route.span.first_slot(), route.span.last_slot()),
            owner,
            replicas: replicas(node, route).collect(),
        }));
    }
    if next < SLOTS {
        ranges.extend(itself.map(|owner| gap(next, SLOTS, owner)));
    }
    ranges
}

/// A range of slots without a known shard. This node will know their shard by the time it is asked for them.
fn gap(start: u16, end: u16, owner: &StoreInfo) -> SlotRange<'_> {
    SlotRange {
        slots: (start, end - 1),
        owner,
        replicas: Vec::new(),
    }
}

/// A live store that has a replica of the shard. The choice varies between shards, and is the same on every node.
fn substitute<'a>(node: &'a NodeView, route: &'a ShardRoute) -> Option<&'a StoreInfo> {
    let live: Vec<_> = replicas(node, route).filter(|store| store.is_live()).collect();
    let index = route.shard.0 as usize;
    live.get(index % live.len().max(1)).copied()
}

fn leaders(node: &NodeView) -> Vec<SlotRange<'_>> {
    let range = |route: &'_ ShardRoute| {
        let owner = node.store_info(route.leader?)?;
        Some((route.span.first_slot(), route.span.last_slot(), owner))
    };
    let ranges = node
        .routes
        .iter()
        .filter_map(|route| Some((route, range(route)?)));
    ranges
        .map(|(route, (first, last, owner))| SlotRange {
            slots: (first, last),
            owner,
            replicas: replicas(node, route).collect(),
        })
        .collect()
}
