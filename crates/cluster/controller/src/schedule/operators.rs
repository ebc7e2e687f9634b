//! Tracks *operators* from one run of the controller's schedulers to the next. An operator is the order for one change to
//! one shard: new members, a new leader, a split or a merge.
//!
//! Each run plans from scratch; an operator that is planned again keeps its age. A shard has at most one operator,
//! which ends in one of four ways:
//!
//! - done: the shard has the intended members, leader or borders;
//! - obsolete: the shard has changed in another way, or the schedulers no longer want the change;
//! - failed: the shard rolled the change back (M2), or abandoned the merge;
//! - timed out: the shard's leader did not begin or finish in time.
//!
//! After a move has failed or timed out, the shard is left alone with exponential backoff, and later operators prefer
//! other targets than the one that failed. A failed split or merge delays only the next split or merge (see `trends`).
//!
//! Codes such as M2 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{OperationRow, OperationState, Order, Task, Unsplittable};
use quorate_request::Span;
use quorate_storage::{ShardId, StoreId};
use quorate_store::Counters;
use quorate_store::rsm::Limits;

use super::journal::count_done;
use super::view::ClusterView;
use super::{Findings, Operator, plan};

/// Microseconds within which a shard's leader must begin an operator.
pub const BEGIN_US: u64 = 30_000_000;
/// Microseconds within which an operator must be done.
pub const END_US: u64 = 600_000_000;
/// Microseconds for which a shard is left alone after a failure. Doubles with each further one, up to [`END_US`].
pub const REST_US: u64 = 10_000_000;

/// For this many microseconds after half of the stores appeared to be down, no store's replicas are replaced. Once one
/// store has come back, the others are likely to follow.
pub const RETURN_US: u64 = 60_000_000;

/// The operators in progress under this leader of the controller, and the shards that are backing off after a failure.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Operators {
    /// The last time at which half of the stores appeared to be down.
    cut_off_us: Option<u64>,
    running: BTreeMap<ShardId, Running>,
    backoffs: BTreeMap<ShardId, Backoff>,
}

/// An operator that is not done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Running {
    /// The operator.
    pub operator: Operator,
    /// When it was decided, by the clock of the controller's leader.
    pub since_us: u64,
    /// Whether the shard's leader has begun.
    pub has_begun: bool,
    /// The shard's span when the operator was planned.
    pub(super) span: Span,
    /// The shard's leader when the operator was planned.
    led_by: StoreId,
    /// The shard's members when the operator was planned.
    held_by: BTreeSet<StoreId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Backoff {
    until_us: u64,
    failures: u32,
    avoid: BTreeSet<StoreId>,
    avoid_until_us: u64,
}

/// How far an operator has got, or how it ended.
enum Progress {
    Waits,
    UnderWay,
    Done,
    Obsolete,
    Failed,
    TimedOut,
}

impl Running {
    pub(crate) fn row(&self, state: OperationState) -> OperationRow {
        self.operator.row(self.led_by, state)
    }

    /// The shard that a merge or the move of a database has made, if it has reported.
    fn new_shard(&self, view: &ClusterView) -> Option<ShardId> {
        let span = match self.operator.task {
            Task::Merge { .. } if !view.shards.contains_key(&self.operator.shard) => self.span.clone(),
            Task::MoveDatabase { database } => Unsplittable::Database(database).span(),
            _ => return None,
        };
        let mut shards = view.shards.iter();
        shards
            .find(|(_, of)| of.span.covers(&span))
            .map(|(shard, _)| *shard)
    }

    fn progress(&self, now_us: u64, view: &ClusterView) -> Progress {
        if self.new_shard(view).is_some() {
            return Progress::Done;
        }
        let age_us = now_us.saturating_sub(self.since_us);
        // Reports do not show that the move of a database has begun.
        let may_have_begun = self.has_begun || matches!(self.operator.task, Task::MoveDatabase { .. });
        let bound_us = if may_have_begun { END_US } else { BEGIN_US };
        let late = |progress| {
            if age_us >= bound_us {
                Progress::TimedOut
            } else {
                progress
            }
        };
        // The shard is not in the map at the moment: another one may have claimed its slots.
        let Some(of) = view.shards.get(&self.operator.shard) else {
            let is_split = matches!(self.operator.task, Task::Split { .. });
            return if is_split {
                Progress::Done
            } else {
                late(Progress::Waits)
            };
        };
        let is_version = of.epoch.version == self.operator.epoch.version;
        let is_epoch = of.epoch == self.operator.epoch;
        let is_wish_taken = of.epoch.conf_ver == self.operator.epoch.conf_ver + 1;
        match &self.operator.task {
            Task::Split { .. } if of.span != self.span => Progress::Done,
            Task::Merge { .. } if of.is_merging => late(Progress::UnderWay),
            // An abandoned merge raises the version.
            Task::Merge { .. } if self.has_begun || !is_version && of.span == self.span => Progress::Failed,
            Task::Split { .. } | Task::Merge { .. } | Task::MoveDatabase { .. } => {
                if is_epoch {
                    late(Progress::Waits)
                } else {
                    Progress::Obsolete
                }
            }
            Task::Leader { to } if of.leader == *to => Progress::Done,
            Task::Leader { .. } if !is_epoch || of.leader != self.led_by => Progress::Obsolete,
            Task::Leader { .. } => late(Progress::Waits),
            Task::Members { add, remove } => {
                let members: BTreeSet<StoreId> = of.members.iter().map(|member| member.store).collect();
                let goal = self.goal(add, remove);
                let is_ours = members
                    .iter()
                    .all(|store| self.held_by.contains(store) || goal.contains(store));
                match (of.is_changing, is_ours && is_version) {
                    (true, true) => late(Progress::UnderWay),
                    (true, false) => Progress::Obsolete,
                    (false, _) if members == goal => Progress::Done,
                    (false, _) if is_epoch => late(Progress::Waits),
                    // The leader first logs the wanted members, which raises `conf_ver` by one without changing any
                    // member. A rollback would raise it again.
                    (false, true) if members == self.held_by && is_wish_taken && age_us < BEGIN_US => {
                        Progress::UnderWay
                    }
                    // A newer epoch with the old members means that the change was rolled back.
                    (false, true) if members == self.held_by => Progress::Failed,
                    (false, _) => Progress::Obsolete,
                }
            }
        }
    }

    fn goal(&self, add: &[StoreId], remove: &[StoreId]) -> BTreeSet<StoreId> {
        let stays = self.held_by.iter().filter(|store| !remove.contains(store));
        stays.chain(add).copied().collect()
    }
}

impl Operators {
    /// Operators that have not ended, by shard.
    pub fn running(&self) -> impl Iterator<Item = &Running> + '_ {
        self.running.values()
    }

    /// Whether no operator is running, and no backoff or grace period is pending.
    pub(crate) fn is_idle(&self, now_us: u64) -> bool {
        self.running.is_empty()
            && self.backoffs.is_empty()
            && self
                .cut_off_us
                .is_none_or(|since_us| since_us + RETURN_US <= now_us)
    }

    /// Orders for the store that leads these shards: operators that it has not begun, urgent ones first.
    #[must_use]
    pub fn orders(&self, leads: impl Fn(ShardId) -> bool, most: usize) -> Vec<Order> {
        let waits = |running: &&Running| !running.has_begun && leads(running.operator.shard);
        let mut waiting: Vec<&Running> = self.running.values().filter(waits).collect();
        waiting.sort_by_key(|running| !running.operator.reason.is_urgent());
        waiting.truncate(most);
        waiting
            .into_iter()
            .map(|running| running.operator.order())
            .collect()
    }

    /// Runs the schedulers, after [`Operators::settle`] has seen the same shards.
    pub fn round(
        &mut self,
        now_us: u64,
        mut view: ClusterView,
        limits: &Limits,
        counters: &mut Counters,
    ) -> Findings {
        if view.is_cut_off() {
            self.cut_off_us = Some(now_us);
        } else if self
            .cut_off_us
            .is_some_and(|cut_off_us| now_us < cut_off_us + RETURN_US)
        {
            view.replace_nobody();
        }
        self.mark(now_us, &mut view);
        let running = std::mem::take(&mut self.running).into_iter();
        let (begun, mut waiting): (BTreeMap<_, _>, BTreeMap<_, _>) =
            running.partition(|(_, running)| running.has_begun);
        self.running = begun;
        let (operators, findings) = plan(&view, limits);
        for operator in operators {
            let shard = operator.shard;
            let Some(of) = view.shards.get(&shard) else {
                continue;
            };
            let earlier = waiting.remove(&shard);
            let is_same = |earlier: &Running| {
                let is_above = operator.reason.is_urgent() && !earlier.operator.reason.is_urgent();
                earlier.operator.epoch == operator.epoch && !is_above
            };
            let since_us = match &earlier {
                Some(earlier) if is_same(earlier) => earlier.since_us,
                earlier => {
                    counters.operators_void += u64::from(earlier.is_some());
                    counters.operators_given += 1;
                    now_us
                }
            };
            let running = Running {
                since_us,
                has_begun: false,
                span: of.span.clone(),
                led_by: of.leader,
                held_by: of.members.iter().map(|member| member.store).collect(),
                operator,
            };
            self.running.insert(shard, running);
        }
        // The operators left in `waiting` were not planned again.
        counters.operators_void += waiting.len() as u64;
        self.validate(&view, limits);
        findings
    }

    /// Ends the operators that are done, obsolete or have failed. Returns those that are done or have failed, each with
    /// the span that its shard had.
    pub fn settle(
        &mut self,
        now_us: u64,
        view: &ClusterView,
        counters: &mut Counters,
    ) -> Vec<(Span, OperationRow)> {
        let mut ended = Vec::new();
        let shards: Vec<ShardId> = self.running.keys().copied().collect();
        for shard in shards {
            let Some(running) = self.running.get_mut(&shard) else {
                continue;
            };
            let state = match running.progress(now_us, view) {
                Progress::Waits => continue,
                Progress::UnderWay => {
                    running.has_begun = true;
                    continue;
                }
                Progress::Done => {
                    counters.operators_done += 1;
                    count_done(&running.operator.task, running.operator.reason, counters);
                    self.backoffs.remove(&shard);
                    Some(OperationState::Done)
                }
                Progress::Obsolete => {
                    counters.operators_void += 1;
                    None
                }
                Progress::Failed => {
                    counters.operators_failed += 1;
                    self.back_off(now_us, shard);
                    Some(OperationState::Failed)
                }
                Progress::TimedOut => {
                    counters.operators_timed_out += 1;
                    self.back_off(now_us, shard);
                    Some(OperationState::Failed)
                }
            };
            if let Some((running, state)) = self.running.remove(&shard).zip(state) {
                let row = OperationRow {
                    new_shard: running.new_shard(view),
                    ..running.row(state)
                };
                ended.push((running.span, row));
            }
        }
        self.backoffs
            .retain(|_, backoff| now_us < backoff.until_us.max(backoff.avoid_until_us));
        ended
    }

    fn back_off(&mut self, now_us: u64, shard: ShardId) {
        let Some(running) = self.running.get(&shard) else {
            return;
        };
        let before = self.backoffs.get(&shard);
        let failures = before.map_or(0, |backoff| backoff.failures) + 1;
        let mut avoid = before.map_or_else(BTreeSet::new, |backoff| backoff.avoid.clone());
        match &running.operator.task {
            Task::Members { add, .. } => avoid.extend(add),
            Task::Leader { to } => _ = avoid.insert(*to),
            Task::Split { .. } | Task::Merge { .. } | Task::MoveDatabase { .. } => return,
        }
        let backoff_us = (REST_US << (failures - 1).min(16)).min(END_US);
        let backoff = Backoff {
            until_us: now_us + backoff_us,
            failures,
            avoid,
            avoid_until_us: now_us + END_US,
        };
        self.backoffs.insert(shard, backoff);
    }

    /// Marks in the view which shards are changing and which are to be left alone.
    fn mark(&self, now_us: u64, view: &mut ClusterView) {
        for (shard, running) in self.running.iter().filter(|(_, running)| running.has_begun) {
            let Some(of) = view.shards.get_mut(shard) else {
                continue;
            };
            // Count members as they will be when the operator is done.
            if let Task::Members { add, remove } = &running.operator.task {
                of.is_changing = true;
                of.leaving.clone_from(remove);
                of.successor = running.operator.successor(of.leader);
                of.members.retain(|member| !remove.contains(&member.store));
                for store in add {
                    if of.members.iter().all(|member| member.store != *store) {
                        of.members.push(super::MemberView {
                            store: *store,
                            is_pending: true,
                            is_joining: true,
                        });
                    }
                }
            }
        }
        for (shard, backoff) in &self.backoffs {
            if let Some(of) = view.shards.get_mut(shard) {
                of.is_resting |= now_us < backoff.until_us;
                of.avoid.clone_from(&backoff.avoid);
            }
        }
    }

    /// Asserts what must be true after each run.
    fn validate(&self, view: &ClusterView, limits: &Limits) {
        let mut changes = view.shards.values().filter(|of| of.is_changing).count();
        let under_way = changes;
        let mut incoming: BTreeMap<StoreId, usize> = BTreeMap::new();
        for (shard, running) in self.running.iter().filter(|(_, running)| !running.has_begun) {
            let operator = &running.operator;
            assert!(
                view.shards
                    .get(shard)
                    .is_some_and(|of| !of.is_changing && of.epoch == operator.epoch),
                "{operator:?} is for a shard that changes"
            );
            assert!(
                !view.is_cut_off(),
                "{operator:?} although half of the stores look down: {:?}",
                view.stores
            );
            if let Task::Members { add, remove } = &operator.task {
                changes += 1;
                for store in add {
                    *incoming.entry(*store).or_default() += 1;
                }
                let goal = running.goal(add, remove);
                let of = view.shards.get(shard);
                let lags = |store: StoreId| of.is_some_and(|of| of.lags(store));
                assert!(
                    !goal.is_empty() && (!add.is_empty() || !goal.iter().any(|store| lags(*store))),
                    "{operator:?} would leave {goal:?} of {of:?}"
                );
            }
        }
        assert!(
            changes <= limits.changes.max(under_way),
            "{changes} shards change at a time, {} may",
            limits.changes
        );
        assert!(
            incoming.values().all(|count| *count <= limits.incoming),
            "replicas come to {incoming:?} at a time, {} may",
            limits.incoming
        );
    }
}
