//! The connection of a subscription. It is read only when the application asks for a message, so nothing piles up in
//! the client. If the application is too slow, the node closes the connection.
//!
//! Replies to SUBSCRIBE and UNSUBSCRIBE arrive among the published messages. If the node is silent for `silence_max`,
//! the listener sends a PING; after as long again, the read fails.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use quorate_client_core::{AttemptEnd, Route};
use quorate_resolver::SLOW as LOOKUP_MAX;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{timeout, timeout_at};

use super::opening::Socket;
use super::{Frame, Pool};
use crate::resp::{self, Reply};

/// The least free space in the buffer before a read.
const READ_BYTES: usize = 16 * 1024;

pub(crate) struct Listener {
    pub(crate) route: Route,
    socket: Socket,
    input: Vec<u8>,
    /// The number of bytes of `input` that are already decoded.
    taken: usize,
    /// Messages that arrived while waiting for the reply to a (un)subscribe command.
    pub(crate) early: VecDeque<Reply>,
    silence_max: Duration,
    /// The deadline for hearing from the node, and whether a PING was already sent. Stored here so that it survives a
    /// cancelled read.
    silence: Option<(Instant, bool)>,
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener")
            .field("route", &self.route)
            .finish_non_exhaustive()
    }
}

impl Pool {
    /// Connects and sends commands that each subscribe to one topic. Once the node has replied, the connection is
    /// stored in `kept`, even if the reply is an error.
    pub(crate) async fn listen(
        &self,
        route: &Route,
        frame: &Frame,
        until: Instant,
        kept: &mut Option<Listener>,
    ) -> AttemptEnd {
        let begun = Instant::now();
        // The DNS lookup gets only a short time, because the caller can try another node.
        let socket = match self.open(&route.addr, LOOKUP_MAX, until).await {
            Ok(socket) => socket,
            Err(not_opened) => return not_opened.into(),
        };
        let mut listener = Listener {
            route: route.clone(),
            socket,
            input: Vec::new(),
            taken: 0,
            early: VecDeque::new(),
            silence_max: self.silence_max,
            silence: None,
        };
        match timeout_at(until.into(), listener.change(frame)).await {
            Ok(Ok(reply)) => {
                *kept = Some(listener);
                AttemptEnd::Reply(reply)
            }
            Ok(Err(error)) => AttemptEnd::Lost(quorate_tls::explain(error).to_string()),
            Err(_) => AttemptEnd::Silence(begun.elapsed()),
        }
    }
}

impl Listener {
    /// Changes the subscriptions: sends the (un)subscribe commands in `frame`, which have one reply each. Returns the
    /// first error, or the last reply. Messages that arrive meanwhile are queued in `early`.
    pub(crate) async fn change(&mut self, frame: &Frame) -> io::Result<Reply> {
        self.send(&frame.bytes).await?;
        let mut replies_before_last = frame.queued;
        loop {
            match self.read().await? {
                reply if is_of_kind(&reply, b"message") => self.early.push_back(reply),
                reply if is_pong(&reply) => {}
                reply if replies_before_last == 0 || matches!(reply, Reply::Error(_)) => return Ok(reply),
                _ => replies_before_last -= 1,
            }
        }
    }

    /// The next message. Nothing is lost if the future is dropped.
    pub(crate) async fn message(&mut self) -> io::Result<Reply> {
        loop {
            let reply = self.read().await?;
            if is_of_kind(&reply, b"message") {
                return Ok(reply);
            }
        }
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        let send = async {
            self.socket.write_all(bytes).await?;
            self.socket.flush().await
        };
        timeout(self.silence_max, send).await?
    }

    /// The next reply or message of any kind. Sends a PING if the node is silent.
    async fn read(&mut self) -> io::Result<Reply> {
        loop {
            let decoded = resp::decode(&self.input[self.taken..]);
            if let Some((reply, bytes)) =
                decoded.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?
            {
                self.taken += bytes;
                return Ok(reply);
            }
            self.input.drain(..std::mem::take(&mut self.taken));
            if self.input.is_empty() {
                self.input.shrink_to(4 * READ_BYTES);
            }
            self.input.reserve(READ_BYTES);
            let (until, has_asked) = *self
                .silence
                .get_or_insert((Instant::now() + self.silence_max, false));
            // If the application was away past the deadline, the reply may already be in the socket. Give the runtime a
            // moment to notice it.
            let until = until.max(Instant::now() + self.silence_max / 64);
            match timeout_at(until.into(), self.socket.read_buf(&mut self.input)).await {
                Ok(Ok(0)) => return Err(io::Error::new(ErrorKind::UnexpectedEof, "the node closed it")),
                Ok(read) => self.silence = read.map(|_| None)?,
                Err(_) if has_asked => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "the node does not answer"));
                }
                Err(_) => {
                    self.silence = Some((Instant::now() + self.silence_max, true));
                    self.send(b"*1\r\n$4\r\nPING\r\n").await?;
                }
            }
        }
    }
}

/// Whether the reply is an array whose first element ends with `kind`, as `pmessage` ends with `message`.
fn is_of_kind(reply: &Reply, kind: &[u8]) -> bool {
    matches!(reply, Reply::Array(items) if matches!(items.first(), Some(Reply::Bulk(word)) if word.ends_with(kind)))
}

/// Whether the reply answers a PING. Its form differs once there is a subscription, and the user may lack permission
/// for PING.
fn is_pong(reply: &Reply) -> bool {
    match reply {
        Reply::Simple(text) => text == "PONG",
        Reply::Error(text) => text.starts_with("NOPERM") && text.contains("'ping'"),
        _ => is_of_kind(reply, b"pong"),
    }
}
