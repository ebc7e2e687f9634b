//! Stores that name their group. It is formed once they can hold all replicas of a shard.
//!
//! This happens only when a store comes or names another group, so it never undoes what an operator has done since.

use std::collections::BTreeSet;

use quorate_proto::{
    CommandError, Delta, Feature, GROUP, GroupId, Groups, PlacementCommand, Service, StoreRecord,
};
use quorate_storage::StoreId;
use quorate_store::rsm::StateMachine as _;

use crate::placement;
use crate::state::Controller;

impl Controller {
    fn knows_named_groups(&self) -> bool {
        self.version() >= Feature::NamedGroups.since()
    }

    /// A store that names a group waits for the cluster's version, because it would end up in another group.
    pub(crate) fn precheck_named_group(&self, record: &StoreRecord) -> Result<(), CommandError> {
        if record.labels.contains_key(GROUP) && !self.knows_named_groups() {
            return Err(CommandError::NotHeardYet);
        }
        Ok(())
    }

    /// The group that a store names, if it may hold shards.
    pub(crate) fn named_group(&self, store: StoreId) -> Option<GroupId> {
        let record = self
            .stores
            .get(&store)
            .filter(|record| record.roles.store && self.knows_named_groups())?;
        let number = str::from_utf8(record.labels.get(GROUP)?).ok()?.parse().ok()?;
        (number > 0).then_some(GroupId(number))
    }

    /// Puts a store that is in no group into this one. `None` while too few wait for it.
    pub(crate) fn enter_group(&self, store: StoreId, group: GroupId) -> Option<Delta> {
        let config = self.history.newest();
        let waits = |store: &StoreId| {
            self.named_group(*store) == Some(group)
                && self.service(*store) == Service::Active
                && config.groups.values().all(|stores| !stores.contains(store))
        };
        let waiting: BTreeSet<StoreId> = self.stores.keys().copied().filter(waits).collect();
        if !waiting.contains(&store) {
            return None;
        }
        let command = if config.groups.contains_key(&group) {
            PlacementCommand::Regroup {
                group,
                add: BTreeSet::from([store]),
                remove: BTreeSet::new(),
            }
        } else if waiting.len() >= usize::from(self.replicas()?) {
            PlacementCommand::Join(Groups::from([(group, waiting)]))
        } else {
            return None;
        };
        // Beyond the limits on groups it stays in none, which `ctl stores` shows.
        placement::change(config, &command).ok()?
    }
}
