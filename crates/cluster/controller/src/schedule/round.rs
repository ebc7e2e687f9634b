//! One run, or *round*, of the controller's schedulers, which plan *operators*: moves, leader transfers, splits and merges
//! of shards. This file sets the order of the schedulers and of the shards that each looks at, and limits how many changes
//! are under way.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{OperationState, Reason, Task};
use quorate_storage::{ShardId, StoreId};
use quorate_store::rsm::Limits;

use super::load::Load;
use super::merges::{Step, Surplus};
use super::usage::{disk, footprint, work_of};
use super::view::{ClusterView, Condition, MemberView, ShardView};
use super::{
    Findings, Operator, balance_leaders, balance_shards, balance_work, borders, far_leaders, follow_clients,
    free_space, merges, replicas, splits, spread_zones,
};

type Check = fn(&ClusterView, &Load, ShardId, &ShardView) -> Option<Operator>;
type Shards<'a> = [(ShardId, &'a ShardView)];

pub(super) fn run(view: &ClusterView, limits: &Limits) -> (Vec<Operator>, Findings) {
    let mut round = Round::new(view, limits);
    if view.is_automatic {
        let shards = round.shards();
        round.repair(&shards);
        round.run(&shards, spread_zones::check);
        round.run(&shards, far_leaders::check);
        let busiest = ranked(&shards, |_, of| work_of(view, of).0);
        round.run(&shards, borders::restore);
        round.split(&busiest);
        round.merge();
        round.run(&shards, follow_clients::check);
        round.run(&busiest, balance_work::leader);
        round.run(&busiest, balance_work::replica);
        let largest = ranked(&shards, |shard, of| {
            let is_wanted = balance_shards::is_on_large_store(view, &round.load, shard, of);
            if is_wanted { of.figures.bytes } else { 0 }
        });
        round.run(&largest, balance_shards::by_bytes);
        round.run(&shards, balance_shards::by_number);
        round.run(&shards, balance_leaders::check);
    } else {
        round.merge();
    }
    (round.operators.into_values().collect(), round.findings)
}

/// The shards whose rank is not 0, the highest first.
fn ranked<'a>(
    shards: &Shards<'a>,
    rank: impl Fn(ShardId, &ShardView) -> u64,
) -> Vec<(ShardId, &'a ShardView)> {
    let ranks = shards.iter().map(|(shard, of)| (rank(*shard, of), (*shard, *of)));
    let mut ranked: Vec<_> = ranks.filter(|(rank, _)| *rank > 0).collect();
    ranked.sort_by_key(|(rank, _)| Reverse(*rank));
    ranked.into_iter().map(|(_, shard)| shard).collect()
}

struct Round<'a> {
    view: &'a ClusterView,
    limits: &'a Limits,
    load: Load,
    /// The number of replicas being moved to each store, including those planned in this run.
    incoming: BTreeMap<StoreId, usize>,
    /// The number of shards whose members are changing, including those planned in this run.
    changes: usize,
    /// The number of leadership transfers planned in this run.
    transfers: usize,
    /// The number of splits and merges planned in this run.
    border_changes: usize,
    operators: BTreeMap<ShardId, Operator>,
    /// Shards that later schedulers leave alone, because a split or a merge is being prepared.
    reserved: BTreeSet<ShardId>,
    findings: Findings,
}

impl<'a> Round<'a> {
    fn new(view: &'a ClusterView, limits: &'a Limits) -> Self {
        let load = Load::of(view);
        let is_active = |(shard, of): &(&ShardId, &ShardView)| {
            let group = load.group_of(view, **shard).filter(|_| !of.span.is_empty());
            group.is_some_and(|group| !group.usage.is_quiet(of))
        };
        let findings = Findings {
            blocked: Vec::new(),
            active: view
                .shards
                .iter()
                .filter(is_active)
                .map(|(_, of)| of.span.clone())
                .collect(),
            overloaded: load.overloaded(view).collect(),
        };
        let mut round = Self {
            view,
            limits,
            load,
            incoming: BTreeMap::new(),
            changes: 0,
            transfers: 0,
            border_changes: 0,
            operators: BTreeMap::new(),
            reserved: BTreeSet::new(),
            findings,
        };
        for shard in view.shards.values().filter(|shard| shard.is_changing) {
            round.changes += 1;
            for member in shard.members.iter().filter(|member| member.is_joining) {
                *round.incoming.entry(member.store).or_default() += 1;
            }
        }
        round.count_fewest();
        round
    }

    /// The shards that may be changed. Those with lagging or lost replicas come first, since they are nearest to losing
    /// their majority; then those on the fullest stores.
    fn shards(&self) -> Vec<(ShardId, &'a ShardView)> {
        let free = self.view.shards.iter();
        let free = free.filter(|(_, of)| !of.is_changing && !of.is_resting);
        let mut shards: Vec<_> = free.map(|(shard, of)| (*shard, of)).collect();
        shards
            .sort_by_cached_key(|(shard, of)| (Reverse(self.at_risk(of)), Reverse(self.fullest(of)), *shard));
        shards
    }

    fn is_taken(&self, shard: ShardId) -> bool {
        self.operators.contains_key(&shard) || self.reserved.contains(&shard)
    }

    fn run(&mut self, shards: &Shards<'_>, check: Check) {
        for (shard, of) in shards {
            if !self.is_taken(*shard)
                && let Some(operator) = check(self.view, &self.load, *shard, of)
                && !self.take(operator, of)
            {
                return;
            }
        }
    }

    fn block(&mut self, operator: &Operator, state: OperationState) {
        let leader = self.view.shards[&operator.shard].leader;
        self.findings.blocked.push(operator.row(leader, state));
    }

    /// Replaces the replicas that are lost or misplaced, and then those on disks that are filling.
    fn repair(&mut self, shards: &Shards<'a>) {
        let view = self.view;
        let disks = view.stores.keys().filter_map(|store| disk(view, *store));
        let least_room = disks
            .map(|disk| u64::try_from(disk.room_bytes).unwrap_or(0))
            .min();
        for (shard, of) in shards {
            if least_room.is_some_and(|room| room < footprint(of))
                && let Some(operator) = replicas::blocked(view, &self.load, *shard, of)
            {
                self.block(&operator, OperationState::NoStore);
            }
        }
        self.run(shards, replicas::check);
        let stores = view.stores.keys().copied();
        let filling: BTreeSet<StoreId> = stores
            .filter(|store| self.load.usage.is_filling(view, *store))
            .collect();
        // Shards on a filling disk move in the order of the size that they will have in a minute, the largest first.
        let largest = ranked(shards, |_, of| {
            let is_wanted = of.stores().any(|store| filling.contains(&store));
            if is_wanted {
                1 + of.figures.bytes + 60 * of.figures.written_bytes
            } else {
                0
            }
        });
        for store in filling {
            if let Some(operator) = free_space::blocked(view, &self.load, store, &largest) {
                self.block(&operator, OperationState::NoStore);
            }
        }
        self.run(&largest, free_space::check);
    }

    fn split(&mut self, busiest: &Shards<'a>) {
        let view = self.view;
        let widest = splits::widest(view, &self.load).into_iter();
        let widest = widest.map(|shard| (shard, &view.shards[&shard]));
        let widest: Vec<_> = widest
            .filter(|(_, of)| !of.is_changing && !of.is_resting)
            .collect();
        self.run(&widest, splits::halve);
        self.run(busiest, splits::by_load);
        for (shard, of) in busiest {
            if self.is_taken(*shard) || !splits::is_too_busy(view, &self.load, *shard, of) {
                continue;
            }
            if !of.figures.is_measured {
                // Its leader is looking for a border, and a new leader would have to start over.
                self.reserved.insert(*shard);
            } else if !of.figures.has_load_border {
                let operator = Operator::new(*shard, of, Task::Split { slot: None }, Reason::Busy);
                self.block(&operator, OperationState::NoBorder);
            }
        }
    }

    fn merge(&mut self) {
        let view = self.view;
        let mut surplus = Surplus::of(view, &self.load);
        let mut under_way = 0;
        for pair in merges::pairs(view, &self.load) {
            let shards = [pair.left.0, pair.right.0];
            if under_way >= self.limits.changes || shards.iter().any(|shard| self.is_taken(*shard)) {
                continue;
            }
            match pair.step(view, &self.load) {
                Step::Blocked(state) if pair.reason == Reason::Requested => self.block(&pair.merge(), state),
                Step::Blocked(_) => {}
                _ if !surplus.take(view, &pair) => {}
                step => {
                    under_way += 1;
                    // The balancers would move the two apart again.
                    self.reserved.extend(shards);
                    if let Step::Order(operator) = step {
                        let of = &view.shards[&operator.shard];
                        self.take(operator, of);
                    }
                }
            }
        }
    }

    fn count_fewest(&mut self) {
        let (view, incoming) = (self.view, &self.incoming);
        let is_full =
            |store: StoreId| incoming.get(&store).copied().unwrap_or_default() >= self.limits.incoming;
        let was_short = |store: StoreId| disk(view, store).is_some_and(|disk| disk.was_short);
        self.load.count_fewest(|store| {
            view.condition(store) == Condition::Up && !is_full(store) && !was_short(store)
        });
    }

    /// How many replicas are missing, lagging, or on a store that is not up.
    fn at_risk(&self, shard: &ShardView) -> usize {
        let is_of_use =
            |member: &&MemberView| !member.is_pending && self.view.condition(member.store) == Condition::Up;
        self.view
            .replicas
            .saturating_sub(shard.members.iter().filter(is_of_use).count())
    }

    /// The number of replicas on the fullest of its stores.
    fn fullest(&self, shard: &ShardView) -> usize {
        shard
            .stores()
            .map(|store| self.load.replicas(store))
            .max()
            .unwrap_or(0)
    }

    /// Adds the operator if the limits allow it. Returns false if the limit for its kind is reached, so that the
    /// scheduler can stop.
    fn take(&mut self, operator: Operator, shard: &ShardView) -> bool {
        let view = self.view;
        match &operator.task {
            Task::Members { add, remove } => {
                let is_full = |store: &StoreId| {
                    let incoming = self.incoming.get(store).copied().unwrap_or_default();
                    incoming >= self.limits.incoming
                };
                if self.changes >= self.limits.changes {
                    return false;
                }
                if add.iter().any(is_full) {
                    return true;
                }
                self.changes += 1;
                for store in add {
                    self.load.add_replica(view, shard, *store);
                    *self.incoming.entry(*store).or_default() += 1;
                }
                for store in remove {
                    self.load.remove_replica(view, shard, *store);
                }
                if let Some(successor) = operator.successor(shard.leader) {
                    self.load.usage.leads(view, shard, successor);
                }
                self.count_fewest();
            }
            Task::Leader { to } => {
                if self.transfers >= self.limits.leaders {
                    return false;
                }
                self.transfers += 1;
                self.load.leads(view, shard, *to);
            }
            Task::Split { .. } | Task::Merge { .. } | Task::MoveDatabase { .. } => {
                if self.border_changes >= self.limits.leaders {
                    return false;
                }
                self.border_changes += 1;
            }
        }
        self.operators.insert(operator.shard, operator);
        true
    }
}
