//! The controller's automatic grouping of stores by label. A *group* is a set of stores that shards are assigned to. A
//! store may name its group in a label, and the group is formed once enough stores have named it to hold all replicas of a
//! shard.
//!
//! This is evaluated only when a store joins or changes its label, so it never undoes an operator's later changes.

use std::collections::BTreeSet;

use quorate_proto::{CommandError, Delta, GROUP, GroupId, Groups, PlacementCommand, Service, StoreRecord};
use quorate_storage::StoreId;
use quorate_store::rsm::StateMachine as _;

use crate::placement;
use crate::state::Controller;

impl Controller {
    /// Entries that were logged before the switch to cluster version 9 must still ignore the label.
    fn knows_named_groups(&self) -> bool {
        self.version() >= 9
    }

    /// Refuses, for now, to admit a store that names a group while the cluster's version still ignores the label. That is
    /// so in a new cluster until its version is in the log. The store would end up in the wrong group.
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

    /// The change that puts an ungrouped store into `group`. `None` if the group does not exist and too few stores have
    /// named it.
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
        // If that would exceed the limits on groups, the store stays ungrouped, which `ctl stores` shows.
        placement::change(config, &command).ok()?
    }
}
