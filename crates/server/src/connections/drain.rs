//! Connection draining: when the node stops, each connection is closed at a moment when no reply is outstanding.
//!
//! The node cannot announce that it stops, because a client would take the message for the reply to its next command.
//! But a closed connection makes the client go elsewhere, and most clients check for that before they reuse a
//! connection. So each connection is closed silently, right after the reply to its last command.
//!
//! `at` is a connection's index in the table, and its *session* is its protocol state.

use super::{Connection, Connections};

impl Connections {
    /// From now on, closes each connection as soon as it has no command in progress.
    pub(crate) fn drain(&mut self) {
        self.draining = true;
        for at in 0..self.places.len() {
            if let Some(connection) = self.get(at) {
                // A blocked client would never become idle. It has consumed nothing, and can block again on another
                // node.
                connection.session.hang_up();
                self.queue(at);
                self.touch(at);
            }
        }
    }

    /// Closes the connections that are open now, including blocked ones, once their commands in progress are answered.
    pub(crate) fn dismiss(&mut self) {
        self.stop_reading();
        for at in 0..self.places.len() {
            if self.get(at).is_some() {
                self.queue(at);
            }
        }
    }

    /// Stops reading commands, for connections that never become idle. Commands that were already read are still
    /// answered.
    pub(crate) fn stop_reading(&mut self) {
        for at in 0..self.places.len() {
            if let Some(connection) = self.get(at) {
                connection.session.end();
                self.touch(at);
            }
        }
    }
}

impl Connection {
    /// Whether everything that the client has sent has its reply in the output, and nothing more is in the socket.
    pub(super) fn has_answered_all(&mut self) -> bool {
        self.session.has_answered() && !matches!(self.socket.socket().peek(&mut [0]), Ok(1..))
    }
}
