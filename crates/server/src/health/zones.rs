//! For the cluster's health report: warns of zones whose loss would cost shards their majority, and suggests
//! a remedy. A *zone* is a label of stores that may fail together. Shard 0 is the *controller*, which manages
//! the cluster.

use std::collections::{BTreeMap, BTreeSet};

use quorate_controller::{Voters, Zones};
use quorate_storage::{ShardId, StoreId};

use super::capacity::Capacity;
use super::phrases::named;
use super::rows::{Fields as _, Row};

/// The zones that shards cannot do without.
#[derive(Default)]
pub(super) struct Risks {
    /// For each zone, the shards that its loss would stop.
    pub(super) shards: BTreeMap<String, BTreeSet<u64>>,
    /// One warning for each such zone.
    pub(super) warnings: Vec<String>,
}

impl Risks {
    /// Takes the controller's lists.
    pub(super) fn of(stores: &[Row], shards: &[Row], capacity: Option<&Capacity>) -> Self {
        let mut risks = Self::default();
        let kept = stores.iter().filter(|row| row.text("service") != "removed");
        let kept = kept.filter_map(|row| Some((StoreId(row.number("store")?), zone_of(row))));
        let Some(zones) = Zones::new(kept) else {
            return risks;
        };
        let mut dependents = zones.dependents(shards.iter().filter_map(voters));
        dependents.retain(|_, shards| !shards.is_empty());
        for (zone, shards) in dependents {
            let shards = BTreeSet::from_iter(shards.iter().map(|shard| shard.0));
            let advice = capacity.map_or("see docs/placement.md", |capacity| {
                advice(&zones, capacity, &shards)
            });
            risks.warnings.push(format!(
                "the loss of zone {zone} would stop {}; {advice}",
                listed(&shards)
            ));
            risks.shards.insert(zone.to_owned(), shards);
        }
        risks
    }
}

/// A store's zone, if it has that label.
pub fn zone_of(store: &Row) -> Option<&str> {
    store
        .texts("labels")
        .into_iter()
        .find_map(|label| label.strip_prefix("zone="))
}

fn voters(shard: &Row) -> Option<Voters> {
    let joint = shard.numbers("joint");
    let steady = &(&shard.numbers("stores") - &shard.numbers("learners")) - &joint;
    Some(Voters {
        shard: ShardId(shard.number("shard")?),
        count: shard.number("replicas")? as usize,
        steady: steady.into_iter().map(StoreId).collect(),
        joint: joint.into_iter().map(StoreId).collect(),
    })
}

/// `the controller and shards 1, 4`.
fn listed(shards: &BTreeSet<u64>) -> String {
    let with_keys = BTreeSet::from_iter(shards.range(1..).copied());
    match with_keys.len() {
        0 => "the controller".to_owned(),
        count if count == shards.len() => named("shard", &with_keys),
        _ => format!("the controller and {}", named("shard", &with_keys)),
    }
}

fn advice(zones: &Zones, capacity: &Capacity, shards: &BTreeSet<u64>) -> &'static str {
    let places = BTreeSet::from_iter(shards.iter().filter_map(|shard| capacity.place_of(*shard)));
    let has_room = |(stores, replicas): &(BTreeSet<u64>, usize)| {
        zones.have_room(&Vec::from_iter(stores.iter().copied().map(StoreId)), *replicas)
    };
    if places.iter().any(|(_, replicas)| *replicas < 3) {
        "to survive it takes 3 replicas"
    } else if places.iter().all(has_room) {
        "the schedulers move replicas apart, if they are on"
    } else {
        "add stores in other zones"
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::rows::row;
    use super::*;

    /// Stores from 1 on have these zones; `-` is none. Shard 1 has these fields.
    fn warnings(zones: &str, replicas: usize, fields: Value) -> Vec<String> {
        let store = |(id, zone): (u64, char)| {
            let labels = Vec::from_iter((zone != '-').then(|| format!("zone={zone}")));
            row(json!({"store": id, "service": "active", "labels": labels}))
        };
        let stores = Vec::from_iter((1..).zip(zones.chars()).map(store));
        let group = json!({"group": 1, "stores": Vec::from_iter(1..=zones.len())});
        let config = row(json!({"groups": [group], "shards": [{"shard": 1, "group": 1}]}));
        let mut shard =
            row(json!({"shard": 1, "stores": Vec::from_iter(1..=replicas), "replicas": replicas}));
        shard.extend(row(fields));
        Risks::of(&stores, &[shard], Some(&Capacity::of(replicas, &config, &stores))).warnings
    }

    #[test]
    fn the_warning_says_whether_waiting_helps() {
        let (wait, add) = (
            "the schedulers move replicas apart, if they are on",
            "add stores in other zones",
        );
        for (zones, replicas, advice) in [
            ("aabc", 3, wait),
            ("aa--", 3, wait),
            ("aabb", 3, add),
            ("aabcc", 4, add),
            ("aaabc", 5, add),
            ("aaabcc", 5, wait),
            ("abc", 1, "to survive it takes 3 replicas"),
        ] {
            let expected = format!("the loss of zone a would stop shard 1; {advice}");
            assert_eq!(warnings(zones, replicas, json!({})), [expected], "{zones}");
        }
        for (zones, replicas) in [("---", 3), ("aaa", 3), ("abca", 3), ("a--", 3), ("aabbc", 5)] {
            assert!(warnings(zones, replicas, json!({})).is_empty(), "{zones}");
        }
    }

    #[test]
    fn a_move_helps_only_when_the_old_replica_no_longer_votes() {
        let is_safe = |learners: &[u64], joint: &[u64]| {
            let fields = json!({"stores": [1, 2, 3, 4], "learners": learners, "joint": joint});
            warnings("aabc", 3, fields).is_empty()
        };
        assert!(!is_safe(&[4], &[]));
        assert!(!is_safe(&[], &[2, 4]));
        assert!(is_safe(&[2], &[]));
        assert!(is_safe(&[], &[1, 2]), "a move within a zone");
    }
}
