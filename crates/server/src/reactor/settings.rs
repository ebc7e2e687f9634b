//! Compares this node's settings with those that its peers announce. Runs on the first worker's event loop.
//!
//! A new node also inherits the peers' *numbering* of databases. With `redis_mode = single` clients select the
//! sharded database as 15 instead of 0, so all nodes must agree on that.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

use super::{Links, Reactor};
use crate::agreement::{AnnouncedSettings, compare};
use crate::config::RedisMode;
use crate::remembered::{Inherited, Remembered};
use crate::run::RunError;

/// The inputs of the comparison.
#[derive(Default)]
pub(super) struct Comparison {
    /// The settings of the connected peers.
    peers: BTreeMap<StoreId, AnnouncedSettings>,
    /// The node takes the numbering of the first peer that it meets.
    awaits_numbering: bool,
    /// The cluster's number of replicas at the last comparison.
    replicas: Option<u8>,
}

impl Comparison {
    pub(super) fn new(awaits_numbering: bool) -> Self {
        Self {
            awaits_numbering,
            ..Self::default()
        }
    }

    pub(super) fn peer_up(&mut self, store: StoreId, announced: AnnouncedSettings) {
        self.peers.insert(store, announced);
    }

    pub(super) fn peer_down(&mut self, store: StoreId) {
        self.peers.remove(&store);
    }
}

impl Reactor {
    /// Adopts a peer's numbering of databases (`single` mode or not) if this node has none yet. That is safe, because
    /// without a majority the node has not served any key.
    pub(super) fn inherit_numbering(&mut self) -> Result<(), RunError> {
        let Some(links) = &mut self.links else {
            return Ok(());
        };
        if !links.comparison().awaits_numbering {
            return Ok(());
        }
        let Some(is_single) = links.arrivals().map(|announced| announced.is_single()).max() else {
            return Ok(());
        };
        links.comparison().awaits_numbering = false;
        let numbering = if is_single {
            Inherited::Single
        } else {
            Inherited::Proxy
        };
        let mut remembered = Remembered::read(&self.config.data)?;
        remembered.numbering = numbering;
        remembered.write(&self.config.data)?;
        if is_single {
            self.config.settings.redis_mode = RedisMode::Single;
        }
        links.tell_settings(AnnouncedSettings::of(&self.config, true));
        if !is_single {
            return Ok(());
        }
        tracing::info!("redis_mode is single, as on the other nodes: all clients must connect anew");
        links.reconnect();
        (0..self.worker().count).try_for_each(|worker| {
            self.on_worker(worker, |worker| {
                worker.view.number_as_single();
                worker.connections.close_all(worker.poller.registry());
                Ok(())
            })
        })
    }

    /// Compares the settings again if peers have changed. Logs new findings, and shares them with all workers.
    pub(super) fn compare_settings(&mut self, peers_changed: bool) -> Result<(), RunError> {
        let Some(comparison) = self.links.as_mut().map(Links::comparison) else {
            return Ok(());
        };
        let replicas = self.store.replicas();
        if std::mem::replace(&mut comparison.replicas, replicas) == replicas && !peers_changed {
            return Ok(());
        }
        let own = AnnouncedSettings::of(&self.config, !comparison.awaits_numbering);
        let mut found = compare((&self.store.id(), &own), &comparison.peers);
        found
            .warnings
            .extend(replicas.and_then(|replicas| self.config.ignored_replicas(replicas)));
        let before = &self.view.view().settings;
        if found == *before {
            return Ok(());
        }
        for fault in found.faults.iter().filter(|fault| !before.faults.contains(fault)) {
            tracing::error!("{fault}");
        }
        for warning in found
            .warnings
            .iter()
            .filter(|warning| !before.warnings.contains(warning))
        {
            tracing::warn!("{warning}");
        }
        if found.faults.is_empty() && !before.faults.is_empty() {
            tracing::info!("the connected nodes agree on numbering and timing again");
        }
        (0..self.worker().count).try_for_each(|worker| {
            let found = found.clone();
            self.on_worker(worker, move |worker| {
                worker.view.set_findings(found);
                Ok(())
            })
        })
    }
}
