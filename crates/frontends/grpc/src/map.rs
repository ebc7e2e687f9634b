//! The regions and stores as they are reported to clients.
//!
//! Any node can serve any region by forwarding. So if a region's leader is unknown, is down or has no gRPC address, the
//! node reports itself as a stand-in leader. Clients then wait on it for the election, instead of using up their
//! retries.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use quorate_proto::ordered::KeyRange;
use quorate_proto::{KeySpace, Region};
use quorate_storage::StoreId;

use crate::messages::metapb;

/// Added to a store's id, it gives the peer id of a stand-in. No replica has such an id.
const STAND_IN: u64 = 1 << 62;
/// How many former versions of raw regions a node remembers.
const FORMER_MAX: usize = 16_384;

/// What a node knows of its cluster at one moment. It may be out of date: shards check the keys of each call themselves.
#[derive(Debug)]
pub struct Map {
    pub(crate) cluster: u64,
    pub(crate) own: StoreId,
    pub(crate) stores: BTreeMap<StoreId, Reach>,
    /// Sorted by key space, then by key.
    regions: Vec<Located>,
    by_id: BTreeMap<u64, usize>,
    /// The raw regions that only earlier maps had, oldest first. All maps of a node share the list.
    former: Arc<Mutex<VecDeque<Former>>>,
}

/// A version of a region that a split, a merge or the rollback of one has ended.
#[derive(Debug)]
struct Former {
    id: u64,
    version: u64,
    keys: KeyRange,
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
            former: Arc::default(),
        }
    }

    /// Makes this map the successor of `older`, so that it remembers the raw regions which it no longer has. Some
    /// clients scan by their first routes for ever, and after a merge the current regions do not show what those were.
    #[must_use]
    pub fn succeeding(mut self, older: &Self) -> Self {
        self.former = Arc::clone(&older.former);
        let mut former = older.former.lock().unwrap_or_else(PoisonError::into_inner);
        for Located { region, keys, .. } in older.regions(KeySpace::Raw) {
            let (id, version) = (region.shard.0, region.epoch.version);
            if self
                .by_id(id)
                .is_none_or(|now| now.region.epoch.version != version)
            {
                if former.len() == FORMER_MAX {
                    former.pop_front();
                }
                let keys = keys.clone();
                former.push_back(Former { id, version, keys });
            }
        }
        self
    }

    /// The keys of a raw region at a version that this map or an earlier one has had.
    pub(crate) fn raw_keys_at(&self, id: u64, version: u64) -> Option<KeyRange> {
        if let Some(now) = self.by_id(id).filter(|now| now.region.epoch.version == version) {
            return (now.space == KeySpace::Raw).then(|| now.keys.clone());
        }
        let former = self.former.lock().unwrap_or_else(PoisonError::into_inner);
        let found = former.iter().rfind(|of| (of.id, of.version) == (id, version));
        found.map(|of| of.keys.clone())
    }

    pub(crate) fn by_id(&self, id: u64) -> Option<&Located> {
        self.by_id.get(&id).map(|at| &self.regions[*at])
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

#[cfg(test)]
mod tests {
    use quorate_proto::Epoch;
    use quorate_request::Span;
    use quorate_storage::ShardId;

    use super::*;

    /// A map of raw regions, each given by its id, version, first key and end.
    fn map(regions: &[(u64, u64, &str, &str)]) -> Map {
        let region = |&(id, version, start, end): &(u64, u64, &str, &str)| Region {
            shard: ShardId(id),
            span: Span::from_keys(KeySpace::Raw, start.as_bytes(), end.as_bytes()),
            epoch: Epoch { conf_ver: 1, version },
            members: Vec::new(),
            leader: None,
        };
        Map::new(
            1,
            StoreId(1),
            BTreeMap::new(),
            regions.iter().map(region).collect(),
        )
    }

    /// After the rollback the two regions look like the halves of the first one's version 2.
    #[test]
    fn the_keys_of_regions_are_remembered_over_a_rollback_and_a_merge() {
        let split = map(&[(1, 2, "", "m"), (2, 2, "m", "")]);
        let rolled_back = map(&[(1, 3, "", "m"), (2, 3, "m", "")]).succeeding(&split);
        assert_eq!(rolled_back.raw_keys_at(1, 2), Some(KeyRange::new("", "m")));
        let merged = map(&[(3, 4, "", "")]).succeeding(&rolled_back);
        for version in [2, 3] {
            assert_eq!(merged.raw_keys_at(1, version), Some(KeyRange::new("", "m")));
            assert_eq!(merged.raw_keys_at(2, version), Some(KeyRange::new("m", "")));
        }
        assert_eq!(merged.raw_keys_at(3, 4), Some(KeyRange::default()));
        assert_eq!(merged.raw_keys_at(1, 1), None);
    }

    #[test]
    fn the_oldest_regions_are_forgotten() {
        let versions = 1..=FORMER_MAX as u64 + 2;
        let last = versions.fold(map(&[]), |older, version| {
            map(&[(1, version, "", "")]).succeeding(&older)
        });
        let is_known = [1, 2].map(|version| last.raw_keys_at(1, version).is_some());
        assert_eq!(is_known, [false, true]);
    }
}
