//! The [`World`] methods for raw RESP connections in scripted tests. They need a plan with `transactions`.

use crate::cluster::Connection;
use crate::transactions::text;
use crate::world::World;

impl World {
    /// Opens a connection. Returns `None` unless the node is up and has switched to atomic commands.
    pub fn connect(&mut self, node: usize) -> Option<Connection> {
        self.cluster.open_connection(node)
    }

    /// Sends commands as one pipeline.
    pub fn say(&mut self, connection: Connection, commands: &[Vec<String>]) {
        self.cluster.send_commands(connection, commands);
    }

    /// The replies so far. An array is written `[a b]`, and a null reply `nil`.
    #[must_use]
    pub fn replies(&self, connection: Connection) -> Vec<String> {
        self.cluster.connections.replies(connection).map(text).collect()
    }
}
