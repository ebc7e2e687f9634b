//! The server's part in keeping client connections within `clients_bytes_max`.
//!
//! A *session* is a connection's protocol state, and `at` is the connection's index in the table. Sessions wait in two
//! queues: `tickets` for memory for replies, and `commands` for room to read a large command.
//!
//! Sessions slow down, wait and refuse commands by themselves as their shared [budget](quorate_resp::ClientMemory) fills.
//! This module wakes those whose wait is over, and closes connections where nothing else helps: if clients that read
//! nothing keep others waiting, or if memory that could not be reserved, such as that of messages, exceeds the budget.

use std::collections::BTreeMap;

use mio::Registry;

use super::Connections;

/// How long the queue for memory may stand still before the clients that have read nothing in that time are closed.
pub(super) const STARVED_US: u64 = 2_000_000;
/// Large commands that wait are refused if none could be read for this long.
const COMMAND_WAIT_US: u64 = 30_000_000;
/// A large command that has been next for this long no longer waits for the rest of the node, which may never become idle.
const NODE_WAIT_US: u64 = 2_000_000;
/// When a connection must be closed, the memory of a client that reads nothing counts this many times.
const UNREAD_WEIGHT: usize = 16;

impl Connections {
    /// Whether a session waits for memory. Another worker may free it, which raises no event here.
    pub(crate) fn awaits_memory(&self) -> bool {
        !self.tickets.is_empty() || !self.commands.is_empty()
    }

    /// See [`quorate_resp::ClientMemory::set_node_room`]. Returns whether a command waits for more.
    pub(crate) fn set_node_room(&mut self, bytes: usize, now_us: u64) -> bool {
        let (wanted, (next, since_us)) = (self.memory.next_command_bytes(), self.next_command);
        let is_due = wanted > bytes
            && next == self.memory.next_command()
            && now_us.saturating_sub(since_us) >= NODE_WAIT_US;
        let room = if is_due { wanted } else { bytes };
        if self.memory.set_node_room(room) < room {
            self.woken_at = None;
        }
        wanted > bytes
    }

    /// Lets the sessions go on whose reservations have been granted.
    #[cold]
    pub(super) fn wake_granted(&mut self) {
        let state = self.memory.next_command().map(|next| (next, self.memory.used()));
        let later = match state {
            Some(_) if std::mem::replace(&mut self.woken_at, state) == state => {
                std::mem::take(&mut self.commands)
            }
            Some((next, _)) => self.commands.split_off(&(next + 1)),
            None => BTreeMap::new(),
        };
        for at in std::mem::replace(&mut self.commands, later).into_values() {
            if self.get(at).is_some() {
                self.queue(at);
            }
        }
        let first_waiting = self.memory.grant().unwrap_or(u64::MAX);
        let waiting = self.tickets.split_off(&first_waiting);
        for (ticket, at) in std::mem::replace(&mut self.tickets, waiting) {
            if let Some(connection) = self.get(at) {
                connection.session.memory_granted(ticket);
                self.queue(at);
            }
        }
    }

    /// Lets one client that waits for a single reply pass the queue, which may be full of pipelines that nobody reads.
    /// Called every tick, which is too seldom to starve the others.
    pub(super) fn let_one_overtake(&mut self) {
        let overtakes = |at: &usize| {
            self.places[*at]
                .as_mut()
                .is_some_and(|connection| connection.session.overtake_for_memory())
        };
        if let Some(at) = self.tickets.values().copied().find(overtakes) {
            self.queue(at);
        }
    }

    /// Whether the node's queue for memory has stood still for [`STARVED_US`], unsent replies have just caused a command
    /// to be refused, or huge replies overdraw the budget. Called every tick.
    pub(super) fn is_starved(&mut self, now_us: u64) -> bool {
        // The node's shortage may have ended, or the command have been refused.
        self.woken_at = None;
        let next = self.memory.next_command();
        if next.is_none() || next != self.next_command.0 {
            self.next_command = (next, now_us);
        } else if now_us.saturating_sub(self.next_command.1) >= COMMAND_WAIT_US {
            self.memory.refuse_waiting_commands();
        }
        let first = self.memory.grant();
        if first.is_none() || first != self.first_ticket.0 {
            self.first_ticket = (first, now_us);
        }
        let before = std::mem::replace(&mut self.crowded_out, self.memory.crowded_out());
        before != self.crowded_out
            || now_us.saturating_sub(self.first_ticket.1) >= STARVED_US
            || self.memory.is_overdrawn()
    }

    /// Accounts for a message that a session has just taken. One message is copied for each of its receivers, so the
    /// budget could be exceeded many times over before the end of the turn.
    pub(crate) fn count_message(&mut self, at: usize, registry: &Registry) {
        self.touch(at);
        if let Some(connection) = self.get(at) {
            connection.session.report_memory();
        }
        if self.memory.is_exceeded() {
            self.flush(registry);
        }
    }

    /// Closes the connections that use the most memory until the node is within its limit. Only workers above their
    /// share do so. Clients that leave their replies unread go first, unless another holds far more.
    #[cold]
    pub(super) fn close_largest(&mut self, registry: &Registry) {
        while self.memory.is_exceeded() && self.held > self.memory.bytes_max() / self.worker.count {
            let connections = self.places.iter().enumerate();
            let held = connections.filter_map(|(at, place)| {
                let connection = place.as_ref()?;
                let weight = if connection.stall.stuck { UNREAD_WEIGHT } else { 1 };
                Some((weight * connection.held, connection.held, at))
            });
            let Some((_, held_bytes, at)) = held.max() else {
                return;
            };
            let client = self
                .get(at)
                .map(|connection| connection.session.peer().to_owned());
            tracing::warn!(
                client,
                held_bytes,
                all_held_bytes = self.memory.used(),
                "client connection closed: client buffers exceed clients_bytes_max, and this client uses the most or leaves \
                 its replies unread; send shorter pipelines, or raise the limit"
            );
            self.close(at, registry);
        }
    }
}
