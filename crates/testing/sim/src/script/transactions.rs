//! Connections that speak RESP. They need a plan with `transactions`.

use crate::cluster::Connection;
use crate::transactions::text;
use crate::world::World;

impl World {
    /// `None` unless the node is up and has switched to atomic commands.
    pub fn connect(&mut self, node: usize) -> Option<Connection> {
        self.cluster.open_connection(node)
    }

    /// Commands reach a node, all at once.
    pub fn say(&mut self, connection: Connection, commands: &[Vec<String>]) {
        self.cluster.send_commands(connection, commands);
    }

    /// The replies so far. An array is written `[a b]`, and a null reply `nil`.
    #[must_use]
    pub fn replies(&self, connection: Connection) -> Vec<String> {
        self.cluster.connections.replies(connection).map(text).collect()
    }
}
