//! Remembers the key ranges that *raw regions* (the shards of TiKV's raw keys) had at earlier versions. A split or a
//! merge raises a region's version. A *route* is a region's id, version and range, and the `Map` is the node's current
//! list of regions.
//!
//! Some clients scan by their first routes for ever, and must be served exactly the ranges that those had (ADR 34). After
//! a merge, the current regions do not show what they were.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use quorate_proto::KeySpace;
use quorate_proto::ordered::KeyRange;

use super::Map;
use crate::messages::metapb;

/// How many former versions of raw regions a node remembers.
const FORMER_MAX: usize = 16_384;

/// The raw regions that earlier maps had, oldest first. All maps of a node share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct Former(Arc<Mutex<VecDeque<Route>>>);

/// One version of a raw region.
#[derive(Clone, Debug)]
struct Route {
    id: u64,
    version: u64,
    keys: KeyRange,
}

impl Former {
    fn routes(&self) -> MutexGuard<'_, VecDeque<Route>> {
        self.0.lock()
    }

    fn add(&self, route: Route) {
        let mut routes = self.routes();
        if routes.len() == FORMER_MAX {
            routes.pop_front();
        }
        routes.push_back(route);
    }
}

impl Map {
    /// Makes this map the successor of `older`, so that it remembers the raw regions which it no longer has.
    #[must_use]
    pub fn succeeding(mut self, older: &Self) -> Self {
        self.former = older.former.clone();
        older.raw_routes().for_each(|route| self.remember(route));
        self
    }

    /// All raw regions that this map has or remembers, for [`Map::restore_history`]: a sequence of `metapb.Region`, each
    /// after its length.
    #[must_use]
    pub fn encode_history(&self) -> Vec<u8> {
        let former = self.former.routes().clone();
        let mut seen = BTreeSet::new();
        let routes = former.into_iter().chain(self.raw_routes());
        let encode = |Route { id, version, keys }| {
            let region = metapb::Region {
                id,
                start_key: keys.start,
                end_key: keys.end,
                region_epoch: Some(metapb::RegionEpoch { conf_ver: 0, version }),
                peers: Vec::new(),
            };
            region.encode_length_delimited_to_vec()
        };
        let distinct = routes.filter(|route| seen.insert((route.id, route.version)));
        distinct.flat_map(encode).collect()
    }

    /// Makes this map remember the raw regions of an earlier process. `None` if `encoded` is malformed.
    #[must_use]
    pub fn restore_history(&self, mut encoded: &[u8]) -> Option<()> {
        while !encoded.is_empty() {
            let region = metapb::Region::decode_length_delimited(&mut encoded).ok()?;
            self.remember(Route {
                id: region.id,
                version: region.region_epoch?.version,
                keys: KeyRange::new(region.start_key, region.end_key),
            });
        }
        Some(())
    }

    /// The keys of a raw region at a version that this map or an earlier one has had.
    pub(crate) fn raw_keys_at(&self, id: u64, version: u64) -> Option<KeyRange> {
        self.current_raw_keys(id, version).cloned().or_else(|| {
            let routes = self.former.routes();
            let found = routes.iter().rfind(|of| (of.id, of.version) == (id, version));
            found.map(|of| of.keys.clone())
        })
    }

    fn current_raw_keys(&self, id: u64, version: u64) -> Option<&KeyRange> {
        let located = self.by_id(id)?;
        (located.space == KeySpace::Raw && located.region.epoch.version == version).then_some(&located.keys)
    }

    fn raw_routes(&self) -> impl Iterator<Item = Route> {
        self.regions(KeySpace::Raw).iter().map(|located| Route {
            id: located.region.shard.0,
            version: located.region.epoch.version,
            keys: located.keys.clone(),
        })
    }

    fn remember(&self, route: Route) {
        if self.current_raw_keys(route.id, route.version).is_none() {
            self.former.add(route);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_proto::{Epoch, Region};
    use quorate_request::Span;
    use quorate_storage::{ShardId, StoreId};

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
    fn a_saved_history_has_the_former_and_the_current_regions_once() {
        let split = map(&[(1, 2, "", "m"), (2, 2, "m", "")]).succeeding(&map(&[(1, 1, "", "")]));
        let saved = split.encode_history();
        let restarted = map(&[(3, 3, "", "")]);
        restarted.restore_history(&saved).unwrap();
        assert_eq!(restarted.raw_keys_at(1, 1), Some(KeyRange::default()));
        assert_eq!(restarted.raw_keys_at(1, 2), Some(KeyRange::new("", "m")));
        assert_eq!(restarted.raw_keys_at(2, 2), Some(KeyRange::new("m", "")));

        // A node learns the current regions only after it has read its history.
        let empty = map(&[]);
        empty.restore_history(&saved).unwrap();
        let unchanged = map(&[(1, 2, "", "m"), (2, 2, "m", "")]).succeeding(&empty);
        assert_eq!(unchanged.encode_history(), saved);
        assert_eq!(map(&[]).restore_history(&saved[..saved.len() - 1]), None);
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
