//! What the controller's leader remembers of sizes and loads over time, and of its own recent changes. `describe` puts it
//! into the schedulers' input (their *view*) before each run, so they need no memory of their own.
//!
//! *Work* is processor time in microseconds per second. An *operator* is a change that the schedulers have ordered, and a
//! `Damper` imposes a growing pause between such changes.
//!
//! Shards are remembered by their spans (ranges of slots or keys), not by their ids. So the halves of a split and the result
//! of a merge inherit what was known, and a new leader of a shard changes nothing.

use std::collections::BTreeMap;

use quorate_proto::{OperationRow, OperationState, Reason, ShardHeartbeat, StoreHeartbeat, Task};
use quorate_request::{Address, Span};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::Policy;

use super::averages::{AMOUNT_MAX, Average, Phase, Work};
use super::borders::BorderPlanner;
use super::capacity::Capacity;
use super::damper::Damper;
use super::figures::{Disk, RoundTrips, ShardFigures, StoreFigures};
use super::operators::{BEGIN_US, REST_US, Running};
use super::traffic::TrafficLog;
use super::usage::IDLE_US;
use super::view::ClusterView;
use super::{Findings, Operator, follow_clients};
use crate::liveness::Liveness;
use crate::shard_map::ShardMap;

/// The first pause after a shard's leader or replica has moved for load or distance.
const MOVE_PAUSE_US: u64 = 5_000_000;
/// The first time for which a store gets no replicas for balance after it had to give some up for space.
const SPACE_PAUSE_US: u64 = 600_000_000;
/// The most times that the wait before a merge is quadrupled. By default it then is three and a half days.
const RELAPSES_MAX: u32 = 5;

/// The trends of all shards and stores.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Trends {
    /// By the start of the span, with its end. The spans do not overlap.
    spans: BTreeMap<Address, (Address, ShardTrend)>,
    /// The controller's shard, which has no span.
    controller: ShardTrend,
    stores: BTreeMap<StoreId, StoreTrend>,
    round_trips_us: RoundTrips,
    pub(crate) traffic: TrafficLog,
    pub(crate) borders: BorderPlanner,
    /// The databases that were ordered to move, and the shard that they leave.
    moving_databases: BTreeMap<u8, ShardId>,
    /// Since when the cluster has had load without a break.
    busy_since_us: Option<u64>,
    phase: Phase,
    /// When this leader took over.
    since_us: u64,
    /// When the averages were last updated.
    updated_us: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct ShardTrend {
    /// The shard that last reported this span, or one that contains it.
    shard: Option<ShardId>,
    bytes: u64,
    is_counted: bool,
    /// The last reported work of the leader and of each follower, and the bytes written per second.
    last: [u64; 3],
    /// Whether `last` was reported for this very span. Otherwise it is a guess.
    is_reported: bool,
    /// The averages of the first two of `last`.
    work: Work,
    /// The time that the averages cover.
    measured_us: u64,
    /// When the shard last had more than a little load.
    active_us: u64,
    /// Whether a merge has made this span.
    was_merged: bool,
    /// How often load has undone a merge in this span.
    relapses: u32,
    /// When and why a split was last ordered.
    ordered_split: Option<(u64, Reason)>,
    /// Whether this span was split off, and its own shard has not reported yet.
    is_new: bool,
    transfers: Damper,
    transfers_to_clients: Damper,
    moves: Damper,
    failures: Damper,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct StoreTrend {
    available_bytes: Option<u64>,
    /// Bytes per second by which `available_bytes` shrinks; negative if it grows.
    shrinkage: Average,
    overloaded_since_us: Option<u64>,
    shortages: Damper,
}

impl ShardTrend {
    /// What is assumed about each half after a split.
    fn halved(&self, now_us: u64) -> Self {
        let ordered_split = self.ordered_split.filter(|(at_us, _)| now_us < at_us + BEGIN_US);
        let is_relapse = self.was_merged && ordered_split.is_some();
        Self {
            shard: self.shard,
            bytes: self.bytes / 2,
            last: self.last.map(|rate| rate / 2),
            work: self.work.halved(),
            active_us: now_us,
            relapses: (self.relapses + u32::from(is_relapse)).min(RELAPSES_MAX),
            ordered_split,
            ..Self::default()
        }
    }

    /// What is assumed about the result of a merge.
    fn joined(self, other: &Self) -> Self {
        Self {
            bytes: (self.bytes + other.bytes).min(AMOUNT_MAX),
            is_counted: self.is_counted && other.is_counted,
            last: [0, 1, 2].map(|at| (self.last[at] + other.last[at]).min(AMOUNT_MAX)),
            work: self.work.joined(other.work),
            active_us: self.active_us.max(other.active_us),
            was_merged: true,
            relapses: self.relapses.max(other.relapses),
            ..Self::default()
        }
    }
}

impl Trends {
    pub(crate) fn new(now_us: u64) -> Self {
        Self {
            spans: BTreeMap::new(),
            controller: ShardTrend::default(),
            stores: BTreeMap::new(),
            round_trips_us: RoundTrips::new(),
            traffic: TrafficLog::default(),
            borders: BorderPlanner::default(),
            moving_databases: BTreeMap::new(),
            busy_since_us: None,
            phase: Phase::Changing {
                last_change_us: now_us,
            },
            since_us: now_us,
            updated_us: now_us,
        }
    }

    /// Whether the cluster has load, so that the averages must be updated in every round.
    pub(crate) fn has_load(&self) -> bool {
        self.busy_since_us.is_some()
    }

    pub(crate) fn hear_store(&mut self, told: &StoreHeartbeat) {
        for (peer, round_trip_us) in told.usage.iter().flat_map(|usage| &usage.round_trips_us) {
            self.round_trips_us.insert((told.store, *peer), *round_trip_us);
        }
    }

    /// Takes a report that the shard map has accepted. If it is the first of a shard that was split off, returns that
    /// split. Leaders also split without an order, so only the reports show all splits.
    pub(crate) fn hear_shard(&mut self, now_us: u64, told: &ShardHeartbeat) -> Option<OperationRow> {
        let database = told.span.database();
        let moved = database.and_then(|database| self.moving_databases.remove_entry(&database));
        let trend = self.reshape(now_us, &told.span);
        if let Some(bytes) = told.bytes {
            (trend.bytes, trend.is_counted) = (bytes.min(AMOUNT_MAX), true);
        }
        if let Some(work) = told.work() {
            trend.last =
                [work.total_us(), work.replica_us, work.written_bytes].map(|rate| rate.min(AMOUNT_MAX));
            trend.is_reported = true;
        }
        let parent = trend.shard.replace(told.shard);
        let (shard, task, reason) = if std::mem::take(&mut trend.is_new) {
            let reason = match trend.ordered_split.take() {
                _ if !told.usage.as_ref()?.is_start_automatic => Reason::Requested,
                Some((_, reason)) => reason,
                None => Reason::Large,
            };
            let slot = told.span.has_hash_slots().then(|| told.span.first_slot());
            (parent?, Task::Split { slot }, reason)
        } else {
            let (database, parent) = moved?;
            (parent, Task::MoveDatabase { database }, Reason::Busy)
        };
        Some(OperationRow {
            shard,
            leader: told.leader_store()?,
            task,
            reason,
            state: OperationState::Done,
            new_shard: Some(told.shard),
            age_ms: 0,
        })
    }

    /// The trend of exactly this span. If there is none, it is made from those that overlap the span.
    fn reshape(&mut self, now_us: u64, span: &Span) -> &mut ShardTrend {
        if span.is_empty() {
            return &mut self.controller;
        }
        let (start, end) = (span.start(), span.end());
        if self
            .spans
            .get(start)
            .is_none_or(|(known_end, _)| known_end != end)
        {
            self.cut(now_us, start);
            self.cut(now_us, end);
            let starts: Vec<Address> = self
                .spans
                .range(start..end)
                .map(|(start, _)| start.clone())
                .collect();
            let parts = starts.iter().filter_map(|start| self.spans.remove(start));
            let trend = parts
                .map(|(_, trend)| trend)
                .reduce(|all, next| all.joined(&next));
            let unknown = ShardTrend {
                active_us: now_us,
                ..ShardTrend::default()
            };
            self.spans
                .insert(start.clone(), (end.clone(), trend.unwrap_or(unknown)));
        }
        let (_, trend) = self.spans.get_mut(start).expect("the span has a trend by now");
        trend
    }

    /// Divides the trend whose span has `border` inside it, if there is one.
    fn cut(&mut self, now_us: u64, border: &Address) {
        let before = self.spans.range_mut(..border).next_back();
        let Some((_, (end, trend))) = before.filter(|(_, (end, _))| *end > *border) else {
            return;
        };
        let half = trend.halved(now_us);
        *trend = ShardTrend {
            is_new: trend.is_new,
            ordered_split: trend.ordered_split.filter(|_| trend.is_new),
            ..half.clone()
        };
        let right = (
            std::mem::replace(end, border.clone()),
            ShardTrend { is_new: true, ..half },
        );
        self.spans.insert(border.clone(), right);
    }

    fn of_span(&mut self, span: &Span) -> Option<&mut ShardTrend> {
        if span.is_empty() {
            return Some(&mut self.controller);
        }
        self.spans.get_mut(span.start()).map(|(_, trend)| trend)
    }

    fn all(&mut self) -> impl Iterator<Item = &mut ShardTrend> {
        let with_span = self.spans.values_mut().map(|(_, trend)| trend);
        with_span.chain([&mut self.controller])
    }

    /// Updates the averages, and puts the figures into a view.
    pub(crate) fn describe(
        &mut self,
        now_us: u64,
        view: &mut ClusterView,
        map: &ShardMap,
        liveness: &Liveness,
    ) {
        let passed_us = now_us.saturating_sub(std::mem::replace(&mut self.updated_us, now_us));
        let window_us = view.policy.load_window_us;
        self.update_loads(now_us, passed_us, &view.policy);
        view.has_load = self.has_load();
        view.is_busy = self
            .busy_since_us
            .is_some_and(|since_us| now_us >= since_us + window_us);
        // By then every store has reported its round trips, and a controller that moves cannot do so more often.
        if now_us >= self.since_us + window_us {
            view.round_trips_us.clone_from(&self.round_trips_us);
        }
        // What was best without a new store says nothing about what is best with it.
        if view.stores.keys().any(|store| !self.stores.contains_key(store)) {
            for trend in self.all() {
                (trend.transfers, trend.moves) = Default::default();
            }
        }
        for (store, of) in &mut view.stores {
            let trend = self.stores.entry(*store).or_default();
            if let Some(last) = liveness.last(*store) {
                of.figures = trend.figures(now_us, (passed_us, window_us), last);
                of.figures.disk.take_if(|_| of.is_silent);
            }
        }
        let phase = self.phase;
        for (shard, of) in &mut view.shards {
            if let Some((trend, known)) = self.of_span(&of.span).zip(map.get(*shard)) {
                of.figures = trend.figures(now_us, window_us, phase, &known.last);
            }
        }
        self.traffic.update(now_us, view, map);
        let capacity = Capacity::of(view, &self.traffic);
        follow_clients::describe(view, &self.traffic, &capacity);
        self.borders.describe(now_us, view, &self.traffic, &capacity);
    }

    fn update_loads(&mut self, now_us: u64, passed_us: u64, policy: &Policy) {
        let total_us = self
            .all()
            .fold(0, |sum: u64, trend| sum.saturating_add(trend.last[0]));
        let had_load = self.has_load();
        self.busy_since_us = match self.busy_since_us {
            Some(since_us) => (total_us >= policy.busy_us / 2).then_some(since_us),
            None => (total_us >= policy.busy_us).then_some(now_us),
        };
        for trend in self.all() {
            // An average begins with the load, and at first covers only the time since then.
            let is_counted = had_load && trend.is_reported;
            trend.measured_us = if is_counted {
                trend.measured_us + passed_us
            } else {
                0
            };
            let window_us = trend.measured_us.min(policy.load_window_us);
            trend
                .work
                .take([trend.last[0], trend.last[1]], passed_us, window_us);
        }
        // After a split or a merge, an average covers only a few reports, and is too inexact to be frozen as the figure of
        // a steady load (see `averages`).
        let is_young = |trend: &mut ShardTrend| {
            (1..policy.load_window_us).contains(&trend.measured_us) && trend.last[0] >= IDLE_US
        };
        let mut phase = self.phase;
        if had_load && !self.all().any(is_young) {
            let all = self.all().map(|trend| &mut trend.work);
            phase.update(now_us, policy.load_window_us, all.collect());
        } else {
            phase = Phase::Changing {
                last_change_us: now_us,
            };
        }
        self.phase = phase;
    }

    /// Takes what a run of the schedulers has found.
    pub(crate) fn note_findings(&mut self, now_us: u64, findings: &Findings) {
        for span in &findings.active {
            if let Some(trend) = self.of_span(span) {
                trend.active_us = now_us;
            }
        }
        for (store, trend) in &mut self.stores {
            let since_us = trend.overloaded_since_us.unwrap_or(now_us);
            trend.overloaded_since_us = findings.overloaded.contains(store).then_some(since_us);
        }
    }

    /// Remembers why a shard is being divided, for when the new shard reports.
    pub(crate) fn note_running(&mut self, now_us: u64, running: &Running) {
        let Operator { shard, reason, .. } = running.operator;
        match (&running.operator.task, self.of_span(&running.span)) {
            (Task::Split { .. }, Some(trend)) => trend.ordered_split = Some((now_us, reason)),
            (Task::MoveDatabase { database }, _) => _ = self.moving_databases.insert(*database, shard),
            _ => {}
        }
    }

    /// Begins the pause that follows an operator, if it needs one.
    pub(crate) fn note_ended(&mut self, now_us: u64, span: &Span, row: &OperationRow) {
        let is_done = row.state == OperationState::Done;
        if let (Task::Members { remove, .. }, Reason::Space, true) = (&row.task, row.reason, is_done) {
            for store in remove {
                let trend = self.stores.entry(*store).or_default();
                trend.shortages.note_change(now_us, SPACE_PAUSE_US);
            }
        }
        let Some(trend) = self.of_span(span) else {
            return;
        };
        match (&row.task, row.reason, is_done) {
            (Task::Leader { .. }, Reason::Hot | Reason::Far, true) => {
                trend.transfers.note_change(now_us, MOVE_PAUSE_US);
            }
            (Task::Leader { .. }, Reason::Clients, true) => {
                trend.transfers_to_clients.note_change(now_us, MOVE_PAUSE_US);
            }
            (Task::Members { .. }, Reason::Hot | Reason::HotLeader, true) => {
                trend.moves.note_change(now_us, MOVE_PAUSE_US);
            }
            (Task::Split { .. } | Task::Merge { .. }, _, false) => {
                trend.failures.note_change(now_us, REST_US)
            }
            _ => {}
        }
    }
}

impl ShardTrend {
    fn figures(&self, now_us: u64, window_us: u64, phase: Phase, last: &ShardHeartbeat) -> ShardFigures {
        let [leader_us, follower_us] = phase.figures(self.work);
        let usage = last.usage.as_ref();
        let databases = last.work().into_iter().flat_map(|work| &work.database_us);
        let busiest = databases.max_by_key(|(_, work_us)| **work_us);
        ShardFigures {
            bytes: self.bytes,
            is_counted: self.is_counted,
            leader_us,
            follower_us,
            is_measured: self.measured_us > window_us / 2,
            written_bytes: self.last[2],
            busiest_database: busiest.map(|(database, work_us)| (*database, *work_us)),
            has_load_border: usage.is_some_and(|usage| usage.has_load_border),
            is_start_automatic: usage.is_some_and(|usage| usage.is_start_automatic),
            quiet_us: now_us.saturating_sub(self.active_us) >> (2 * self.relapses),
            keeps_leader: self.transfers.is_pausing(now_us),
            clients_at: None,
            has_followed_clients: self.transfers_to_clients.is_pausing(now_us),
            keeps_replicas: self.moves.is_pausing(now_us),
            keeps_borders: self.failures.is_pausing(now_us),
        }
    }
}

impl StoreTrend {
    fn figures(
        &mut self,
        now_us: u64,
        (passed_us, window_us): (u64, u64),
        last: &StoreHeartbeat,
    ) -> StoreFigures {
        let before = std::mem::replace(&mut self.available_bytes, last.available_bytes);
        if let Some((before, now)) = before.zip(last.available_bytes) {
            let shrunk =
                (i128::from(before) - i128::from(now)).clamp(-i128::from(AMOUNT_MAX), AMOUNT_MAX.into());
            let per_second = shrunk * 1_000_000 / i128::from(passed_us.max(1));
            self.shrinkage.take(per_second, passed_us, window_us);
        }
        let disk = last
            .usage
            .as_ref()
            .zip(last.available_bytes)
            .map(|(usage, available_bytes)| {
                let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
                let room_bytes = signed(available_bytes) - signed(usage.reserved_bytes);
                Disk {
                    room_bytes: if last.is_full {
                        room_bytes.min(-1)
                    } else {
                        room_bytes
                    },
                    reserved_bytes: usage.reserved_bytes,
                    shrinkage_bytes: self.shrinkage.get(),
                    was_short: self.shortages.is_pausing(now_us),
                }
            });
        StoreFigures {
            workers: last.usage.as_ref().map_or(0, |usage| usage.workers),
            disk,
            overloaded_us: self
                .overloaded_since_us
                .map_or(0, |since_us| now_us.saturating_sub(since_us)),
        }
    }
}
