//! Backpressure and memory limits for clients that do not read their replies.
//!
//! A client whose socket is full may be about to read, or it may want to send its whole pipeline first. At first only a
//! little of its input is read ahead (buffered without being run). If it has read nothing for a tick, up to
//! `pipeline_bytes_max` is read ahead, because otherwise client and server could wait for each other for ever. A client
//! that reads nothing for ten seconds at its limit is closed.
//!
//! While the node's memory for clients is scarce, almost nothing is read ahead. If other clients wait for that memory in
//! vain, a client that reads nothing is closed sooner (`memory`).

use mio::Registry;

use super::Connections;
use super::memory::STARVED_US;

/// The initial read-ahead limit of a client.
const AHEAD_BYTES: usize = 16 << 20;
/// The read-ahead that every client gets, however much memory the others use.
const AHEAD_BYTES_MIN: usize = 64 << 10;
/// How long a client may read nothing after it has reached its limit.
const STUCK_US: u64 = 10_000_000;
/// How long a client has to read the last reply, after the server has ended the session.
const LINGER_US: u64 = 5_000_000;
/// While a connection lingers, its input is read and discarded, up to this limit. Closing with unread input would reset
/// the connection, and the client could lose the last reply.
const DISCARDED_BYTES_MAX: usize = 512 << 20;

/// The state of a connection that waits for its client to read.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// In the list of connections that every tick checks.
    listed: bool,
    /// The time of the first tick that saw the connection waiting.
    since_us: Option<u64>,
    /// The client has read nothing between two ticks.
    pub(super) stuck: bool,
    /// The sending side is closed, because everything was sent.
    write_closed: bool,
    /// Bytes that came after the end of the session.
    discarded: usize,
}

impl Stall {
    /// Resets the timer, because the client has read something.
    pub(super) fn clear(&mut self) {
        self.since_us = None;
        self.stuck = false;
    }

    /// Whether input after the end of the session is still read.
    pub(super) fn may_discard(&self) -> bool {
        self.discarded < DISCARDED_BYTES_MAX
    }

    pub(super) fn count_discarded(&mut self, bytes: usize) {
        self.discarded += bytes;
    }
}

impl super::Connection {
    /// Closes the sending side, so that the client knows that it has got everything and can close the connection.
    pub(super) fn close_write(&mut self) {
        if !std::mem::replace(&mut self.stall.write_closed, true) {
            self.stall.since_us = None;
            self.socket.say_goodbye();
            // This fails if the client is gone.
            let _ = self.socket.socket().shutdown(std::net::Shutdown::Write);
        }
    }
}

impl Connections {
    /// The memory limit up to which a connection's input is read ahead.
    pub(super) fn ahead_max(&self, at: usize) -> usize {
        let Some(connection) = self.places.get(at).and_then(Option::as_deref) else {
            return 0;
        };
        if !connection.blocked {
            return 0;
        }
        if self.memory.is_scarce() || !connection.session.is_logged_in() {
            return AHEAD_BYTES_MIN;
        }
        let all = connection.session.limits().pipeline_bytes_max;
        if connection.stall.stuck {
            all
        } else {
            all.min(AHEAD_BYTES)
        }
    }

    /// Adds a connection that waits for its client to the list that every tick checks.
    pub(super) fn watch(&mut self, at: usize) {
        if let Some(connection) = self.get(at)
            && (connection.blocked || connection.stall.write_closed)
            && !std::mem::replace(&mut connection.stall.listed, true)
        {
            self.watched.push(at);
        }
    }

    /// Checks the connections that wait for their client. Called every tick.
    pub(crate) fn tick(&mut self, now_us: u64, registry: &Registry) {
        self.check_newcomers(now_us, registry);
        self.let_one_overtake();
        let is_starved = self.is_starved(now_us);
        for at in std::mem::take(&mut self.watched) {
            let (ahead_max, all_held_bytes) = (self.ahead_max(at), self.memory.used());
            let Some(connection) = self.get(at) else { continue };
            connection.stall.listed = false;
            let Some(since_us) = connection.stall.since_us else {
                connection.stall.since_us = Some(now_us);
                self.watch(at);
                continue;
            };
            let waited_us = now_us.saturating_sub(since_us);
            if connection.stall.write_closed {
                if waited_us >= LINGER_US {
                    self.close(at, registry);
                    continue;
                }
            } else if connection.blocked && is_starved && waited_us >= STARVED_US {
                tracing::warn!(
                    client = connection.session.peer(),
                    held_bytes = connection.held,
                    all_held_bytes,
                    "client connection closed: the client reads no replies while others wait for memory; read replies \
                     sooner, or raise clients_bytes_max"
                );
                self.close(at, registry);
                continue;
            } else if connection.blocked {
                let held_up = connection.readable && !connection.ended && !connection.wants_read(ahead_max);
                if connection.stall.stuck && held_up && waited_us >= STUCK_US {
                    tracing::warn!(
                        client = connection.session.peer(),
                        held_bytes = connection.held,
                        all_held_bytes,
                        "client connection closed: the client reads no replies and its input buffer is full; send \
                         shorter pipelines, or raise pipeline_bytes_max and clients_bytes_max"
                    );
                    self.close(at, registry);
                    continue;
                }
                connection.stall.stuck = true;
                self.touch(at);
            }
            self.watch(at);
        }
    }
}
