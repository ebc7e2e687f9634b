//! What the driver (the server's event loop) lends a session (a connection's state) for each call: the node's view of
//! the cluster, and the lists that collect the session's requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use quorate_api::Access;
use quorate_model_redis::KeyEvents;
use quorate_proto::{DiskReport, Feature};
use quorate_random::scatter;
use quorate_redis_shard::CodeCache;
use quorate_storage::{ClusterId, StoreId};
use quorate_store::{ClientRequest, FastPath, RequestId, RouteMode, SLOTS, ShardRoute};

use super::numbering::Numbering;
use super::pipeline::PipelineOrder;
use crate::commands::client::pause::Pause;
use crate::commands::cluster::leader_changes::Leaders;
use crate::commands::cluster::sentinel::Sentinel;
use crate::commands::diagnosis::Diagnosis;
use crate::commands::search::SearchCursors;
use crate::failure::{self, Text};
use crate::system::System;
use crate::wire::Limits;

/// The environment of a session during one call.
#[derive(Debug)]
pub struct ClientContext<'a> {
    /// The node's view of itself and of the cluster.
    pub node: &'a NodeView,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall_ms: u64,
    /// Requests for the store are pushed here, in the order in which they must take effect.
    pub requests: &'a mut Vec<ClientRequest>,
    /// Commands about the node itself are pushed here.
    pub node_commands: &'a mut Vec<NodeCommand>,
    /// Direct access to the store, if the driver allows the fast path.
    pub fast_path: Option<&'a mut (dyn FastPath + 'static)>,
}

impl ClientContext<'_> {
    /// The same environment, lent on for a shorter time.
    #[inline]
    pub(super) fn reborrow(&mut self) -> ClientContext<'_> {
        ClientContext {
            node: self.node,
            wall_ms: self.wall_ms,
            requests: self.requests,
            node_commands: self.node_commands,
            fast_path: self.fast_path.as_deref_mut(),
        }
    }
}

/// A `QUORATE` command that the session leaves to the driver. The reply comes through
/// [`ClientSession::complete_node_command`](crate::ClientSession::complete_node_command).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeCommand {
    /// Identifies the command in the reply.
    pub id: RequestId,
    /// All arguments, of which `QUORATE` is the first.
    pub args: Vec<Bytes>,
}

/// What the node knows of itself and of the cluster.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// This node's store.
    pub store: StoreId,
    /// The cluster.
    pub cluster: ClusterId,
    /// The mode of new connections.
    pub mode_default: RouteMode,
    /// How new connections number databases.
    pub numbering: Numbering,
    /// The shard of each range of slots and its stores, sorted by slot, without overlaps.
    pub routes: Vec<ShardRoute>,
    /// The shards outside the slots: the coordinator, dedicated databases, and the ordered key spaces.
    pub regions: Vec<ShardRoute>,
    /// When the leaders of `routes` have changed.
    pub leaders: Leaders,
    /// Every store of the cluster, sorted by id.
    pub stores: Vec<StoreInfo>,
    /// How fast the disks are: this store's, and those of the peers that report it.
    pub disks: BTreeMap<StoreId, DiskReport>,
    /// Whether the CLUSTER commands are answered outside cluster mode.
    pub answers_cluster_probes: bool,
    /// The CLIENT PAUSE that is in effect.
    pub pause: Option<Pause>,
    /// Gauges for INFO.
    pub stats: NodeStats,
    /// Limits for clients.
    pub config: ClientLimits,
    /// Problems with this node's configuration.
    pub settings: Findings,
    /// The users and their permissions.
    pub access: Access,
    /// The value of `notify-keyspace-events`.
    pub key_events: KeyEvents,
    /// The cache of scripts and functions.
    pub scripts: CodeCache,
    /// The state behind the SENTINEL commands.
    pub sentinel: Arc<Sentinel>,
    /// Slow commands, hot keys and the like.
    pub diagnosis: Arc<Diagnosis>,
    /// The cursors of FT.AGGREGATE.
    pub cursors: SearchCursors,
    /// A random secret, from which ONCE session ids and random seeds are derived.
    pub secret: u128,
    /// Quorate's version.
    pub version: &'static str,
    /// The cluster version in effect, which decides what features may be used.
    pub cluster_version: u16,
    /// The operating system.
    pub system: &'static dyn System,
    /// The process id.
    pub pid: u32,
    /// The port that clients connect to.
    pub tcp_port: u16,
}

/// Problems with a node's configuration, one line each.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    /// Serious problems: connected nodes differ in their numbering of databases, or in their timing settings.
    pub faults: Vec<String>,
    /// Lesser problems: nodes differ in another setting, or a setting has no effect.
    pub warnings: Vec<String>,
}

/// A store of the cluster and its advertised addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreInfo {
    /// The store.
    pub id: StoreId,
    /// Host name or address for clients.
    pub client_host: String,
    /// Port for clients.
    pub client_port: u16,
    /// Port for other nodes.
    pub peer_port: u16,
    /// Port for HTTP.
    pub http_port: u16,
    /// Whether this node is connected to it.
    pub up: bool,
    /// Whether that connection leads through a third node, because the direct link is cut.
    pub is_relayed: bool,
}

impl StoreInfo {
    /// Whether clients can be sent to the store. A starting node learns the peer addresses of the others before their
    /// client addresses.
    pub(crate) fn has_address(&self) -> bool {
        self.client_port != 0
    }

    /// Whether the store is connected, and clients can be sent to it.
    pub(crate) fn is_live(&self) -> bool {
        self.up && self.has_address()
    }
}

/// Gauges of the node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeStats {
    /// Seconds since the process started.
    pub uptime_s: u64,
    /// Client connections now.
    pub connections: u64,
    /// Connections on which a command is blocked.
    pub blocked_clients: u64,
    /// Connections with CLIENT TRACKING enabled.
    pub tracking_clients: u64,
    /// Recent commands per second.
    pub commands_per_s: u64,
    /// Bytes recently received from clients per second.
    pub client_bytes_in_per_s: u64,
    /// Bytes recently sent to clients per second.
    pub client_bytes_out_per_s: u64,
    /// Resident memory in bytes; 0 if not known.
    pub memory_bytes: u64,
    /// Replicas that each shard of the cluster should have. `None` until the controller has reported it.
    pub replicas_wanted: Option<u8>,
    /// A warning, if a command has lately run into a limit on its time or size.
    pub refusal: Option<String>,
    /// Whether the node supports a newer cluster version, which waits for an operator to finish the upgrade.
    pub is_upgrade_held: bool,
    /// How recent the cluster's archive and last backup are.
    pub copies: quorate_proto::Copies,
}

/// Limits for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClientLimits {
    /// Longest request and longest argument.
    pub wire: Limits,
    /// Most requests in flight on one connection.
    pub pipeline_depth_max: usize,
    /// How strictly a connection's requests keep their order across slots.
    pub pipeline_order: PipelineOrder,
    /// No further command of a connection runs while more bytes of its replies wait to be sent.
    pub output_bytes_max: usize,
    /// Bytes that a connection may hold if its client sends without reading replies.
    pub pipeline_bytes_max: usize,
    /// Milliseconds within which a request must be answered.
    pub request_timeout_ms: u32,
    /// Most client connections.
    pub connections_max: u64,
}

impl Default for ClientLimits {
    fn default() -> Self {
        ClientLimits {
            wire: Limits::default(),
            pipeline_depth_max: 1024,
            pipeline_order: PipelineOrder::default(),
            output_bytes_max: 1 << 20,
            pipeline_bytes_max: 512 << 20,
            request_timeout_ms: 5_000,
            connections_max: 10_000,
        }
    }
}

impl NodeView {
    /// The error `MOVED`, or another error if the leader's address is unknown.
    pub(crate) fn moved_error(&self, slot: u16, leader: StoreId, write: bool) -> Text {
        match self.store_info(leader) {
            Some(store) => format!("MOVED {slot} {}:{}", store.client_host, store.client_port).into_bytes(),
            None if write => {
                format!("NOTAPPLIED the address of store {leader} is not known; the write was not applied")
                    .into_bytes()
            }
            None => failure::unavailable(format_args!("the address of store {leader} is not known")),
        }
    }

    /// The store with this id.
    #[must_use]
    pub fn store_info(&self, id: StoreId) -> Option<&StoreInfo> {
        self.stores.iter().find(|store| store.id == id)
    }

    /// The route of a slot.
    #[inline]
    #[must_use]
    pub fn route_of(&self, slot: u16) -> Option<&ShardRoute> {
        let at = self
            .routes
            .partition_point(|route| route.span.slots().end <= slot);
        self.routes
            .get(at)
            .filter(|route| route.span.first_slot() <= slot)
    }

    /// Whether the cluster's version supports a feature.
    #[inline]
    pub fn knows(&self, feature: Feature) -> bool {
        feature.since() <= self.cluster_version
    }

    /// The routes that commands on all keys cover: every shard in proxy mode, and in cluster mode those that this node
    /// leads, because cluster clients ask every node and combine the answers.
    pub(crate) fn covered(&self, mode: RouteMode) -> impl Iterator<Item = &ShardRoute> {
        let all = mode == RouteMode::Proxy;
        self.routes
            .iter()
            .filter(move |route| all || route.leader == Some(self.store))
    }

    /// The slots of the [covered](Self::covered) shards, in order. During a split or a merge a node may briefly know no
    /// shard for some slots. In proxy mode each such gap is listed too: a request for it waits until its shard is known.
    /// Empty if the node knows no shard at all.
    pub(crate) fn covered_slots(&self, mode: RouteMode) -> Vec<Range<u16>> {
        let known = self.covered(mode).map(|route| route.span.slots());
        if mode == RouteMode::Redirect || self.routes.is_empty() {
            return known.collect();
        }
        let mut borders = vec![0];
        borders.extend(known.flat_map(|slots| [slots.start, slots.end]).chain([SLOTS]));
        borders.dedup();
        borders.windows(2).map(|pair| pair[0]..pair[1]).collect()
    }

    /// A store's name in the Redis Cluster protocol: 40 hexadecimal digits.
    #[must_use]
    pub fn cluster_node_id(&self, store: StoreId) -> String {
        // The cluster's id is folded to 64 bits. The finalizer of SplitMix64 spreads both ids over all digits, because
        // clients show only the first few.
        let folded = (self.cluster.0 as u64) ^ (self.cluster.0 >> 64) as u64;
        let mixed =
            |salt: u64| scatter(folded ^ store.0.wrapping_add(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        format!("{:016x}{:016x}{:08x}", mixed(1), mixed(2), mixed(3) as u32)
    }

    /// How many replicas besides the leader certainly have every acknowledged write: a majority of the voters minus
    /// one, and the minimum of that over all shards.
    #[must_use]
    pub fn replicas_of_acknowledged(&self) -> usize {
        self.routes
            .iter()
            .map(|route| route.stores.len() / 2)
            .min()
            .unwrap_or(0)
    }
}
