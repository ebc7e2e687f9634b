//! The controller's checks of placement commands and of requests to merge. It also previews which shards a command would
//! move (a dry run), and lists the moves that are still outstanding.
//!
//! Placement commands change the *config*, which assigns stores to *groups* and shards to groups. The `Overview` is where
//! shards really are, as the leader knows from heartbeats. A *border* is where two shards meet.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{
    CommandError, Config, Delta, Groups, MemberRole, MoveRow, OnDemand, PlacementCommand, PlannedMove,
    Reason, Service, ShardHeartbeat, Task,
};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{CONTROLLER, Leadership};

use crate::overview::Overview;
use crate::placement;
use crate::schedule::are_neighbors;
use crate::state::Controller;

impl Controller {
    /// What the command changes in the config. `None` if the config already is as asked.
    pub(crate) fn change(&self, command: &PlacementCommand) -> Result<Option<Delta>, CommandError> {
        if self.first.is_none() {
            return Err(CommandError::NotBootstrapped);
        }
        for store in placed_stores(command) {
            self.check_removed(*store)?;
            if !self.roles(*store).store {
                return Err(CommandError::NoStoreRole);
            }
        }
        match placement::change(self.history.newest(), command) {
            // A retry of a `Leave` that has already removed its groups.
            Err(CommandError::UnknownGroup) if self.is_done(command) => Ok(None),
            change => change,
        }
    }

    fn is_done(&self, command: &PlacementCommand) -> bool {
        matches!(command, PlacementCommand::Leave(groups)
            if !groups.is_empty() && groups.iter().all(|group| self.history.has_left(*group)))
    }

    /// Whether the command makes sense in a cluster that serves. [`Self::change`] allows more: a config without store
    /// groups, and stores that never registered.
    pub(crate) fn precheck_placement(
        &self,
        leadership: Option<Leadership>,
        command: &PlacementCommand,
    ) -> Result<(), CommandError> {
        if matches!(
            command,
            PlacementCommand::Split { .. } | PlacementCommand::Merge { .. }
        ) {
            return Ok(());
        }
        if leadership.is_none() {
            return Err(CommandError::NotHeardYet);
        }
        if !placed_stores(command).all(|store| self.is_known(*store)) {
            return Err(CommandError::UnknownStore);
        }
        if let PlacementCommand::Leave(groups) = command {
            let mut present = self.history.newest().groups.keys();
            if present.len() > 0 && present.all(|group| groups.contains(group)) {
                return Err(CommandError::LastGroup);
            }
        }
        Ok(())
    }

    /// Which shards the command would move to another group, with their sizes as far as they are known.
    pub(crate) fn plan(
        &self,
        leadership: Leadership,
        command: &PlacementCommand,
        overview: &Overview,
    ) -> Result<Vec<PlannedMove>, CommandError> {
        self.precheck_placement(Some(leadership), command)?;
        let config = self.history.newest();
        let changed = self.change(command)?.unwrap_or_default().shards;
        let moves = changed.iter().map(|(shard, place)| PlannedMove {
            shard: *shard,
            from: config.shards.get(shard).and_then(|place| place.group),
            to: place.group,
            bytes: overview.map.get(*shard).and_then(|known| known.last.bytes),
        });
        Ok(moves.filter(|planned| planned.from != planned.to).collect())
    }

    /// The shard that has `border` inside it, or `None` if two shards meet there and may be merged.
    pub(crate) fn merged_at(
        &self,
        now_us: u64,
        overview: &Overview,
        border: &Address,
    ) -> Result<Option<ShardId>, CommandError> {
        let whole = border.key_space().map_or(Span::ALL_SLOTS, Span::whole);
        let exists = OnDemand::of(&whole).is_none_or(|space| self.key_spaces.contains_key(&space));
        if !exists || whole.split_at(border).is_none() {
            return Err(CommandError::NotNeighbors);
        }
        let right = &overview.map.at(border).ok_or(CommandError::NotHeardYet)?.last;
        if right.span.start() != border {
            if overview.may_have_split(now_us, right) {
                return Err(CommandError::NotHeardYet);
            }
            return Ok(Some(right.shard));
        }
        let left = overview
            .map
            .before(border)
            .filter(|left| are_neighbors(&left.last.span, &right.span));
        let left = &left.ok_or(CommandError::NotHeardYet)?.last;
        let shards = &self.history.newest().shards;
        let group = |shard| {
            shards
                .get(&shard)
                .map(|place| place.group)
                .ok_or(CommandError::NotHeardYet)
        };
        if group(left.shard)? != group(right.shard)? {
            return Err(CommandError::DifferentGroups);
        }
        Ok(None)
    }

    /// Shards that are not where the config wants them, or whose members are changing.
    pub(crate) fn moves(&self, overview: &Overview) -> Vec<MoveRow> {
        let is_draining = |store: StoreId| self.service(store) != Service::Active;
        let shards = overview.map.all().map(|known| &known.last);
        let operators = overview.operators.running().map(|running| &running.operator);
        let ordered = operators.filter(|operator| matches!(operator.task, Task::Members { .. }));
        let reasons: BTreeMap<ShardId, Reason> = ordered
            .map(|operator| (operator.shard, operator.reason))
            .collect();
        shards
            .map(|last| move_of(self.history.newest(), last, is_draining))
            .filter(|row| !row.from.is_empty() || !row.to.is_empty())
            .map(|row| MoveRow {
                reason: reasons.get(&row.shard).copied().or(row.reason),
                ..row
            })
            .collect()
    }
}

/// Stores that the command puts into a group.
fn placed_stores(command: &PlacementCommand) -> impl Iterator<Item = &StoreId> {
    let (groups, stores): (Option<&Groups>, Option<&BTreeSet<StoreId>>) = match command {
        PlacementCommand::Join(groups) => (Some(groups), None),
        PlacementCommand::Regroup { add, .. } => (None, Some(add)),
        PlacementCommand::Leave(_)
        | PlacementCommand::Move { .. }
        | PlacementCommand::Rebalance
        | PlacementCommand::Merge { .. }
        | PlacementCommand::Split { .. } => (None, None),
    };
    let of_groups = groups.into_iter().flat_map(|groups| groups.values().flatten());
    of_groups.chain(stores.into_iter().flatten())
}

fn move_of(config: &Config, last: &ShardHeartbeat, is_draining: impl Fn(StoreId) -> bool) -> MoveRow {
    let place = config.shards.get(&last.shard);
    let group = place.and_then(|place| place.group);
    let wanted = group.and_then(|group| config.groups.get(&group));
    let mut row = MoveRow {
        shard: last.shard,
        group,
        reason: None,
        from: Vec::new(),
        to: Vec::new(),
        ready: Vec::new(),
        bytes: last.bytes,
    };
    for member in &last.members {
        let store = member.store;
        // The controller's own shard belongs to no group, and neither does a shard that the config lacks.
        let is_elsewhere = wanted.is_some_and(|stores| !stores.contains(&store));
        let has_place = last.shard == CONTROLLER || wanted.is_some();
        let reason = if has_place && is_draining(store) {
            Some(Reason::Draining)
        } else {
            is_elsewhere.then_some(Reason::Misplaced)
        };
        if member.role == MemberRole::Outgoing || reason.is_some() {
            row.reason = row.reason.or(reason);
            row.from.push(store);
        } else if matches!(member.role, MemberRole::Learner | MemberRole::Incoming) {
            row.to.push(store);
            if !member.is_pending {
                row.ready.push(store);
            }
        }
    }
    for stores in [&mut row.from, &mut row.to, &mut row.ready] {
        stores.sort_unstable();
    }
    row
}
