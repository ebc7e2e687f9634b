//! The part of a worker's event loop (the reactor) that handles the connections to other nodes: hands incoming messages to
//! the store, sends outgoing ones, and tracks the peers' addresses.
//!
//! A *circuit* is a connection that a third node relays. A *worker link* is a worker's own connection to a peer. A peer's
//! *incarnation* is a random number of its data directory. It is recorded (*bound*) at the first contact, so that a store
//! that has lost its data is recognized.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, VecDeque};

use mio::event::Event;
use quorate_proto::{CLUSTER_VERSION_MIN, PeerMessage, Unsent};
use quorate_resp::Election;
use quorate_storage::StoreId;
use quorate_store::{Input, JobKind};
use quorate_tls::node::NodeTls;
use quorate_transport::{Circuits, PeerEvent, Peers, WorkerLink};

use super::Reactor;
use super::settings::Comparison;
use crate::address_book::AddressBook;
use crate::agreement::AnnouncedSettings;
use crate::config::ServerConfig;
use crate::jobs::Ended;
use crate::run::RunError;
use crate::view::ViewKeeper;

/// The connections to the other nodes, direct and relayed. Only the first worker has them; it hands the worker links to
/// the other workers.
pub(crate) struct Links {
    peers: Peers,
    circuits: Circuits,
    /// The cluster's version. Peers that do not know it are refused.
    version: u16,
    book: AddressBook,
    comparison: Comparison,
    /// Events of the direct connections that `circuits` (the relayed ones) has not processed yet.
    direct_events: Vec<PeerEvent>,
    /// Events of both direct and relayed connections, ready for the store.
    events: Vec<PeerEvent>,
    /// Events of new peers, held until the binding of the peer's store id to its incarnation is durable (P7). The queue
    /// stays short, because a peer that gets no answers sends little.
    unbound: BTreeMap<StoreId, Vec<PeerEvent>>,
    /// The worker links of each [`PeerEvent::Up`] that is held in `unbound`.
    held_links: BTreeMap<StoreId, VecDeque<Vec<WorkerLink>>>,
}

impl Reactor {
    pub(super) fn take_peer_events(&mut self) -> Result<(), RunError> {
        self.links.iter_mut().for_each(Links::run_circuits);
        self.inherit_numbering()?;
        let Some(links) = &mut self.links else {
            return Ok(());
        };
        let mut has_changed = false;
        let mut has_hellos = false;
        let mut about_clients = Vec::new();
        let mut events = std::mem::take(&mut links.events);
        for event in events.drain(..) {
            match event {
                PeerEvent::Up { store, .. }
                | PeerEvent::Down { store }
                | PeerEvent::Message { from: store, .. }
                    if links.unbound.contains_key(&store) =>
                {
                    links.hold(store, event)
                }
                PeerEvent::Message {
                    from,
                    message: PeerMessage::Clients(message),
                } => about_clients.push((from, message)),
                PeerEvent::Message {
                    from,
                    message: PeerMessage::SentinelReport(report),
                } => {
                    if let Some(election) = &mut self.election
                        && !self.store.users().ignores(from, self.times.mono_us)
                    {
                        election.hear_report(from, *report);
                        has_hellos = true;
                    }
                }
                PeerEvent::Message { from, message } => {
                    self.store.handle(self.times, Input::Peer { from, message })?;
                }
                PeerEvent::Up {
                    store,
                    client_address,
                    http_address,
                    version,
                    settings,
                    relay,
                    ..
                } => {
                    has_changed = true;
                    self.election.iter_mut().for_each(Election::peer_up);
                    self.view.peer_up(store, &client_address, &http_address, relay);
                    if relay.is_none() {
                        links.learn_address(store, &mut self.view)?;
                    }
                    let announced = AnnouncedSettings(settings);
                    let (timing, holds_upgrades) = (announced.timing(), announced.holds_upgrades());
                    self.view.set_release(store, announced.release());
                    if let Some(map) = &mut self.grpc_map {
                        map.peer_up(store, &announced);
                    }
                    links.comparison.peer_up(store, announced);
                    if relay.is_some() {
                        let up = Input::RelayedPeerUp {
                            store,
                            version,
                            timing,
                            holds_upgrades,
                        };
                        self.store.handle(self.times, up)?;
                        continue;
                    }
                    self.store.handle(
                        self.times,
                        Input::PeerUp {
                            store,
                            version,
                            timing,
                            holds_upgrades,
                        },
                    )?;
                    if let Some(link) = self.store.link(store) {
                        self.workers.hand_out(
                            links.take_worker_links(store),
                            link,
                            &mut self.worker_links,
                            self.times.mono_us,
                        );
                    }
                }
                PeerEvent::Down { store } => {
                    has_changed = true;
                    self.election
                        .iter_mut()
                        .for_each(|election| election.peer_down(store));
                    self.view.peer_down(store);
                    if let Some(map) = &mut self.grpc_map {
                        map.peer_down(store);
                    }
                    links.comparison.peer_down(store);
                    self.store.handle(self.times, Input::PeerDown { store })?;
                }
                PeerEvent::Bind { store, incarnation } => {
                    self.store.bind_peer(store, incarnation)?;
                    links.unbound.entry(store).or_default();
                    let mut durability = self.store.engine().durability();
                    self.jobs
                        .begin_own(JobKind::Short, move || {
                            Ended::Bound(store, durability.make_durable())
                        })
                        .map_err(RunError::os("starting a thread for jobs"))?;
                }
                PeerEvent::Refused {
                    reason, fatal: true, ..
                } => return Err(RunError::Refused(reason)),
                // The transport has logged it.
                PeerEvent::Refused { fatal: false, .. } => {}
            }
        }
        links.events = events;
        for (from, message) in about_clients {
            if !self.store.users().ignores(from, self.times.mono_us) {
                // Sessions may continue with further commands, which need current permissions.
                self.follow_users()?;
                self.hear_about_clients(from, *message)?;
                quorate_worker::submit_requests(self)?;
            }
        }
        if has_changed {
            self.share_stores();
        }
        if has_changed || has_hellos {
            self.follow_election()?;
        }
        self.compare_settings(has_changed)
    }

    /// Adopts the stores and addresses that the controller reports.
    pub(super) fn update_addresses(&mut self) -> Result<(), RunError> {
        let (Some(stores), Some(links)) = (self.store.effects().stores.take(), &mut self.links) else {
            return Ok(());
        };
        for record in &stores {
            self.view.update_store(record);
        }
        for (store, address) in links.book.update(&stores)? {
            match &address {
                Some(address) => tracing::info!(%store, address, "peer address updated"),
                None => tracing::info!(%store, "store removed"),
            }
            links.peers.set_address(store, address.as_deref());
        }
        self.share_stores();
        Ok(())
    }

    /// Refuses peers that do not know the version to which the cluster has switched.
    pub(super) fn adopt_version(&mut self) {
        if let Some(links) = &mut self.links {
            links.speak_from(self.store.version());
            if self.store.is_version_confirmed() {
                links.peers.confirm_version();
            }
        }
    }

    /// Tells the other workers the stores' addresses, and which stores are connected.
    fn share_stores(&mut self) {
        for worker in self.worker().others() {
            let stores = self.view.view().stores.clone();
            self.ask(worker, |other| {
                other.view.set_stores(stores);
                Ok(())
            });
        }
    }

    /// Sends what the store has for other workers and other nodes.
    pub(super) fn send(&mut self) {
        self.send_to_workers();
        if let Some(links) = &mut self.links {
            links.send(&mut self.store.effects().sends);
        } else if !self.store.effects().sends.is_empty() {
            let number = self.worker().number;
            self.worker_links
                .send(number, self.store.effects().sends.drain(..));
        }
    }

    /// This worker's messages that still wait for a link which has sent bytes since the last call, each with the store that
    /// it is for. The first worker's include those that it sends for the others (K5).
    pub(super) fn take_unsent(&mut self) -> Vec<(StoreId, Unsent)> {
        let mut unsent = Vec::new();
        if let Some(links) = &mut self.links {
            links.peers.take_unsent(&mut unsent);
        }
        self.worker_links.take_unsent(&mut unsent);
        unsent
    }
}

impl Links {
    pub(crate) fn new(
        mut peers: Peers,
        circuits: Circuits,
        book: AddressBook,
        settings: &ServerConfig,
        awaits_numbering: bool,
    ) -> Self {
        peers.tell_settings(AnnouncedSettings::of(settings, !awaits_numbering).0);
        Self {
            peers,
            circuits,
            book,
            version: CLUSTER_VERSION_MIN,
            comparison: Comparison::new(awaits_numbering),
            direct_events: Vec::new(),
            events: Vec::new(),
            unbound: BTreeMap::new(),
            held_links: BTreeMap::new(),
        }
    }

    #[cold]
    fn hold(&mut self, store: StoreId, event: PeerEvent) {
        if matches!(event, PeerEvent::Up { relay: None, .. }) {
            self.held_links
                .entry(store)
                .or_default()
                .push_back(self.peers.take_worker_links());
        }
        self.unbound.entry(store).or_default().push(event);
    }

    /// Releases the held events of a new peer whose binding has become durable. They go before all newer events.
    pub(super) fn bound(&mut self, store: StoreId) {
        self.events
            .splice(..0, self.unbound.remove(&store).unwrap_or_default());
    }

    fn take_worker_links(&mut self, store: StoreId) -> Vec<WorkerLink> {
        let held = self.held_links.get_mut(&store).and_then(VecDeque::pop_front);
        held.unwrap_or_else(|| self.peers.take_worker_links())
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn circuits(&self) -> &Circuits {
        &self.circuits
    }

    fn run_circuits(&mut self) {
        self.peers
            .run_circuits(&mut self.circuits, &mut self.direct_events, &mut self.events);
    }

    pub(super) fn comparison(&mut self) -> &mut Comparison {
        &mut self.comparison
    }

    pub(super) fn tell_settings(&mut self, own: AnnouncedSettings) {
        self.peers.tell_settings(own.0);
    }

    pub(super) fn set_tls(&mut self, tls: &NodeTls) {
        self.peers.set_tls(tls.peers.clone());
    }

    fn speak_from(&mut self, version: u16) {
        if std::mem::replace(&mut self.version, version) != version {
            tracing::info!(
                version,
                "cluster version changed: nodes of releases that do not support it are refused"
            );
            self.peers.speak_from(version);
        }
    }

    pub(super) fn on_event(&mut self, event: &Event, now_us: u64) {
        self.peers.on_event(event, now_us, &mut self.direct_events);
    }

    pub(super) fn on_timer(&mut self, now_us: u64) {
        self.peers.on_timer(now_us, &mut self.direct_events);
        let stores = self.book.peers().keys().copied();
        self.circuits.on_timer(now_us, stores, &self.peers);
    }

    /// The settings of the peers that have just connected.
    pub(super) fn arrivals(&self) -> impl Iterator<Item = AnnouncedSettings> {
        self.events.iter().filter_map(|event| match event {
            PeerEvent::Up { settings, .. } => Some(AnnouncedSettings(settings.clone())),
            _ => None,
        })
    }

    pub(super) fn reconnect(&mut self) {
        self.peers.reconnect(&mut self.direct_events);
        self.run_circuits();
    }

    pub(super) fn sever(&mut self, store: StoreId, reason: String) {
        self.peers.sever(store, reason, &mut self.direct_events);
    }

    pub(super) fn has_events(&self) -> bool {
        !self.events.is_empty() || !self.direct_events.is_empty()
    }

    pub(super) fn free_buffers(&mut self) {
        self.peers.free_buffers();
        self.direct_events.shrink_to_fit();
        self.events.shrink_to_fit();
    }

    /// Adopts the address that a connected store reports, since the store may have moved.
    fn learn_address(&mut self, store: StoreId, view: &mut ViewKeeper) -> Result<(), RunError> {
        let Some(address) = self.peers.said_address(store).map(str::to_owned) else {
            return Ok(());
        };
        view.peer_moved(store, &address);
        if self.book.learn(store, &address)? {
            tracing::info!(%store, address, "peer address updated");
            self.peers.set_address(store, Some(&address));
        }
        Ok(())
    }

    fn send(&mut self, sends: &mut Vec<(StoreId, PeerMessage)>) {
        if sends.is_empty() {
            return;
        }
        for (to, message) in sends.drain(..) {
            // A message that cannot be sent counts as lost: Raft repeats its messages, and requests have deadlines.
            self.peers.send_routed(&self.circuits, to, &message);
        }
        self.peers.flush(&mut self.direct_events);
    }
}
