//! Random placement operations during faults: groups join and leave, shards move, and stores join, drain and are
//! removed. Commands are based on a config that may be stale by the time they arrive, and some are deliberately
//! invalid.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{Config, ControlCommand, GroupId, PlacementCommand, Service};
use quorate_storage::{ShardId, StoreId};

use super::Faults;
use crate::cluster::Cluster;
use crate::operators::Operators;

/// Stores of a group that joins, at most.
const GROUP_MAX: usize = 4;
/// Ids of a group and a store that never exist.
const NO_GROUP: GroupId = GroupId(99_999);
const NO_STORE: StoreId = StoreId(99_999);

impl Faults {
    /// Sends a random placement command.
    pub(super) fn place(&mut self, cluster: &mut Cluster, operators: &mut Operators, config: &Config) {
        let placement = &mut operators.placement;
        if self.rng.one_in(8) {
            let command = ControlCommand::Place(self.invalid_command(config));
            placement.send_invalid(cluster, command);
        } else if let Some(command) = self.plausible_command(config, cluster) {
            placement.change(cluster, ControlCommand::Place(command));
        }
    }

    fn plausible_command(&mut self, config: &Config, cluster: &Cluster) -> Option<PlacementCommand> {
        let groups: Vec<GroupId> = config.groups.keys().copied().collect();
        let placed: BTreeSet<StoreId> = config.groups.values().flatten().copied().collect();
        let stores = cluster
            .members()
            .into_iter()
            .map(|node| cluster.nodes[node].identity.store);
        let free: Vec<StoreId> = stores.filter(|store| !placed.contains(store)).collect();
        let group = *self.rng.pick(&groups);
        let kind = self.rng.below(12);
        Some(match kind {
            0..4 if !free.is_empty() => self.joins(config, free),
            0..6 => self.shrink_group(config)?,
            6 | 7 if groups.len() > 1 => PlacementCommand::Leave(BTreeSet::from([group])),
            8 if !free.is_empty() => PlacementCommand::Regroup {
                group,
                add: BTreeSet::from([*self.rng.pick(&free)]),
                remove: BTreeSet::new(),
            },
            9 => PlacementCommand::Rebalance,
            // The controller refuses this, unless the stores have left their groups in the meantime.
            10 => PlacementCommand::Join(BTreeMap::from([(GroupId(10), placed)])),
            _ => PlacementCommand::Move {
                shard: self.placed_shard(config)?,
                group,
            },
        })
    }

    /// A `Join` of one or two groups of ungrouped stores. A group's id may have been used before.
    fn joins(&mut self, config: &Config, mut free: Vec<StoreId>) -> PlacementCommand {
        let mut joins = BTreeMap::new();
        for _ in 0..self.rng.range(1, 2) {
            let mut stores = BTreeSet::new();
            for _ in 0..self.rng.range(1, GROUP_MAX as u64) {
                if !free.is_empty() {
                    let at = self.rng.below(free.len() as u64) as usize;
                    stores.insert(free.swap_remove(at));
                }
            }
            let ids = (1..=9).map(GroupId);
            let new: Vec<GroupId> = ids
                .filter(|id| !config.groups.contains_key(id) && !joins.contains_key(id))
                .collect();
            if !stores.is_empty() && !new.is_empty() {
                joins.insert(*self.rng.pick(&new), stores);
            }
        }
        PlacementCommand::Join(joins)
    }

    /// Removes some stores from a group, so that they can join as another group.
    fn shrink_group(&mut self, config: &Config) -> Option<PlacementCommand> {
        let large: Vec<GroupId> = config
            .groups
            .iter()
            .filter(|(_, stores)| stores.len() > 1)
            .map(|(group, _)| *group)
            .collect();
        if large.is_empty() {
            return None;
        }
        let group = *self.rng.pick(&large);
        let mut stores: Vec<StoreId> = config.groups.get(&group)?.iter().copied().collect();
        let mut remove = BTreeSet::new();
        for _ in 0..self.rng.range(1, stores.len() as u64 - 1) {
            let at = self.rng.below(stores.len() as u64) as usize;
            remove.insert(stores.swap_remove(at));
        }
        Some(PlacementCommand::Regroup {
            group,
            add: BTreeSet::new(),
            remove,
        })
    }

    /// A command that is invalid in every config.
    fn invalid_command(&mut self, config: &Config) -> PlacementCommand {
        let groups: Vec<GroupId> = config.groups.keys().copied().collect();
        let group = *self.rng.pick(&groups);
        match self.rng.below(6) {
            0 => PlacementCommand::Join(BTreeMap::new()),
            1 => PlacementCommand::Join(BTreeMap::from([(NO_GROUP, BTreeSet::new())])),
            2 => PlacementCommand::Join(BTreeMap::from([(NO_GROUP, BTreeSet::from([NO_STORE]))])),
            3 => PlacementCommand::Leave(BTreeSet::from([NO_GROUP])),
            4 => PlacementCommand::Move {
                shard: ShardId(u64::MAX),
                group,
            },
            _ => PlacementCommand::Regroup {
                group: NO_GROUP,
                add: BTreeSet::new(),
                remove: BTreeSet::from([StoreId(1)]),
            },
        }
    }

    fn placed_shard(&mut self, config: &Config) -> Option<ShardId> {
        let nth = self.rng.below(config.shards.len() as u64);
        config.shards.keys().nth(nth as usize).copied()
    }

    /// Drains, undrains or removes a random store.
    pub(super) fn drain(&mut self, cluster: &mut Cluster, operators: &mut Operators) {
        let placement = &mut operators.placement;
        let (draining, active) = (cluster.stores(Service::Draining), cluster.stores(Service::Active));
        let drains = draining.is_empty() || self.rng.one_in(3);
        // Occasionally drain so many stores that one has to keep its replicas.
        let enough = if self.rng.one_in(8) { 1 } else { 3 };
        if drains && active.len() > enough {
            let store = *self.rng.pick(&active);
            placement.set_service(cluster, store, Service::Draining);
            if self.rng.one_in(2) {
                placement.remove(cluster, store);
            }
        } else if !draining.is_empty() {
            let store = *self.rng.pick(&draining);
            if self.rng.one_in(2) {
                placement.keep(store);
                placement.set_service(cluster, store, Service::Active);
            } else if !placement.is_removing(store) {
                placement.remove(cluster, store);
            }
        }
    }

    /// Makes the next spare machine ask to join as a store.
    pub(super) fn bring_machine(&mut self, cluster: &mut Cluster, operators: &mut Operators) {
        let placement = &mut operators.placement;
        if let Some(node) = placement.next_to_join(cluster) {
            placement.bring(cluster, node, self.rng.next_u64());
        }
    }
}
