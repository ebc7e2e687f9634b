//! The simulator's faults that have several steps, such as deposing a leader, or restarting the nodes that *bridge* a
//! partial partition (those that reach both sides). Each step is an event in virtual time, and carries its fault's
//! random stream, so that leaving out one fault does not change the others.

use quorate_proto::{LockSlots, Manage};
use quorate_storage::StoreId;

use super::triggers::Due;
use super::{Faults, others};
use crate::cluster::{Cluster, Death, Event, FaultStep, Loss, Step};
use crate::operators::Operators;
use crate::plan::Fault;
use crate::rng::Rng;

/// Schedules a step.
pub(super) fn plan(cluster: &mut Cluster, after_us: u64, step: Step, rng: Rng) {
    let next = FaultStep::Next { step, rng };
    cluster.sim.after(after_us, Event::Fault(Box::new(next)));
}

impl Faults {
    /// Takes the steps that are due now, and schedules the others.
    pub(super) fn take_steps(&mut self, cluster: &mut Cluster, due: Vec<Due>) {
        for (after_us, step, rng) in due {
            match after_us {
                None => self.take_step(cluster, step, rng),
                Some(after_us) => plan(cluster, after_us, step, rng),
            }
        }
    }

    /// Takes one step of a fault, with that fault's own random stream.
    pub(super) fn take_step(&mut self, cluster: &mut Cluster, step: Step, rng: Rng) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let others_rng = std::mem::replace(&mut self.rng, rng);
        match step {
            Step::Depose { node } => self.depose(cluster, node),
            Step::PowerLoss { node } => self.power_loss(cluster, node),
            Step::Restart { node, left } => {
                if cluster.nodes[node].is_up() {
                    cluster.die(node, Death::any(&mut self.rng), "restarts");
                }
                self.start_and_restart(cluster, node, left);
            }
            Step::Damage { node } => self.damage_and_restart(cluster, node),
            Step::LoseNewLog { newest, left } => self.lose_new_log(cluster, newest, left),
            Step::CutOff { node } => self.cut_off(cluster, node),
            Step::StrikeMidChange { node } => {
                let leads = cluster.controller_leader() == Some(node);
                let counts = &mut cluster.sim.counts.placement;
                if leads {
                    counts.controllers_struck += 1;
                } else {
                    counts.others_struck += 1;
                }
                self.depose(cluster, node);
            }
            Step::Mute { node, lasts_us } => {
                let rng = self.rng.fork();
                self.plan_bursts(cluster, cluster.sim.now_us + timeout_us, rng);
                let pairs = others(cluster, node).map(|other| (node, other)).collect();
                self.block_for(cluster, pairs, lasts_us);
            }
            Step::Bridge { shard, far, left } => {
                self.restart_between(cluster, shard, far);
                let next_us = self.rng.range_log(1_000, timeout_us);
                if left > 1 {
                    let left = left - 1;
                    plan(
                        cluster,
                        next_us,
                        Step::Bridge { shard, far, left },
                        self.rng.fork(),
                    );
                }
            }
        }
        self.rng = others_rng;
    }

    /// Kills a leader, partitions it, or delays its incoming messages and then blocks its outgoing ones. In the last
    /// case, responses reach it after another leader was elected.
    fn depose(&mut self, cluster: &mut Cluster, node: usize) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        match self.rng.below(8) {
            0 => cluster.kill(node),
            1 => self.power_loss(cluster, node),
            2..5 => {
                let extra_us = self.rng.range(timeout_us, timeout_us * 2);
                let lasts_us = self.rng.range(timeout_us * 2, timeout_us * 4);
                let until_us = cluster.sim.now_us + lasts_us;
                for other in others(cluster, node) {
                    cluster.network.slow_down(other, node, extra_us, until_us);
                }
                let mute_us = self.rng.range_log(1_000, timeout_us / 2);
                plan(cluster, mute_us, Step::Mute { node, lasts_us }, self.rng.fork());
            }
            _ => self.cut_off(cluster, node),
        }
    }

    /// Injects a random fault on a node that has just taken a step of a cross-shard two-phase commit on `shard`. A
    /// pause lasts about as long as a shard keeps the locks of a silent coordinator.
    pub(super) fn strike_mid_batch(
        &mut self,
        cluster: &mut Cluster,
        operators: &mut Operators,
        node: usize,
        shard: u64,
    ) {
        cluster.sim.counts.transactions.strikes += 1;
        cluster.sim.record(&[83, node as u64, shard], || {
            format!("n{} is struck in a batch on s{shard}", node + 1)
        });
        match self.rng.below(10) {
            0 => cluster.kill(node),
            1 => self.power_loss(cluster, node),
            2 => self.inflict(cluster, Fault::BreakLink, node),
            3 => {
                let for_us = self
                    .rng
                    .range(LockSlots::SILENCE_US_MAX / 2, LockSlots::SILENCE_US_MAX * 2);
                cluster.nodes[node].pause(&mut cluster.sim, for_us);
            }
            4 if cluster.sim.plan.uses(Fault::FullDisk) => self.fill_disk(cluster, node),
            5 if cluster.sim.plan.uses(Fault::Split) => {
                operators.shards.ask(
                    cluster,
                    node,
                    shard,
                    Manage::Split {
                        slot: None,
                        ids: None,
                    },
                );
            }
            6 | 7 => self.depose(cluster, node),
            _ => {
                let to = StoreId(self.rng.range(1, cluster.sim.plan.nodes));
                operators
                    .shards
                    .ask(cluster, node, shard, Manage::Transfer { to });
            }
        }
    }

    fn cut_off(&mut self, cluster: &mut Cluster, node: usize) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let lasts_us = self.rng.range_log(timeout_us / 2, timeout_us * 4);
        let pairs = others(cluster, node).flat_map(|other| [(node, other), (other, node)]);
        self.block_for(cluster, pairs.collect(), lasts_us);
    }

    /// Cuts the link between a shard's leader and one other node. Once that node misses the leader, the nodes that
    /// reach both are restarted, and the leader may be killed.
    pub(super) fn begin_bridge(&mut self, cluster: &mut Cluster) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let shard = self.rng.below(u64::from(cluster.sim.plan.shards) + 1);
        let far = self.any_node(cluster);
        let lasts_us = self.rng.range(timeout_us * 2, timeout_us * 8);
        let begins_us = self.rng.range(timeout_us / 2, timeout_us * 3);
        let left = self.rng.range(1, 8);
        let rng = self.rng.fork();
        if let Some(leader) = cluster.leader_of(shard).filter(|leader| *leader != far) {
            self.block_for(cluster, vec![(leader, far), (far, leader)], lasts_us);
            plan(cluster, begins_us, Step::Bridge { shard, far, left }, rng);
        }
    }

    /// Quickly restarts a node that reaches both the shard's leader and `far`.
    fn restart_between(&mut self, cluster: &mut Cluster, shard: u64, far: usize) {
        let timeout_us = cluster.sim.plan.store.election_timeout_us();
        let leader = cluster.leader_of(shard);
        let between = others(cluster, far).filter(|node| Some(*node) != leader);
        let between: Vec<usize> = between.collect();
        if between.is_empty() {
            return;
        }
        let node = *self.rng.pick(&between);
        let rng = self.rng.fork();
        self.plan_bursts(cluster, cluster.sim.now_us, rng);
        let rots =
            cluster.sim.plan.uses(Fault::Rot) && self.rng.one_in(2) && self.damage(cluster, node, Loss::Bits);
        if !rots {
            cluster.kill(node);
        }
        let back_us = self.rng.range_log(500, 20_000);
        cluster.sim.after(back_us, Event::Start { node });
        let Some(leader) = leader else { return };
        let lasts_us = self.rng.range_log(timeout_us / 8, timeout_us * 2);
        match self.rng.below(4) {
            0 => cluster.kill(leader),
            1 | 2 => self.block_for(cluster, vec![(leader, node), (node, leader)], lasts_us),
            _ => {}
        }
    }
}
