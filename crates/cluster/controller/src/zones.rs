//! Reports which shards would lose their majority if a zone (a label of stores that are likely to fail together)
//! failed.
//!
//! This considers only where replicas are placed, not whether they are up, so a restart does not change the answer.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{MemberRole, Service, ShardHeartbeat, StoreRow, ZONE};
use quorate_storage::{ShardId, StoreId};

/// The zones of a cluster that has several. A store without the label is a zone of its own, which is never reported.
#[derive(Clone, Debug)]
pub struct Zones(BTreeMap<StoreId, String>);

/// The stores that vote in a shard.
#[derive(Clone, Debug)]
pub struct Voters {
    /// The shard.
    pub shard: ShardId,
    /// The voters that are in both halves of a joint configuration, or all voters if there is none.
    pub steady: Vec<StoreId>,
    /// The voters that are in only one half of a joint configuration.
    pub joint: Vec<StoreId>,
    /// The number of voters; in a joint configuration, that of the smaller half.
    pub count: usize,
}

impl Zones {
    /// Takes all stores that were not removed. `None` if none has a zone or all have the same, because then nobody
    /// expects the cluster to survive one.
    pub fn new<'a>(stores: impl IntoIterator<Item = (StoreId, Option<&'a str>)>) -> Option<Self> {
        let stores = Vec::from_iter(stores);
        let are_several = stores.windows(2).any(|pair| pair[0].1 != pair[1].1);
        let named = stores
            .iter()
            .filter_map(|&(store, zone)| Some((store, zone?.to_owned())));
        are_several.then(|| Self(named.collect()))
    }

    /// As [`Zones::new`], from the controller's list of stores.
    #[must_use]
    pub fn of(stores: &[StoreRow]) -> Option<Self> {
        let kept = stores.iter().filter(|row| row.service != Service::Removed);
        Self::new(kept.map(|row| {
            let zone = row.record.labels.get(ZONE);
            (
                row.record.store,
                zone.and_then(|zone| std::str::from_utf8(zone).ok()),
            )
        }))
    }

    /// Every zone, with the shards that would have no majority without it.
    pub fn dependents(&self, shards: impl IntoIterator<Item = Voters>) -> BTreeMap<&str, BTreeSet<ShardId>> {
        let mut found = BTreeMap::from_iter(self.0.values().map(|zone| (zone.as_str(), BTreeSet::new())));
        for of in shards {
            // `Voters` does not say which half each is in, so assume the worst case.
            let open = of.count.saturating_sub(of.steady.len());
            for zone in of
                .steady
                .iter()
                .chain(&of.joint)
                .filter_map(|store| self.0.get(store))
            {
                let lost = self.count_in(zone, &of.steady) + self.count_in(zone, &of.joint).min(open);
                if 2 * lost >= of.count {
                    found.entry(zone.as_str()).or_default().insert(of.shard);
                }
            }
        }
        found
    }

    /// Whether `replicas` replicas can be placed on these stores with fewer than half of them in any one zone.
    #[must_use]
    pub fn have_room(&self, stores: &[StoreId], replicas: usize) -> bool {
        let fits = |at: &usize| {
            let zone = self.0.get(&stores[*at]);
            2 * zone.map_or(1, |zone| self.count_in(zone, &stores[..=*at])) < replicas
        };
        (0..stores.len()).filter(fits).count() >= replicas
    }

    fn count_in(&self, zone: &str, stores: &[StoreId]) -> usize {
        let zones = stores.iter().filter_map(|store| self.0.get(store));
        zones.filter(|other| *other == zone).count()
    }
}

impl From<&ShardHeartbeat> for Voters {
    fn from(last: &ShardHeartbeat) -> Self {
        let roles = [MemberRole::Voter, MemberRole::Incoming, MemberRole::Outgoing];
        let [steady, incoming, outgoing] = roles.map(|role| {
            let members = last.members.iter().filter(|member| member.role == role);
            Vec::from_iter(members.map(|member| member.store))
        });
        Self {
            shard: last.shard,
            count: steady.len() + incoming.len().min(outgoing.len()),
            steady,
            joint: [incoming, outgoing].concat(),
        }
    }
}
