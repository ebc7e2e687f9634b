//! The simulated cluster's interface for Redis clients: opening connections, sending commands or requests, and collecting
//! replies after a *turn* (one iteration of a node's event loop).
//!
//! A `ClientRequest` is the store's internal form of a command. Its *stream* identifies the requests that keep their
//! order. A *session* here is the server's production code for one connection.

use quorate_model_redis::dedicated;
use quorate_resp::ClientLimits;
use quorate_store::{ClientRequest, Input, RequestId, RouteMode};

use super::connections::record_reply;
use super::requests::Route;
use super::sessions::{Arrival, ClientKind};
use super::turn::{Connection, Turn};
use super::{Cluster, translation};
use crate::violation::Violation;

/// For clients that write RESP commands and read the replies themselves.
impl Cluster {
    /// Opens a connection. Returns `None` unless the node is up.
    pub(crate) fn open_connection(&mut self, node: usize) -> Option<Connection> {
        self.open_for(node, ClientKind::Replies)
    }

    /// Like [`Cluster::open_connection`], for a client that decodes the server's bytes itself.
    pub(crate) fn open_byte_connection(&mut self, node: usize) -> Option<Connection> {
        self.open_for(node, ClientKind::Bytes)
    }

    fn open_for(&mut self, node: usize, kind: ClientKind) -> Option<Connection> {
        self.nodes[node].is_up().then(|| {
            self.connections
                .open(&mut self.nodes, node, RouteMode::Proxy, kind)
        })
    }

    /// Sends commands as one pipeline.
    pub(crate) fn send_commands(&mut self, connection: Connection, commands: &[Vec<impl AsRef<[u8]>>]) {
        let mut limits = self.sim.plan.transactions.unwrap_or_default().limits;
        if let Some(crowd) = &self.sim.plan.crowd {
            limits.request_timeout_ms = crowd.timeout_ms;
        }
        self.connections
            .send((&mut self.sim, &mut self.nodes), connection, commands, limits);
    }

    /// Closes a connection so that its node notices.
    pub(crate) fn close_connection(&mut self, connection: Connection) {
        self.signal(connection, Arrival::HangUp);
    }

    fn signal(&mut self, connection: Connection, arrival: Arrival) {
        self.connections
            .signal((&mut self.sim, &mut self.nodes), connection, arrival);
    }
}

/// For clients that send `ClientRequest`s and check their outcomes.
impl Cluster {
    /// Sends a request to a running node, as Redis commands on the connection of its stream. A request that has no
    /// Redis command goes straight to the store, like those of the HTTP API.
    pub(crate) fn request(&mut self, node: usize, request: ClientRequest) {
        // Only gRPC and HTTP can set `limit_ms`, so such a request bypasses Redis's protocol too.
        let commands = translation::commands_of(&request)
            .filter(|_| request.limit_ms.is_none() && !self.may_need_coordinator(&request));
        let Some((database, commands)) = commands else {
            return self.input(node, Input::Client(request));
        };
        let route = Route {
            node,
            stream: request.stream,
            database,
            // Cluster mode has only database 0.
            redirects: request.mode == RouteMode::Redirect && database == 0,
        };
        let connection = self.requests.connection_for(route, &request.body);
        let connection = connection.unwrap_or_else(|| {
            self.connections
                .open(&mut self.nodes, node, route.mode(), ClientKind::Requests)
        });
        let lines = self.requests.begin((route, connection), &request, commands);
        let limits = ClientLimits {
            request_timeout_ms: request.timeout_ms,
            ..ClientLimits::default()
        };
        self.connections
            .send((&mut self.sim, &mut self.nodes), connection, &lines, limits);
    }

    /// Whether a request uses two databases that may come to lie in different shards. A session would then send it to a
    /// coordinator of cross-shard transactions, whose writes the checkers cannot find in the logs. Without a session it
    /// is refused as not applied.
    fn may_need_coordinator(&self, request: &ClientRequest) -> bool {
        let has_pair = |(database, run)| dedicated::pairs_of(database, run).next().is_some();
        self.sim.plan.may_move_databases() && translation::run_of(&request.body).is_some_and(has_pair)
    }

    /// Drops the connection of a request without its node noticing.
    pub(crate) fn vanish(&mut self, id: RequestId) {
        if let Some(connection) = self.requests.connection_of(id) {
            self.requests.abandon(connection);
        }
    }

    /// Closes the connection of a request so that its node notices.
    pub(crate) fn hang_up(&mut self, id: RequestId) {
        if let Some(connection) = self.requests.connection_of(id) {
            self.requests.abandon(connection);
            self.close_connection(connection);
        }
    }

    /// `CLIENT UNBLOCK` for the connection of a request.
    pub(crate) fn unblock(&mut self, id: RequestId) {
        if let Some(connection) = self.requests.connection_of(id) {
            self.signal(connection, Arrival::Unblock);
        }
    }
}

impl Cluster {
    /// Delivers a turn's replies and closed connections to the clients. Returns whether a client that reads raw replies
    /// may have something new.
    pub(crate) fn reach_clients(&mut self, turn: &mut Turn) -> Result<bool, Violation> {
        for (connection, run) in &turn.runs {
            self.requests.made(*connection, run);
        }
        for (connection, tag, run) in turn.pipelines.drain(..) {
            self.requests.gathered(connection, tag, &run);
        }
        for (connection, bytes) in turn.output.drain(..) {
            self.connections
                .output
                .entry(connection)
                .or_default()
                .extend(bytes);
        }
        let mut has_news = !turn.closed.is_empty();
        for (connection, reply) in turn.received.drain(..) {
            record_reply(&mut self.sim, connection, &reply);
            if let Some(reply) = self.requests.received(connection, reply)? {
                self.connections.keep(self.sim.now_us, connection, reply);
                has_news = true;
            }
        }
        for connection in turn.closed.drain(..) {
            self.connections.closed(connection);
            self.requests.abandon(connection);
            self.requests.forget(connection);
        }
        Ok(has_news)
    }

    /// Closes the connections of a process that ended.
    pub(super) fn lose_clients(&mut self, node: usize) {
        for connection in self.connections.lost(node) {
            self.requests.forget(connection);
        }
    }
}
