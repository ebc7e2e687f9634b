//! Finds out whether there are too few stores for the wanted replicas, now or after an operator's command. The health
//! report and the warnings of `ctl` use this.
//!
//! The *controller* (shard 0) manages the cluster. Its *config* assigns each shard to a *group* of stores, which is not a
//! Raft group, and the shard's replicas stay on those stores. A `Row` is one record of the controller's lists.

use std::collections::{BTreeMap, BTreeSet};

use quorate_controller::replicas_for;

use super::phrases::subject;
use super::rows::{Fields as _, Row, down, slots};

/// The numbers of stores and groups that limit how many replicas a shard can have.
#[derive(Clone, Debug)]
pub struct Capacity {
    /// The wanted number of replicas of each shard.
    pub replicas: usize,
    /// The stores of each group.
    groups: BTreeMap<u64, BTreeSet<u64>>,
    /// The group that each shard belongs to.
    shards: BTreeMap<u64, u64>,
    /// Stores that are neither draining nor removed.
    active: BTreeSet<u64>,
    /// Active stores that may hold the controller's shard.
    controllers: BTreeSet<u64>,
    /// Stores that are down and were not removed.
    down: BTreeSet<u64>,
}

impl Capacity {
    /// Takes the controller's config and its list of stores.
    pub fn of(replicas: usize, config: &Row, stores: &[Row]) -> Self {
        let active = || stores.iter().filter(|row| row.text("service") == "active");
        let controls = |row: &&Row| row.texts("roles").contains(&"controller");
        let id = |row: &Row| row.number("store");
        let group = |row: &Row| Some((row.number("group")?, row.numbers("stores")));
        let shard = |row: &Row| Some((row.number("shard")?, row.number("group")?));
        Self {
            replicas,
            groups: config.rows("groups").into_iter().filter_map(group).collect(),
            shards: config.rows("shards").into_iter().filter_map(shard).collect(),
            active: active().filter_map(id).collect(),
            controllers: active().filter(controls).filter_map(id).collect(),
            down: down(stores),
        }
    }

    /// Like [`Capacity::of`], with the number of replicas that the listed shards are to have. `None` if none of them says.
    pub fn of_lists(shards: &[Row], config: &Row, stores: &[Row]) -> Option<Self> {
        let replicas = shards
            .iter()
            .find(|row| slots(row).is_some())?
            .number("replicas-wanted")?;
        Some(Self::of(replicas as usize, config, stores))
    }

    /// The stores of a group that may hold shards.
    fn stores_of(&self, group: u64) -> BTreeSet<u64> {
        let stores = self.groups.get(&group).into_iter().flatten();
        stores
            .filter(|store| self.active.contains(store))
            .copied()
            .collect()
    }

    /// The stores that may hold a shard, and how many replicas it is to have.
    pub fn place_of(&self, shard: u64) -> Option<(BTreeSet<u64>, usize)> {
        Some(match shard {
            0 => (self.controllers.clone(), 3),
            _ => (self.stores_of(*self.shards.get(&shard)?), self.replicas),
        })
    }

    fn shards_of(&self, group: u64) -> usize {
        self.shards.values().filter(|of| **of == group).count()
    }

    /// Whether there are shards that cannot have all their replicas.
    pub fn are_too_few(&self) -> bool {
        let mut groups = self.groups.keys();
        groups.any(|group| self.shards_of(*group) > 0 && self.stores_of(*group).len() < self.replicas)
    }

    /// The shortage if this store held nothing any more. `None` if there is none.
    pub fn without(&self, store: u64) -> Option<String> {
        let of = self.groups.iter().find(|(_, stores)| stores.contains(&store));
        if let Some((group, _)) = of {
            let shards = self.shards_of(*group);
            let mut left = self.stores_of(*group);
            left.remove(&store);
            // Stores that are down do not count, though they may come back.
            let (down, left): (BTreeSet<u64>, BTreeSet<u64>) =
                left.into_iter().partition(|other| self.down.contains(other));
            if shards > 0 && left.is_empty() {
                return Some(format!(
                    "no other store can hold the {shards} shards of store {store}: they stay where they are until one is added"
                ));
            }
            if shards > 0 && left.len() < self.replicas {
                let also = if down.is_empty() {
                    String::new()
                } else {
                    format!(", and while {} down", subject("store", &down, "is", "are"))
                };
                let told = self.told(shards, left.len());
                return Some(format!("without store {store}{also}, {told}"));
            }
        }
        let left = self.controllers.iter().filter(|other| **other != store).count();
        let wanted = self.replicas.min(3);
        (self.controllers.contains(&store) && left < wanted).then(|| {
            format!(
                "without store {store}, {left} nodes are left for the controller's shard, which is to have {wanted} replicas"
            )
        })
    }

    fn told(&self, shards: usize, left: usize) -> String {
        let stores = if left == 1 {
            "1 store is"
        } else {
            &format!("{left} stores are")
        };
        let then = match left {
            1 => "the failure of that store loses their data".to_owned(),
            2 => "the failure of one more store stops them".to_owned(),
            _ => format!("at most {} of these stores may fail", (left - 1) / 2),
        };
        format!(
            "{stores} left for {shards} shards that are to have {} replicas each: they get {left} at most, and {then}",
            self.replicas
        )
    }

    /// The shortage after a change of the groups, which is given by the arguments of `QUORATE PLACE`.
    pub fn after(&self, words: &[String]) -> Option<String> {
        let mut then = self.clone();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let ids = |text: &str| {
            text.split(',')
                .filter_map(|id| id.parse().ok())
                .collect::<BTreeSet<u64>>()
        };
        let affected: BTreeSet<u64> = match words.as_slice() {
            ["JOIN", groups @ ..] => {
                let joins = groups.iter().filter_map(|group| {
                    let (group, stores) = group.split_once('=')?;
                    Some((group.parse().ok()?, ids(stores)))
                });
                let joins: BTreeMap<u64, BTreeSet<u64>> = joins.collect();
                then.groups.extend(joins.clone());
                joins.into_keys().collect()
            }
            ["LEAVE", groups @ ..] => {
                let leave: BTreeSet<u64> = groups.iter().flat_map(|group| ids(group)).collect();
                then.groups.retain(|group, _| !leave.contains(group));
                then.groups.keys().copied().collect()
            }
            ["MOVE", _, group] => ids(group),
            ["GROUP", group, "REMOVE", stores @ ..] => {
                let gone: BTreeSet<u64> = stores.iter().flat_map(|store| ids(store)).collect();
                let group = ids(group);
                for of in then.groups.iter_mut().filter(|(id, _)| group.contains(id)) {
                    of.1.retain(|store| !gone.contains(store));
                }
                // A group without shards needs no stores.
                group
                    .into_iter()
                    .filter(|group| self.shards_of(*group) > 0)
                    .collect()
            }
            ["REBALANCE"] => then.groups.keys().copied().collect(),
            _ => BTreeSet::new(),
        };
        let left = affected
            .into_iter()
            .map(|group| (then.stores_of(group).len(), group));
        let (left, group) = left.min().filter(|(left, _)| *left < self.replicas)?;
        Some(format!(
            "group {group} has {left} {} for its shards, which are to have {} replicas each: they get {} at most",
            if left == 1 { "store" } else { "stores" },
            self.replicas,
            left.max(1)
        ))
    }

    /// What the schedulers will do with a shard that an operator has placed on these stores. `None` if they leave it
    /// there.
    pub fn undone(&self, shard: u64, held: &BTreeSet<u64>) -> Option<String> {
        let (stores, full) = self.place_of(shard)?;
        let wanted = replicas_for(full, stores.len(), held.len());
        let what = if held.len() < wanted {
            format!("give it {wanted} replicas again")
        } else if held.len() > wanted {
            format!("take it down to {wanted} replicas again")
        } else if !held.is_subset(&stores) {
            "bring it back to the stores of its group".to_owned()
        } else {
            return None;
        };
        Some(format!(
            "the schedulers will {what} within seconds, unless they are switched off; to empty a store, use `quorate ctl \
             drain`; to place replicas by hand, run all nodes with `--schedule off`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::rows::row;
    use super::*;

    /// Stores 1 to 3 in group 1, store 4 in none; eight shards of three replicas.
    fn capacity() -> Capacity {
        let shards: Vec<Value> = (1..=8).map(|shard| json!({"shard": shard, "group": 1})).collect();
        let config = json!({"groups": [{"group": 1, "stores": [1, 2, 3]}], "shards": shards});
        let store =
            |id: u64| row(json!({"store": id, "service": "active", "roles": ["controller", "store"]}));
        let stores: Vec<Row> = (1..=4).map(store).collect();
        Capacity::of(3, &row(config), &stores)
    }

    #[test]
    fn the_warning_says_how_many_stores_would_be_left() {
        let mut capacity = capacity();
        assert!(!capacity.are_too_few());
        assert_eq!(
            capacity.without(3).unwrap(),
            "without store 3, 2 stores are left for 8 shards that are to have 3 replicas each: they get 2 at most, and the \
             failure of one more store stops them"
        );
        assert_eq!(capacity.without(4), None, "three are enough");
        capacity.down = BTreeSet::from([1]);
        let told = capacity.without(3).unwrap();
        assert!(
            told.starts_with("without store 3, and while store 1 is down, 1 store is left for 8 shards"),
            "{told}"
        );
        capacity.down.clear();
        capacity.active.remove(&3);
        capacity.controllers.remove(&3);
        assert!(capacity.are_too_few());
        assert!(
            capacity
                .without(2)
                .unwrap()
                .contains("1 store is left for 8 shards")
        );
        assert!(
            capacity
                .without(4)
                .unwrap()
                .contains("2 nodes are left for the controller's shard")
        );
        capacity.active.remove(&2);
        assert!(capacity.without(1).unwrap().contains("they stay where they are"));
        capacity.replicas = 1;
        assert!(!capacity.are_too_few(), "one replica is all that is wanted");
    }

    #[test]
    fn groups_that_are_too_small_are_named() {
        let after = |words: &str| {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            capacity().after(&words)
        };
        assert!(
            after("JOIN 2=4")
                .unwrap()
                .starts_with("group 2 has 1 store for its shards")
        );
        assert!(
            after("GROUP 1 REMOVE 3")
                .unwrap()
                .starts_with("group 1 has 2 stores")
        );
        assert!(after("MOVE 3 7").is_some(), "group 7 has no stores");
        for right in ["GROUP 1 ADD 4", "REBALANCE", "MOVE 3 1"] {
            assert_eq!(after(right), None, "{right}");
        }
    }

    #[test]
    fn the_warning_says_what_the_schedulers_will_undo() {
        let undone = |shard: u64, held: &[u64]| capacity().undone(shard, &held.iter().copied().collect());
        assert!(undone(1, &[1, 2]).unwrap().contains("give it 3 replicas again"));
        assert!(
            undone(1, &[1, 2, 3, 4])
                .unwrap()
                .contains("take it down to 3 replicas again")
        );
        assert!(undone(1, &[1, 2, 4]).unwrap().contains("the stores of its group"));
        assert_eq!(undone(1, &[1, 2, 3]), None);
        assert_eq!(undone(0, &[1, 2, 4]), None);
        let mut two = capacity();
        two.active.remove(&3);
        assert_eq!(
            two.undone(1, &BTreeSet::from([1])),
            None,
            "the schedulers add a second replica only together with a third"
        );
    }
}
