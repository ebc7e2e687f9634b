//! What the controller's leader knows of the cluster from heartbeats. It is not replicated: a new leader starts from
//! nothing.
//!
//! It also runs the schedulers. They plan *operators* (moves, leader transfers, splits and merges), which reach the
//! shards' leaders as *orders* in the answers to heartbeats. A *border* is where two shards meet.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{
    Heartbeat, ORDERS_MAX, OperationRow, OperationState, Order, Service, ShardHeartbeat, ShardLookup,
    ShardRow, StoreRecord, StoreRow, StoreState, Task,
};
use quorate_raft::Term;
use quorate_request::Address;
use quorate_storage::{ShardId, StoreId};
use quorate_store::Counters;
use quorate_store::rsm::Leadership;

use crate::liveness::Liveness;
use crate::recovery::Survivors;
use crate::schedule::{self, Cluster, END_US, IDLE_US, Journal, Operators, SchedulerInputs, Trends};
use crate::shard_map::{Known, ShardMap};

/// Microseconds for which a store must have been draining before it can be removed. By then, any replica that was being
/// moved to it has arrived or never will: a manual change is abandoned after `request_timeout_ms` (5 seconds by
/// default), and a scheduled one sooner.
pub const SETTLE_US: u64 = 6_000_000;

/// The shard map and the stores' liveness as learned in one term, and what the schedulers decided from them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Overview {
    /// The term in which this replica leads.
    term: Term,
    /// Where the shards are.
    pub map: ShardMap,
    /// Which stores are up.
    pub liveness: Liveness,
    /// The surviving replicas of leaderless shards.
    pub survivors: Survivors,
    /// The schedulers' operators that are in progress.
    pub operators: Operators,
    /// The averages of loads, and the pauses after recent changes.
    trends: Trends,
    /// The operations that have ended lately, or are impossible.
    journal: Journal,
    /// The borders that administrators want to have removed, and when each was last asked for.
    merge_requests: BTreeMap<Address, u64>,
    /// The splits that have asked for ids lately: the shard, its version before the split, and when it asked.
    announced_splits: Vec<(ShardId, u64, u64)>,
    /// Whether the map has been complete in this term. Every split leaves a gap in it until both halves have reported.
    was_complete: bool,
    /// When this replica began to lead.
    since_us: u64,
    /// Since when this leader has known that a store drains.
    draining: BTreeMap<StoreId, u64>,
    /// When the schedulers last ran.
    round_us: Option<u64>,
    /// The inputs of the last run of the schedulers, if it found nothing to do and no report has changed since. While
    /// they stay the same, further runs are skipped.
    idle_inputs: Option<SchedulerInputs>,
    /// Until when runs may be skipped. Free space and the time without load change although no shard reports.
    idle_until_us: u64,
}

impl Overview {
    /// A leader that has had no heartbeat yet.
    #[must_use]
    pub fn new(leadership: Leadership) -> Self {
        Self {
            term: leadership.term,
            map: ShardMap::default(),
            liveness: Liveness::new(leadership.now_us),
            survivors: Survivors::default(),
            operators: Operators::default(),
            trends: Trends::new(leadership.now_us),
            journal: Journal::default(),
            merge_requests: BTreeMap::new(),
            announced_splits: Vec::new(),
            was_complete: false,
            since_us: leadership.now_us,
            draining: BTreeMap::new(),
            round_us: None,
            idle_inputs: None,
            idle_until_us: 0,
        }
    }

    /// The overview of this term, which replaces that of an earlier one.
    pub(crate) fn current(kept: &mut Option<Self>, leadership: Leadership) -> &mut Self {
        kept.take_if(|overview| !overview.is_of(leadership));
        kept.get_or_insert_with(|| Self::new(leadership))
    }

    /// Whether this overview was built in the term of `leadership`.
    #[must_use]
    pub fn is_of(&self, leadership: Leadership) -> bool {
        self.term == leadership.term
    }

    /// Takes a store's heartbeat. Returns how many of its shards were refused as out of date, or `None` if a newer
    /// heartbeat of the same process came before it.
    pub fn hear(&mut self, leadership: Leadership, heartbeat: &Heartbeat) -> Option<u64> {
        if !self
            .liveness
            .hear(leadership.now_us, heartbeat.seq, &heartbeat.store)
        {
            return None;
        }
        self.trends.hear_store(&heartbeat.store);
        self.trends
            .traffic
            .hear(leadership.now_us, heartbeat.store.store, &heartbeat.traffic);
        let mut refused = 0;
        for shard in &heartbeat.shards {
            if !self
                .map
                .get(shard.shard)
                .is_some_and(|known| is_placed_alike(known, shard))
            {
                self.idle_inputs = None;
            }
            if self.map.hear(leadership.now_us, shard.clone()).is_err() {
                refused += 1;
                continue;
            }
            if let Some(split) = self.trends.hear_shard(leadership.now_us, shard) {
                self.journal.note_ended(leadership.now_us, split);
            }
            // A request must end with its merge, or it would undo a later split at the same place.
            let span = &shard.span;
            self.merge_requests
                .retain(|border, _| border == span.start() || !span.contains(border));
        }
        self.was_complete = self.was_complete || self.map.is_complete();
        Some(refused)
    }

    /// Notes that a shard is about to split, which heartbeats will show only after its client has been answered.
    pub(crate) fn announce_split(&mut self, now_us: u64, shard: ShardId, version: u64) {
        self.announced_splits
            .retain(|(.., asked_us)| now_us < asked_us + SETTLE_US);
        self.announced_splits.push((shard, version, now_us));
    }

    /// Whether the span that `last` reports may have been split since. The split of a shard that the map lacks could be
    /// anywhere. One that has not shown after [`SETTLE_US`] is taken to be abandoned.
    ///
    /// This misses slow splits, and those that got their ids from an earlier leader. It is all that a cluster has until
    /// it knows [`ConfirmedMerges`](quorate_proto::Feature::ConfirmedMerges), with which the shard itself has the last
    /// word.
    pub(crate) fn may_have_split(&self, now_us: u64, last: &ShardHeartbeat) -> bool {
        self.announced_splits.iter().any(|(shard, version, asked_us)| {
            let is_here = *shard == last.shard || self.map.get(*shard).is_none();
            is_here && last.epoch.version <= *version && now_us < asked_us + SETTLE_US
        })
    }

    /// Has the schedulers merge the shards that meet at `border`. They give up after [`END_US`] without a repetition.
    pub fn request_merge(&mut self, now_us: u64, border: &Address) {
        if self.merge_requests.insert(border.clone(), now_us).is_none() {
            self.idle_inputs = None;
        }
    }

    /// What [`Cluster::removed_borders`] should be, once the schedulers have run.
    #[must_use]
    pub fn removed_borders(&self) -> Option<&BTreeSet<u16>> {
        self.trends.borders.wanted.as_ref()
    }

    /// The operations that are impossible, running, or have ended lately.
    #[must_use]
    pub fn operations(&self, now_us: u64) -> Vec<OperationRow> {
        self.journal.rows(now_us, &self.operators)
    }

    /// Sets the stores that are draining, keeping the start times of those already known.
    pub(crate) fn note_draining(&mut self, now_us: u64, draining: impl Iterator<Item = StoreId>) {
        let since = |store| (store, self.draining.get(&store).copied().unwrap_or(now_us));
        self.draining = draining.map(since).collect();
    }

    /// Restarts a store's draining time, because it has started or stopped draining.
    pub(crate) fn service_changed(&mut self, store: StoreId) {
        self.draining.remove(&store);
    }

    /// Whether it is certain that no replica is still being moved to a draining store. That requires [`SETTLE_US`] to
    /// have passed, and a later heartbeat from the leaders of all shards, and from the store itself unless it is down.
    pub(crate) fn has_settled(&self, now_us: u64, store: StoreId) -> bool {
        let Some(since_us) = self.draining.get(&store) else {
            return false;
        };
        let Some(within_us) = now_us.checked_sub(since_us + SETTLE_US) else {
            return false;
        };
        let has_reported = |store| self.liveness.silent_us(now_us, store) <= within_us;
        let mut leaders = self.map.all().filter_map(|known| known.last.leader_store());
        leaders.all(has_reported)
            && (has_reported(store) || self.liveness.state(now_us, store) == StoreState::Down)
    }

    /// Whether the schedulers are sending a replica to a store.
    pub(crate) fn is_expected_on(&self, store: StoreId) -> bool {
        let mut tasks = self.operators.running().map(|running| &running.operator.task);
        tasks.any(|task| matches!(task, Task::Members { add, .. } if add.contains(&store)))
    }

    /// Whether the schedulers should run again: `every_us` have passed, and enough of the cluster is known.
    #[must_use]
    pub fn is_round_due(&self, now_us: u64, every_us: u64) -> bool {
        let is_due = self.round_us.is_none_or(|round_us| now_us >= round_us + every_us);
        is_due && self.is_warm(now_us)
    }

    /// Whether this leader has had time to hear of every shard that existed when it was elected.
    pub(crate) fn has_warmed_up(&self, now_us: u64) -> bool {
        self.was_complete || self.is_warm(now_us)
    }

    fn is_warm(&self, now_us: u64) -> bool {
        schedule::is_warm(now_us.saturating_sub(self.since_us), &self.map)
    }

    /// Runs the schedulers.
    ///
    /// # Panics
    /// If too little of the cluster is known ([`Overview::is_round_due`]).
    pub fn schedule(&mut self, now_us: u64, cluster: &Cluster<'_>, counters: &mut Counters) {
        assert!(
            self.is_warm(now_us),
            "nothing is planned before every slot was heard; {:?} lack",
            self.map.gaps()
        );
        self.round_us = Some(now_us);
        let inputs = Some(SchedulerInputs::of(now_us, cluster, &self.liveness));
        if self.idle_inputs == inputs && now_us < self.idle_until_us {
            return;
        }
        let mut view = schedule::seen(now_us, cluster, &self.map, &self.liveness);
        for (span, row) in self.operators.settle(now_us, &view, counters) {
            self.trends.note_ended(now_us, &span, &row);
            // A completed split is listed when the new shard reports, like those that leaders make on their own.
            let is_split = matches!(row.task, Task::Split { .. } | Task::MoveDatabase { .. });
            if !is_split || row.state != OperationState::Done {
                self.journal.note_ended(now_us, row);
            }
        }
        self.trends.describe(now_us, &mut view, &self.map, &self.liveness);
        self.merge_requests
            .retain(|_, asked_us| now_us < *asked_us + END_US);
        view.merge_requests = self.merge_requests.keys().cloned().collect();
        let policy = view.policy;
        let findings = self.operators.round(now_us, view, &policy.limits, counters);
        self.trends.note_findings(now_us, &findings);
        for running in self.operators.running() {
            self.trends.note_running(now_us, running);
        }
        self.journal.set_blocked(findings.blocked, counters);
        let has_load = self.trends.has_load() && cluster.schedule.is_some();
        self.idle_inputs = inputs.filter(|_| self.operators.is_idle(now_us) && !has_load);
        self.idle_until_us = now_us + policy.load_window_us;
    }

    /// The orders for the shards that a store leads.
    #[must_use]
    pub fn orders(&self, store: StoreId) -> Vec<Order> {
        let leads = |shard: ShardId| {
            let known = self.map.get(shard);
            known.is_some_and(|known| known.last.leader_store() == Some(store))
        };
        self.operators.orders(leads, ORDERS_MAX)
    }

    /// All known shards: the controller's first, the others by slot.
    #[must_use]
    pub fn shard_rows(&self, now_us: u64) -> Vec<ShardRow> {
        self.map.all().map(|known| row(now_us, known)).collect()
    }

    /// The shards that a look-up asks for, by slot, as far as they are known.
    #[must_use]
    pub fn found(&self, now_us: u64, lookup: ShardLookup) -> Vec<ShardRow> {
        let one = |known: Option<&Known>| known.map(|known| row(now_us, known)).into_iter().collect();
        match lookup {
            ShardLookup::Id(shard) => one(self.map.get(shard)),
            ShardLookup::At { slot } => one(self.map.at(&Address::from_slot(slot))),
            ShardLookup::Before { slot } => one(self.map.before(&Address::from_slot(slot))),
            ShardLookup::From { slot, limit } => {
                let found = self
                    .map
                    .at_and_after(&Address::from_slot(slot))
                    .take_while(|known| known.last.span.has_hash_slots())
                    .take(usize::from(limit));
                found.map(|known| row(now_us, known)).collect()
            }
        }
    }

    /// These stores with what is known of each.
    #[must_use]
    pub fn store_rows<'a>(
        &self,
        now_us: u64,
        stores: impl Iterator<Item = (&'a StoreRecord, Service)>,
    ) -> Vec<StoreRow> {
        let counts = self.map.counts();
        let row = |(record, service): (&StoreRecord, Service)| StoreRow {
            record: record.clone(),
            service,
            state: self.liveness.state(now_us, record.store),
            silent_ms: self.liveness.silent_us(now_us, record.store) / 1000,
            last: self.liveness.last(record.store).cloned(),
            counts: counts.get(&record.store).copied().unwrap_or_default(),
        };
        stores.map(row).collect()
    }
}

/// Whether a report changes nothing that the schedulers must see at once. The sizes of idle shards can wait.
fn is_placed_alike(known: &Known, told: &ShardHeartbeat) -> bool {
    let last = &known.last;
    let is_idle = told.work().is_none_or(|work| work.total_us() < IDLE_US);
    (last.epoch, last.leader, &last.members) == (told.epoch, told.leader, &told.members)
        && (is_idle || last.usage == told.usage)
}

fn row(now_us: u64, known: &Known) -> ShardRow {
    ShardRow {
        last: known.last.clone(),
        age_ms: now_us.saturating_sub(known.heard_us) / 1000,
    }
}
