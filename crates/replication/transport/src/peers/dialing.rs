//! Opens connections: dials peers and accepts them.
//!
//! The store with the higher id dials. It would never find a peer that has moved to a new address, so a store that is
//! not being dialed **announces** itself: it connects, states its address in the hello, and is refused. The other side
//! then dials that address too, alternating with the configured one.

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

/// The limit on accepted connections that have not finished their handshake. A further one evicts the oldest, so that a
/// port scanner can neither use up the file descriptors nor keep peers out. It is lowered to an eighth of the open file
/// limit if that is less.
const HANDSHAKES_MAX: usize = 256;
/// This store announces itself, at this interval, to every store with a higher id that is not connected. Usually that
/// store connects first, since it dials about once a second.
const ANNOUNCE_US: u64 = 1_500_000;

/// [`HANDSHAKES_MAX`], lowered to fit the open file limit.
pub(super) fn handshakes_max() -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let eighth = limit.and_then(|limit| usize::try_from(limit / 8).ok());
    eighth.map_or(HANDSHAKES_MAX, |eighth| eighth.clamp(1, HANDSHAKES_MAX))
}

/// The dialing state of one channel (Raft or bulk connection) to one store.
pub(super) struct Dial {
    /// The store's configured address. `None` if the store is known only from its announcement.
    address: Option<String>,
    /// The address that the store announced, if it differs. It is tried second, since the network may require the
    /// configured one.
    announced: Option<String>,
    /// Whether a connection is being opened or is up.
    busy: bool,
    /// When to try next.
    due_us: u64,
    /// The number of attempts, which rotate through the addresses that a name resolves to.
    attempts: usize,
    backoff: Backoff,
}

impl Dial {
    pub(super) fn to(address: &str) -> Dial {
        Dial {
            address: Some(address.to_owned()),
            announced: None,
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
        self.announced.take_if(|announced| announced == address);
    }

    /// Notes an address that the store has announced, and dials at once.
    fn on_announcement(&mut self, address: &str) {
        if self.address.as_deref() != Some(address) && self.announced.as_deref() != Some(address) {
            self.announced = Some(address.to_owned());
            self.attempts = 0;
        }
        if !self.busy {
            self.backoff.reset();
            self.due_us = 0;
        }
    }

    /// Notes a successful connection. An address known only from an announcement now counts as configured.
    pub(super) fn arrived(&mut self) {
        if self.address.is_none() {
            self.address = self.announced.take();
        }
    }

    /// The address for an attempt, counted from 0, and how many times that address was tried before.
    fn address_for(&self, attempt: usize) -> (&str, usize) {
        match (self.address.as_deref(), self.announced.as_deref()) {
            (Some(_), Some(announced)) if attempt % 2 == 1 => (announced, attempt / 2),
            (Some(address), Some(_)) => (address, attempt / 2),
            (address, announced) => (address.or(announced).unwrap_or_default(), attempt),
        }
    }
}

impl<M: PeerCodec> Peers<M> {
    /// Whether this store only announces itself to `store`, which is the one that dials.
    pub(super) fn only_announces_to(&self, store: StoreId) -> bool {
        store > self.config.identity.store
    }

    /// Delays the announcements to stores that are connected, or have not had time to dial yet.
    fn delay_announcements(&mut self) {
        let due_us = self.now_us.saturating_add(ANNOUNCE_US);
        for (_, links) in self.links.range_mut(self.config.identity.store..) {
            let link = &mut links[Channel::Raft.position()];
            let is_up = link.up.is_some();
            if let Some(dial) = link.dial.as_mut().filter(|dial| is_up || dial.due_us == 0) {
                dial.due_us = due_us;
            }
        }
    }

    /// Handles the announcement of a store that this side dials.
    pub(super) fn on_announcement(&mut self, store: StoreId, address: &str) {
        for link in self.links.entry(store).or_default() {
            match &mut link.dial {
                _ if link.up.is_some() => {}
                Some(dial) => dial.on_announcement(address),
                None => {
                    let mut dial = Dial::to(address);
                    dial.announced = dial.address.take();
                    link.dial = Some(dial);
                }
            }
        }
        if self.should_log("a peer announced its address", store, None, &address) {
            tracing::info!(%store, address, "a peer announced its address");
        }
    }

    /// Dials the peers that are due.
    pub(super) fn dial_due(&mut self) {
        self.delay_announcements();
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
                    self.log_unreachable(store, channel, &error);
                    self.dial_later(store, channel, false);
                }
            }
        }
    }

    fn dial(&mut self, store: StoreId, channel: Channel) -> io::Result<()> {
        let links = self.links.get_mut(&store);
        let link = links.map(|links| &mut links[channel.position()]);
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

    /// Whether to log an event about `store` now. Repeats are counted instead.
    pub(super) fn should_log(
        &mut self,
        what: &'static str,
        store: StoreId,
        channel: Option<Channel>,
        reason: &dyn Display,
    ) -> bool {
        let repeats = &mut self.repeats;
        repeats.should_log(self.now_us, what, Some(store), channel, reason)
    }

    /// Logs why a peer cannot be reached. It is tried again at least every second or two.
    pub(super) fn log_unreachable(&mut self, store: StoreId, channel: Channel, reason: &dyn Display) {
        let link = self.links.get(&store).map(|links| &links[channel.position()]);
        let address = link
            .and_then(|link| link.dial.as_ref())
            .map(|dial| dial.address_for(dial.attempts.saturating_sub(1)).0);
        let what = "peer cannot be reached";
        // The other channel goes to the same address.
        if channel == Channel::Raft
            && self
                .repeats
                .should_log(self.now_us, what, Some(store), None, reason)
        {
            tracing::warn!(%store, address, %reason, "peer cannot be reached; retrying");
        }
    }

    /// Dials a channel again after a wait. `good` says that the last connection lasted, so the waits start over.
    pub(super) fn dial_later(&mut self, store: StoreId, channel: Channel, good: bool) {
        let links = self.links.get_mut(&store);
        let link = links.map(|links| &mut links[channel.position()]);
        let Some(link) = link else { return };
        // A store known only from its announcement may have been removed. If not, it announces itself again.
        link.dial.take_if(|dial| dial.address.is_none());
        let Some(dial) = &mut link.dial else { return };
        if store > self.config.identity.store {
            dial.busy = false;
            dial.due_us = self.now_us.saturating_add(ANNOUNCE_US);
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
                    let oldest = self.pending_handshakes().nth_back(self.handshakes_max - 1);
                    if let Some(mut oldest) = oldest.and_then(|token| self.connections.remove(&token)) {
                        oldest.deregister(&self.registry);
                        let what = "too many connections in handshake";
                        if self.repeats.should_log(self.now_us, what, None, None, &"") {
                            tracing::warn!(%address, "too many connections in handshake, closing the oldest");
                        }
                    }
                    let opened = stream.set_nodelay(true).and_then(|()| self.open(stream, None));
                    if let Err(error) = opened {
                        let what = "accepted connection cannot be used";
                        if self.repeats.should_log(self.now_us, what, None, None, &error) {
                            tracing::warn!(%address, %error, "accepted connection cannot be used");
                        }
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                // Only this connection failed; others may be waiting.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::ConnectionAborted | ErrorKind::Interrupted
                    ) => {}
                Err(error) => {
                    // The listener is edge-triggered and will not report the waiting connections again, so the timer
                    // retries.
                    let what = "cannot accept peer connections";
                    if self.repeats.should_log(self.now_us, what, None, None, &error) {
                        tracing::warn!(%error, "cannot accept peer connections");
                    }
                    self.accept_again = true;
                    return;
                }
            }
        }
    }

    /// The tokens of the accepted connections that have not finished their handshake, oldest first.
    fn pending_handshakes(&self) -> impl DoubleEndedIterator<Item = usize> {
        let is_pending = |c: &Connection| c.dialed.is_none() && !matches!(c.phase, Phase::Up { .. });
        self.connections
            .values()
            .filter(move |c| is_pending(c))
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
        let connection = Connection::open(
            stream,
            Token(token),
            dialed,
            self.config.frame_bytes_max,
            &self.registry,
            self.now_us,
        )?;
        self.connections.insert(token, Box::new(connection));
        Ok(())
    }
}
