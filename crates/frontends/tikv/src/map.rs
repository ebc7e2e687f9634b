//! The node's *map*: the regions and stores as they are reported to TiKV's clients. A *region* is TiKV's word for a
//! shard, a range of keys with its own Raft group. `history` remembers former regions.
//!
//! Any node can serve any region by forwarding. So if a region's leader is unknown, is down or has no gRPC address, the
//! node reports itself as a stand-in leader. Clients then wait on it for the election, instead of using up their
//! retries.

mod history;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::ordered::KeyRange;
use quorate_proto::{KeySpace, Region};
use quorate_storage::StoreId;

use crate::messages::metapb;

/// Added to a store's id, it gives the peer id of a stand-in. No replica has such an id.
const STAND_IN: u64 = 1 << 62;

/// What a node knows of its cluster at one moment. It may be out of date: shards check the keys of each call themselves.
#[derive(Debug)]
pub struct Map {
    pub(crate) cluster: u64,
    pub(crate) own: StoreId,
    pub(crate) stores: BTreeMap<StoreId, Reach>,
    /// Sorted by key space, then by key.
    regions: Vec<Located>,
    by_id: BTreeMap<u64, usize>,
    former: history::Former,
}

/// How clients reach a store.
#[derive(Clone, Debug)]
pub struct Reach {
    /// `host:port` for each key space that it has an address for.
    pub addresses: BTreeMap<KeySpace, String>,
    /// Whether the store is this one, or is connected to it.
    pub is_up: bool,
}

/// A region with its key range, both plain and as reported to clients.
#[derive(Debug)]
pub(crate) struct Located {
    pub(crate) region: Region,
    pub(crate) space: KeySpace,
    pub(crate) keys: KeyRange,
    /// The range as placement driver calls report it: encoded, for transactional clients.
    pub(crate) borders: KeyRange,
}

impl Map {
    /// Builds a map. `regions` must be sorted by key space, then by key.
    #[must_use]
    pub fn new(cluster: u128, own: StoreId, stores: BTreeMap<StoreId, Reach>, regions: Vec<Region>) -> Self {
        let regions = Vec::from_iter(regions.into_iter().filter_map(Located::new));
        let by_id = regions
            .iter()
            .map(|located| located.region.shard.0)
            .zip(0..)
            .collect();
        Self {
            cluster: (cluster as u64).max(1),
            own,
            stores,
            regions,
            by_id,
            former: history::Former::default(),
        }
    }

    /// The ids of the cluster and of this store.
    #[must_use]
    pub fn ids(&self) -> (u64, StoreId) {
        (self.cluster, self.own)
    }

    /// The stores that have an address for a key space, each with that address.
    pub fn addresses(&self, space: KeySpace) -> impl Iterator<Item = (StoreId, &str)> {
        (self.stores.keys()).filter_map(move |store| Some((*store, self.address(*store, space)?.as_str())))
    }

    /// The region that has a key, which must not be one of `txn`.
    #[must_use]
    pub fn region_with(&self, space: KeySpace, key: &[u8]) -> Option<&Region> {
        self.region_at(space, key).map(|located| &located.region)
    }

    pub(crate) fn by_id(&self, id: u64) -> Option<&Located> {
        let located = self.by_id.get(&id).map(|at| &self.regions[*at]);
        located.filter(|located| KeySpace::TIKV.contains(&located.space))
    }

    pub(crate) fn regions(&self, space: KeySpace) -> &[Located] {
        let rest = &self.regions[self.regions.partition_point(|located| located.space < space)..];
        &rest[..rest.partition_point(|located| located.space == space)]
    }

    /// The regions that end after a key, which is encoded like [`Located::borders`].
    pub(crate) fn regions_from(&self, space: KeySpace, key: &[u8]) -> &[Located] {
        let regions = self.regions(space);
        &regions[regions
            .partition_point(|Located { borders, .. }| !borders.end.is_empty() && *borders.end <= *key)..]
    }

    pub(crate) fn region_at(&self, space: KeySpace, key: &[u8]) -> Option<&Located> {
        self.regions_from(space, key)
            .first()
            .filter(|located| located.borders.contains(key))
    }

    /// The region that ends where this one begins.
    pub(crate) fn before(&self, located: &Located) -> Option<&Located> {
        let previous = &self.regions[self.by_id[&located.region.shard.0].checked_sub(1)?];
        (previous.space == located.space && previous.keys.end == located.keys.start).then_some(previous)
    }

    pub(crate) fn address(&self, store: StoreId, space: KeySpace) -> Option<&String> {
        self.stores.get(&store)?.addresses.get(&space)
    }

    /// The peer that clients should send a region's calls to: its leader, or this node as a stand-in.
    pub(crate) fn leader(&self, located: &Located) -> metapb::Peer {
        let serves =
            |store: &StoreId| self.address(*store, located.space).is_some() && self.stores[store].is_up;
        located.peer(located.region.leader.filter(serves).unwrap_or(self.own))
    }

    pub(crate) fn describe(&self, located: &Located) -> metapb::Region {
        let (region, leader) = (&located.region, self.leader(located));
        let members = region
            .members
            .iter()
            .filter(|(_, store)| self.address(*store, located.space).is_some());
        let mut peers = Vec::from_iter(members.map(|(_, store)| located.peer(*store)));
        if peers.iter().all(|peer| peer.id != leader.id) {
            peers.push(leader);
        }
        metapb::Region {
            id: region.shard.0,
            start_key: located.borders.start.clone(),
            end_key: located.borders.end.clone(),
            region_epoch: Some(metapb::RegionEpoch {
                conf_ver: region.epoch.conf_ver,
                version: region.epoch.version,
            }),
            peers,
        }
    }
}

impl Located {
    fn new(region: Region) -> Option<Self> {
        let space = region.span.key_space()?;
        let keys = KeyRange::new(region.span.start_key().to_vec(), region.span.end_key().to_vec());
        Some(Self {
            borders: borders(space, &keys),
            region,
            space,
            keys,
        })
    }

    fn peer(&self, store: StoreId) -> metapb::Peer {
        let member = self.region.members.iter().find(|(_, at)| *at == store);
        metapb::Peer {
            id: member.map_or(STAND_IN | store.0, |(replica, _)| replica.0),
            store_id: store.0,
        }
    }
}

/// See [`Located::borders`].
pub(crate) fn borders(space: KeySpace, keys: &KeyRange) -> KeyRange {
    let border = |key: &Bytes| match space {
        KeySpace::Txn if !key.is_empty() => quorate_model_ordered::encode_key(key).into(),
        _ => key.clone(),
    };
    KeyRange {
        start: border(&keys.start),
        end: border(&keys.end),
    }
}
