//! Opens connections: dials peers and accepts them.
//!
//! The store with the higher id dials. If the other store has moved to a new address, it would never be dialed there.
//! So a store that misses one with a higher id **calls** it: it connects, says its address in the hello, and is
//! refused. Then the called side dials that address, unless the one that it knows leads there as well.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::task::Poll;

use mio::Token;
use mio::net::TcpStream;
use quorate_storage::StoreId;
use quorate_tls::{Acceptor, PeerTls, Stream};

use super::Peers;
use crate::backoff::Backoff;
use crate::connection::{Connection, Phase};
use crate::greeting::TLS_REQUIRED;
use crate::{Channel, PeerCodec};

/// The most accepted connections without a finished handshake. A further one takes the place of the oldest: a port scanner must
/// neither use up the file descriptors that clients and the log need, nor keep peers out. If the limit of open files is low, it is an eighth of that.
const STRANGERS_MAX: usize = 256;
/// A store with a higher id that has not connected for this long is called, again and again. Mostly it connects
/// earlier, since it dials every second or so.
const CALL_US: u64 = 1_500_000;

/// [`STRANGERS_MAX`], or what the limit of open files leaves for them.
pub(super) fn strangers_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let eighth = limit.and_then(|limit| usize::try_from(limit / 8).ok());
    eighth.map_or(STRANGERS_MAX, |eighth| eighth.clamp(1, STRANGERS_MAX))
}

/// How one channel to one store is dialed.
pub(super) struct Dial {
    /// Where the store listens, by the configuration. `None` if only the store itself has said it, in a call.
    address: Option<String>,
    /// Where the store says that it listens, if that differs. It is tried second, since the network may need the
    /// configured address.
    said: Option<String>,
    /// Whether a connection is being opened or is up.
    busy: bool,
    /// When to try next.
    due_us: u64,
    /// Counts attempts, which go through the addresses of a name.
    attempts: usize,
    backoff: Backoff,
}

impl Dial {
    pub(super) fn to(address: &str) -> Dial {
        Dial {
            address: Some(address.to_owned()),
            said: None,
            busy: false,
            due_us: 0,
            attempts: 0,
            backoff: Backoff::default(),
        }
    }

    /// Uses another address from the next attempt on.
    pub(super) fn redirect(&mut self, address: &str) {
        if self.address.as_deref() != Some(address) {
            self.address = Some(address.to_owned());
            self.backoff.reset();
            self.attempts = 0;
        }
        self.said.take_if(|said| said == address);
    }

    /// The store has called from this address, so it is dialed there at once.
    fn hear(&mut self, address: &str) {
        if self.address.as_deref() != Some(address) && self.said.as_deref() != Some(address) {
            self.said = Some(address.to_owned());
            self.attempts = 0;
        }
        if !self.busy {
            self.backoff.reset();
            self.due_us = 0;
        }
    }

    /// The store was reached. If its address was known only from a call, it counts as configured now.
    pub(super) fn arrived(&mut self) {
        if self.address.is_none() {
            self.address = self.said.take();
        }
    }

    /// The address for an attempt, counted from 0, and how often that address was tried before.
    fn address_for(&self, attempt: usize) -> (&str, usize) {
        match (self.address.as_deref(), self.said.as_deref()) {
            (Some(_), Some(said)) if attempt % 2 == 1 => (said, attempt / 2),
            (Some(address), Some(_)) => (address, attempt / 2),
            (address, said) => (address.or(said).unwrap_or_default(), attempt),
        }
    }
}

impl<M: PeerCodec> Peers<M> {
    /// Whether a store is only called, because it is the one that dials.
    pub(super) fn is_called(&self, store: StoreId) -> bool {
        store > self.config.identity.store
    }

    /// Calls no store that is connected, or had no time to dial yet.
    fn put_off_calls(&mut self) {
        let due_us = self.now_us.saturating_add(CALL_US);
        for (_, links) in self.links.range_mut(self.config.identity.store..) {
            let link = &mut links[Channel::Raft.position()];
            let is_up = link.up.is_some();
            if let Some(dial) = link.dial.as_mut().filter(|dial| is_up || dial.due_us == 0) {
                dial.due_us = due_us;
            }
        }
    }

    /// A store that this side dials has called.
    pub(super) fn hear_call(&mut self, store: StoreId, address: &str) {
        for link in self.links.entry(store).or_default() {
            match &mut link.dial {
                _ if link.up.is_some() => {}
                Some(dial) => dial.hear(address),
                None => {
                    let mut dial = Dial::to(address);
                    dial.said = dial.address.take();
                    link.dial = Some(dial);
                }
            }
        }
        let what = "a peer says where it is";
        if self
            .repeats
            .is_news(self.now_us, what, Some(store), None, &address)
        {
            tracing::info!(%store, address, "a peer says where it is");
        }
    }

    /// Dials the peers that are due.
    pub(super) fn dial_due(&mut self) {
        self.put_off_calls();
        let due: Vec<(StoreId, Channel)> = self
            .links
            .iter()
            .flat_map(|(&store, links)| {
                Channel::ALL.map(|channel| (store, channel, &links[channel.position()]))
            })
            .filter(|(.., link)| {
                link.dial
                    .as_ref()
                    .is_some_and(|d| !d.busy && d.due_us <= self.now_us)
            })
            .map(|(store, channel, _)| (store, channel))
            .collect();
        for (store, channel) in due {
            match self.dial(store, channel) {
                Ok(()) => {}
                Err(error) => {
                    self.tell_unreachable(store, channel, &error);
                    self.dial_later(store, channel, false);
                }
            }
        }
    }

    fn dial(&mut self, store: StoreId, channel: Channel) -> io::Result<()> {
        let link = self
            .links
            .get_mut(&store)
            .map(|links| &mut links[channel.position()]);
        let Some(dial) = link.and_then(|link| link.dial.as_mut()) else {
            return Ok(());
        };
        let (address, turn) = dial.address_for(dial.attempts);
        let addresses = match self.resolver.resolve(address) {
            Poll::Pending => return Ok(()),
            Poll::Ready(addresses) => addresses,
        };
        // Counted also if the name is unknown, since the next attempt may use another address.
        dial.attempts = dial.attempts.wrapping_add(1);
        let addresses = addresses?;
        let Some(&address) = addresses.get(turn % addresses.len().max(1)) else {
            return Err(io::Error::new(ErrorKind::NotFound, "the name has no addresses"));
        };
        let stream = TcpStream::connect(address)?;
        dial.busy = true;
        self.open(stream, Some((store, channel)))
    }

    /// Logs why a peer cannot be reached. It is tried again at least every second or two.
    pub(super) fn tell_unreachable(&mut self, store: StoreId, channel: Channel, reason: &dyn Display) {
        let link = self.links.get(&store).map(|links| &links[channel.position()]);
        let address = link
            .and_then(|link| link.dial.as_ref())
            .map(|dial| dial.address_for(dial.attempts.saturating_sub(1)).0);
        let what = "peer cannot be reached";
        // The other channel goes to the same address.
        if channel == Channel::Raft && self.repeats.is_news(self.now_us, what, Some(store), None, reason) {
            tracing::warn!(%store, address, %reason, "peer cannot be reached; it is tried again and again");
        }
    }

    /// Dials a channel again after a wait. `good` says that the last connection lasted, so the waits start over.
    pub(super) fn dial_later(&mut self, store: StoreId, channel: Channel, good: bool) {
        let link = self
            .links
            .get_mut(&store)
            .map(|links| &mut links[channel.position()]);
        let Some(link) = link else { return };
        // A store that is known only from its call may have been removed. If not, it calls again.
        link.dial.take_if(|dial| dial.address.is_none());
        let Some(dial) = &mut link.dial else { return };
        if store > self.config.identity.store {
            dial.busy = false;
            dial.due_us = self.now_us.saturating_add(CALL_US);
            return;
        }
        if good {
            dial.backoff.reset();
        }
        dial.busy = false;
        dial.due_us = self
            .now_us
            .saturating_add(dial.backoff.next_delay_us(&mut self.random));
    }

    /// Accepts all waiting connections.
    pub(super) fn accept(&mut self) {
        self.accept_again = false;
        loop {
            match self.listener.accept() {
                Ok((stream, address)) => {
                    let oldest = self.strangers().nth_back(self.strangers_max - 1);
                    if let Some(mut oldest) = oldest.and_then(|token| self.connections.remove(&token)) {
                        oldest.deregister(&self.registry);
                        let what = "too many connections in handshake";
                        if self.repeats.is_news(self.now_us, what, None, None, &"") {
                            tracing::warn!(%address, "too many connections in handshake, closing the oldest");
                        }
                    }
                    let opened = stream.set_nodelay(true).and_then(|()| self.open(stream, None));
                    if let Err(error) = opened {
                        let what = "accepted connection cannot be used";
                        if self.repeats.is_news(self.now_us, what, None, None, &error) {
                            tracing::warn!(%address, %error, "accepted connection cannot be used");
                        }
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // This connection was given up; others may be waiting.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::ConnectionAborted | ErrorKind::Interrupted
                    ) => {}
                Err(error) => {
                    // The listener does not report again those that are waiting already.
                    let what = "cannot accept peer connections";
                    if self.repeats.is_news(self.now_us, what, None, None, &error) {
                        tracing::warn!(%error, "cannot accept peer connections");
                    }
                    self.accept_again = true;
                    return;
                }
            }
        }
    }

    /// Their tokens, the oldest first.
    fn strangers(&self) -> impl DoubleEndedIterator<Item = usize> {
        let stranger = |c: &Connection| c.dialed.is_none() && !matches!(c.phase, Phase::Up { .. });
        self.connections
            .values()
            .filter(move |c| stranger(c))
            .map(|c| c.token.0)
    }

    fn open(&mut self, stream: TcpStream, dialed: Option<(StoreId, Channel)>) -> io::Result<()> {
        let tls = self.tls.as_ref();
        let stream = match dialed {
            Some((store, channel)) => {
                let is_refused = self
                    .links
                    .get(&store)
                    .is_some_and(|links| links[channel.position()].refused_tls);
                let tls = tls.filter(|tls| !(tls.allows_plain && is_refused));
                Stream::dialed(stream, tls.map(PeerTls::dial).transpose()?)
            }
            None => {
                let acceptor = |tls: &PeerTls| Acceptor {
                    config: tls.server.clone(),
                    refusal: (!tls.allows_plain).then_some(TLS_REQUIRED),
                };
                Stream::accepted(stream, tls.map(acceptor))
            }
        };
        let token = self.next_token;
        self.next_token += 1;
        let connection = Connection::open(stream, Token(token), dialed, &self.registry, self.now_us)?;
        self.connections.insert(token, Box::new(connection));
        Ok(())
    }
}
