//! The controller's part in creating key spaces on demand, such as TiKV's `raw` and `txn`, which a new cluster does not
//! have (docs/adr/0019).
//!
//! A key space starts as a single shard. One log entry fixes that shard's id and replicas, and adds it to the *config*,
//! the desired placement of shards. Its stores are told to create it after each heartbeat, until the shard has reported.
//! From then on it is a shard like any other. The `Overview` is what the controller's leader has learned from
//! heartbeats.

use std::collections::BTreeMap;

use quorate_proto::{
    Answer, CommandError, ControlCommand, Delta, FirstRegion, GroupId, OnDemand, Place, Service, StoreState,
};
use quorate_raft::ReplicaId;
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::{Leadership, RowChanges};

use crate::overview::Overview;
use crate::rows;
use crate::state::Controller;

impl Controller {
    /// Chooses the stores for the first shard of a key space. They come from one group (a set of stores that shards are
    /// assigned to): that with the fewest shards, among those in which a majority of the chosen stores is up. `None` if
    /// there is no such group, or if this leader cannot rule out that the key space exists.
    pub(crate) fn stores_for(&self, leadership: Leadership, space: OnDemand) -> Option<Vec<StoreId>> {
        // Only heartbeats show whether the key space exists, so a new leader must first have collected them.
        let overview = self.heard_in(leadership)?;
        if !overview.has_warmed_up(leadership.now_us) || overview.map.has_part_of(space) {
            return None;
        }
        let (config, counts) = (self.history.newest(), overview.map.counts());
        // The replication factor that the cluster was created with.
        let replicas = usize::from(self.first.as_ref()?.replicas);
        let is_up = |store: StoreId| overview.liveness.state(leadership.now_us, store) == StoreState::Up;
        let choices = config.groups.iter().filter_map(|(group, stores)| {
            let mut chosen: Vec<StoreId> = Vec::new();
            for _ in 0..replicas {
                let left = stores.iter().copied().filter(|store| !chosen.contains(store));
                let best = left.min_by_key(|store| {
                    let zone = self.zone(*store);
                    let shares_zone = |other: &&StoreId| zone.is_some() && self.zone(**other) == zone;
                    let in_same_zone = chosen.iter().filter(shares_zone).count();
                    let held = counts.get(store).map_or(0, |of| of.replicas);
                    let is_inactive = self.service(*store) != Service::Active;
                    (!is_up(*store), is_inactive, in_same_zone, held)
                });
                chosen.extend(best);
            }
            let shards = config.shards.values().filter(|place| place.group == Some(*group));
            let up = chosen.iter().filter(|store| is_up(**store)).count();
            (2 * up > chosen.len()).then(|| (shards.count(), chosen))
        });
        choices.min().map(|(_, chosen)| chosen)
    }

    /// Creates a key space on these stores, unless it exists.
    pub(crate) fn make_key_space(
        &mut self,
        space: OnDemand,
        stores: &[StoreId],
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        if self.key_spaces.contains_key(&space) {
            return Ok(Answer::Ok);
        }
        // The list is empty if `stores_for` could not choose yet. The client is told to try again.
        let group = self.group_of(*stores.first().ok_or(CommandError::NotHeardYet)?);
        stores.iter().try_for_each(|store| self.check_removed(*store))?;
        let id = self.next_id();
        self.allocate_ids(1 + stores.len() as u32, rows)?;
        // The shard gets the first of the new ids, and its replicas the following ones.
        let shard = ShardId(id);
        let members = (id + 1..).map(ReplicaId).zip(stores.iter().copied()).collect();
        let first = FirstRegion {
            space,
            shard,
            members,
        };
        self.put_key_space(first, group, rows);
        Ok(Answer::Ok)
    }

    /// Records a key space that already has shards. The member list is left empty, so that no store is told to create
    /// one.
    pub(crate) fn record_key_space(&mut self, first: &FirstRegion, rows: &mut RowChanges) -> Answer {
        if !self.key_spaces.contains_key(&first.space) {
            let group = first.members.first().and_then(|(_, store)| self.group_of(*store));
            let members = Vec::new();
            self.put_key_space(FirstRegion { members, ..*first }, group, rows);
        }
        Answer::Ok
    }

    /// The group of a store, or any if it has none.
    fn group_of(&self, store: StoreId) -> Option<GroupId> {
        let groups = self.history.newest().groups.iter();
        groups
            .min_by_key(|(_, stores)| !stores.contains(&store))
            .map(|(group, _)| *group)
    }

    fn put_key_space(&mut self, first: FirstRegion, group: Option<GroupId>, rows: &mut RowChanges) {
        let span = first.space.span();
        let shards = BTreeMap::from([(first.shard, Place { span, group })]);
        let delta = Delta {
            shards,
            ..Delta::default()
        };
        self.push_config(delta, rows);
        let (row, value) = rows::key_space_row(&first);
        rows.push((row, Some(value)));
        self.key_spaces.insert(first.space, first);
    }

    /// Commands for key spaces that heartbeats have reported and the config lacks. Their splits are recorded afterwards.
    pub(crate) fn unrecorded_key_spaces(&self, overview: &Overview) -> Vec<ControlCommand> {
        let unknown = OnDemand::all().filter(|space| !self.key_spaces.contains_key(space));
        let record = |space: OnDemand| {
            let last = &overview.map.at(space.span().start())?.last;
            let members = last.members.iter().map(|member| (member.replica, member.store));
            Some(ControlCommand::RecordKeySpace(FirstRegion {
                space,
                shard: last.shard,
                members: members.collect(),
            }))
        };
        unknown.filter_map(record).collect()
    }

    /// The first shards of new key spaces for which `store` may still have to create its replica.
    pub(crate) fn first_regions_on(&self, overview: &Overview, store: StoreId) -> Vec<FirstRegion> {
        let is_due = |first: &&FirstRegion| {
            first.members.iter().any(|(_, on)| *on == store)
                && !overview.map.has_part_of(first.space)
                && !self.recoveries.contains_key(&first.shard)
        };
        self.key_spaces.values().filter(is_due).cloned().collect()
    }

    /// Whether every shard has reported, in all key spaces.
    pub(crate) fn knows_all_shards(&self, overview: &Overview) -> bool {
        overview.map.is_complete()
            && self
                .key_spaces
                .keys()
                .all(|space| overview.map.has_part_of(*space))
    }
}
