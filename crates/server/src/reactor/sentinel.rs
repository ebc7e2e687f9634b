//! Lets the node act as a Redis Sentinel, on a port of its own. Sentinel's clients expect one master, so the nodes elect
//! one to name to them; this is not a Raft election. If the node has such a port, its first worker drives the election
//! here, and all workers publish the resulting events to their Sentinel clients.

mod probes;

use std::sync::Arc;

use quorate_proto::PeerMessage;
use quorate_resp::{Election, SentinelEvent};
use quorate_store::Store;
use quorate_worker::Driver as _;

pub(super) use self::probes::Probes;
use super::Reactor;
use crate::config::ServerConfig;
use crate::run::RunError;

pub(super) fn election(config: &ServerConfig, store: &Store) -> Option<Election> {
    let port = config.sentinel.as_ref().filter(|_| store.worker().is_first())?;
    let address = (port.advertised.host.as_str(), port.advertised.port);
    Some(Election::new(
        store.id(),
        address,
        config.tick_ms,
        config.election_ticks,
    ))
}

impl Reactor {
    pub(super) fn sentinel_tick(&mut self) -> Result<(), RunError> {
        let Some(election) = &mut self.election else {
            return Ok(());
        };
        let node = self.view.view();
        let stores = node.stores.iter().map(|store| (store.id, store.up)).collect();
        let can_serve = node.sentinel.can_serve() && !self.stop.has_begun();
        let targets = election
            .probe_targets()
            .filter_map(|id| node.stores.iter().find(|store| store.id == id));
        let probes = self.probes.poll(targets, self.config.listen);
        election.set_probes(probes);
        election.adopt(node.sentinel.requested_claim());
        election.tick(self.times.mono_us, can_serve, &stores);
        self.follow_election()?;
        self.send();
        Ok(())
    }

    /// Queues the hello that is due, and tells the clients what has changed.
    pub(super) fn follow_election(&mut self) -> Result<(), RunError> {
        let Some(election) = &mut self.election else {
            return Ok(());
        };
        let node = self.view.view();
        if let Some(hello) = election.take_hello() {
            for store in &node.stores {
                if self.store.link(store.id).is_some() {
                    let message = PeerMessage::SentinelReport(Box::new(election.report(hello.clone())));
                    self.store.effects().sends.push((store.id, message));
                }
            }
        }
        let change = node.sentinel.set_topology(election.topology(), node);
        node.sentinel.expire_at(election.expires_us());
        if let Some(claim) = change.new_master {
            tracing::info!(store = %claim.store, epoch = claim.epoch, "Sentinel master chosen");
        }
        if change.events.is_empty() && !change.is_cut_off {
            return Ok(());
        }
        let (events, is_cut_off) = (Arc::new(change.events), change.is_cut_off);
        (0..self.worker().count).try_for_each(|worker| {
            let events = Arc::clone(&events);
            self.on_worker(worker, move |reactor| {
                reactor.tell_sentinel_clients(&events, is_cut_off);
                Ok(())
            })
        })
    }

    /// Delivers events. A node that is cut off would miss the next ones, so it sends its clients to other Sentinels by
    /// closing their connections.
    fn tell_sentinel_clients(&mut self, events: &[SentinelEvent], is_cut_off: bool) {
        for at in self.connections.places() {
            let session = self.connections.get(at).map(|connection| &mut connection.session);
            let Some(session) = session.filter(|session| session.is_sentinel()) else {
                continue;
            };
            if is_cut_off {
                self.connections.close(at, self.poller.registry());
            } else if events.iter().all(|event| session.deliver_event(event)) {
                self.connections.touch(at);
            } else {
                self.close_slow_reader(at);
            }
        }
    }
}
