//! Maintains the `NodeView`: what the Redis connections of one worker (event loop) know of the node and the cluster,
//! such as routes, stores and statistics. A *route* is a shard's range, stores and leader.
//!
//! Routes are updated at the end of every event-loop turn in which they changed, so that MOVED and CLUSTER SLOTS are as
//! current as possible. Statistics are updated once per tick.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_proto::{KeySpace, StoreRecord};
use quorate_redis_shard::RedisStore as _;
use quorate_resp::wire::Limits;
use quorate_resp::{
    Access, ClientLimits, Findings, Leaders, NodeStats, NodeView, Numbering, Pause, Sentinel, StoreInfo,
};
use quorate_storage::StoreId;
use quorate_store::{RouteMode, SLOTS, ShardRoute, Store};

use crate::config::{HostPort, PipelineOrder, RedisMode, ServerConfig};
use crate::mailboxes::Tally;
use crate::platform;
use crate::process::ThisSystem;

/// No further command of a connection runs while more bytes of its replies wait to be sent.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How many refreshes pass until the process's memory is read again, which takes a system call.
const REFRESHES_PER_MEMORY: u32 = 20;

/// The period over which rates per second are measured.
const RATE_PERIOD: Duration = Duration::from_secs(1);

/// For how long the status shows a command that was refused.
const REFUSAL_SHOWN: Duration = Duration::from_secs(300);

/// Counters at an earlier moment.
#[derive(Clone)]
struct Past {
    at: Instant,
    commands: u64,
    bytes: (u64, u64),
}

/// Owns the [`NodeView`] of a worker.
#[derive(Clone)]
pub(crate) struct ViewKeeper {
    view: NodeView,
    /// Version of the routes in the view.
    routes_version: u64,
    /// A copy of the view for the script threads, and the monotonic clock when it was made.
    for_scripts: Option<(Arc<NodeView>, u64)>,
    /// The view's slot routes, followed by the shards of all other key spaces.
    all_routes: Vec<ShardRoute>,
    /// The release that each peer ran when it last connected. Only the first worker knows them.
    releases: BTreeMap<StoreId, String>,
    started: Instant,
    refreshes: u32,
    /// The counters from which rates are computed.
    past: Past,
    /// The number of the last refusal, and when it was noticed.
    refusal: Option<(u64, Instant)>,
}

impl ViewKeeper {
    /// The initial view, which [`ViewKeeper::for_worker`] copies. `addresses` are the known peer addresses. A peer's
    /// client address is learned when it connects.
    pub(crate) fn new(config: &ServerConfig, addresses: &BTreeMap<StoreId, String>, store: &Store) -> Self {
        let routes = store.routes();
        let ids: BTreeSet<StoreId> = routes
            .iter()
            .flat_map(|route| &route.stores)
            .chain(addresses.keys())
            .copied()
            .chain([store.id()])
            .collect();
        let stores = ids.into_iter().map(|id| {
            if id == store.id() {
                return own_info(id, config);
            }
            let peer = addresses
                .get(&id)
                .and_then(|address| address.parse::<HostPort>().ok());
            StoreInfo {
                id,
                client_host: peer.as_ref().map_or_else(String::new, |peer| peer.host.clone()),
                client_port: 0,
                peer_port: peer.map_or(0, |peer| peer.port),
                http_port: 0,
                up: false,
                is_relayed: false,
            }
        });
        let view = NodeView {
            store: store.id(),
            cluster: store.cluster(),
            mode_default: match config.redis_mode {
                RedisMode::Proxy | RedisMode::Single => RouteMode::Proxy,
                RedisMode::Cluster => RouteMode::Redirect,
            },
            numbering: match config.redis_mode {
                RedisMode::Proxy | RedisMode::Cluster => Numbering::CLUSTER,
                RedisMode::Single => Numbering::SINGLE,
            },
            stores: stores.collect(),
            disks: BTreeMap::new(),
            stats: NodeStats {
                replicas_wanted: store.replicas(),
                ..NodeStats::default()
            },
            routes,
            regions: Vec::new(),
            leaders: Leaders::default(),
            answers_cluster_probes: config.cluster_probes,
            pause: None,
            config: ClientLimits {
                wire: Limits {
                    bulk_bytes_max: config.frame_bytes_max,
                    frame_bytes_max: config.frame_bytes_max,
                },
                pipeline_depth_max: config.pipeline_depth_max,
                pipeline_order: match config.pipeline_order {
                    PipelineOrder::Slot => quorate_resp::PipelineOrder::Slot,
                    PipelineOrder::Work => quorate_resp::PipelineOrder::Work,
                    PipelineOrder::Full => quorate_resp::PipelineOrder::Full,
                },
                output_bytes_max: OUTPUT_BYTES_MAX,
                pipeline_bytes_max: config.pipeline_bytes_max,
                request_timeout_ms: config.request_timeout_ms,
                connections_max: config.connections_max as u64,
            },
            diagnosis: Default::default(),
            cursors: quorate_resp::SearchCursors::new(crate::memory::for_cursors()),
            secret: 0,
            settings: Findings::default(),
            access: Access {
                needs_token: config.security.authenticates_peers(),
                trusts_certificates: config.security.files.client_authority.is_some(),
                guards_dangerous: config.grpc_guard_dangerous,
                ..Access::default()
            },
            key_events: store.key_events(),
            scripts: store.code_cache().clone(),
            sentinel: Sentinel::new(&config.sentinel_name).into(),
            cluster_version: store.version(),
            version: env!("CARGO_PKG_VERSION"),
            system: &ThisSystem,
            pid: std::process::id(),
            tcp_port: config.listen.port(),
        };
        let now = Instant::now();
        Self {
            view,
            all_routes: Vec::new(),
            releases: BTreeMap::new(),
            for_scripts: None,
            routes_version: store.routes_version(),
            started: now,
            refusal: None,
            refreshes: 0,
            past: Past {
                at: now,
                commands: 0,
                bytes: (0, 0),
            },
        }
    }

    pub(crate) fn view(&self) -> &NodeView {
        &self.view
    }

    /// A copy of the view that is less than a second old. A copy for each script would cost more than the script.
    pub(crate) fn for_scripts(&mut self, now_us: u64) -> Arc<NodeView> {
        self.for_scripts
            .take_if(|(_, made_us)| now_us >= *made_us + 1_000_000);
        let (copy, _) = self
            .for_scripts
            .get_or_insert_with(|| (self.view.clone().into(), now_us));
        Arc::clone(copy)
    }

    pub(crate) fn set_pause(&mut self, pause: Option<Pause>) {
        self.view.pause = pause;
    }

    /// Copies the view for a worker. Each worker has its own secret, but all share the script cache and the
    /// diagnostics.
    pub(crate) fn for_worker(&self, store: &Store, secret: u128) -> Self {
        let mut keeper = self.clone();
        keeper.view.secret = secret;
        keeper.take_routes(store);
        keeper
    }

    /// Adopts what the first worker knows of the stores.
    pub(crate) fn set_stores(&mut self, stores: Vec<StoreInfo>) {
        self.view.stores = stores;
    }

    pub(crate) fn set_findings(&mut self, findings: Findings) {
        self.view.settings = findings;
    }

    pub(crate) fn number_as_single(&mut self) {
        self.view.numbering = Numbering::SINGLE;
    }

    pub(crate) fn access(&mut self) -> &mut Access {
        &mut self.view.access
    }

    /// Adopts what the controller reports of a store. A record without a peer address means that the store was removed.
    pub(crate) fn update_store(&mut self, record: &StoreRecord) {
        if record.peer.is_empty() {
            self.view
                .stores
                .retain(|info| info.id != record.store || info.up || info.id == self.view.store);
            return;
        }
        let parse = |address: &[u8]| std::str::from_utf8(address).ok()?.parse::<HostPort>().ok();
        let (client, peer, http) = (parse(&record.client), parse(&record.peer), parse(&record.http));
        let info = self.info(record.store);
        info.peer_port = peer.map_or(info.peer_port, |peer| peer.port);
        // What a connected peer reports of itself is newer.
        if !info.up {
            if let Some(client) = client {
                (info.client_host, info.client_port) = (client.host, client.port);
            }
            info.http_port = http.map_or(info.http_port, |http| http.port);
        }
    }

    /// Records that a peer has connected, with the addresses that it reports.
    pub(crate) fn peer_up(
        &mut self,
        store: StoreId,
        client_address: &str,
        http_address: &str,
        relay: Option<StoreId>,
    ) {
        let info = self.info(store);
        (info.up, info.is_relayed) = (true, relay.is_some());
        match client_address.parse::<HostPort>() {
            Ok(client) => {
                info.client_host = client.host;
                info.client_port = client.port;
            }
            Err(error) => tracing::warn!(peer = store.0, error, "peer reports an invalid client address"),
        }
        match http_address.parse::<HostPort>() {
            Ok(http) => info.http_port = http.port,
            Err(error) => tracing::warn!(peer = store.0, error, "peer reports an invalid HTTP address"),
        }
    }

    pub(crate) fn set_release(&mut self, store: StoreId, release: &str) {
        self.releases.insert(store, release.to_owned());
    }

    pub(crate) fn release(&self, store: StoreId) -> Option<&String> {
        self.releases.get(&store)
    }

    /// Records the peer address that a store reports.
    pub(crate) fn peer_moved(&mut self, store: StoreId, address: &str) {
        if let Ok(peer) = address.parse::<HostPort>() {
            self.info(store).peer_port = peer.port;
        }
    }

    /// Marks a peer as down. Its addresses are kept, because clients may still reach it.
    pub(crate) fn peer_down(&mut self, store: StoreId) {
        let info = self.info(store);
        (info.up, info.is_relayed) = (false, false);
    }

    /// The entry of a store, which is added if it is missing.
    fn info(&mut self, id: StoreId) -> &mut StoreInfo {
        let stores = &mut self.view.stores;
        let at = stores.partition_point(|info| info.id < id);
        if stores.get(at).is_none_or(|info| info.id != id) {
            let info = StoreInfo {
                id,
                client_host: String::new(),
                client_port: 0,
                peer_port: 0,
                http_port: 0,
                up: false,
                is_relayed: false,
            };
            stores.insert(at, info);
        }
        &mut stores[at]
    }

    pub(crate) fn peers_connected(&self) -> u64 {
        let connected = |info: &&StoreInfo| info.up && info.id != self.view.store;
        self.view.stores.iter().filter(connected).count() as u64
    }

    /// Copies the store's routes if they have changed. Called every turn.
    pub(crate) fn update_routes(&mut self, store: &Store) {
        self.view.stats.replicas_wanted = store.replicas();
        self.view.cluster_version = store.version();
        self.view.stats.is_upgrade_held = store.is_upgrade_held();
        self.view.stats.copies = store.copies();
        self.view.key_events = store.key_events();
        if store.routes_version() != self.routes_version {
            self.take_routes(store);
        }
    }

    fn take_routes(&mut self, store: &Store) {
        self.routes_version = store.routes_version();
        let (view, regions) = (&mut self.view, KeySpace::ALL.map(|space| store.regions(space)));
        view.routes = store.routes();
        view.regions = store.unsplittable_routes();
        view.regions
            .extend(regions.iter().flatten().map(ShardRoute::from));
        view.leaders.follow(&view.routes, crate::clock::now().wall_ms);
        self.all_routes = [&view.routes[..], &view.regions].concat();
    }

    /// The shards of all key spaces.
    pub(crate) fn all_routes(&self) -> &[ShardRoute] {
        &self.all_routes
    }

    /// Slots whose shard is unknown here or has no known leader.
    pub(crate) fn slots_without_leader(&self) -> u32 {
        let led = self.view.routes.iter().filter(|route| route.leader.is_some());
        let led: u32 = led.map(|route| u32::from(route.span.slot_count())).sum();
        u32::from(SLOTS).saturating_sub(led)
    }

    pub(crate) fn count_connections(&mut self, tally: Tally) {
        let stats = &mut self.view.stats;
        stats.connections = tally.open;
        stats.blocked_clients = tally.blocked;
        stats.tracking_clients = tally.tracking;
    }

    /// Updates the statistics. Called every tick.
    pub(crate) fn refresh(&mut self, store: &Store, tally: Tally) {
        self.view.disks = store.disks().collect();
        self.count_connections(tally);
        let Tally {
            commands,
            bytes_in,
            bytes_out,
            ..
        } = tally;
        let stats = &mut self.view.stats;
        stats.uptime_s = self.started.elapsed().as_secs();
        let elapsed = self.past.at.elapsed();
        if elapsed >= RATE_PERIOD {
            let per_s =
                |count: u64, past: u64| ((count - past) as f64 / elapsed.as_secs_f64()).round() as u64;
            stats.commands_per_s = per_s(commands, self.past.commands);
            stats.client_bytes_in_per_s = per_s(bytes_in, self.past.bytes.0);
            stats.client_bytes_out_per_s = per_s(bytes_out, self.past.bytes.1);
            self.past = Past {
                at: Instant::now(),
                commands,
                bytes: (bytes_in, bytes_out),
            };
        }
        if self.refreshes.is_multiple_of(REFRESHES_PER_MEMORY) {
            stats.memory_bytes = platform::resident_bytes();
        }
        self.refreshes = self.refreshes.wrapping_add(1);
        stats.refusal = quorate_resp::last_refusal().and_then(|(number, error)| {
            self.refusal.take_if(|(known, _)| *known != number);
            let (_, since) = self.refusal.get_or_insert_with(|| (number, Instant::now()));
            (since.elapsed() < REFUSAL_SHOWN)
                .then(|| format!("a command was refused in the last five minutes: {error}"))
        });
    }
}

fn own_info(id: StoreId, config: &ServerConfig) -> StoreInfo {
    StoreInfo {
        id,
        client_host: config.advertise_listen.host.clone(),
        client_port: config.advertise_listen.port,
        peer_port: config.advertise_peer.port,
        http_port: config.advertise_http.port,
        up: true,
        is_relayed: false,
    }
}
