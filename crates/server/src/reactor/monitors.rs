//! MONITOR across the cluster: each node sends a feed of its commands to the nodes that have monitoring clients.
//!
//! A feed is leased. A worker with monitors renews the lease every second, so a node that restarts or joins is soon
//! included, and the feed ends by itself after the last monitor is gone.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{ClientsMessage, ClientsQuery};
use quorate_storage::StoreId;

use super::Reactor;
use crate::run::RunError;

const ASK_EVERY_US: u64 = 1_000_000;
/// How long a store gets the feed after it has asked.
const LEASE_US: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct Monitors {
    /// This worker's monitoring connections, and whether each sees all nodes.
    connections: BTreeMap<u32, bool>,
    ask_at_us: u64,
    /// At the first worker: the stores that get this node's feed, and until when.
    stores: BTreeMap<StoreId, u64>,
}

impl Monitors {
    pub(super) fn add(&mut self, connection: u32, is_for_all_nodes: bool) {
        self.connections.insert(connection, is_for_all_nodes);
    }
}

impl Reactor {
    /// Starts or renews a store's lease on this node's feed.
    pub(super) fn feed(&mut self, store: StoreId) {
        self.monitors.stores.insert(store, self.times.mono_us + LEASE_US);
        self.view.view().diagnosis.switch_feed(true);
    }

    pub(super) fn monitors_tick(&mut self) -> Result<(), RunError> {
        if self.times.mono_us >= self.monitors.ask_at_us {
            self.monitors.ask_at_us = self.times.mono_us + ASK_EVERY_US;
            self.ask_for_feeds()?;
        }
        if self.monitors.stores.is_empty() {
            return Ok(());
        }
        let stores = Vec::from_iter(self.monitors.stores.keys().copied());
        self.monitors
            .stores
            .retain(|_, until_us| *until_us > self.times.mono_us);
        let diagnosis = &self.view.view().diagnosis;
        diagnosis.switch_feed(!self.monitors.stores.is_empty());
        let feed = diagnosis.take_feed(self.times.wall_ms);
        if feed.is_empty() {
            return Ok(());
        }
        stores
            .into_iter()
            .try_for_each(|store| self.tell_about_clients(store, ClientsMessage::Feed(feed.clone())))
    }

    fn ask_for_feeds(&mut self) -> Result<(), RunError> {
        self.forget_former_monitors();
        let Some(&is_for_all_nodes) = self.monitors.connections.values().max() else {
            return Ok(());
        };
        self.on_worker(0, move |first| {
            for store in first.stores_to_ask(is_for_all_nodes) {
                // No question has this number, so the answer is ignored.
                first.tell_about_clients(
                    store,
                    ClientsMessage::Ask {
                        number: 0,
                        query: ClientsQuery::Monitor,
                    },
                )?;
            }
            Ok(())
        })
    }

    fn forget_former_monitors(&mut self) {
        self.monitors.connections.retain(|id, _| {
            self.connections
                .session(*id)
                .is_some_and(|session| session.is_monitor())
        });
    }

    /// Writes a store's feed to this worker's monitors, and passes it to the next worker.
    pub(super) fn show_feed(&mut self, from: StoreId, feed: Bytes) -> Result<(), RunError> {
        self.forget_former_monitors();
        for (id, is_for_all_nodes) in &self.monitors.connections {
            if (*is_for_all_nodes || from == self.store.id())
                && let Some(at) = self.connections.place_of(*id)
                && let Some(connection) = self.connections.get(at)
            {
                if connection.session.show(&feed) {
                    self.connections.count_message(at, self.poller.registry());
                } else {
                    tracing::warn!(
                        client = connection.session.peer(),
                        "client connection closed: the MONITOR client does not read fast enough, or has lost its \
                         permission"
                    );
                    self.connections.close(at, self.poller.registry());
                }
            }
        }
        let next = self.worker().number + 1;
        if next < self.worker().count {
            self.ask(next, move |next| next.show_feed(from, feed));
        }
        Ok(())
    }
}
