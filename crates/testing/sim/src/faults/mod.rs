//! Fault injection for the safety phase, like Jepsen's nemesis. `plan::Schedule` decides when which kind of fault
//! comes. This module picks its target and duration, and carries it out.
//!
//! | file | subject |
//! | --- | --- |
//! | `triggers` | faults that wait for a certain state of the cluster |
//! | `batches` | faults that wait for a step of a cross-shard batch |
//! | `merges`, `merge_steps` | merges of shards, and faults that wait for their steps |
//! | `steps` | faults with several steps |
//! | `damage` | flipped bits in the log, and lost logs or engines |
//! | `shards`, `placement` | administrative operations that are scheduled like faults: moves, splits, groups and stores |
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

mod batches;
mod damage;
mod merge_steps;
mod merges;
mod placement;
mod shards;
mod steps;
mod triggers;

use quorate_storage::disk;
use quorate_storage::engine::FailedWrite;

use crate::cluster::{Asker, Cluster, Death, Event, FaultStep, Loss, Turn};
use crate::operators::Operators;
use crate::oracle::Oracles;
use crate::plan::{Fault, Schedule, Strike};
use crate::rng::Rng;
use crate::workload::Workload;

use batches::BatchTrigger;
use merge_steps::MergeTrigger;
use triggers::Triggers;

const DAY_MS: u64 = 24 * 3_600_000;
/// How often the operator asks again after a scheduled merge.
const MERGE_REPEATS: u64 = 4;

pub(crate) struct Faults {
    /// The random stream of the fault that is being injected.
    pub(crate) rng: Rng,
    schedule: Schedule,
    triggers: Triggers,
    batch_triggers: Vec<BatchTrigger>,
    merge_triggers: Vec<MergeTrigger>,
    /// The sequence numbers of the faults injected so far.
    struck: Vec<u64>,
    clients: usize,
    keys: usize,
    /// The slots of the clients' keys.
    slots: Vec<Option<u16>>,
    /// The indexes of the workload's keys that are key groups.
    groups: Vec<usize>,
}

impl Faults {
    pub(crate) fn new(rng: Rng, schedule: Schedule, workload: &Workload) -> Self {
        Self {
            rng,
            schedule,
            triggers: Triggers::default(),
            batch_triggers: Vec::new(),
            merge_triggers: Vec::new(),
            struck: Vec::new(),
            clients: workload.clients(),
            keys: workload.keys(),
            slots: workload.slots(),
            groups: workload.groups(),
        }
    }

    /// Fires the triggers for a node's event-loop turn, before its messages are sent. `num` is the number of the newest
    /// config.
    pub(crate) fn turned(&mut self, cluster: &mut Cluster, node: usize, turn: &Turn, num: u64) {
        if !cluster.sim.is_healing {
            self.batch_triggers
                .retain_mut(|trigger| !trigger.fires(cluster, node, turn));
            self.watch_merges(cluster, node, turn);
            let due = self.triggers.turned(cluster, node, turn, num);
            self.take_steps(cluster, due);
        }
    }

    /// Called when a snapshot chunk arrives at a node. Kills the process if a trigger waits for this chunk.
    pub(crate) fn chunk_arrives(&mut self, cluster: &mut Cluster, node: usize) {
        if !cluster.sim.is_healing
            && let Some((how, back_us)) = self.triggers.chunk_arrives()
        {
            cluster.die(node, how, "dies of a snapshot");
            cluster.sim.after(back_us, Event::Start { node });
        }
    }

    pub(crate) fn struck(&self) -> &[u64] {
        &self.struck
    }

    /// Schedules the next fault.
    pub(crate) fn plan_next(&mut self, cluster: &mut Cluster) {
        if let Some(strike) = self.schedule.next(&cluster.sim.plan) {
            if !strike.is_skipped {
                self.plan_bursts(cluster, strike.at_us, strike.rng.clone().fork());
            }
            let at_us = strike.at_us;
            cluster
                .sim
                .at(at_us, Event::Fault(Box::new(FaultStep::Strike(strike))));
        }
    }

    /// Schedules bursts of client requests from just before a fault until a new leader may be elected, so that requests
    /// are in flight when it matters. Half of the requests use one hot key.
    fn plan_bursts(&self, cluster: &mut Cluster, strike_us: u64, mut rng: Rng) {
        let sim = &mut cluster.sim;
        let timeout_us = sim.plan.store.election_timeout_us();
        let Some(left) = sim.plan.load.burst.checked_sub(1) else {
            return;
        };
        let hot = rng.below(self.keys as u64) as usize;
        for client in 0..self.clients {
            let at_us = (strike_us + rng.below(timeout_us * 2)).saturating_sub(timeout_us / 8);
            if rng.one_in(2) {
                let asker = Asker::Burst { client, hot, left };
                sim.at(at_us.max(sim.now_us), Event::Ask(asker));
            }
        }
    }

    /// Handles a fault event.
    pub(crate) fn go_on(
        &mut self,
        cluster: &mut Cluster,
        operators: &mut Operators,
        oracles: &Oracles,
        step: FaultStep,
    ) {
        match step {
            FaultStep::Strike(strike) => self.strike(cluster, operators, oracles, strike),
            FaultStep::MidBatch { node, shard, rng } => {
                self.rng = rng;
                self.strike_mid_batch(cluster, operators, node, shard);
            }
            FaultStep::Merge { left, rng } => {
                self.rng = rng;
                self.merge_repeatedly(cluster, operators, &oracles.ranges, left);
            }
            FaultStep::Next { step, rng } => self.take_step(cluster, step, rng),
            FaultStep::Flap {
                pairs,
                is_blocked,
                period_us,
                until_us,
            } => flap(cluster, pairs, is_blocked, period_us, until_us),
            FaultStep::Steady { node } => self.drift(cluster, node),
            FaultStep::WallBack { node, by_ms } => cluster.nodes[node].clock.jump(-by_ms),
        }
    }

    /// Injects a scheduled fault, and schedules the next one.
    fn strike(
        &mut self,
        cluster: &mut Cluster,
        operators: &mut Operators,
        oracles: &Oracles,
        strike: Strike,
    ) {
        let config = oracles.configs.newest();
        if !strike.is_skipped {
            self.rng = strike.rng;
            self.struck.push(strike.number);
            let node = self.victim(cluster, strike.node);
            cluster.sim.counts.faults += 1;
            let words = [11, strike.fault as u64, node as u64];
            cluster.sim.record(&words, || {
                format!("fault {}: {} on n{}", strike.number, strike.fault, node + 1)
            });
            match strike.fault {
                Fault::Members => self.change_members(cluster, operators),
                Fault::Split => self.split(cluster, operators, &oracles.ranges),
                Fault::Merge => self.merge_repeatedly(cluster, operators, &oracles.ranges, MERGE_REPEATS),
                Fault::MoveDatabase => self.move_database(cluster, operators),
                Fault::Place => self.place(cluster, operators, config),
                Fault::Drain => self.drain(cluster, operators),
                Fault::Birth => self.bring_machine(cluster, operators),
                Fault::MidChange => self.triggers.await_change(cluster, config.num, &mut self.rng),
                fault => self.inflict(cluster, fault, node),
            }
        }
        self.plan_next(cluster);
    }

    /// Picks a fault's target. It is a leader half of the time, because most bugs show there.
    fn victim(&mut self, cluster: &Cluster, node: usize) -> usize {
        let shard = self.any_shard(cluster);
        let leads = self.rng.one_in(2);
        cluster.leader_of(shard).filter(|_| leads).unwrap_or(node)
    }

    fn any_shard(&mut self, cluster: &Cluster) -> u64 {
        *self.rng.pick(cluster.shards())
    }

    fn any_node(&mut self, cluster: &Cluster) -> usize {
        self.rng.below(cluster.nodes.len() as u64) as usize
    }

    /// Injects a fault, on `node` if the fault has a target.
    fn inflict(&mut self, cluster: &mut Cluster, fault: Fault, node: usize) {
        let now_us = cluster.sim.now_us;
        match fault {
            Fault::Kill => cluster.kill(node),
            Fault::PowerLoss => self.power_loss(cluster, node),
            Fault::KillAll => (0..cluster.nodes.len()).for_each(|node| cluster.kill(node)),
            Fault::PowerLossAll => self.power_loss_everywhere(cluster),
            Fault::DieInLog => {
                self.triggers.await_overtaking(&mut self.rng);
                let state = &mut cluster.nodes[node];
                if state.is_up() {
                    state.disks.arm(&mut cluster.sim.rng, 30);
                }
            }
            Fault::Shutdown => cluster.nodes[node].shut_down(&mut cluster.sim),
            Fault::Pause => {
                let for_us = self.lasts_us(cluster);
                cluster.nodes[node].pause(&mut cluster.sim, for_us);
            }
            Fault::PausedMachine => {
                let for_us = self.lasts_us(cluster);
                cluster.nodes[node].pause_machine(&mut cluster.sim, for_us);
            }
            Fault::SlowDisk if self.rng.one_in(3) => {
                let delay_us = self.rng.range_log(60_000, 1_000_000);
                cluster.nodes[node].disks.delay = (delay_us, now_us + self.disk_fails_for_us());
            }
            Fault::SlowDisk => {
                let factor = self.rng.range_log(2, 100);
                cluster.nodes[node].disks.slow = (factor, now_us + self.lasts_us(cluster));
            }
            Fault::StallDisk if self.rng.one_in(6) => {
                cluster.nodes[node].disks.stalled_until_us = now_us + self.disk_fails_for_us();
            }
            Fault::StallDisk => {
                cluster.nodes[node].disks.stalled_until_us = now_us + self.lasts_us(cluster);
            }
            Fault::FullDisk => self.fill_disk(cluster, node),
            Fault::LogFault => self.fail_log(cluster, node),
            Fault::EngineFault => self.fail_engine(cluster, node),
            Fault::Rot => {
                self.damage(cluster, node, Loss::Bits);
            }
            Fault::Damage => self.damage_and_restart(cluster, node),
            Fault::Partition => {
                let pairs = self.random_partition(cluster);
                self.block(cluster, pairs);
            }
            Fault::Flapping => {
                let pairs = self.random_partition(cluster);
                let until_us = now_us + self.lasts_us(cluster) * 2;
                let tick_us = cluster.sim.plan.store.tick_us;
                let period_us = self.rng.range_log(tick_us, longest_us(cluster) / 4);
                flap(cluster, pairs, false, period_us, until_us);
            }
            Fault::OneWay => {
                let is_deaf = self.rng.one_in(2);
                let pairs = others(cluster, node);
                let pairs = pairs.map(|other| if is_deaf { (other, node) } else { (node, other) });
                self.block(cluster, pairs.collect());
            }
            Fault::CutLink => {
                let other = self.any_node(cluster);
                if other != node {
                    self.block(cluster, vec![(node, other), (other, node)]);
                }
            }
            Fault::BreakLink => {
                let other = self.any_node(cluster);
                if other != node {
                    let notice_us = self.rng.range_log(100, 500_000);
                    cluster
                        .network
                        .break_connection(&mut cluster.sim, node, other, notice_us);
                }
            }
            Fault::SlowLink => {
                let other = self.any_node(cluster);
                let extra_us = self.lasts_us(cluster) / 4;
                let until_us = now_us + self.lasts_us(cluster);
                cluster.network.slow_down(node, other, extra_us, until_us);
                cluster.network.slow_down(other, node, extra_us, until_us);
            }
            Fault::Succession => {
                let due = self.triggers.await_leaders(cluster, &mut self.rng);
                self.take_steps(cluster, due);
            }
            Fault::MidBatch => self.batch_triggers.push(BatchTrigger::new(&mut self.rng)),
            Fault::Bridge => self.begin_bridge(cluster),
            Fault::DieInSnapshot if self.rng.one_in(2) => self.triggers.await_new_log(&mut self.rng),
            Fault::DieInSnapshot => self.triggers.await_snapshot(&mut self.rng),
            Fault::Drift => self.drift(cluster, node),
            Fault::BadClock => self.spoil_clock(cluster, node),
            Fault::WallVisit => {
                let by_ms = self.rng.range_log(1_000, DAY_MS) as i64;
                let by_ms = self.forward_or_back(by_ms);
                let for_us = self.lasts_us(cluster);
                cluster.nodes[node].clock.jump(by_ms);
                let back = FaultStep::WallBack { node, by_ms };
                cluster.sim.after(for_us, Event::Fault(Box::new(back)));
            }
            Fault::WallJump => {
                let by_ms = self.rng.range_log(1, 20_000) as i64;
                let by_ms = self.forward_or_back(by_ms);
                cluster.nodes[node].clock.jump(by_ms);
            }
            // These are administrative operations, which `strike` handles.
            Fault::Merge
            | Fault::Members
            | Fault::Split
            | Fault::Place
            | Fault::Drain
            | Fault::Birth
            | Fault::MidChange
            | Fault::MoveDatabase => {}
            // These are properties of the whole safety phase.
            Fault::Loss
            | Fault::Repetition
            | Fault::Delay
            | Fault::Reordering
            | Fault::DieAtStart
            | Fault::LargeValues
            | Fault::LastingCut
            | Fault::Archiver
            | Fault::SmallDisk
            | Fault::Upgrade => {}
        }
    }

    /// Draws the duration of a fault.
    fn lasts_us(&mut self, cluster: &Cluster) -> u64 {
        let most = longest_us(cluster);
        self.rng.range_log(most / 80, most)
    }

    /// A time that is long enough for a store to conclude that its disk is slow or hangs (H2, H4).
    fn disk_fails_for_us(&mut self) -> u64 {
        self.rng.range(5_000_000, 15_000_000)
    }

    fn forward_or_back(&mut self, by: i64) -> i64 {
        if self.rng.one_in(2) { by } else { -by }
    }
}

/// Machines, their disks and clocks.
impl Faults {
    /// Cuts a machine's power. Unsynced writes are lost even if no process is running.
    pub(crate) fn power_loss(&mut self, cluster: &mut Cluster, node: usize) {
        if cluster.nodes[node].is_up() {
            cluster.die(node, Death::PowerLoss, "loses power");
        } else {
            let seeds = (self.rng.next_u64(), self.rng.next_u64());
            cluster.nodes[node].reboot(cluster.sim.now_us, seeds, &mut self.rng);
        }
    }

    /// Power fails on every node at this instant; they come back by themselves.
    pub(crate) fn power_loss_everywhere(&mut self, cluster: &mut Cluster) {
        (0..cluster.nodes.len()).for_each(|node| self.power_loss(cluster, node));
    }

    fn fill_disk(&mut self, cluster: &mut Cluster, node: usize) {
        let for_us = self.lasts_us(cluster);
        // Leave either enough space for the store to notice in time (H1), or so little that it may have to stop.
        let low = cluster.sim.plan.store.low_space_bytes;
        let left = if self.rng.one_in(2) {
            self.rng.range(low / 2, low)
        } else {
            self.rng.below(low / 2)
        };
        cluster.nodes[node].fill_disk(&mut cluster.sim, left, for_us);
    }

    fn fail_log(&mut self, cluster: &mut Cluster, node: usize) {
        let state = &mut cluster.nodes[node];
        if !state.is_up() {
            return;
        }
        let nth = self.rng.range(1, 20);
        state.disks.may_fail = true;
        if self.rng.one_in(2) {
            state.disks.log.fail_sync(nth, disk::Fault::Device);
        } else {
            let fault = if self.rng.one_in(2) {
                disk::Fault::Device
            } else {
                disk::Fault::NoSpace
            };
            state.disks.log.fail_write(nth, fault);
        }
    }

    fn fail_engine(&mut self, cluster: &mut Cluster, node: usize) {
        let state = &mut cluster.nodes[node];
        if !state.is_up() {
            return;
        }
        let nth = self.rng.range(1, 20);
        state.disks.may_fail = true;
        match self.rng.below(3) {
            0 => state.disks.engine.fail_make_durable(1 + nth / 8),
            1 => state.disks.engine.fail_write(nth, FailedWrite::Lost),
            _ => state.disks.engine.fail_write(nth, FailedWrite::Kept),
        }
    }

    /// Makes a clock violate the drift bound for a while.
    fn spoil_clock(&mut self, cluster: &mut Cluster, node: usize) {
        let clock = &mut cluster.nodes[node].clock;
        if self.rng.one_in(3) {
            clock.skip(self.rng.range_log(1_000, 10_000_000));
        } else {
            let rate = self.rng.range_log(50_000, 900_000) as i64;
            clock.set_rate(cluster.sim.now_us, self.forward_or_back(rate));
        }
        let for_us = self.lasts_us(cluster);
        let steady = FaultStep::Steady { node };
        cluster.sim.after(for_us, Event::Fault(Box::new(steady)));
        cluster.nodes[node].plan_tick(&mut cluster.sim, 0);
    }

    /// Gives a clock a new rate within the drift bound.
    fn drift(&mut self, cluster: &mut Cluster, node: usize) {
        let state = &mut cluster.nodes[node];
        state.clock.drift(cluster.sim.now_us, &mut self.rng);
        state.plan_tick(&mut cluster.sim, 0);
    }
}

/// The network.
impl Faults {
    /// The links across a random partition into two sides, in both directions.
    fn random_partition(&mut self, cluster: &Cluster) -> Vec<(usize, usize)> {
        let count = cluster.nodes.len();
        let side = self.rng.range(1, (1 << count) - 2);
        let is_left = |node: usize| side >> node & 1 == 1;
        let pairs = (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
        pairs.filter(|(a, b)| is_left(*a) != is_left(*b)).collect()
    }

    /// Blocks directed links for a random time. Each link's connection also breaks, with probability one half.
    fn block(&mut self, cluster: &mut Cluster, pairs: Vec<(usize, usize)>) {
        let for_us = self.lasts_us(cluster);
        self.block_for(cluster, pairs, for_us);
    }

    /// Like `block`, for a given time.
    fn block_for(&mut self, cluster: &mut Cluster, pairs: Vec<(usize, usize)>, for_us: u64) {
        let Cluster { sim, network, .. } = cluster;
        for (from, to) in &pairs {
            network.block(*from, *to);
            if self.rng.one_in(2) {
                let notice_us = self.rng.range_log(1_000, 2_000_000);
                network.break_connection(sim, *from, *to, notice_us);
            }
        }
        sim.after(for_us, Event::Unblock { pairs });
    }
}

/// How long a fault lasts at most.
fn longest_us(cluster: &Cluster) -> u64 {
    cluster.sim.plan.store.election_timeout_us() * 8
}

fn others(cluster: &Cluster, node: usize) -> impl Iterator<Item = usize> + use<> {
    (0..cluster.nodes.len()).filter(move |other| *other != node)
}

/// Toggles flapping links between blocked and open, and schedules the next toggle.
fn flap(cluster: &mut Cluster, pairs: Vec<(usize, usize)>, was_blocked: bool, period_us: u64, until_us: u64) {
    for (from, to) in &pairs {
        if was_blocked {
            cluster.network.unblock(*from, *to);
        } else {
            cluster.network.block(*from, *to);
        }
    }
    if !was_blocked || cluster.sim.now_us < until_us {
        let next = FaultStep::Flap {
            pairs,
            is_blocked: !was_blocked,
            period_us,
            until_us,
        };
        cluster.sim.after(period_us, Event::Fault(Box::new(next)));
    }
}
