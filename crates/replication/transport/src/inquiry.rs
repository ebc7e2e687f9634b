//! Before a store is formatted, asks a peer whether it already knows a store with this id. That keeps a node with a
//! wiped disk from rejoining under its old id (P7). The answer also shows the peer's cluster version.
//!
//! The inquiry is a handshake with incarnation zero. The peer answers as to any hello, but does not remember the
//! sender, and the connection ends with the answer.
//!
//! A store that knows no peers cannot ask. It listens instead for peers that are still dialing its address.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use quorate_storage::{ClusterId, Identity, Incarnation, StoreId};
use quorate_tls::{PeerTls, Stream};

use crate::backoff::DELAY_US_MAX;
use crate::greeting::{
    Greeting, GreetingBody, GreetingError, Hello, MAGIC, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN,
};

/// The incarnation of a store that is not formatted yet. No real incarnation has this value.
pub(crate) const UNFORMATTED: Incarnation = Incarnation(0);

/// How long a running store may take to dial again: its longest backoff, and some time for its timer and the network.
const REDIAL_MAX: Duration = Duration::from_micros(DELAY_US_MAX + 300_000);
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// A peer's answer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Inquiry {
    /// The peer's cluster.
    pub cluster: ClusterId,
    /// The cluster version that the peer has in force, which is the oldest protocol version that it speaks.
    pub version: u16,
    /// Why the peer would refuse the store. `None` if it does not know it.
    pub refusal: Option<String>,
}

/// Asks the store `target`, at one of `addresses`, whether it knows store `own` of `cluster`. Blocks for `timeout` at
/// most. Uses TLS if `tls` is given.
///
/// # Errors
/// The peer gave no answer that can be understood.
pub fn inquire_with(
    tls: Option<&PeerTls>,
    addresses: &[SocketAddr],
    cluster: ClusterId,
    own: StoreId,
    target: StoreId,
    timeout: Duration,
) -> io::Result<Inquiry> {
    let until = Instant::now() + timeout;
    let left = || match until.saturating_duration_since(Instant::now()) {
        Duration::ZERO => Err(io::Error::from(ErrorKind::TimedOut)),
        left => Ok(left),
    };
    let mut stream = Err(io::Error::new(ErrorKind::NotFound, "the name has no addresses"));
    for address in addresses {
        stream = TcpStream::connect_timeout(address, left()?);
        if stream.is_ok() {
            break;
        }
    }
    let mut stream = Stream::dialed(stream?, tls.map(PeerTls::dial).transpose()?);
    let identity = Identity {
        cluster,
        store: own,
        incarnation: UNFORMATTED,
    };
    let hello = Hello::bare(identity, 0, target);
    let mut bytes = vec![];
    let greeting = Greeting {
        versions: (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX),
        body: GreetingBody::Hello(hello),
    };
    greeting.encode(&mut bytes);
    stream.socket().set_write_timeout(Some(left()?))?;
    stream.write_all(&bytes)?;
    let mut answer = vec![];
    let mut buffer = [0; 1024];
    loop {
        stream.socket().set_read_timeout(Some(left()?))?;
        let n = stream.read(&mut buffer)?;
        answer.extend_from_slice(&buffer[..n]);
        match Greeting::parse(&answer).map_err(io::Error::other)? {
            Some((greeting, _)) => {
                let (cluster, refusal) = match greeting.body {
                    GreetingBody::Refuse(refusal) => (refusal.by.cluster, Some(refusal.reason)),
                    GreetingBody::Hello(hello) => (hello.identity.cluster, None),
                    GreetingBody::Accept => return Err(io::Error::other(GreetingError::Order)),
                };
                return Ok(Inquiry {
                    cluster,
                    version: greeting.versions.0,
                    refusal,
                });
            }
            None if n == 0 => return Err(ErrorKind::UnexpectedEof.into()),
            None => {}
        }
    }
}

/// Listens at a peer address for as long as a store takes to dial it again. Returns the address of the first one that
/// does, which shows that a running cluster expects one of its stores here. Connections that do not begin like a peer's,
/// such as those of health checks, are ignored.
///
/// # Errors
/// If the address cannot be bound.
pub fn await_dialer(address: SocketAddr) -> io::Result<Option<SocketAddr>> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    let (until, mut accepted) = (Instant::now() + REDIAL_MAX, Vec::new());
    while Instant::now() < until {
        std::thread::sleep(ACCEPT_PAUSE);
        if let Ok((stream, from)) = listener.accept() {
            stream.set_nonblocking(true)?;
            accepted.push((stream, from));
        }
        for (stream, from) in &accepted {
            let mut first = [0; MAGIC.len()];
            if stream.peek(&mut first).is_ok() && (first == MAGIC || first[0] == quorate_tls::HANDSHAKE) {
                return Ok(Some(*from));
            }
        }
    }
    Ok(None)
}
