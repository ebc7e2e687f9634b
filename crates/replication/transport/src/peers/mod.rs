//! [`Peers`]: all connections of a node to other nodes. The submodules add dialing, the handshake, reading, timers,
//! relaying and the opening of worker links (per-worker connections).

mod dialing;
mod handshake;
mod reading;
mod relaying;
mod timer;
mod worker_link_setup;

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;

use mio::event::Event;
use mio::net::TcpListener;
use mio::{Interest, Registry, Token};
use quorate_proto::{PeerMessage, Unsent};
use quorate_random::SplitMix64;
use quorate_storage::{Incarnation, StoreId};
use quorate_tls::PeerTls;

use crate::admission::Bindings;
use crate::backoff::GOOD_US;
use crate::close::Close;
use crate::connection::{Connection, Phase, READ_BYTES_MAX};
use crate::greeting::{ADDRESS_BYTES_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use crate::repeats::Repeats;
use crate::resolve::{Resolve, SystemResolver};
use crate::{Channel, PeerCodec, PeerConfig, PeerEvent, PeerStats, WorkerLink};
use dialing::Dial;

/// The most connections that may wait to be accepted. Linux reduces it to `net.core.somaxconn`.
const LISTEN_QUEUE: i32 = 4096;

/// The connections to all peers. Owned and driven by one thread; see the crate's documentation.
pub struct Peers<M = PeerMessage> {
    config: PeerConfig,
    /// The oldest and the newest protocol version that this node speaks.
    versions: (u16, u16),
    /// See [`Self::confirm_version`].
    is_version_confirmed: bool,
    bindings: Bindings,
    settings: String,
    tls: Option<PeerTls>,
    /// `None` if the caller takes no worker links.
    workers: Option<u8>,
    /// The worker links of each [`PeerEvent::Up`], until the caller takes them.
    worker_links: VecDeque<Vec<WorkerLink>>,
    registry: Registry,
    listener: TcpListener,
    /// Accepting failed because file descriptors or memory were short. The timer tries again.
    accept_again: bool,
    /// The limit on accepted connections that have not finished their handshake.
    handshakes_max: usize,
    resolver: Box<dyn Resolve>,
    random: SplitMix64,
    /// By token. Tokens are not reused, so a late event of a closed connection finds nothing. Boxed, because a
    /// connection is taken out of the map while its input is handled.
    connections: BTreeMap<usize, Box<Connection>>,
    next_token: usize,
    /// The connections that are up, and those to be dialed.
    links: BTreeMap<StoreId, [Link; 2]>,
    now_us: u64,
    timer_us: Option<u64>,
    /// [`READ_BYTES_MAX`], except in tests.
    read_bytes_max: usize,
    stats: PeerStats,
    /// Problems that were logged already.
    repeats: Repeats,
    /// What the frames carry.
    messages: PhantomData<M>,
}

/// One channel (Raft or bulk connection) to one store.
#[derive(Default)]
struct Link {
    /// The token of the connection that is up.
    up: Option<usize>,
    /// The channel has been up before.
    known: bool,
    /// The state for dialing the store, or for announcing this one to it.
    dial: Option<Dial>,
    /// The peer address that the store advertised in its last handshake.
    said: String,
    /// The last handshake failed with TLS, so the next is tried without, if that is allowed.
    refused_tls: bool,
}

impl<M: PeerCodec> Peers<M> {
    /// Listens. Nothing is dialed before the first [`Peers::on_timer`].
    ///
    /// # Errors
    /// The address cannot be listened on; or the configuration is out of range.
    pub fn bind(
        config: PeerConfig,
        bindings: BTreeMap<StoreId, Incarnation>,
        registry: Registry,
    ) -> io::Result<Self> {
        Self::bind_with_resolver(config, bindings, registry, Box::new(SystemResolver::default()))
    }

    /// [`Peers::bind`] with another way to turn `host:port` into addresses.
    ///
    /// # Errors
    /// As [`Peers::bind`].
    pub fn bind_with_resolver(
        config: PeerConfig,
        bindings: BTreeMap<StoreId, Incarnation>,
        registry: Registry,
        resolver: Box<dyn Resolve>,
    ) -> io::Result<Self> {
        let listener = std::net::TcpListener::bind(config.listen)?;
        Self::with_listener(config, listener, bindings, registry, resolver)
    }

    /// [`Peers::bind_with_resolver`] on a socket that listens already; [`PeerConfig::listen`] is ignored.
    ///
    /// # Errors
    /// As [`Peers::bind`].
    pub fn with_listener(
        config: PeerConfig,
        listener: std::net::TcpListener,
        bindings: BTreeMap<StoreId, Incarnation>,
        registry: Registry,
        resolver: Box<dyn Resolve>,
    ) -> io::Result<Self> {
        let invalid = |what: &str| Err(io::Error::new(io::ErrorKind::InvalidInput, what.to_owned()));
        if config.frame_bytes_max == 0 || u32::try_from(config.frame_bytes_max).is_err() {
            return invalid("frame_bytes_max must be from 1 to 2^32 - 1");
        }
        let own = config.identity.store;
        let own_address = config.addresses.get(&own).map_or("", String::as_str);
        let told = [&config.client_address, &config.http_address, own_address];
        if told.iter().any(|address| address.len() > ADDRESS_BYTES_MAX) {
            return invalid("an advertised address is longer than 1024 bytes");
        }
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, Token(config.first_token), Interest::READABLE)?;
        // Connections come in bursts, above all after a restart. One that overflows the backlog is retried only a
        // second later.
        rustix::net::listen(&listener, LISTEN_QUEUE)?;
        let mut links = BTreeMap::<StoreId, [Link; 2]>::new();
        for (&store, address) in config.addresses.range(..own) {
            links.insert(
                store,
                Channel::ALL.map(|_| Link {
                    dial: Some(Dial::to(address)),
                    ..Link::default()
                }),
            );
        }
        // Without an address of its own, this store has nothing to announce.
        if !own_address.is_empty() {
            for (&store, address) in config.addresses.range(StoreId(own.0 + 1)..) {
                links.entry(store).or_default()[Channel::Raft.position()].dial = Some(Dial::to(address));
            }
        }
        Ok(Peers {
            next_token: config.first_token + 1,
            random: SplitMix64::new(config.process ^ own.0),
            config,
            versions: (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX),
            is_version_confirmed: false,
            bindings,
            settings: String::new(),
            tls: None,
            workers: None,
            worker_links: VecDeque::new(),
            registry,
            listener,
            accept_again: false,
            handshakes_max: dialing::handshakes_max(),
            resolver,
            connections: BTreeMap::new(),
            links,
            now_us: 0,
            timer_us: None,
            read_bytes_max: READ_BYTES_MAX,
            stats: PeerStats::default(),
            repeats: Repeats::default(),
            messages: PhantomData,
        })
    }

    /// The address that it listens on, with the actual port if port 0 was asked for.
    ///
    /// # Errors
    /// The system does not say.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Changes a store's entry in [`PeerConfig::addresses`]. With `None`, this node stops connecting to it. An open
    /// connection stays.
    pub fn set_address(&mut self, store: StoreId, address: Option<&str>) {
        let channels = match store.cmp(&self.config.identity.store) {
            Ordering::Less => &Channel::ALL[..],
            Ordering::Greater if !self.own_address().is_empty() => &[Channel::Raft],
            Ordering::Greater | Ordering::Equal => return,
        };
        let links = self.links.entry(store).or_default();
        for channel in channels {
            let link = &mut links[channel.position()];
            match (&mut link.dial, address) {
                (Some(dial), Some(address)) => dial.redirect(address),
                (dial, Some(address)) => *dial = Some(Dial::to(address)),
                (dial, None) => *dial = None,
            }
        }
    }

    /// The peer address that a store advertised when it last connected.
    #[must_use]
    pub fn said_address(&self, store: StoreId) -> Option<&str> {
        let said = &self.links.get(&store)?[Channel::Raft.position()].said;
        (!said.is_empty()).then_some(said)
    }

    /// The peer address that this node advertises. Empty if there is none.
    fn own_address(&self) -> &str {
        let own = self.config.addresses.get(&self.config.identity.store);
        own.map_or("", String::as_str)
    }

    /// Refuses peers from now on whose newest protocol version is older than this one. Connections that are up stay.
    pub fn speak_from(&mut self, version: u16) {
        self.versions.0 = version.clamp(PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX);
    }

    /// The controller has logged a cluster version in which this release serves. From now on, a peer that knows no version yet
    /// is admitted.
    pub fn confirm_version(&mut self) {
        self.is_version_confirmed = true;
    }

    /// Sets a text that peers get in later handshakes, and so before any message. Open connections stay.
    ///
    /// # Panics
    /// If it is longer than 1024 bytes.
    pub fn tell_settings(&mut self, settings: String) {
        assert!(
            settings.len() <= ADDRESS_BYTES_MAX,
            "too long for a handshake: {settings}"
        );
        self.settings = settings;
    }

    /// Closes all connections, so that every peer gets a new handshake.
    pub fn reconnect(&mut self, out: &mut Vec<PeerEvent<M>>) {
        let all = self
            .connections
            .keys()
            .map(|token| (*token, Close::Outdated))
            .collect();
        self.close_all(all, out);
    }

    /// Uses mutual TLS for new connections. Open connections stay.
    pub fn set_tls(&mut self, tls: Option<PeerTls>) {
        self.tls = tls;
    }

    /// Whether an event with this token is for [`Peers::on_event`].
    #[must_use]
    pub fn owns(&self, token: Token) -> bool {
        token.0 >= self.config.first_token
    }

    /// Handles a readiness event: accepts connections, or reads and writes as much as the socket allows.
    pub fn on_event(&mut self, event: &Event, now_us: u64, out: &mut Vec<PeerEvent<M>>) {
        self.now_us = now_us;
        if event.token().0 == self.config.first_token {
            self.accept();
            return;
        }
        let Some(mut connection) = self.connections.remove(&event.token().0) else {
            return;
        };
        match self.work(&mut connection, event, out) {
            Ok(()) if matches!(connection.phase, Phase::Parked) => self.attach(connection, out),
            Ok(()) => {
                self.connections.insert(connection.token.0, connection);
            }
            Err(reason) => self.close(*connection, &reason, out),
        }
    }

    /// Queues a message for the next [`Peers::flush`]. Returns false, and drops the message, if there is no connection
    /// or the message is too long for a frame. A connection with a backlog may also drop a message whose
    /// [`Class`](crate::Class) allows it; that counts as sent and lost.
    pub fn send(&mut self, to: StoreId, channel: Channel, message: &M) -> bool {
        let token = self.links.get(&to).and_then(|links| links[channel.position()].up);
        let Some(connection) = token.and_then(|token| self.connections.get_mut(&token)) else {
            self.stats.messages_dropped += 1;
            return false;
        };
        connection.push(to, message, &mut self.stats)
    }

    /// Sends the queued messages, with one write per socket. A backlog takes several writes; after about a MiB the
    /// socket yields to other work, and raises a new readiness event.
    pub fn flush(&mut self, out: &mut Vec<PeerEvent<M>>) {
        let mut broken = vec![];
        for connection in self.connections.values_mut() {
            if let Err(error) = connection.write(&self.registry, self.now_us, &mut self.stats) {
                broken.push((connection.token.0, error.into()));
            }
        }
        self.close_all(broken, out);
    }

    /// Whether the Raft channel to a store is ready.
    #[must_use]
    pub fn is_up(&self, store: StoreId) -> bool {
        self.up(store, Channel::Raft).is_some()
    }

    /// Bytes that wait for the socket of a channel; zero if it is not connected.
    #[must_use]
    pub fn pending_bytes(&self, to: StoreId, channel: Channel) -> usize {
        self.up(to, channel).map_or(0, Connection::pending)
    }

    /// The bytes that wait for each channel that is up, with its store.
    pub fn backlogs(&self) -> impl Iterator<Item = (StoreId, usize)> {
        self.connections
            .values()
            .filter_map(|connection| match connection.phase {
                Phase::Up { store, .. } => Some((store, connection.pending())),
                _ => None,
            })
    }

    /// Lists the messages that still wait for a connection which has sent bytes since the last call, each with the store
    /// that it is for. Such messages are late, but not lost.
    pub fn take_unsent(&mut self, out: &mut Vec<(StoreId, Unsent)>) {
        for connection in self.connections.values_mut() {
            connection.take_unsent(out);
        }
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> PeerStats {
        self.stats
    }

    fn up(&self, store: StoreId, channel: Channel) -> Option<&Connection> {
        let token = self.links.get(&store)?[channel.position()].up?;
        self.connections.get(&token).map(Box::as_ref)
    }

    fn close_all(&mut self, broken: Vec<(usize, Close)>, out: &mut Vec<PeerEvent<M>>) {
        for (token, reason) in broken {
            if let Some(connection) = self.connections.remove(&token) {
                self.close(*connection, &reason, out);
            }
        }
    }

    /// Closes a connection that was taken out of the map, reports that, and dials again if this side is the one that
    /// dials.
    fn close(&mut self, mut connection: Connection, reason: &Close, out: &mut Vec<PeerEvent<M>>) {
        connection.deregister(&self.registry);
        if let Some((channel, _)) = connection.worker_link_of {
            return self.close_all(vec![(channel, Close::WorkerLink(reason.to_string()))], out);
        }
        let mut good = false;
        match connection.phase {
            Phase::Up {
                store,
                channel,
                since_us,
                ..
            } => {
                if self.should_log("peer connection lost", store, Some(channel), reason) {
                    tracing::warn!(%store, ?channel, %reason, "peer connection lost");
                }
                good = self.now_us.saturating_sub(since_us) >= GOOD_US;
                if let Some(links) = self.links.get_mut(&store) {
                    links[channel.position()].up = None;
                }
                if channel == Channel::Raft {
                    out.push(PeerEvent::Down { store });
                }
            }
            Phase::Connecting => {
                if let Some((store, channel)) = connection.dialed {
                    self.log_unreachable(store, channel, reason);
                }
            }
            // Our own refusals were reported when they were made.
            Phase::Ended => {
                tracing::debug!(dialed = ?connection.dialed, %reason, "peer connection closed");
            }
            Phase::AwaitHello | Phase::AwaitAccept(_) | Phase::AwaitWorkerLinks(..) | Phase::Parked => {
                let (store, channel) = connection.dialed.unzip();
                let what = "peer handshake failed";
                if self.repeats.should_log(self.now_us, what, store, channel, reason) {
                    tracing::info!(dialed = ?connection.dialed, %reason, "peer handshake failed");
                }
                if let Close::Greeting(error) = reason {
                    let store = connection.dialed.map(|(store, _)| store);
                    out.push(PeerEvent::Refused {
                        store,
                        reason: error.to_string(),
                        fatal: false,
                    });
                }
            }
        }
        if let Some((store, channel)) = connection.dialed {
            if let Some(links) = self.links.get_mut(&store) {
                links[channel.position()].refused_tls =
                    connection.is_encrypted() && matches!(connection.phase, Phase::AwaitHello);
            }
            self.dial_later(store, channel, good);
        }
    }
}

#[cfg(test)]
mod tests;
