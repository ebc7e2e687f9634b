//! The client side of simulated Redis connections: commands go to a node as RESP bytes, and replies come back. All
//! Redis clients of the simulator use it. `sessions` is the server side.

use std::collections::BTreeMap;

use quorate_client_core::resp::{Reply, encode};
use quorate_resp::ClientLimits;
use quorate_store::RouteMode;

use super::node::Node;
use super::sessions::{Arrival, ClientKind};
use super::sim::Sim;
use super::turn::Connection;
use crate::rng::hash_bytes;

/// The number of bytes of an argument or reply that a trace shows.
const SHOWN_BYTES_MAX: usize = 60;

#[derive(Default)]
pub(crate) struct Connections {
    /// The node of each open connection.
    open: BTreeMap<Connection, usize>,
    /// Replies that their clients have not taken yet, with their arrival times. They are kept after the connection
    /// closes.
    replies: BTreeMap<Connection, Vec<(u64, Reply)>>,
    /// The same for clients that decode the bytes themselves.
    pub(crate) output: BTreeMap<Connection, Vec<u8>>,
    made: u32,
}

impl Connections {
    /// Connects to a node that is up.
    pub(super) fn open(
        &mut self,
        nodes: &mut [Node],
        node: usize,
        mode: RouteMode,
        kind: ClientKind,
    ) -> Connection {
        self.made += 1;
        let connection = Connection::nth(self.made);
        self.open.insert(connection, node);
        if let Some(process) = &mut nodes[node].process {
            process.arrive(connection, Arrival::Open(mode, kind));
        }
        connection
    }

    pub(crate) fn is_open(&self, connection: Connection) -> bool {
        self.open.contains_key(&connection)
    }

    /// Sends commands as one pipeline.
    pub(super) fn send<W: AsRef<[u8]>>(
        &self,
        (sim, nodes): (&mut Sim, &mut [Node]),
        connection: Connection,
        commands: &[Vec<W>],
        limits: ClientLimits,
    ) {
        let mut bytes = Vec::new();
        for command in commands {
            let words = Vec::from_iter(command.iter().map(W::as_ref));
            encode(&mut bytes, &words);
            sim.record(&[80, connection.0.into()], || {
                let (words, node) = (words.iter().map(|word| shown(word)), self.open.get(&connection));
                let node = node.map_or("nobody".into(), |node| format!("n{}", node + 1));
                format!("{connection:?} sends {node}: {}", Vec::from_iter(words).join(" "))
            });
        }
        self.signal((sim, nodes), connection, Arrival::Bytes(bytes, limits));
    }

    /// Delivers `arrival` to the connection's session, if the connection is still open.
    pub(super) fn signal(
        &self,
        (sim, nodes): (&mut Sim, &mut [Node]),
        connection: Connection,
        arrival: Arrival,
    ) {
        if let Some(node) = self.open.get(&connection).map(|node| &mut nodes[*node])
            && let Some(process) = &mut node.process
        {
            process.arrive(connection, arrival);
            node.wake(sim);
        }
    }

    /// Keeps a reply for the client.
    pub(super) fn keep(&mut self, now_us: u64, connection: Connection, reply: Reply) {
        self.replies.entry(connection).or_default().push((now_us, reply));
    }

    pub(crate) fn replies(&self, connection: Connection) -> impl Iterator<Item = &Reply> {
        let replies = self.replies.get(&connection).into_iter().flatten();
        replies.map(|(_, reply)| reply)
    }

    pub(crate) fn take_replies(&mut self, connection: Connection) -> Vec<(u64, Reply)> {
        self.replies.remove(&connection).unwrap_or_default()
    }

    pub(crate) fn take_all_replies(&mut self) -> BTreeMap<Connection, Vec<(u64, Reply)>> {
        std::mem::take(&mut self.replies)
    }

    /// Records that the server closed a connection.
    pub(super) fn closed(&mut self, connection: Connection) {
        self.open.remove(&connection);
    }

    /// Closes the connections of a node that died, and returns them.
    pub(super) fn lost(&mut self, node: usize) -> Vec<Connection> {
        let lost = self.open.iter().filter(|(_, of)| **of == node);
        let lost = lost.map(|(connection, _)| *connection).collect();
        self.open.retain(|_, of| *of != node);
        lost
    }
}

/// Records a reply in the trace.
pub(super) fn record_reply(sim: &mut Sim, connection: Connection, reply: &Reply) {
    let summary = match reply {
        Reply::Simple(text) | Reply::Error(text) => hash_bytes(text.as_bytes()),
        Reply::Int(number) => number.cast_unsigned(),
        Reply::Bulk(bytes) => bytes.len() as u64,
        Reply::Array(items) => items.len() as u64,
        Reply::Nil => 0,
    };
    sim.record(&[81, connection.0.into(), summary], || {
        format!("{connection:?} gets {}", shown_reply(reply))
    });
}

fn shown(bytes: &[u8]) -> String {
    match bytes.split_at_checked(SHOWN_BYTES_MAX) {
        Some((start, [_, ..])) => format!("{}…({} bytes)", start.escape_ascii(), bytes.len()),
        _ => bytes.escape_ascii().to_string(),
    }
}

fn shown_reply(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) | Reply::Error(text) => text.clone(),
        Reply::Int(number) => number.to_string(),
        Reply::Bulk(bytes) => shown(bytes),
        Reply::Nil => "nil".into(),
        Reply::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(shown_reply)).join(" ")),
    }
}
