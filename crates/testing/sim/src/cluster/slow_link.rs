//! One direction of a link with limited bandwidth. Its messages go through the transport's own queues, frames and pieces.
//!
//! As between real nodes, each worker has a connection, and the first has another for bulk data. Their sockets hold a few
//! bytes each, and share the link packet by packet. Latency and faults come afterwards, in `network`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Write};

use quorate_proto::{PeerMessage, Unsent};
use quorate_storage::StoreId;
use quorate_transport::{Channel, Inbox, Outbox, PeerStats, Pushed, QueueLimits};

use crate::counts::LinkCounts;

/// More than any simulated message has.
const FRAME_BYTES_MAX: usize = 1 << 30;

/// The sending worker, and which of its connections this is.
type ConnectionKey = (usize, Channel);

/// The bytes that a socket has taken and not sent yet.
struct Socket {
    unsent: VecDeque<u8>,
    capacity: usize,
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(self.capacity - self.unsent.len());
        if taken == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.unsent.extend(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Connection {
    outbox: Outbox,
    socket: Socket,
    inbox: Inbox,
}

/// The connections of one direction, for as long as they last.
#[derive(Default)]
pub(super) struct SlowLink {
    connections: BTreeMap<ConnectionKey, Connection>,
    /// The connection that has sent the last packet.
    last: Option<ConnectionKey>,
    /// The length of that packet, while it occupies the link.
    packet_bytes: Option<usize>,
}

impl SlowLink {
    pub(super) fn push(
        &mut self,
        key: ConnectionKey,
        message: &PeerMessage,
        limits: QueueLimits,
        counts: &mut LinkCounts,
    ) -> Pushed {
        let connection = self.connections.entry(key).or_insert_with(|| Connection {
            outbox: Outbox::new(FRAME_BYTES_MAX, limits),
            socket: Socket {
                unsent: VecDeque::new(),
                capacity: limits.socket_bytes(),
            },
            inbox: Inbox::default(),
        });
        let pushed = connection.outbox.push(message);
        match pushed {
            Pushed::Framed => {}
            Pushed::Queued => counts.queued += 1,
            Pushed::Dropped => counts.dropped += 1,
            Pushed::TooLong(bytes) => unreachable!("a message of {bytes} bytes"),
        }
        pushed
    }

    /// Fills the sockets. If the link is free, begins the next packet and returns its length.
    pub(super) fn flush(&mut self, limits: QueueLimits) -> io::Result<Option<usize>> {
        for Connection { outbox, socket, .. } in self.connections.values_mut() {
            outbox.write_to(socket)?;
        }
        if self.packet_bytes.is_some() {
            return Ok(None);
        }
        let ready = self.connections.iter();
        let mut ready = ready.filter(|(_, connection)| !connection.socket.unsent.is_empty());
        let after_last = ready.clone().find(|(key, _)| Some(**key) > self.last);
        if let Some((key, connection)) = after_last.or_else(|| ready.next()) {
            self.last = Some(*key);
            self.packet_bytes = Some(connection.socket.unsent.len().min(limits.piece_bytes));
        }
        Ok(self.packet_bytes)
    }

    /// Ends the packet that occupies the link. Returns its sending worker, and the messages that it completes.
    pub(super) fn end_packet(&mut self, counts: &mut LinkCounts) -> (usize, Vec<PeerMessage>) {
        let (Some(key), Some(bytes)) = (self.last, self.packet_bytes.take()) else {
            unreachable!("no packet is under way");
        };
        let Some(Connection {
            outbox,
            socket,
            inbox,
        }) = self.connections.get_mut(&key)
        else {
            unreachable!("a packet of no connection");
        };
        let mut packet = io::Read::take(&mut socket.unsent, bytes as u64);
        while packet.limit() > 0 {
            inbox.read_from(&mut packet, 0).expect("memory can be read");
        }
        outbox.unblock();
        let (mut messages, mut stats) = (Vec::new(), PeerStats::default());
        let taken = inbox.take_messages(FRAME_BYTES_MAX, &mut stats, |message| messages.push(message));
        taken.expect("a receiver accepts what an outbox writes");
        counts.pieces += stats.pieces_in;
        (key.0, messages)
    }

    /// The bytes that have not crossed the link yet.
    pub(super) fn pending(&self) -> usize {
        let pending = |connection: &Connection| connection.outbox.pending() + connection.socket.unsent.len();
        self.connections.values().map(pending).sum()
    }

    /// See [`Outbox::take_unsent`].
    pub(super) fn take_unsent(&mut self, worker: usize, peer: StoreId, out: &mut Vec<(StoreId, Unsent)>) {
        let own = (worker, Channel::Raft)..=(worker, Channel::Bulk);
        for (_, connection) in self.connections.range_mut(own) {
            connection.outbox.take_unsent(peer, out);
        }
    }
}
