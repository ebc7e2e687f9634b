//! One socket with its buffers, its phase and its last signs of life.

use std::io::{self, Write as _};
use std::net::Shutdown;

use bytes::Bytes;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use quorate_storage::StoreId;
use quorate_tls::Stream;

use crate::close::Close;
use crate::greeting::{Greeting, Hello};
use crate::inbox::{Inbox, ReadEnd};
use crate::outbox::{MessageTooLong, Outbox};
use crate::pieces::{Incoming, PIECES_FROM};
use crate::{Channel, PeerCodec, PeerStats};

/// The phase of a connection.
#[derive(Debug)]
pub(crate) enum Phase {
    /// Dialed; the TCP connection is not there yet.
    Connecting,
    /// Waits for the other side's hello. The dialing side has sent its own.
    AwaitHello,
    /// The dialing side's hello was answered. Waits for its accept: then both sides know that both agree.
    AwaitAccept(Box<Hello>),
    /// Frames go both ways.
    Up {
        /// The peer.
        store: StoreId,
        /// Which of its connections this is.
        channel: Channel,
        /// Since when.
        since_us: u64,
        /// The newest protocol version that both sides speak.
        version: u16,
    },
    /// This side has sent its last message, a refusal or the answer to an inquiry, and reads until the other side
    /// closes. To close with unread input would reset the connection, and the other side might lose that message.
    Ended,
}

/// One socket and its buffers.
pub(crate) struct Connection {
    stream: Stream<TcpStream>,
    pub(crate) token: Token,
    /// The store that this side dialed; `None` if the other side dialed.
    pub(crate) dialed: Option<(StoreId, Channel)>,
    pub(crate) phase: Phase,
    pub(crate) inbox: Inbox,
    /// Long messages that are coming in.
    pub(crate) incoming: Incoming,
    outbox: Outbox,
    /// When it was opened, or when this process resumed after a pause.
    pub(crate) opened_us: u64,
    /// When something last came in.
    pub(crate) heard_us: u64,
    /// When something last went out.
    pub(crate) sent_us: u64,
    /// Too much is pending: it takes no more and is closed at the next flush.
    pub(crate) overflowed: bool,
}

impl Connection {
    /// Takes a socket and registers it.
    pub(crate) fn open(
        mut stream: Stream<TcpStream>,
        token: Token,
        dialed: Option<(StoreId, Channel)>,
        registry: &Registry,
        now_us: u64,
    ) -> io::Result<Connection> {
        registry.register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        let phase = if dialed.is_some() {
            Phase::Connecting
        } else {
            Phase::AwaitHello
        };
        Ok(Connection {
            stream,
            token,
            dialed,
            phase,
            inbox: Inbox::default(),
            incoming: Incoming::default(),
            outbox: Outbox::default(),
            opened_us: now_us,
            heard_us: now_us,
            sent_us: now_us,
            overflowed: false,
        })
    }

    /// Whether the TCP connection is there.
    pub(crate) fn connected(&mut self) -> io::Result<bool> {
        if let Some(error) = self.stream.socket().take_error()? {
            return Err(error);
        }
        match self.stream.socket().peer_addr() {
            Ok(_) => Ok(true),
            Err(e) if e.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(e) => Err(e),
        }
    }

    /// A turn's messages leave in one write, so there is nothing to wait for (Nagle's algorithm would).
    pub(crate) fn set_nodelay(&mut self) -> io::Result<()> {
        self.stream.socket().set_nodelay(true)
    }

    /// One read.
    pub(crate) fn read(&mut self, frame_bytes_max: usize, stats: &mut PeerStats) -> io::Result<ReadEnd> {
        let wanted = if matches!(self.phase, Phase::Up { .. }) {
            self.inbox.frame_wanted(frame_bytes_max, self.takes_pieces())
        } else {
            0
        };
        let end = self.inbox.read_from(&mut self.stream, wanted)?;
        if let ReadEnd::Full(n) | ReadEnd::Short(n) = end {
            stats.bytes_in += n as u64;
        }
        Ok(end)
    }

    /// Whether long messages travel in pieces.
    pub(crate) fn takes_pieces(&self) -> bool {
        matches!(self.phase, Phase::Up { version, .. } if version >= PIECES_FROM)
    }

    /// Writes what is pending, unless the socket is known to take nothing.
    pub(crate) fn write(
        &mut self,
        registry: &Registry,
        now_us: u64,
        stats: &mut PeerStats,
    ) -> io::Result<()> {
        if self.outbox.pending() == 0 || self.outbox.blocked() || matches!(self.phase, Phase::Connecting) {
            return Ok(());
        }
        let written = self.outbox.write_to(&mut self.stream)?;
        if written > 0 {
            self.sent_us = now_us;
        }
        stats.bytes_out += written as u64;
        stats.frames_out += self.outbox.take_frames();
        if self.outbox.unfinished() {
            self.report_again(registry)?;
        }
        Ok(())
    }

    /// The socket takes bytes again.
    pub(crate) fn unblock(&mut self) -> io::Result<()> {
        self.outbox.unblock();
        self.stream.flush()
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.stream.is_encrypted()
    }

    /// Asks for another readiness event, because not everything was read or written.
    pub(crate) fn report_again(&mut self, registry: &Registry) -> io::Result<()> {
        registry.reregister(
            self.stream.socket(),
            self.token,
            Interest::READABLE | Interest::WRITABLE,
        )
    }

    /// Queues a handshake message.
    pub(crate) fn greet(&mut self, greeting: &Greeting) {
        self.outbox.push_raw(|out| greeting.encode(out));
    }

    /// Queues a message.
    pub(crate) fn push(
        &mut self,
        frame_bytes_max: usize,
        message: &impl PeerCodec,
    ) -> Result<(), MessageTooLong> {
        let order = self.takes_pieces().then(|| message.order());
        self.outbox.push_message(frame_bytes_max, order, |out| {
            if order.is_some() {
                return message.encode_in_parts(out);
            }
            message.encode(out);
            Bytes::new()
        })
    }

    /// Queues a ping, unless something else is waiting to be sent.
    pub(crate) fn ping(&mut self) {
        if self.outbox.pending() == 0 {
            self.outbox.push_ping();
        }
    }

    /// Bytes that wait for the socket.
    pub(crate) fn pending(&self) -> usize {
        self.outbox.pending()
    }

    pub(crate) fn free_buffers(&mut self) {
        if self.inbox.data().is_empty() {
            self.inbox = Inbox::default();
        }
        self.outbox.free_buffer();
    }

    /// Tells the other side that nothing more comes.
    pub(crate) fn end_output(&mut self) {
        // If it fails, the other side has closed already.
        let _ = self.stream.socket().shutdown(Shutdown::Write);
    }

    /// Deregisters the socket; dropping it closes it.
    pub(crate) fn deregister(&mut self, registry: &Registry) {
        // A socket that cannot be deregistered is closed a moment later, which does the same.
        let _ = registry.deregister(self.stream.socket());
    }

    /// Takes the next handshake message.
    pub(crate) fn take_greeting(&mut self) -> Result<Option<Greeting>, Close> {
        let Some((greeting, length)) = Greeting::parse(self.inbox.data())? else {
            return Ok(None);
        };
        self.inbox.take(length);
        Ok(Some(greeting))
    }
}
