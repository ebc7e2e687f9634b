//! Publishes the `Map` to the gRPC threads: the current *regions* (the shards of TiKV's and etcd's keys) and the
//! stores' gRPC addresses. Runs on the first of the node's workers (event loops).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_proto::KeySpace;
use quorate_storage::StoreId;
use quorate_store::Store;
use quorate_tikv::{Map, Reach};
use tokio::sync::watch;

use super::history_file;
use crate::agreement::AnnouncedSettings;
use crate::config::ServerConfig;

pub(crate) struct MapKeeper {
    newest: watch::Sender<Arc<Map>>,
    stores: BTreeMap<StoreId, Reach>,
    /// The version of the routes in the newest map. `None` if the stores have changed since.
    routes_version: Option<u64>,
}

impl MapKeeper {
    /// `None` if the node has no gRPC port.
    pub(crate) fn new(config: &ServerConfig, store: &Store) -> Option<Self> {
        config.grpc.first()?;
        let stores = BTreeMap::from([(store.id(), reach(&AnnouncedSettings::of(config, true)))]);
        let first = map(store, &stores);
        history_file::load(&config.data, &first);
        Some(Self {
            newest: watch::Sender::new(Arc::new(first)),
            stores,
            routes_version: None,
        })
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Arc<Map>> {
        self.newest.subscribe()
    }

    pub(crate) fn peer_up(&mut self, store: StoreId, announced: &AnnouncedSettings) {
        self.stores.insert(store, reach(announced));
        self.routes_version = None;
    }

    /// Marks the peer as down. Its addresses are kept, because clients may still reach it.
    pub(crate) fn peer_down(&mut self, store: StoreId) {
        self.stores.entry(store).and_modify(|reach| reach.is_up = false);
        self.routes_version = None;
    }

    /// Publishes a new map if routes or stores have changed. Called every event-loop turn.
    pub(crate) fn update(&mut self, store: &Store) {
        let version = store.routes_version();
        if self.routes_version.replace(version) != Some(version) {
            let next = map(store, &self.stores).succeeding(&self.newest.borrow());
            self.newest.send_replace(Arc::new(next));
        }
    }
}

fn reach(announced: &AnnouncedSettings) -> Reach {
    let address = |space| Some((space, announced.grpc_address(space)?.to_owned()));
    Reach {
        addresses: KeySpace::ALL.into_iter().filter_map(address).collect(),
        is_up: true,
    }
}

fn map(store: &Store, stores: &BTreeMap<StoreId, Reach>) -> Map {
    let regions = KeySpace::ALL.into_iter().flat_map(|space| store.regions(space));
    Map::new(store.cluster().0, store.id(), stores.clone(), regions.collect())
}
