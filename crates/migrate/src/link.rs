//! A pipelined connection to Quorate or Redis that reads long replies incrementally.
//!
//! The client library's decoder needs a whole reply in memory, but a reply to DUMP can have any size. So that decoder
//! gets only single-line replies, and bulk strings and arrays are parsed here.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use backon::{BlockingRetryable as _, ExponentialBuilder};
use bytes::Bytes;
use quorate_client::resp::{self, Reply};
use quorate_client::{Endpoint, plain};
use quorate_model_redis::commands::dump::{Input as _, Reader};
use quorate_text::phrases;
use quorate_tls::TlsError;
use quorate_tls::rustls::{ClientConnection, StreamOwned};

use crate::failure::Failure;
use crate::input::Input;
use crate::item::parse;

const LINE_BYTES_MAX: usize = 64 << 10;
const DEPTH_MAX: usize = 16;

/// Why a request failed, and whether to retry it.
#[derive(Debug)]
pub(crate) enum LinkError {
    /// A retry, perhaps on another connection, may succeed.
    Transient(String),
    Permanent(Failure),
}

impl LinkError {
    pub(crate) fn permanent(message: String) -> Self {
        Self::Permanent(Failure::new(message))
    }

    /// Whether an error reply says that the server cannot answer now.
    pub(crate) fn is_transient(error: &str) -> bool {
        let signs = [
            "NOTAPPLIED",
            "UNKNOWN",
            "CLUSTERDOWN",
            "LOADING",
            phrases::TOO_MANY_CLIENTS,
            phrases::SESSION_FROM_FUTURE,
        ];
        signs.iter().any(|sign| error.starts_with(sign))
    }
}

impl From<Failure> for LinkError {
    fn from(failure: Failure) -> Self {
        Self::Permanent(failure)
    }
}

impl From<LinkError> for Failure {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::Transient(message) => Failure::new(message),
            LinkError::Permanent(failure) => failure,
        }
    }
}

/// Repeats `attempt` after each transient error, until `retry_for` has passed since the first one.
pub(crate) fn retry<T>(
    retry_for: Duration,
    attempt: impl FnMut() -> Result<T, LinkError>,
) -> Result<T, Failure> {
    let pauses = ExponentialBuilder::new()
        .with_min_delay(Duration::from_millis(20))
        .with_max_delay(Duration::from_millis(500))
        .without_max_times();
    let mut since = None;
    let may_pass = |error: &LinkError| {
        matches!(error, LinkError::Transient(_))
            && since.get_or_insert_with(Instant::now).elapsed() < retry_for
    };
    attempt
        .retry(pauses)
        .when(may_pass)
        .call()
        .map_err(|error| match error {
            LinkError::Transient(why) => {
                Failure::new(format!("gave up after {} s: {why}", retry_for.as_secs()))
            }
            LinkError::Permanent(failure) => failure,
        })
}

pub(crate) trait Socket: Read + Write + Send {}
impl<T: Read + Write + Send> Socket for T {}

/// The first line of a reply.
pub(crate) enum Head {
    /// A bulk string: this many bytes and a line break follow.
    Bulk(u64),
    /// An array: this many replies follow.
    Array(u64),
    Whole(Reply),
}

/// A connection. It must not be used after an error, because replies may be left unread.
pub(crate) struct Link {
    pub(crate) addr: String,
    /// What the server sends. A reply to DUMP is read from here as it comes.
    pub(crate) reader: Reader<Input<Box<dyn Socket>>>,
    /// The same socket, for its time limits.
    tcp: TcpStream,
    out: Vec<u8>,
}

impl Link {
    /// Connects and logs in. `timeout` is how long the server may be silent.
    pub(crate) fn open(endpoint: &Endpoint, timeout: Duration) -> Result<Self, LinkError> {
        Self::open_as(endpoint, None, timeout)
    }

    /// Like [`Link::open`]. If `certified` is given, the certificate is verified against its host instead of the
    /// endpoint's.
    pub(crate) fn open_as(
        endpoint: &Endpoint,
        certified: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, LinkError> {
        let mut bare = endpoint.clone();
        let other = certified.and_then(|addr| Some((addr, bare.credentials.tls.take()?)));
        bare.database = 0;
        let login = bare.credentials.login.take();
        let client =
            plain::Client::open(&bare, timeout).map_err(|error| LinkError::Transient(error.to_string()))?;
        let (stream, mut tls) = client.into_socket();
        if let Some((addr, files)) = other {
            let begin = || {
                ClientConnection::new(files.load()?, quorate_tls::server_name(addr)?)
                    .map_err(io::Error::other)
            };
            tls = Some(begin().map_err(|error| LinkError::permanent(error.to_string()))?);
        }
        let tcp = stream
            .try_clone()
            .map_err(|error| LinkError::Transient(error.to_string()))?;
        let socket: Box<dyn Socket> = match tls {
            Some(tls) => Box::new(StreamOwned::new(tls, stream)),
            None => Box::new(stream),
        };
        let mut link = Self {
            addr: bare.addr,
            reader: Reader::new(Input::new(socket)),
            tcp,
            out: Vec::new(),
        };
        link.set_timeout(timeout)?;
        if let Some(login) = login {
            let mut reply = link.ask(&login.command())?;
            // Before version 6, Redis has no users.
            if matches!(&reply, Reply::Error(why) if why.starts_with("ERR wrong number")) {
                reply = link.ask(&[b"AUTH", &login.password])?;
            }
            if let Reply::Error(why) = reply {
                // An error about an unknown command quotes its arguments.
                let why = why.split(", with args").next().unwrap_or_default();
                return Err(link.unexpected("AUTH", &Reply::Error(why.to_owned())));
            }
        }
        Ok(link)
    }

    pub(crate) fn set_timeout(&self, timeout: Duration) -> Result<(), LinkError> {
        let set = self.tcp.set_read_timeout(Some(timeout));
        set.and_then(|()| self.tcp.set_write_timeout(Some(timeout)))
            .map_err(|error| self.broken(&error))
    }

    /// Queues a command. It is sent when the next reply is read.
    pub(crate) fn push(&mut self, words: &[&[u8]]) {
        resp::encode(&mut self.out, words);
    }

    /// Queues commands that are encoded already.
    pub(crate) fn push_encoded(&mut self, commands: &[u8]) {
        self.out.extend_from_slice(commands);
    }

    /// Sends a command when no reply is outstanding, and returns its reply.
    pub(crate) fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, LinkError> {
        self.push(words);
        self.reply()
    }

    /// Sends a command given as space-separated words, and turns an error reply into an error.
    pub(crate) fn expect(&mut self, line: &str) -> Result<Reply, LinkError> {
        match self.ask(&Vec::from_iter(line.split(' ').map(str::as_bytes)))? {
            error @ Reply::Error(_) => Err(self.unexpected(line, &error)),
            reply => Ok(reply),
        }
    }

    /// Sends an INFO command, and returns its fields.
    pub(crate) fn info(&mut self, line: &str) -> Result<Vec<(String, String)>, LinkError> {
        let text = match self.expect(line)? {
            Reply::Bulk(text) => text,
            other => return Err(self.unexpected(line, &other)),
        };
        let text = String::from_utf8_lossy(&text);
        let fields = text.lines().filter_map(|line| line.split_once(':'));
        Ok(fields.map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// A page of keys, and the next cursor unless it is the last page.
    pub(crate) fn scan(&mut self, cursor: &str) -> Result<(Option<String>, Vec<Vec<u8>>), LinkError> {
        let mut reply = self.ask(&[b"SCAN", cursor.as_bytes(), b"COUNT", b"1000"])?;
        if let Reply::Array(parts) = &mut reply
            && let [Reply::Bulk(next), Reply::Array(keys)] = &mut parts[..]
            && keys.iter().all(|key| matches!(key, Reply::Bulk(_)))
        {
            let next = (next != b"0").then(|| String::from_utf8_lossy(next).into_owned());
            let keys = keys.drain(..).filter_map(|key| match key {
                Reply::Bulk(key) => Some(key),
                _ => None,
            });
            return Ok((next, keys.collect()));
        }
        Err(self.unexpected("SCAN", &reply))
    }

    /// Fails if the selected database has a key. `database` is its number, for the message.
    pub(crate) fn check_empty(&mut self, database: u64) -> Result<(), LinkError> {
        let mut cursor = Some("0".to_owned());
        while let Some(at) = cursor {
            let (next, keys) = self.scan(&at)?;
            if !keys.is_empty() {
                return Err(LinkError::Permanent(Failure::usage(format!(
                    "database {database} of {} has keys; say what happens to those that come again: --existing keep, \
                     or --existing replace",
                    self.addr
                ))));
            }
            cursor = next;
        }
        Ok(())
    }

    pub(crate) fn head(&mut self) -> Result<Head, LinkError> {
        if !self.out.is_empty() {
            let socket = self.reader.from.get_mut();
            let sent = socket.write_all(&self.out).and_then(|()| socket.flush());
            sent.map_err(|error| self.broken(&error))?;
            self.out.clear();
        }
        let line = self.reader.from.line(LINE_BYTES_MAX).unwrap_or_default();
        let head = || {
            let (kind, rest) = line.strip_suffix(b"\r\n")?.split_first()?;
            Some(match (kind, parse(rest)) {
                (b'$', Some(length)) => Head::Bulk(length),
                (b'*', Some(count)) => Head::Array(count),
                _ => Head::Whole(resp::decode(&line).ok()??.0),
            })
        };
        head().ok_or_else(|| self.unreadable())
    }

    pub(crate) fn reply(&mut self) -> Result<Reply, LinkError> {
        let head = self.head()?;
        self.rest(head, DEPTH_MAX)
    }

    fn rest(&mut self, head: Head, depth: usize) -> Result<Reply, LinkError> {
        Ok(match head {
            Head::Whole(reply) => reply,
            Head::Bulk(length) => Reply::Bulk(self.body(length)?.into()),
            Head::Array(_) if depth == 0 => return Err(self.unreadable()),
            Head::Array(count) => {
                let next = |_| self.head().and_then(|head| self.rest(head, depth - 1));
                Reply::Array((0..count).map(next).collect::<Result<_, _>>()?)
            }
        })
    }

    /// Reads the bytes that follow a [`Head::Bulk`].
    fn body(&mut self, length: u64) -> Result<Bytes, LinkError> {
        let body = self.reader.from.take_long(length);
        let body = body.filter(|_| self.reader.from.line_break().is_some());
        body.ok_or_else(|| self.unreadable())
    }

    /// Says why a reply could not be read.
    pub(crate) fn unreadable(&self) -> LinkError {
        match &self.reader.from.stopped {
            Some(error) => self.broken(error),
            None => LinkError::permanent(format!("{} has sent an answer that cannot be read", self.addr)),
        }
    }

    fn broken(&self, error: &io::Error) -> LinkError {
        let addr = &self.addr;
        LinkError::Transient(match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => format!("{addr} did not answer in time"),
            ErrorKind::UnexpectedEof => format!("{addr} closed the connection"),
            _ => match TlsError::of(error) {
                Some(cause) => format!("the connection to {addr} broke: {cause}"),
                None => format!("the connection to {addr} broke: {error}"),
            },
        })
    }

    /// Converts an error reply, or a reply of the wrong type, into an error.
    pub(crate) fn unexpected(&self, command: &str, reply: &Reply) -> LinkError {
        let said = |what: &str| format!("{} answers {command} with: {what}", self.addr);
        match reply {
            Reply::Error(why) if LinkError::is_transient(why) => LinkError::Transient(said(why)),
            Reply::Error(why) => LinkError::permanent(said(why)),
            _ => LinkError::permanent(said("a reply of an unknown form")),
        }
    }
}

/// The text of a string reply. Empty for any other reply.
pub(crate) fn text_of(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        _ => String::new(),
    }
}

/// A field of [`Link::info`]; empty if there is none.
pub(crate) fn field(info: &[(String, String)], name: &str) -> String {
    let found = info.iter().find(|(of, _)| of == name);
    found.map(|(_, value)| value.clone()).unwrap_or_default()
}

/// The non-empty databases in the result of [`Link::info`], each with its number of keys.
pub(crate) fn databases(info: &[(String, String)]) -> Vec<(u64, u64)> {
    let database = |(name, value): &(String, String)| {
        let keys = value.strip_prefix("keys=")?.split(',').next()?;
        Some((name.strip_prefix("db")?.parse().ok()?, keys.parse().ok()?))
    };
    info.iter().filter_map(database).collect()
}
