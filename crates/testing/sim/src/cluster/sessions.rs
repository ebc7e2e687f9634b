//! The server side of simulated client connections. Each has a production [`ClientSession`], which parses commands and
//! writes replies; only its socket is simulated. The client reads all output at once. `driver` calls this in each *turn*
//! (iteration of a worker's event loop), and `Turn` collects the effects.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client_core::resp::decode;
use quorate_proto::{ForwardBody, KeySpace, Op, Query, Topic};
use quorate_redis_shard::RedisStore as _;
use quorate_resp::system::{CpuTimes, System};
use quorate_resp::{ClientLimits, ClientSession, NodeView, Numbering, Sentinel, StoreInfo};
use quorate_storage::{Identity, StoreId};
use quorate_store::{ClientRequest, RouteMode, ShardRoute, Store, Times};
use quorate_worker::{Clients, RedirectMessage};

use super::gathered::{self, Tags};
use super::turn::{Connection, Turn};

/// What the client of a connection works with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ClientKind {
    /// Requests and their outcomes, whose writes the checkers look for in the logs.
    Requests,
    /// Commands, and decoded replies of RESP2.
    Replies,
    /// Commands, and the bytes that the server sends.
    Bytes,
}

/// What a client does to its connection.
#[derive(Debug)]
pub(super) enum Arrival {
    Open(RouteMode, ClientKind),
    /// Whole commands, and the settings under which they run.
    Bytes(Vec<u8>, ClientLimits),
    HangUp,
    /// Another client has sent `CLIENT UNBLOCK` for this connection.
    Unblock,
}

/// An open connection.
pub(super) struct Open {
    pub(super) session: ClientSession,
    pub(super) kind: ClientKind,
    /// The tags by which checkers find this connection's pipelines in the logs; see `gathered`.
    pub(super) tags: Tags,
    pub(super) limits: ClientLimits,
    /// The beginning of a reply that the session writes in slices.
    partial: Vec<u8>,
    pub(super) is_hung_up: bool,
}

/// The client connections of one worker.
pub(super) struct Sessions {
    pub(super) open: BTreeMap<Connection, Open>,
    /// The connections that have run since the last flush, or can go on without new input.
    pub(super) touched: BTreeSet<Connection>,
    /// The subscriptions of the connections that were closed since the last flush.
    unsubscribed: Vec<(u32, Topic)>,
    pub(super) clients: Clients,
    /// Messages for other workers, each with its receiver.
    pub(super) redirects: Vec<(usize, RedirectMessage)>,
    pub(super) view: NodeView,
    routes_version: Option<u64>,
    pub(super) is_stopping: bool,
}

impl Sessions {
    /// `machines` is the number of stores that the cluster may ever have, and `secret` differs for each process.
    pub(super) fn new(identity: Identity, machines: u64, secret: u64) -> Self {
        Self {
            open: BTreeMap::new(),
            touched: BTreeSet::new(),
            unsubscribed: Vec::new(),
            clients: Clients::new(secret.into()),
            redirects: Vec::new(),
            view: view_of(identity, machines, secret),
            routes_version: None,
            is_stopping: false,
        }
    }

    pub(super) fn accept(&mut self, connection: Connection, mode: RouteMode, kind: ClientKind, times: Times) {
        let mut session = ClientSession::new(connection.0, String::new(), mode, times.wall_ms)
            .with_number(connection.0.into());
        if self.is_stopping {
            session.hang_up();
        }
        let open = Open {
            session,
            kind,
            tags: Tags::default(),
            limits: ClientLimits::default(),
            partial: Vec::new(),
            is_hung_up: false,
        };
        self.open.insert(connection, open);
    }

    pub(super) fn close(&mut self, connection: Connection, turn: &mut Turn) {
        if let Some(open) = self.open.remove(&connection) {
            let topics = open.session.topics();
            self.unsubscribed
                .extend(topics.map(|topic| (connection.0, topic.clone())));
            turn.closed.push(connection);
        }
    }

    /// Closes the connections that are done. Returns the subscriptions of all that were closed since the last call.
    pub(super) fn flush(&mut self, turn: &mut Turn) -> Vec<(u32, Topic)> {
        for connection in std::mem::take(&mut self.touched) {
            let Some(open) = self.open.get(&connection) else {
                continue;
            };
            if open.can_go_on() {
                self.touched.insert(connection);
            } else if open.session.closing() || open.is_hung_up && open.session.has_answered() {
                self.close(connection, turn);
            }
        }
        std::mem::take(&mut self.unsubscribed)
    }

    /// Whether another turn has something to do for the connections.
    pub(super) fn is_unfinished(&self) -> bool {
        !self.touched.is_empty() || !self.unsubscribed.is_empty()
    }

    /// Refreshes what the sessions know of the cluster, such as its routes and version.
    pub(super) fn update_view(&mut self, store: &Store) {
        let view = &mut self.view;
        if self.routes_version.replace(store.routes_version()) != Some(store.routes_version()) {
            (view.routes, view.regions) = (store.routes(), store.unsplittable_routes());
            let regions = KeySpace::ALL.map(|space| store.regions(space));
            view.regions
                .extend(regions.iter().flatten().map(ShardRoute::from));
            view.scripts = store.code_cache().clone();
        }
        // Only an archiver's commands need to know which stores are connected.
        if store.copies().archive.is_some() {
            for info in &mut view.stores {
                info.up = info.id == store.id() || store.link(info.id).is_some();
            }
        }
        view.cluster_version = store.version();
        view.key_events = store.key_events();
    }
}

impl Open {
    /// Whether the session can run further commands, or write more of a reply, without new input.
    pub(super) fn can_go_on(&self) -> bool {
        let session = &self.session;
        session.paused() || session.can_release_ahead() || session.has_work() && session.can_run()
    }

    /// Decodes the session's output. The simulated client reads it at once.
    pub(super) fn send_replies(&mut self, connection: Connection, turn: &mut Turn) {
        self.partial.extend_from_slice(&self.session.output().split());
        if self.kind == ClientKind::Bytes {
            return turn.output.push((connection, std::mem::take(&mut self.partial)));
        }
        let mut at = 0;
        while let Some((reply, length)) =
            decode(&self.partial[at..]).unwrap_or_else(|error| panic!("{error}"))
        {
            at += length;
            turn.received.push((connection, reply));
        }
        turn.reply_bytes += at as u64;
        self.partial.drain(..at);
    }
}

/// Counts a session's request, and keeps the commands of a write, by which it is found in the log later.
pub(super) fn note_request(connection: Connection, request: &ClientRequest, turn: &mut Turn) {
    turn.coverage.session_requests += 1;
    match &request.body {
        body if gathered::is_across_slots(body) => turn.coverage.gathered_across_slots += 1,
        ForwardBody::Write(op) if op.commands().is_some_and(|(_, run)| gathered::is_gathered(run)) => {
            turn.coverage.gathered_in_slot += 1;
        }
        ForwardBody::Write(Op::Run(run)) => turn.runs.push((connection, (**run).clone())),
        ForwardBody::Write(Op::RunIn(run_in)) => {
            turn.coverage.writes_in_databases += 1;
            turn.runs.push((connection, run_in.run.clone()));
        }
        ForwardBody::Read(Query::Wait(_)) => turn.coverage.waits += 1,
        _ => {}
    }
}

/// The first `NodeView` of a process: made-up addresses for all stores, and no routes yet.
fn view_of(identity: Identity, machines: u64, secret: u64) -> NodeView {
    // The port in a redirect is the id of the store.
    let store_info = |id: u64| StoreInfo {
        id: StoreId(id),
        client_host: format!("n{id}"),
        client_port: id as u16,
        peer_port: 0,
        http_port: 0,
        up: true,
        is_relayed: false,
    };
    NodeView {
        store: identity.store,
        cluster: identity.cluster,
        mode_default: RouteMode::Proxy,
        numbering: Numbering::CLUSTER,
        routes: Vec::new(),
        regions: Vec::new(),
        leaders: Default::default(),
        answers_cluster_probes: true,
        pause: None,
        stores: (1..=machines).map(store_info).collect(),
        disks: Default::default(),
        stats: Default::default(),
        config: ClientLimits::default(),
        settings: Default::default(),
        access: Default::default(),
        key_events: Default::default(),
        scripts: Default::default(),
        sentinel: Sentinel::new("").into(),
        diagnosis: Default::default(),
        cursors: Default::default(),
        secret: identity.incarnation.0 ^ u128::from(secret),
        version: "",
        cluster_version: 0,
        system: &NoSystem,
        pid: 0,
        tcp_port: 0,
    }
}

#[derive(Debug)]
struct NoSystem;

impl System for NoSystem {
    fn cpu_times(&self) -> (CpuTimes, CpuTimes) {
        Default::default()
    }

    fn peak_memory_bytes(&self) -> u64 {
        0
    }

    fn total_memory_bytes(&self) -> u64 {
        0
    }

    fn random_digits(&self, _count: usize) -> Option<String> {
        None
    }
}
