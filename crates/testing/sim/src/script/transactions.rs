//! The [`World`] methods for raw RESP connections in scripted tests, which drive a simulated cluster step by step.
//! The test's plan must have `transactions` set.

use crate::cluster::Connection;
use crate::transactions::text;
use crate::world::World;

impl World {
    /// Opens a connection. Returns `None` unless the node is up.
    pub fn connect(&mut self, node: usize) -> Option<Connection> {
        self.cluster.open_connection(node)
    }

    /// Like [`World::connect`], for a test that reads with [`World::receive`]. Such a connection may use RESP3.
    pub fn connect_for_bytes(&mut self, node: usize) -> Option<Connection> {
        self.cluster.open_byte_connection(node)
    }

    /// Takes the bytes that have arrived on a connection of [`World::connect_for_bytes`]. `None` once it is closed.
    pub fn receive(&mut self, connection: Connection) -> Option<Vec<u8>> {
        let connections = &mut self.cluster.connections;
        let bytes = connections.output.remove(&connection);
        bytes.or_else(|| connections.is_open(connection).then(Vec::new))
    }

    /// Sends commands as one pipeline.
    pub fn say(&mut self, connection: Connection, commands: &[Vec<impl AsRef<[u8]>>]) {
        self.cluster.send_commands(connection, commands);
    }

    /// Closes the client's side of a connection.
    pub fn disconnect(&mut self, connection: Connection) {
        self.cluster.close_connection(connection);
    }

    /// The replies so far. An array is written `[a b]`, and a null reply `nil`.
    #[must_use]
    pub fn replies(&self, connection: Connection) -> Vec<String> {
        self.cluster.connections.replies(connection).map(text).collect()
    }
}
