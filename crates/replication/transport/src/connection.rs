//! One peer connection: its socket, buffers, handshake phase and keepalive timers.
//!
//! Two stores have one connection per *channel*: one for Raft messages and one for snapshots. The Raft channel may have
//! *worker links*: extra connections, one for each further worker thread.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr};

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use quorate_proto::Unsent;
use quorate_storage::StoreId;
use quorate_tls::Stream;

use crate::close::Close;
use crate::greeting::{Greeting, Hello};
use crate::inbox::{Inbox, ReadEnd};
use crate::outbox::{Outbox, Pushed};
use crate::{Channel, PeerCodec, PeerStats, QueueLimits};

/// After reading this many bytes from one connection, the event loop moves on to the others.
pub(crate) const READ_BYTES_MAX: usize = 1 << 20;
/// The handshake's timeout, including the time to connect.
const HANDSHAKE_US_MAX: u64 = 2_000_000;
/// After this long without sending, a ping is sent.
const IDLE_US_MAX: u64 = 500_000;
/// The connection is closed after this long without any input, pings included, or in which the peer has taken none of
/// the bytes that wait for it.
const SILENCE_US_MAX: u64 = 3_000_000;
/// A longer gap between two timer calls means that this process was paused or busy. It could not read then, so the gap
/// does not count as silence of the peers.
pub(crate) const PAUSE_US_MIN: u64 = 500_000;

const _: () = assert!(
    IDLE_US_MAX * 3 < SILENCE_US_MAX,
    "a lost ping or two must not break a connection"
);

/// The phase of a connection.
#[derive(Clone, Debug)]
pub(crate) enum Phase {
    /// This side has dialed, and the TCP connection is not established yet.
    Connecting,
    /// Waits for the other side's hello. The dialing side has sent its own.
    AwaitHello,
    /// This side has answered the dialer's hello, and waits for its accept.
    AwaitAccept(Box<Hello>),
    /// The dialer has the other side's hello, and its oldest and newest protocol version. It accepts once all worker
    /// links are ready.
    AwaitWorkerLinks(Box<Hello>, (u16, u16)),
    /// A worker link on which both sides have sent their hello. It is not read until its channel is up.
    Parked,
    /// Frames go both ways.
    Up {
        /// The peer.
        store: StoreId,
        /// Which of its connections this is.
        channel: Channel,
        /// Since when.
        since_us: u64,
    },
    /// This side has sent its last message (a refusal, or the answer to a new store that asks whether its id is known),
    /// and reads until the other side closes. Closing with unread input would reset the connection, and the other side
    /// might lose that message.
    Ended,
}

/// One socket and its buffers.
pub(crate) struct Connection {
    stream: Stream<TcpStream>,
    pub(crate) token: Token,
    /// The store that this side dialed; `None` if the other side dialed.
    pub(crate) dialed: Option<(StoreId, Channel)>,
    pub(crate) phase: Phase,
    /// For a worker link: the token of its channel, and its number.
    pub(crate) worker_link_of: Option<(usize, u8)>,
    /// For a channel that is not up yet: its worker links that are ready, by number.
    pub(crate) worker_links: BTreeMap<u8, Box<Connection>>,
    pub(crate) inbox: Inbox,
    outbox: Outbox,
    /// When it was opened, or when this process resumed after a pause.
    pub(crate) opened_us: u64,
    /// When something last came in.
    pub(crate) heard_us: u64,
    /// When something last went out.
    pub(crate) sent_us: u64,
}

/// Keeps a backlog out of the kernel, whose send buffer holds several MiB and lets no heartbeat pass. The bytes in flight
/// are not limited, so a long fast link stays full.
#[cfg(target_os = "linux")]
fn limit_unsent_bytes(socket: &TcpStream) {
    let bytes = QueueLimits::default().socket_bytes() as u32;
    // Some sandboxes lack the option. The connection works without it.
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
}

#[cfg(not(target_os = "linux"))]
fn limit_unsent_bytes(_: &TcpStream) {}

impl Connection {
    /// Takes a socket and registers it.
    pub(crate) fn open(
        mut stream: Stream<TcpStream>,
        token: Token,
        dialed: Option<(StoreId, Channel)>,
        frame_bytes_max: usize,
        registry: &Registry,
        now_us: u64,
    ) -> io::Result<Connection> {
        limit_unsent_bytes(stream.socket());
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
            worker_link_of: None,
            worker_links: BTreeMap::new(),
            inbox: Inbox::default(),
            outbox: Outbox::new(frame_bytes_max, QueueLimits::default()),
            opened_us: now_us,
            heard_us: now_us,
            sent_us: now_us,
        })
    }

    /// Registers the socket with another thread's event loop.
    pub(crate) fn register(&mut self, registry: &Registry, token: Token, now_us: u64) -> io::Result<()> {
        (self.token, self.heard_us) = (token, now_us);
        registry.register(
            self.stream.socket(),
            token,
            Interest::READABLE | Interest::WRITABLE,
        )
    }

    pub(crate) fn peer_address(&mut self) -> io::Result<SocketAddr> {
        self.stream.socket().peer_addr()
    }

    /// Whether the TCP connection is established.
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

    /// Turns off Nagle's algorithm. Messages are already batched into one write per event loop iteration.
    pub(crate) fn set_nodelay(&mut self) -> io::Result<()> {
        self.stream.socket().set_nodelay(true)
    }

    /// Reads from the socket once.
    pub(crate) fn read(&mut self, frame_bytes_max: usize, stats: &mut PeerStats) -> io::Result<ReadEnd> {
        let wanted = if matches!(self.phase, Phase::Up { .. }) {
            self.inbox.frame_wanted(frame_bytes_max)
        } else {
            0
        };
        let end = self.inbox.read_from(&mut self.stream, wanted)?;
        if let ReadEnd::Full(n) | ReadEnd::Short(n) = end {
            stats.bytes_in += n as u64;
        }
        Ok(end)
    }

    /// Writes what is pending, unless the socket is known to be full.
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

    /// Notes that the socket is writable again.
    pub(crate) fn unblock(&mut self) -> io::Result<()> {
        self.outbox.unblock();
        self.stream.flush()
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.stream.is_encrypted()
    }

    /// Re-arms the socket. Events are edge-triggered, so a caller that stops reading or writing before the socket would
    /// block gets no further event without this.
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

    /// Queues a message. Returns false if it is too long for a frame.
    pub(crate) fn push(&mut self, to: StoreId, message: &impl PeerCodec, stats: &mut PeerStats) -> bool {
        match self.outbox.push(message) {
            Pushed::Framed | Pushed::Queued => stats.messages_out += 1,
            Pushed::Dropped => stats.messages_shed += 1,
            Pushed::TooLong(bytes) => {
                stats.messages_dropped += 1;
                tracing::error!(%to, bytes, "message too long for a frame, dropped");
                return false;
            }
        }
        true
    }

    /// Queues a ping if one is due, and fails if a deadline has passed.
    pub(crate) fn keep_alive(&mut self, now_us: u64, was_paused: bool) -> Result<(), Close> {
        if was_paused {
            self.heard_us = now_us;
            self.opened_us = now_us;
        }
        let up = matches!(self.phase, Phase::Up { .. });
        if !up && now_us.saturating_sub(self.opened_us) >= HANDSHAKE_US_MAX {
            return Err(Close::Deadline);
        } else if up && now_us.saturating_sub(self.heard_us) >= SILENCE_US_MAX {
            return Err(Close::Silent);
        } else if up && now_us.saturating_sub(self.sent_us) >= IDLE_US_MAX {
            return self.probe(now_us);
        }
        Ok(())
    }

    /// Makes the next write find out whether the connection works, after a while in which nothing went out.
    fn probe(&mut self, now_us: u64) -> Result<(), Close> {
        if self.outbox.pending() == 0 {
            self.outbox.push_ping();
        } else if self.outbox.blocked() {
            if now_us.saturating_sub(self.sent_us.max(self.opened_us)) >= SILENCE_US_MAX {
                return Err(Close::Stalled);
            }
            // A socket reports only when it is half empty, which on a slow link takes longer than its first free byte.
            self.outbox.unblock();
        }
        Ok(())
    }

    /// Bytes that wait for the socket.
    pub(crate) fn pending(&self) -> usize {
        self.outbox.pending()
    }

    pub(crate) fn is_full_for_circuits(&self) -> bool {
        self.outbox.is_full_for_circuits()
    }

    /// See [`Outbox::take_unsent`].
    pub(crate) fn take_unsent(&mut self, out: &mut Vec<(StoreId, Unsent)>) {
        if let Phase::Up { store, .. } = self.phase {
            self.outbox.take_unsent(store, out);
        }
    }

    pub(crate) fn free_buffers(&mut self) {
        self.inbox.free_buffer();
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

    /// Decodes the messages of all complete frames, and passes them to `take`.
    pub(crate) fn take_messages<M: PeerCodec>(
        &mut self,
        length_max: usize,
        stats: &mut PeerStats,
        take: impl FnMut(M),
    ) -> Result<(), Close> {
        Ok(self.inbox.take_messages(length_max, stats, take)?)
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
