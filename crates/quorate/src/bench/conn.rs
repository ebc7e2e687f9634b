//! One connection of the load generator.

use std::collections::VecDeque;
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use quorate_client::Endpoint;
use quorate_linearizability::OperationId;
use quorate_tls::Stream;

use super::plan::Kind;
use crate::client::resp::{self, Reply};

/// The initial size of the read buffer, which grows for larger replies.
const READ_BYTES: usize = 16 * 1024;

/// An operation under way.
#[derive(Clone, Copy, Debug)]
pub(super) struct Op {
    pub(super) kind: Kind,
    /// Which key, and which of its elements.
    pub(super) place: u64,
    /// When the operation was first sent. So redirections count as part of its latency.
    pub(super) start: Instant,
    /// The operation's id in the history, if one is recorded and the operation was sent.
    pub(super) recorded: Option<OperationId>,
}

/// A connection, and the operations on it that have no answer yet.
pub(super) struct Conn {
    stream: Stream<TcpStream>,
    /// The client that uses the connection.
    pub(super) client: usize,
    /// The number of the node in the slot map.
    pub(super) node: usize,
    /// Oldest first, which is the order of the replies.
    pub(super) in_flight: VecDeque<Op>,
    /// When the client last added commands to `out`. Used for the timeout.
    pub(super) sent_at: Instant,
    pub(super) out: Vec<u8>,
    written: usize,
    buf: Vec<u8>,
    /// `buf[begin..end]` is not decoded yet.
    begin: usize,
    end: usize,
}

/// Starts a non-blocking connect, whose failure appears at the first read. Blocks instead if TLS, a login or a database
/// is needed.
pub(super) fn connect(
    addr: SocketAddr,
    endpoint: &Endpoint,
    timeout: Duration,
) -> io::Result<Stream<TcpStream>> {
    if endpoint.at("") == Endpoint::default() {
        let socket = TcpStream::connect(addr)?;
        // On Linux and BSD, this works before the connection is established.
        socket.set_nodelay(true)?;
        return Ok(Stream::dialed(socket, None));
    }
    let (socket, tls) = crate::client::Client::open(endpoint, timeout)
        .map_err(io::Error::other)?
        .into_socket();
    socket.set_nonblocking(true)?;
    Ok(Stream::dialed(TcpStream::from_std(socket), tls))
}

impl Conn {
    pub(super) fn open(
        registry: &Registry,
        token: Token,
        mut stream: Stream<TcpStream>,
        client: usize,
        node: usize,
    ) -> io::Result<Self> {
        // Edge-triggered, for reading and writing at once, so that no further system call is needed until the
        // connection is closed.
        registry.register(stream.socket(), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Self {
            stream,
            client,
            node,
            in_flight: VecDeque::new(),
            sent_at: Instant::now(),
            out: Vec::new(),
            written: 0,
            buf: vec![0; READ_BYTES],
            begin: 0,
            end: 0,
        })
    }

    /// Sends as much as the socket accepts. The rest is sent when it is writable again.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Ok(n) => self.written += n,
                // A socket that is not connected yet returns `NotConnected`.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::WouldBlock | io::ErrorKind::NotConnected
                    ) =>
                {
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Reads once. Returns true if there may be more to read, which edge-triggered readiness will not report again.
    pub(super) fn read(&mut self) -> io::Result<bool> {
        if self.begin == self.end {
            (self.begin, self.end) = (0, 0);
        } else if self.end == self.buf.len() {
            self.buf.copy_within(self.begin..self.end, 0);
            (self.begin, self.end) = (0, self.end - self.begin);
            if self.end > self.buf.len() / 2 {
                self.buf.resize(self.buf.len() * 2, 0);
            }
        }
        let free = self.buf.len() - self.end;
        loop {
            return match self.stream.read(&mut self.buf[self.end..]) {
                Ok(0) => Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(n) => {
                    self.end += n;
                    // A short read has emptied the socket (epoll(7)), so no further read is needed.
                    Ok(n == free)
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
                Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
        }
    }

    /// The next complete reply, with the operation that it answers.
    pub(super) fn next_reply(&mut self) -> io::Result<Option<(Op, Reply)>> {
        if self.begin == self.end {
            return Ok(None);
        }
        let bad = |what| io::Error::new(io::ErrorKind::InvalidData, what);
        match resp::decode(&self.buf[self.begin..self.end]) {
            Ok(None) => Ok(None),
            Ok(Some((reply, len))) => {
                self.begin += len;
                let op = self
                    .in_flight
                    .pop_front()
                    .ok_or_else(|| bad("a reply without a command"))?;
                Ok(Some((op, reply)))
            }
            Err(resp::Malformed) => Err(bad("the answer is not RESP")),
        }
    }
}
