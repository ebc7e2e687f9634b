//! A single connection with one command at a time, for tools that talk to a certain node and not to the cluster.
//!
//! It blocks and needs no runtime. It reports every failure, and whether the command may have run
//! ([`ClientError::may_have_run`]).

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use quorate_client_core::{FOREVER, Usage};
use quorate_resolver::{Lookup, SLOW, timed_out};
use quorate_tls::rustls::{ClientConnection, Stream};

use crate::resp::{self, Reply};
use crate::{Endpoint, ServerError};

/// The least number of bytes to read at once.
const READ_BYTES: usize = 64 * 1024;

/// Why a command has no reply.
#[derive(Debug)]
pub enum ClientError {
    /// There is no connection. The command was not sent.
    Connect {
        /// The node's address.
        addr: String,
        /// The cause.
        source: io::Error,
    },
    /// The connection broke, or no answer came in time. The command may have run.
    Broken {
        /// The node's address.
        addr: String,
        /// The cause.
        source: io::Error,
    },
}

impl ClientError {
    /// Whether the node may have run the command.
    pub fn may_have_run(&self) -> bool {
        matches!(self, Self::Broken { .. })
    }
}

impl std::fmt::Display for ClientError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Connect { addr, source } => write!(f, "cannot connect to {addr}: {source}"),
            Self::Broken { addr, source } => match source.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                    write!(f, "{addr} did not answer in time")
                }
                ErrorKind::UnexpectedEof => write!(f, "{addr} closed the connection without an answer"),
                _ => write!(f, "connection to {addr} broke: {source}"),
            },
        }
    }
}

impl std::error::Error for ClientError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Connect { source, .. } | Self::Broken { source, .. } => Some(source),
        }
    }
}

/// Looks up the names of all `nodes` at once, and yields each `host:port` in the order in which to try them: the given one,
/// except that a name that is slow to resolve lets later nodes go first. A node whose name has not resolved within
/// `timeout` is yielded as an error.
pub fn resolved_first(
    nodes: &[String],
    timeout: Duration,
) -> impl Iterator<Item = Result<&str, ClientError>> {
    /// How often the lookups are checked while all that are left are slow.
    const POLL: Duration = Duration::from_millis(10);
    let mut left: Vec<_> = nodes
        .iter()
        .map(|addr| (addr.as_str(), Lookup::begin(addr)))
        .collect();
    std::iter::from_fn(move || {
        loop {
            for index in 0..left.len() {
                let (addr, lookup) = (left[index].0, &left[index].1);
                let _ = lookup.wait(SLOW.min(timeout));
                let is_late = lookup.begun().elapsed() >= timeout;
                let Some(answer) = lookup.answer().or_else(|| is_late.then(|| Err(timed_out()))) else {
                    continue;
                };
                left.remove(index);
                return Some(answer.map(|_| addr).map_err(|source| ClientError::Connect {
                    addr: addr.to_owned(),
                    source,
                }));
            }
            if left.is_empty() {
                return None;
            }
            std::thread::sleep(POLL);
        }
    })
}

/// A connection to a node. Do not use it after an error, because later replies could be assigned to the wrong commands.
#[derive(Debug)]
pub struct Client {
    addr: String,
    stream: TcpStream,
    tls: Option<ClientConnection>,
    timeout: Duration,
    out: Vec<u8>,
    buf: Vec<u8>,
}

impl Client {
    /// Connects to `host:port` or a [URL](Endpoint). The name lookup, connecting and each command can take up to `timeout`.
    pub fn connect(addr: &str, timeout: Duration) -> Result<Self, ClientError> {
        let endpoint = addr.parse().map_err(|why: String| ClientError::Connect {
            addr: "a URL".to_owned(),
            source: io::Error::new(ErrorKind::InvalidInput, why),
        })?;
        Self::open(&endpoint, timeout)
    }

    /// Connects, logs in and selects the database. A wrong login is an error of the kind `PermissionDenied`.
    pub fn open(endpoint: &Endpoint, timeout: Duration) -> Result<Self, ClientError> {
        let addr = &endpoint.addr;
        let connect = || -> io::Result<TcpStream> {
            let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
            for resolved in Lookup::begin(addr).wait(timeout)? {
                match TcpStream::connect_timeout(&resolved, timeout) {
                    Ok(stream) => {
                        stream.set_nodelay(true)?;
                        return Ok(stream);
                    }
                    Err(error) => last = error,
                }
            }
            Err(last)
        };
        let opened = connect().and_then(|stream| Self::over(stream, addr, timeout).begin(endpoint));
        opened.map_err(|source| ClientError::Connect {
            addr: addr.clone(),
            source: quorate_tls::explain(source),
        })
    }

    /// Uses a socket that is connected to the node at `addr`.
    pub fn over(stream: TcpStream, addr: &str, timeout: Duration) -> Self {
        Self {
            addr: addr.to_owned(),
            stream,
            tls: None,
            timeout,
            out: Vec::new(),
            buf: Vec::new(),
        }
    }

    /// Returns the underlying socket, and its TLS state if it is encrypted.
    pub fn into_socket(self) -> (TcpStream, Option<ClientConnection>) {
        (self.stream, self.tls)
    }

    fn begin(mut self, endpoint: &Endpoint) -> io::Result<Self> {
        if let Some(files) = &endpoint.credentials.tls {
            let name = quorate_tls::server_name(&self.addr)?;
            let mut tls = ClientConnection::new(files.load()?, name).map_err(io::Error::other)?;
            self.stream.set_read_timeout(Some(self.timeout))?;
            while tls.is_handshaking() {
                tls.complete_io(&mut self.stream)?;
            }
            self.tls = Some(tls);
        }
        let database = endpoint.database.to_string();
        let login = endpoint
            .credentials
            .login
            .as_ref()
            .map(|login| login.command().to_vec());
        let select = (endpoint.database > 0).then(|| vec![b"SELECT", database.as_bytes()]);
        for command in login.iter().chain(&select) {
            if let Reply::Error(why) = self.exchange(command)? {
                let refusal = ServerError::new(why);
                let kind = match refusal.code() {
                    "WRONGPASS" => ErrorKind::PermissionDenied,
                    _ => ErrorKind::Other,
                };
                return Err(io::Error::new(kind, refusal));
            }
        }
        Ok(self)
    }

    /// The node's address.
    pub fn addr(&self) -> &str {
        &self.addr
    }

    /// Sends a command and waits for its reply. An error reply of the node is returned as [`Reply::Error`].
    pub fn command(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        self.exchange(args).map_err(|source| self.broken(source))
    }

    /// Like [`Client::command`], but extends the timeout by the time for which the command may block.
    pub fn blocking_command(&mut self, args: &[&[u8]]) -> Result<Reply, ClientError> {
        let deadline = Instant::now() + Usage::of(args).blocks.unwrap_or_default() + self.timeout;
        let reply = self.send(args).and_then(|()| self.read(deadline));
        reply.map_err(|source| self.broken(source))
    }

    /// Waits without a limit for what the node sends next to a subscriber.
    pub fn receive(&mut self) -> Result<Reply, ClientError> {
        self.read(Instant::now() + FOREVER)
            .map_err(|source| self.broken(source))
    }

    fn broken(&self, source: io::Error) -> ClientError {
        ClientError::Broken {
            addr: self.addr.clone(),
            source: quorate_tls::explain(source),
        }
    }

    fn exchange(&mut self, args: &[&[u8]]) -> io::Result<Reply> {
        let deadline = Instant::now() + self.timeout;
        self.send(args)?;
        self.read(deadline)
    }

    fn send(&mut self, args: &[&[u8]]) -> io::Result<()> {
        self.out.clear();
        resp::encode(&mut self.out, args);
        self.stream.set_write_timeout(Some(self.timeout))?;
        match &mut self.tls {
            Some(tls) => Stream::new(tls, &mut self.stream).write_all(&self.out),
            None => self.stream.write_all(&self.out),
        }
    }

    fn read(&mut self, deadline: Instant) -> io::Result<Reply> {
        let mut filled = self.buf.len();
        loop {
            match resp::decode(&self.buf[..filled]) {
                Ok(Some((reply, len))) => {
                    self.buf.truncate(filled);
                    self.buf.drain(..len);
                    return Ok(reply);
                }
                Ok(None) => {}
                Err(resp::Malformed) => {
                    return Err(io::Error::new(ErrorKind::InvalidData, "the answer is not RESP"));
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(ErrorKind::TimedOut.into());
            }
            self.stream.set_read_timeout(Some(left))?;
            // The buffer doubles, because a large reply is decoded again after each read.
            self.buf.resize(filled + READ_BYTES.max(filled), 0);
            let read = match &mut self.tls {
                Some(tls) => Stream::new(tls, &mut self.stream).read(&mut self.buf[filled..]),
                None => self.stream.read(&mut self.buf[filled..]),
            };
            match read {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(n) => filled += n,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}
