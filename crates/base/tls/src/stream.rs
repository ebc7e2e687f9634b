//! A non-blocking socket with optional TLS. An accepted connection's first byte decides whether it is encrypted, so one
//! port can serve both kinds.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use rustls::{ClientConnection, Connection, ServerConfig, ServerConnection};

use crate::explain;

/// The first byte of a TLS handshake. No RESP command, HTTP request or peer handshake begins with it.
pub const HANDSHAKE: u8 = 0x16;

/// How a port treats new connections.
#[derive(Clone, Debug)]
pub struct Acceptor {
    /// The configuration for connections that begin a TLS handshake.
    pub config: Arc<ServerConfig>,
    /// The reply to plaintext connections before they are closed. `None`: they are served.
    pub refusal: Option<&'static [u8]>,
}

/// A socket that behaves the same with and without TLS, as edge-triggered polling requires: a short read has drained
/// the socket, a short write is followed by an event, and whatever a write accepted has reached the socket.
///
/// Reads drive the handshake. After a short write, the caller must offer the rest again. When the socket becomes
/// writable, the caller must call `flush`, which sends what the handshake had to hold back.
#[derive(Debug)]
pub struct Stream<S> {
    socket: S,
    state: State,
}

#[derive(Debug)]
enum State {
    Plain,
    /// Accepted, and waiting for the first byte.
    Undecided(Box<Acceptor>),
    Encrypted(Box<Encrypted>),
}

#[derive(Debug)]
struct Encrypted {
    tls: Connection,
    /// The last byte of a write was encrypted but not reported as written, because the socket has not taken all records
    /// yet. So the caller still has something to write, and keeps the connection open.
    owes_byte: bool,
}

impl<S: Read + Write> Stream<S> {
    /// A socket that was accepted. Without an acceptor it is plain.
    pub fn accepted(socket: S, acceptor: Option<Acceptor>) -> Self {
        let state = acceptor.map_or(State::Plain, |acceptor| State::Undecided(Box::new(acceptor)));
        Self { socket, state }
    }

    /// A socket that was dialed. Without `tls` it is plain.
    pub fn dialed(socket: S, tls: Option<ClientConnection>) -> Self {
        let state = tls.map_or(State::Plain, |tls| State::Encrypted(Encrypted::new(tls)));
        Self { socket, state }
    }

    /// The underlying socket, for anything except reading and writing.
    pub fn socket(&mut self) -> &mut S {
        &mut self.socket
    }

    /// Whether a handshake has begun.
    pub fn is_encrypted(&self) -> bool {
        matches!(self.state, State::Encrypted(_))
    }

    /// The TLS state of an accepted connection, once its handshake has ended.
    pub fn established(&self) -> Option<&ServerConnection> {
        match &self.state {
            State::Encrypted(encrypted) => match &encrypted.tls {
                Connection::Server(tls) if !tls.is_handshaking() => Some(tls),
                _ => None,
            },
            State::Plain | State::Undecided(_) => None,
        }
    }

    /// Whether the next read may do handshake work, which takes far longer than an ordinary read.
    pub fn may_shake_hands(&self) -> bool {
        matches!(self.state, State::Undecided(_)) || self.awaits_handshake()
    }

    /// Whether a handshake must end before anything can be read.
    pub fn awaits_handshake(&self) -> bool {
        match &self.state {
            State::Plain => false,
            State::Undecided(acceptor) => acceptor.refusal.is_some(),
            State::Encrypted(encrypted) => encrypted.tls.is_handshaking(),
        }
    }

    /// Sends TLS's `close_notify`, if the socket takes it without blocking.
    pub fn say_goodbye(&mut self) {
        if let State::Encrypted(encrypted) = &mut self.state {
            encrypted.tls.send_close_notify();
            let _ = encrypted.send(&mut self.socket);
        }
    }

    fn decide(&mut self, acceptor: Acceptor, buffer: &mut [u8]) -> io::Result<usize> {
        if self.socket.read(&mut buffer[..1])? == 0 {
            return Ok(0);
        }
        if buffer[0] == HANDSHAKE {
            let mut tls = ServerConnection::new(acceptor.config).map_err(io::Error::other)?;
            tls.read_tls(&mut &buffer[..1])?;
            self.state = State::Encrypted(Encrypted::new(tls));
            return self.read(buffer);
        }
        // Read the rest even before a refusal: closing with unread input resets the connection. After an error, the
        // next read finds the end.
        let more = self.socket.read(&mut buffer[1..]).unwrap_or(0);
        if let Some(refusal) = acceptor.refusal {
            let _ = self.socket.write(refusal);
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "the other side does not speak TLS, which this port requires",
            ));
        }
        self.state = State::Plain;
        Ok(1 + more)
    }
}

impl<S: Read + Write> Read for Stream<S> {
    #[inline]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.state {
            State::Plain => self.socket.read(buffer),
            _ if buffer.is_empty() => Ok(0),
            State::Undecided(acceptor) => {
                let acceptor = Acceptor::clone(acceptor);
                self.decide(acceptor, buffer)
            }
            State::Encrypted(encrypted) => encrypted.read(&mut self.socket, buffer),
        }
    }
}

impl<S: Read + Write> Write for Stream<S> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.state {
            // Before the other side has said anything, only a refusal is sent.
            State::Plain | State::Undecided(_) => self.socket.write(bytes),
            State::Encrypted(_) if bytes.is_empty() => Ok(0),
            State::Encrypted(encrypted) => encrypted.write(&mut self.socket, bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.state {
            State::Encrypted(encrypted) => encrypted.send(&mut self.socket).map(drop),
            State::Plain | State::Undecided(_) => Ok(()),
        }
    }
}

impl Encrypted {
    fn new(tls: impl Into<Connection>) -> Box<Self> {
        Box::new(Self {
            tls: tls.into(),
            owes_byte: false,
        })
    }

    fn read(&mut self, socket: &mut (impl Read + Write), buffer: &mut [u8]) -> io::Result<usize> {
        let mut source = Source {
            socket,
            is_drained: false,
        };
        let mut filled = 0;
        while filled < buffer.len() {
            match self.tls.reader().read(&mut buffer[filled..]) {
                Ok(taken @ 1..) => filled += taken,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    // With nothing to return yet, read anyway: only the socket can report the end of the stream.
                    if source.is_drained && filled > 0 {
                        break;
                    }
                    match self.tls.read_tls(&mut source) {
                        Ok(_) => {}
                        Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                        Err(_) if filled > 0 => break,
                        Err(error) => return Err(error),
                    }
                    let processed = self.tls.process_new_packets();
                    // Send the next step of the handshake, or the alert that says why it failed.
                    let sent = self.send(source.socket);
                    processed.map_err(|error| explain(io::Error::new(ErrorKind::InvalidData, error)))?;
                    sent?;
                }
                // End of stream. A missing `close_notify` is harmless, because commands and frames delimit themselves.
                Ok(0) | Err(_) => break,
            }
        }
        Ok(filled)
    }

    fn write(&mut self, socket: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
        let mut taken = usize::from(std::mem::take(&mut self.owes_byte));
        loop {
            let more = self.tls.writer().write(&bytes[taken..])?;
            taken += more;
            if !self.send(socket)? {
                self.owes_byte = taken == bytes.len();
                taken -= usize::from(self.owes_byte);
                break;
            }
            if taken == bytes.len() || more == 0 && self.tls.is_handshaking() {
                break;
            }
        }
        if taken == 0 {
            Err(ErrorKind::WouldBlock.into())
        } else {
            Ok(taken)
        }
    }

    /// Sends the records that wait. Returns whether the socket took all.
    fn send(&mut self, socket: &mut impl Write) -> io::Result<bool> {
        while self.tls.wants_write() {
            match self.tls.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(true)
    }
}

/// A reader that notes a short read, which saves the system call that would find nothing.
struct Source<'a, S> {
    socket: &'a mut S,
    is_drained: bool,
}

impl<S: Read> Read for Source<'_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.socket.read(buffer)?;
        self.is_drained = read < buffer.len();
        Ok(read)
    }
}
