//! `Controller`: the replicated state machine that manages the cluster, and what each command in its Raft log does to it. It
//! knows the stores, hands out ids and timestamps, and keeps the *configs*: numbered versions of the desired placement of
//! shards.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::ordered::LockWait;
use quorate_proto::{
    Answer, ArchiveAnswer, CLUSTER_VERSION_FIRST, CommandError, ControlCommand, ControlQuery, Copies, Delta,
    Epoch, FirstRegion, FirstState, Heartbeat, IDS_MAX, OnDemand, Order, PlacementCommand, Recovery,
    SafePoint, SafePointCommand, Service, StoreRecord, Survivor, TIMESTAMP_COUNT_BITS, UnsplittableSet,
    Users, encode_config, encode_losses, encode_moves, encode_operations, encode_plan, encode_shards,
    encode_store_rows,
};
use quorate_request::Address;
use quorate_storage::engine::Pair;
use quorate_storage::{ShardId, StoreId};
use quorate_store::Counters;
use quorate_store::rsm::{Leadership, Policy, Response, RowChanges, StateMachine};

use crate::copies::CopyTracker;
use crate::history::History;
use crate::overview::Overview;
use crate::schedule::{Cluster, StoreInfo};
use crate::stores::detached;
use crate::timestamps::Timestamps;
use crate::wait_graph::WaitGraph;
use crate::{placement, rows, safe_point};

/// The controller's replicated state.
///
/// Invariants: the replicated fields match the stored rows; `next_id` never decreases, and no id at or above it was
/// ever allocated.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Controller {
    /// The cluster's initial parameters; `None` until it is bootstrapped.
    pub(crate) first: Option<FirstState>,
    next_id: u64,
    /// The newest registration of each store. Removed stores stay, so that their ids are not given out again.
    pub(crate) stores: BTreeMap<StoreId, StoreRecord>,
    /// Stores that are draining or were removed. All others are active.
    pub(crate) services: BTreeMap<StoreId, Service>,
    /// All configs.
    pub(crate) history: History,
    /// The on-demand key spaces that were created, each with its first shard.
    pub(crate) key_spaces: BTreeMap<OnDemand, FirstRegion>,
    /// The latest forced recovery of each shard that lost its majority.
    pub(crate) recoveries: BTreeMap<ShardId, Recovery>,
    /// The version that the cluster has switched to; 0 before the first switch.
    pub(crate) switched_to: u16,
    pub(crate) users: Users,
    /// A setting of releases up to 0.1.5. Only the entries that change it read it.
    pub(crate) atomic: Option<bool>,
    /// The borders that the scheduler has removed because commands cross them, each by the slot after it.
    removed_borders: BTreeSet<u16>,
    copies: CopyTracker,
    /// The timestamp oracle.
    timestamps: Timestamps,
    safe_point: SafePoint,
    /// What heartbeats have reported in the term in which this replica leads, or last led. Not replicated.
    pub(crate) overview: Option<Overview>,
    /// Which transactions wait for which. Not replicated.
    waits: WaitGraph,
}

impl Controller {
    /// The cluster's initial parameters; `None` until it is bootstrapped.
    #[must_use]
    pub fn first(&self) -> Option<&FirstState> {
        self.first.as_ref()
    }

    /// The least id that was never given out.
    #[must_use]
    pub fn next_id(&self) -> u64 {
        self.next_id
    }

    /// The newest registration of each store.
    #[must_use]
    pub fn stores(&self) -> &BTreeMap<StoreId, StoreRecord> {
        &self.stores
    }

    /// All configs.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Applies a placement command such as `Join`, `Leave` or `Move`. Adds a new config unless nothing would change.
    fn place(&mut self, command: &PlacementCommand, rows: &mut RowChanges) -> Result<Answer, CommandError> {
        if let Some(delta) = self.change(command)? {
            self.push_config(delta, rows);
        }
        Ok(Answer::Int(self.history.newest().num as i64))
    }

    pub(crate) fn push_config(&mut self, delta: Delta, rows: &mut RowChanges) {
        let (row, value) = rows::config_row(self.history.newest().num + 1, &delta);
        rows.push((row, Some(value)));
        self.history.push(delta);
    }

    /// The overview for this term of leadership, if any heartbeat has arrived in it.
    pub(crate) fn heard_in(&self, leadership: Leadership) -> Option<&Overview> {
        self.overview
            .as_ref()
            .filter(|overview| overview.is_of(leadership))
    }

    /// All stores that were not removed, including initial stores that have not registered yet.
    pub(crate) fn store_infos(&self, first: &FirstState) -> BTreeMap<StoreId, StoreInfo> {
        let ids: BTreeSet<StoreId> = first.stores.iter().chain(self.stores.keys()).copied().collect();
        let info = |store: StoreId| {
            let service = self.service(store);
            let info = StoreInfo {
                is_draining: service == Service::Draining,
                zone: self.zone(store).cloned().unwrap_or_default(),
                controls: self.roles(store).controller,
            };
            (service != Service::Removed).then_some((store, info))
        };
        ids.into_iter().filter_map(info).collect()
    }

    /// Initializes the cluster. Succeeds only once.
    fn bootstrap(&mut self, first: &FirstState, rows: &mut RowChanges) -> Result<Answer, CommandError> {
        if self.first.is_some() {
            return Err(CommandError::AlreadyBootstrapped);
        }
        let is_sorted = first.stores.is_sorted_by(|a, b| a < b);
        let is_named = first.stores.iter().all(|store| store.0 < first.next_id);
        if first.stores.is_empty()
            || !is_sorted
            || !is_named
            || first.shards == 0
            || !(1..=9).contains(&first.replicas)
        {
            return Err(CommandError::OutOfRange);
        }
        self.first = Some(first.clone());
        self.history = placement::first_configs(first);
        let (row, value) = rows::first_row(first);
        rows.push((row, Some(value)));
        self.set_next_id(first.next_id, rows);
        Ok(Answer::Ok)
    }

    pub(crate) fn allocate_ids(&mut self, count: u32, rows: &mut RowChanges) -> Result<Answer, CommandError> {
        if self.first.is_none() {
            return Err(CommandError::NotBootstrapped);
        }
        let first = self.next_id;
        // Answers are signed integers.
        let next = first
            .checked_add(u64::from(count))
            .filter(|next| *next <= i64::MAX as u64);
        let Some(next) = next.filter(|_| (1..=IDS_MAX).contains(&count)) else {
            return Err(CommandError::OutOfRange);
        };
        self.set_next_id(next, rows);
        Ok(Answer::Int(first as i64))
    }

    /// Whether a split can still happen as planned. If the shard has changed since, the split would be refused, and its
    /// ids would be wasted. If the leader does not know the shard, it allows the split, which checks the epoch itself.
    fn precheck_split(
        &self,
        leadership: Option<Leadership>,
        shard: ShardId,
        epoch: Epoch,
    ) -> Result<(), CommandError> {
        let overview = leadership.and_then(|leadership| self.heard_in(leadership));
        let known = overview.and_then(|overview| overview.map.get(shard));
        let is_older = |known: Epoch| (epoch.version, epoch.conf_ver) < (known.version, known.conf_ver);
        if known.is_some_and(|known| is_older(known.last.epoch)) {
            return Err(CommandError::ShardChanged);
        }
        Ok(())
    }

    fn change_safe_point(
        &mut self,
        stamp_ms: u64,
        command: &SafePointCommand,
        rows: &mut RowChanges,
    ) -> Result<Answer, CommandError> {
        let present = self.timestamps.end().max(stamp_ms << TIMESTAMP_COUNT_BITS);
        let (point, answer) = safe_point::apply(self.safe_point.clone(), command, stamp_ms, present)?;
        rows.push(rows::safe_point_row(&point));
        self.safe_point = point;
        Ok(Answer::Int(i64::try_from(answer).unwrap_or(i64::MAX)))
    }

    /// The commands that record which borders the scheduler has decided to remove, or has restored.
    fn unrecorded_borders(&self, leadership: Leadership) -> Vec<ControlCommand> {
        let wanted = self.heard_in(leadership).and_then(Overview::removed_borders);
        let Some(wanted) = wanted.filter(|wanted| **wanted != self.removed_borders) else {
            return Vec::new();
        };
        // A group that has joined a merged cluster found no shards to take.
        let shares = wanted.is_empty() && self.history.newest().groups.len() > 1;
        let rebalance = shares.then_some(ControlCommand::Place(PlacementCommand::Rebalance));
        let record = ControlCommand::SetRemovedBorders(wanted.iter().copied().collect());
        rebalance.into_iter().chain([record]).collect()
    }

    fn set_next_id(&mut self, next_id: u64, rows: &mut RowChanges) {
        assert!(
            next_id > self.next_id,
            "the next id would go from {} to {next_id}",
            self.next_id
        );
        self.next_id = next_id;
        let (row, value) = rows::next_id_row(next_id);
        rows.push((row, Some(value)));
    }
}

impl StateMachine for Controller {
    fn load(&mut self, rows: &[Pair]) -> Result<(), String> {
        *self = Self::default();
        for (row, value) in rows {
            match row.as_ref() {
                rows::FIRST => {
                    let first = rows::read_first(value)?;
                    self.history = placement::first_configs(&first);
                    self.first = Some(first);
                }
                [rows::CONFIG, ..] => {
                    let delta = rows::read_config(self.history.newest().num + 1, row, value)?;
                    self.history.push(delta);
                }
                rows::NEXT_ID => self.next_id = rows::read_next_id(value)?,
                rows::SAFE_POINT => self.safe_point = rows::read_safe_point(value)?,
                rows::CLUSTER => self.switched_to = rows::read_cluster(value)?,
                rows::ATOMIC => self.atomic = Some(rows::read_atomic(value)?),
                rows::BORDERS => self.removed_borders = rows::read_borders(value)?,
                rows::COPIES => self.copies.summary = Some(rows::read_copies(value)?),
                rows::ARCHIVES => self.copies.archives = rows::read_archives(value)?,
                rows::USERS => self.users = rows::read_users(value)?,
                rows::TIMESTAMPS => self.timestamps = Timestamps::loaded(rows::read_timestamps(value)?),
                [rows::SERVICE, ..] => {
                    let (store, service) = rows::read_service(row, value)?;
                    self.services.insert(store, service);
                }
                [rows::RECOVERY, ..] => {
                    let recovery = rows::read_recovery(row, value)?;
                    self.recoveries.insert(recovery.shard, recovery);
                }
                [rows::KEY_SPACE, ..] => {
                    let first = rows::read_key_space(row, value)?;
                    self.key_spaces.insert(first.space, first);
                }
                [rows::STORE, ..] => {
                    let record = rows::read_store(row, value)?;
                    self.stores.insert(record.store, detached(&record));
                }
                row => return Err(format!("unknown row \"{}\"", row.escape_ascii())),
            }
        }
        match &self.first {
            Some(first) if self.next_id < first.next_id => Err(format!(
                "the next id {} is below {}, with which the cluster began",
                self.next_id, first.next_id
            )),
            None if self.next_id != 0 => Err("a next id, and no first state".to_owned()),
            _ => Ok(()),
        }
    }

    fn apply(&mut self, stamp_ms: u64, command: &ControlCommand, rows: &mut RowChanges) -> Answer {
        let answer = match command {
            ControlCommand::Bootstrap(first) => self.bootstrap(first, rows),
            ControlCommand::AllocateIds { count } | ControlCommand::NameSplit { count, .. } => {
                self.allocate_ids(*count, rows)
            }
            ControlCommand::Register(record) => self.register(record, rows),
            ControlCommand::SafePoint(command) => self.change_safe_point(stamp_ms, command, rows),
            ControlCommand::Admit(record) => self.admit(record, rows),
            ControlCommand::SetStore { store, service } => self.set_service(*store, *service, rows),
            ControlCommand::Switch { version } => self.switch_to(*version, rows),
            ControlCommand::ReserveTimestamps { term, above } => {
                Ok(self.timestamps.reserve(stamp_ms, *term, *above, rows))
            }
            ControlCommand::RaiseTimestamps { above } => self.timestamps.raise(*above, rows),
            ControlCommand::MakeKeySpace { space, stores } => self.make_key_space(*space, stores, rows),
            ControlCommand::RecordKeySpace(first) => Ok(self.record_key_space(first, rows)),
            ControlCommand::Place(command) => self.place(command, rows),
            ControlCommand::Recover { lost, shards } => self.recover(lost, shards, rows),
            ControlCommand::SetAtomic { is_on, is_default } => {
                if !is_default || self.atomic.is_none() {
                    self.atomic = Some(*is_on);
                    rows.push(rows::atomic_row(*is_on));
                }
                Ok(Answer::Ok)
            }
            ControlCommand::SetRemovedBorders(slots) => {
                self.removed_borders = slots.iter().copied().collect();
                rows.push(rows::borders_row(&self.removed_borders));
                Ok(Answer::Ok)
            }
            ControlCommand::Copied(report) => self.copies.take_report(*report, stamp_ms, rows),
            ControlCommand::TrackArchive(report) => self.copies.track(report, stamp_ms, rows),
            ControlCommand::ForgetArchive(destination) => Ok(self.copies.forget(destination, rows)),
            ControlCommand::SetUsers { change, table } => Ok(self.set_users(*change, table, rows)),
        };
        self.update_user_stores(rows);
        answer.unwrap_or_else(Answer::Error)
    }

    fn prepare(&mut self, leadership: Leadership, command: &mut ControlCommand) {
        match command {
            ControlCommand::MakeKeySpace { space, stores } => {
                *stores = self.stores_for(leadership, *space).unwrap_or_default();
            }
            ControlCommand::NameSplit { shard, epoch, .. } => {
                Overview::current(&mut self.overview, leadership).announce_split(
                    leadership.now_us,
                    *shard,
                    epoch.version,
                );
            }
            _ => {}
        }
    }

    fn precheck(&self, leadership: Option<Leadership>, command: &ControlCommand) -> Result<(), CommandError> {
        match command {
            ControlCommand::SetStore {
                store,
                service: Service::Removed,
            } => self.precheck_removal(leadership, *store),
            ControlCommand::Place(command) => self.precheck_placement(leadership, command),
            ControlCommand::Recover { lost, shards } => self.precheck_recovery(leadership, lost, shards),
            ControlCommand::NameSplit { shard, epoch, .. } => self.precheck_split(leadership, *shard, *epoch),
            ControlCommand::Admit(record) => self
                .precheck_admission(leadership)
                .and(self.precheck_named_group(record)),
            ControlCommand::Bootstrap(_)
            | ControlCommand::AllocateIds { .. }
            | ControlCommand::Register(_)
            | ControlCommand::SafePoint(_)
            | ControlCommand::SetStore { .. }
            | ControlCommand::Switch { .. }
            | ControlCommand::SetUsers { .. }
            | ControlCommand::SetAtomic { .. }
            | ControlCommand::SetRemovedBorders(_)
            | ControlCommand::Copied(_)
            | ControlCommand::TrackArchive(_)
            | ControlCommand::ForgetArchive(_)
            | ControlCommand::MakeKeySpace { .. }
            | ControlCommand::RecordKeySpace(_)
            | ControlCommand::RaiseTimestamps { .. }
            | ControlCommand::ReserveTimestamps { .. } => Ok(()),
        }
    }

    /// Ignores stores that have not registered or were removed, and those that use the id of another one (P7).
    fn take_heartbeat(&mut self, leadership: Leadership, beat: &Heartbeat) -> Option<u64> {
        let known = self.stores.get(&beat.store.store)?;
        if known.incarnation != beat.store.incarnation || self.check_removed(known.store).is_err() {
            return None;
        }
        let overview = Overview::current(&mut self.overview, leadership);
        let services = self.services.iter();
        let draining = services.filter(|(_, service)| **service == Service::Draining);
        overview.note_draining(leadership.now_us, draining.map(|(store, _)| *store));
        overview.hear(leadership, beat)
    }

    fn orders(
        &mut self,
        leadership: Leadership,
        store: StoreId,
        schedule: Option<Policy>,
        split_bytes: u64,
        counters: &mut Counters,
    ) -> Vec<Order> {
        let Some(mut overview) = self.overview.take_if(|overview| overview.is_of(leadership)) else {
            return Vec::new();
        };
        if let Some(first) = self.first.as_ref()
            && overview.is_round_due(leadership.now_us, schedule.unwrap_or_default().round_us)
        {
            let cluster = Cluster {
                config: self.history.newest(),
                replicas: usize::from(first.replicas),
                stores: self.store_infos(first),
                schedule,
                split_bytes,
                first_shards: first.shards,
                removed_borders: &self.removed_borders,
            };
            overview.schedule(leadership.now_us, &cluster, counters);
        }
        let orders = overview.orders(store);
        self.overview = Some(overview);
        orders
    }

    fn take_merge_request(&mut self, leadership: Leadership, border: &Address) {
        let is_wanted = |overview| self.merged_at(leadership.now_us, overview, border) == Ok(None);
        if self.heard_in(leadership).is_some_and(is_wanted)
            && let Some(overview) = &mut self.overview
        {
            overview.request_merge(leadership.now_us, border);
        }
    }

    fn take_survivors(&mut self, leadership: Leadership, store: StoreId, survivors: Vec<Survivor>) {
        // A store that sent a heartbeat in this leadership has shown its incarnation.
        let is_heard =
            |overview: &&mut Overview| overview.is_of(leadership) && overview.liveness.last(store).is_some();
        if let Some(overview) = self.overview.as_mut().filter(is_heard) {
            overview.survivors.hear(leadership.now_us, store, survivors);
        }
    }

    fn recoveries(&self, leadership: Leadership, store: StoreId) -> Vec<Recovery> {
        if self.recoveries.is_empty() {
            return Vec::new();
        }
        let overview = self.heard_in(leadership);
        overview.map_or(Vec::new(), |overview| self.recoveries_on(overview, store))
    }

    fn own_shards(&self, leadership: Leadership) -> UnsplittableSet {
        let overview = self.heard_in(leadership);
        overview.map_or(UnsplittableSet::NONE, |overview| {
            self.unsplittables_known(overview)
        })
    }

    fn first_regions(&self, leadership: Leadership, store: StoreId) -> Vec<FirstRegion> {
        let overview = self.heard_in(leadership);
        overview.map_or(Vec::new(), |overview| self.first_regions_on(overview, store))
    }

    fn commands_due(&self, leadership: Leadership) -> Vec<ControlCommand> {
        let splits = self
            .heard_in(leadership)
            .map(|overview| placement::unrecorded(self.history.newest(), &overview.map));
        let is_recovered = |shard| self.recoveries.contains_key(&shard);
        let merges = self
            .heard_in(leadership)
            .map(|overview| placement::unrecorded_merges(self.history.newest(), &overview.map, is_recovered));
        let splits = splits.into_iter().chain(merges).flatten();
        let spaces = self
            .heard_in(leadership)
            .map(|overview| self.unrecorded_key_spaces(overview));
        splits
            .map(ControlCommand::Place)
            .chain(spaces.unwrap_or_default())
            .chain(self.unrecorded_borders(leadership))
            .collect()
    }

    fn version(&self) -> u16 {
        self.switched_to.max(CLUSTER_VERSION_FIRST)
    }

    fn copies(&self) -> Option<Copies> {
        self.copies.summary
    }

    fn users(&self) -> Option<&Users> {
        Some(&self.users)
    }

    fn replicas(&self) -> Option<u8> {
        self.first.as_ref().map(|first| first.replicas)
    }

    fn remaining_stores(&self) -> Vec<StoreId> {
        let stores = self
            .first
            .iter()
            .flat_map(|first| self.store_infos(first).into_keys());
        stores.collect()
    }

    fn version_switch(&self, speaks: &dyn Fn(StoreId) -> Option<u16>) -> Option<ControlCommand> {
        self.next_version(speaks)
            .map(|version| ControlCommand::Switch { version })
    }

    fn query(&self, leadership: Leadership, query: &ControlQuery) -> Answer {
        let heard = self.heard_in(leadership).map(Cow::Borrowed);
        let overview = heard.unwrap_or_else(|| Cow::Owned(Overview::new(leadership)));
        Answer::Bulk(match query {
            ControlQuery::Stores => {
                let stores = self.stores.values();
                let stores = stores.map(|record| (record, self.service(record.store)));
                encode_store_rows(&overview.store_rows(leadership.now_us, stores))
            }
            ControlQuery::Shards => encode_shards(&overview.shard_rows(leadership.now_us)),
            ControlQuery::FindShards(lookup) => encode_shards(&overview.found(leadership.now_us, *lookup)),
            ControlQuery::FindStore(store) => {
                let stores = self.stores.get(store).into_iter();
                let stores = stores.map(|record| (record, self.service(record.store)));
                encode_store_rows(&overview.store_rows(leadership.now_us, stores))
            }
            ControlQuery::Config { num } => {
                let mut bytes = Vec::new();
                encode_config(&mut bytes, &self.history.query(*num));
                bytes.into()
            }
            ControlQuery::Plan(command) => match self.plan(leadership, command, &overview) {
                Ok(moves) => encode_plan(&moves),
                Err(reason) => return Answer::Error(reason),
            },
            ControlQuery::Losses { lost } => match self.losses(leadership, &overview, lost) {
                Ok(losses) => encode_losses(&losses),
                Err(reason) => return Answer::Error(reason),
            },
            ControlQuery::Users { has } if *has < self.users.edition => rows::users_value(&self.users),
            ControlQuery::Users { .. } => return Answer::Ok,
            ControlQuery::ForArchiver => {
                let key_spaces = self.key_spaces.values().cloned().collect();
                let users = self.users.edition.change;
                return ArchiveAnswer::Controller { key_spaces, users }.into();
            }
            ControlQuery::SafePoint => return Answer::Int(self.safe_point.at as i64),
            ControlQuery::Archives => rows::archives_value(&self.copies.archives),
            ControlQuery::Holds => rows::safe_point_row(&self.safe_point).1.unwrap_or_default(),
            ControlQuery::Moves => encode_moves(&self.moves(&overview)),
            ControlQuery::Operations => encode_operations(&overview.operations(leadership.now_us)),
            ControlQuery::Merge(border) => {
                let answer =
                    |merged: Option<ShardId>| merged.map_or(Answer::Nil, |shard| Answer::Int(shard.0 as i64));
                return self
                    .merged_at(leadership.now_us, &overview, border)
                    .map_or_else(Answer::Error, answer);
            }
        })
    }

    fn timestamps(&mut self, leadership: Leadership, count: u32) -> Response {
        self.timestamps.give(leadership, count)
    }

    fn take_lock_wait(&mut self, leadership: Leadership, wait: &LockWait) -> Answer {
        self.waits.report(leadership, wait).into()
    }
}
