//! Connections that speak RESP. Each has the server's own session, since that decides what goes to the coordinator, takes
//! the second look of an MGET, and keeps the order of a pipeline.

use std::collections::BTreeMap;

use quorate_client_core::resp::{Reply, decode, encode};
use quorate_resp::client::{ClientContext, ClientLimits, ClientSession, NodeView, Numbering, Sentinel};
use quorate_resp::system::{CpuTimes, System};
use quorate_store::{ClientOutcome, Input, RequestId, RouteMode};

use super::commands::{Words, text};
use crate::cluster::{Cluster, Node};
use crate::violation::Violation;

/// These requests are counted from here.
pub(crate) const FIRST: u64 = 1 << 59;

/// A connection that speaks RESP.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Connection(u32);

struct Open {
    node: usize,
    session: ClientSession,
    /// The beginning of a reply.
    received: Vec<u8>,
}

/// A request that a node has not answered.
struct Pending {
    node: usize,
    timeout_ms: u32,
    /// By the node's clock, once it has taken the request.
    deadline_us: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Connections {
    open: BTreeMap<Connection, Open>,
    /// What their clients have not taken yet, with the times of arrival.
    pub(super) replies: BTreeMap<Connection, Vec<(u64, Reply)>>,
    /// By node and worker, each with the version of its routes.
    views: BTreeMap<(usize, usize), (Option<u64>, NodeView)>,
    pending: BTreeMap<RequestId, Pending>,
    made: u32,
}

impl Connections {
    /// `None` unless the node is up and has switched to atomic commands.
    pub(crate) fn connect(&mut self, cluster: &Cluster, node: usize) -> Option<Connection> {
        let process = cluster.nodes[node].process.as_ref()?;
        if !process.stores().all(|store| store.is_atomic()) {
            return None;
        }
        self.made += 1;
        let id = ClientSession::connection_of(RequestId(FIRST)) + self.made;
        let wall_ms = cluster.nodes[node].clock.times(cluster.sim.now_us).wall_ms;
        let session = ClientSession::new(id, String::new(), RouteMode::Proxy, wall_ms);
        self.open.insert(
            Connection(id),
            Open {
                node,
                session,
                received: Vec::new(),
            },
        );
        Some(Connection(id))
    }

    pub(super) fn is_open(&self, connection: Connection) -> bool {
        self.open.contains_key(&connection)
    }

    pub(super) fn close(&mut self, connection: Connection) {
        self.open.remove(&connection);
    }

    pub(crate) fn replies(&self, connection: Connection) -> impl Iterator<Item = &Reply> {
        self.replies
            .get(&connection)
            .into_iter()
            .flatten()
            .map(|(_, reply)| reply)
    }

    /// Commands reach a node, all at once.
    pub(crate) fn send(&mut self, cluster: &mut Cluster, connection: Connection, lines: &[Words]) {
        let mut bytes = Vec::new();
        for line in lines {
            encode(&mut bytes, &Vec::from_iter(line.iter().map(String::as_bytes)));
            cluster.sim.record(&[80, connection.0.into()], || {
                format!("{connection:?} sends {}", line.join(" ").replace("__", ""))
            });
        }
        self.run(cluster, connection, |session, context| {
            session.receive(&bytes);
            session.process(context);
        });
    }

    /// Lets a session work until it waits for the store.
    fn run(
        &mut self,
        cluster: &mut Cluster,
        connection: Connection,
        work: impl FnOnce(&mut ClientSession, &mut ClientContext<'_>),
    ) {
        let Some(Open {
            node,
            session,
            received,
        }) = self.open.get_mut(&connection)
        else {
            return;
        };
        let (node, machine) = (*node, &cluster.nodes[*node]);
        let Some(process) = &machine.process else { return };
        let worker = connection.0 as usize % process.workers.len();
        let store = &process.workers[worker].store;
        let limits = cluster.sim.plan.transactions.unwrap_or_default().limits;
        let (version, view) = self
            .views
            .entry((node, worker))
            .or_insert_with(|| (None, view_of(machine, limits)));
        if version.replace(store.routes_version()) != Some(store.routes_version()) {
            (view.routes, view.regions) = (store.routes(), store.whole_routes());
        }
        (view.cluster_version, view.is_atomic) = (store.version(), store.is_atomic());
        let (times, mut requests) = (machine.clock.times(cluster.sim.now_us), Vec::new());
        let mut context = ClientContext {
            shortcut: None,
            node: view,
            wall_ms: times.wall_ms,
            requests: &mut requests,
            node_commands: &mut Vec::new(),
        };
        session.set_time(times.mono_us);
        work(session, &mut context);
        while session.paused() || session.release_ahead(usize::MAX) {
            session.process(&mut context);
        }
        received.extend_from_slice(&session.output().split());
        while let Some((reply, length)) = decode(received).unwrap_or_else(|error| panic!("{error}")) {
            received.drain(..length);
            cluster.sim.record(&[81, connection.0.into(), length as u64], || {
                format!("{connection:?} gets {}", text(&reply))
            });
            self.replies
                .entry(connection)
                .or_default()
                .push((cluster.sim.now_us, reply));
        }
        if session.closing() {
            self.close(connection);
        }
        for request in requests {
            cluster.sim.record(&[82, node as u64, request.id.0], || {
                format!(
                    "{connection:?} asks n{}, request {}: {:?}",
                    node + 1,
                    request.id.0,
                    request.body
                )
            });
            self.pending.insert(
                request.id,
                Pending {
                    node,
                    timeout_ms: request.timeout_ms,
                    deadline_us: None,
                },
            );
            cluster.input(node, Input::Client(request));
        }
    }

    /// A node takes a request now, by its own clock.
    pub(crate) fn taken(&mut self, id: RequestId, mono_us: u64) {
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.deadline_us = Some(mono_us + u64::from(pending.timeout_ms) * 1000);
        }
    }

    /// A tick passed on a node: whatever was due a tick before must have been answered.
    pub(crate) fn ticked(&self, node: usize, mono_us: u64, tick_us: u64) -> Result<(), Violation> {
        for (id, pending) in &self.pending {
            if pending.node == node && pending.deadline_us.is_some_and(|due| due + tick_us < mono_us) {
                let detail = format!("node {} has not answered request {}", node + 1, id.0);
                return Err(Violation::new(
                    "every request is answered by its deadline",
                    detail,
                ));
            }
        }
        Ok(())
    }

    pub(super) fn answered(&mut self, cluster: &mut Cluster, id: RequestId, outcome: &ClientOutcome) {
        self.pending.remove(&id);
        let connection = Connection(ClientSession::connection_of(id));
        self.run(cluster, connection, |session, context| {
            session.complete(id, outcome.clone(), context)
        });
    }

    /// A node died, and its connections with it.
    pub(super) fn lost(&mut self, node: usize) {
        self.open.retain(|_, open| open.node != node);
        self.views.retain(|(of, _), _| *of != node);
        self.pending.retain(|_, pending| pending.node != node);
    }
}

fn view_of(node: &Node, config: ClientLimits) -> NodeView {
    NodeView {
        store: node.identity.store,
        cluster: node.identity.cluster,
        mode_default: RouteMode::Proxy,
        numbering: Numbering::CLUSTER,
        routes: Vec::new(),
        regions: Vec::new(),
        leaders: Default::default(),
        stores: Vec::new(),
        stats: Default::default(),
        config,
        settings: Default::default(),
        access: Default::default(),
        key_events: Default::default(),
        scripts: Default::default(),
        sentinel: Sentinel::new("").into(),
        diagnosis: Default::default(),
        secret: node.identity.incarnation.0 ^ u128::from(node.life),
        version: "",
        cluster_version: 0,
        is_atomic: false,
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
