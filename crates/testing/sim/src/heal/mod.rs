//! The liveness phase. Fault injection stops, and each condition below must become true within a bounded virtual time.
//! A stuck cluster fails the run.
//!
//! | condition | file |
//! | --- | --- |
//! | the commands of an overload get their replies | `crowd` |
//! | cross-shard transactions end, and their keys can be read | `transactions` |
//! | if one link stays cut: cross-shard commands succeed through every node, and all below holds too | `cut_link` |
//! | every shard accepts a write through every node, and every request is answered | |
//! | every damaged replica is rebuilt, or removed from its shard | |
//! | a database that is moving gets its shard | `leftovers` |
//! | shards are where the config wants them | `placement` |
//! | blocked clients are served, and messages reach every node | `queues/liveness` |
//! | transactions end, all ordered keys can be read, and the safe point rises | `ordered` |
//! | all replicas are equal | `convergence` |
//! | no slot is locked, and no commit decision is kept | `batches` |
//! | the controller's view matches the cluster | `shard_map` |
//! | moved and deleted data is garbage collected | `leftovers` |
//! | the controller knows the size of each shard | `sizes` |
//! | the archive reaches the present, and a restore has the replicas' data | `restores` |

mod batches;
mod convergence;
mod cut_link;
mod leftovers;
mod placement;
mod restores;
mod shard_map;
mod sizes;

use quorate_controller::{END_US, REST_US};
use quorate_proto::CLUSTER_VERSION_MAX;
use quorate_store::HEARTBEAT_EVERY_TICKS;

use crate::cluster::FinalTask;
use crate::operators::Users;
use crate::violation::Violation;
use crate::world::World;

/// Election timeouts within which every shard must have accepted a write through every node.
const PROGRESS_TIMEOUTS: u64 = 40;
/// Ticks within which all replicas must be equal: a snapshot that lost a chunk is given up after 200.
const EQUAL_TICKS: u64 = 600;
/// Virtual microseconds within which the controller must answer a store. One attempt takes up to two seconds.
const IDS_US: u64 = 10_000_000;
/// Virtual microseconds within which replicas must be placed. This allows for the scheduler's backoff after failed
/// operations.
const PLACED_US: u64 = END_US + 6 * REST_US;
/// Virtual microseconds within which transaction clients must finish. They may pause for seconds.
const TRANSACTIONS_US: u64 = 60_000_000;
/// Virtual microseconds within which the backlog of an overload must be worked off. It is planned to be a few timeouts.
const CROWD_US: u64 = 120_000_000;
/// Virtual microseconds within which the I/O that began on a slow or stalled disk completes.
const SLOWED_IO_US: u64 = 60_000_000;
/// Heartbeats within which the shard map must be correct. A lost heartbeat costs two, and a store starts over when it
/// learns of a new leader.
const MAP_HEARTBEATS: u64 = 10;
/// Heartbeats within which all sizes must be right. A shard that is still written is measured after 30 at the latest.
const SIZES_HEARTBEATS: u64 = 30 + MAP_HEARTBEATS;
/// Ticks within which all nodes must learn of a new cluster version. Some poll for it with backoff.
const SWITCH_TICKS: u64 = 600;
/// Ticks within which garbage must be collected. Each tick deletes part of one replica's leftovers.
const ERASED_TICKS: u64 = 600;

/// How long the cluster took to recover, in virtual microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Recovery {
    /// Until every shard had accepted a write through every node.
    pub progress_us: u64,
    /// The wait until the replicas were placed as configured.
    pub settled_us: u64,
    /// From then on, until the replicas were equal and the remaining checks had passed.
    pub convergence_us: u64,
}

impl World {
    /// Ends the safety phase and runs the liveness phase.
    ///
    /// # Errors
    ///
    /// The first property that does not hold, a stuck cluster included.
    pub fn heal_and_check(&mut self) -> Result<Recovery, Violation> {
        self.callers.stop_programs();
        self.cluster.recover();
        self.outlast_cut()?;
        let plan = &self.cluster.sim.plan;
        let tick_us = plan.store.tick_us;
        let requests_us = plan.store.election_timeout_us() * PROGRESS_TIMEOUTS;
        let erased_us = ERASED_TICKS * tick_us + 4 * plan.disk.durable_us_max;
        let is_scheduled = plan.store.schedule.is_some();

        let property = "every command of an overloading client gets its reply";
        self.wait(property, self.now_us() + CROWD_US, 20_000, |world| {
            Ok(world.crowd.lacks())
        })?;
        // Transactions finish first, because their flushes could delete the other workloads' final writes.
        self.finish_transactions()?;
        let property = "the clients around the size limits end once faults have ended";
        self.wait(property, self.now_us() + TRANSACTIONS_US, 20_000, |world| {
            Ok(world.transactions.lacks())
        })?;
        self.serve_across_cut()?;
        let began_us = self.now_us();
        let cluster = &self.cluster;
        let writes = self
            .load
            .workload
            .last_writes(|node| cluster.nodes[node].is_member());
        let property = "every shard accepts a write once faults have ended";
        self.do_all(property, began_us + requests_us, writes)?;
        let written_us = self.now_us();
        self.await_answers()?;
        self.await_repairs()?;
        let property = "the controller answers once faults have ended";
        let until_us = self.now_us() + IDS_US;
        self.wait(property, until_us, 2_000, |world| Ok(world.unanswered()))?;
        let property = "every node serves its users once faults have ended";
        self.wait(property, until_us, 2_000, |world| {
            Ok(Users::in_doubt(&world.cluster))
        })?;
        self.finish_upgrade()?;
        self.finish_ordered()?;
        let property = "the move of a database ends once faults have ended";
        self.wait(
            property,
            self.now_us() + IDS_US + EQUAL_TICKS * tick_us,
            20_000,
            |world| leftovers::moving(&world.cluster),
        )?;
        let answered_us = self.now_us();
        if is_scheduled {
            let property = "the placement comes about once faults have ended";
            self.wait(property, answered_us + PLACED_US, 20_000, |world| {
                Ok(placement::lacks(&world.cluster, &world.oracles))
            })?;
        }
        let settled_us = self.now_us() - answered_us;
        self.finish_queues()?;
        let placed_us = self.now_us();
        let reads = self.load.workload.last_reads();
        let property = "every key can be read once faults have ended";
        self.do_all(property, placed_us + requests_us, reads)?;
        let property = "all replicas become equal once faults have ended";
        self.wait(property, placed_us + EQUAL_TICKS * tick_us, 2_000, |world| {
            convergence::lacks(&mut world.cluster, &mut world.oracles)
        })?;
        let until_us = self.now_us() + requests_us + IDS_US;
        let property = "no slot stays held once faults have ended";
        self.wait(property, until_us, 20_000, |world| {
            Ok(batches::held(&world.cluster))
        })?;
        let property = "no decision is kept once faults have ended";
        self.wait(property, until_us, 20_000, |world| {
            Ok(batches::decided(&world.cluster))
        })?;
        // A replica that was created meanwhile waits for the engine, and so for any flush that began on a slow disk.
        let property = "slowed I/O completes once faults have ended";
        self.wait(property, self.now_us() + SLOWED_IO_US, 20_000, |world| {
            let mut nodes = world.cluster.nodes.iter();
            let slow = nodes.position(|node| !node.disks.are_good(world.now_us()));
            Ok(slow.map(|node| format!("node {} still waits for its disk", node + 1)))
        })?;
        let property = "the shard map is right once faults have ended";
        let until_us = self.now_us() + MAP_HEARTBEATS * HEARTBEAT_EVERY_TICKS * tick_us;
        self.wait(property, until_us, 5_000, |world| {
            Ok(shard_map::lacks(&world.cluster, &world.oracles))
        })?;
        let property = "what has moved leaves nothing behind";
        let until_us = self.now_us() + erased_us;
        self.wait(property, until_us, 20_000, |world| {
            leftovers::left_behind(&world.cluster)
        })?;
        let property = "what is deleted is swept";
        self.wait(property, self.now_us() + erased_us, 20_000, |world| {
            leftovers::unswept(&world.cluster)
        })?;
        self.await_true_sizes(SIZES_HEARTBEATS * HEARTBEAT_EVERY_TICKS * tick_us)?;
        self.check_restores()?;
        shard_map::check_configs(&mut self.cluster, &mut self.oracles)?;
        if !self.is_over() {
            self.cluster.sim.counts.groups = self.load.workload.end()?;
            let stale_reads = self.cluster.sim.plan.lease_reads_may_be_stale();
            self.cluster.sim.counts.queues += self.queues.end(self.load.workload.witness(), stale_reads)?;
            self.check_history()?;
        }
        Ok(Recovery {
            progress_us: written_us - began_us,
            settled_us,
            convergence_us: self.now_us() - placed_us,
        })
    }

    /// Lets time pass until the controller knows the size of every shard within a fifth.
    ///
    /// # Errors
    ///
    /// The first property that does not hold, or if that takes longer than `within_us`.
    pub fn await_true_sizes(&mut self, within_us: u64) -> Result<(), Violation> {
        self.wait(
            "reported sizes become true",
            self.now_us() + within_us,
            100_000,
            |world| sizes::lacks(&world.cluster),
        )
    }

    /// Polls `lacks` every `look_us` until it returns `None`. Fails with `property` if that takes beyond `until_us`.
    pub(crate) fn wait(
        &mut self,
        property: &'static str,
        until_us: u64,
        look_us: u64,
        mut lacks: impl FnMut(&mut Self) -> Result<Option<String>, Violation>,
    ) -> Result<(), Violation> {
        while !self.is_over()
            && let Some(what) = lacks(self)?
        {
            if self.now_us() > until_us {
                let detail = format!("{what}; {}", self.cluster.standing());
                return Violation::err(property, detail);
            }
            self.run_until(self.now_us() + look_us)?;
        }
        Ok(())
    }

    fn await_repairs(&mut self) -> Result<(), Violation> {
        // Replicas need a snapshot, and the child of a split gets its own only after its parent.
        let until_us = self.now_us() + 2 * EQUAL_TICKS * self.cluster.sim.plan.store.tick_us;
        let property = "every damaged replica is rebuilt or replaced once faults have ended";
        self.wait(property, until_us, 20_000, |world| {
            Ok(world.cluster.members().into_iter().find_map(|node| {
                let (shard, replica) = world.cluster.damaged_replica(node)?;
                Some(format!("replica {replica} of shard {shard} on node {}", node + 1))
            }))
        })
    }

    fn finish_transactions(&mut self) -> Result<(), Violation> {
        if self
            .cluster
            .sim
            .plan
            .transactions
            .is_none_or(|plan| plan.writers == 0)
        {
            return Ok(());
        }
        let lacks = |world: &mut Self| Ok(world.transactions.lacks());
        let property = "transactions end once faults have ended";
        self.wait(property, self.now_us() + TRANSACTIONS_US, 20_000, lacks)?;
        self.transactions.begin_final_check(&mut self.cluster);
        self.wait(property, self.now_us() + TRANSACTIONS_US, 20_000, lacks)
    }

    fn finish_upgrade(&mut self) -> Result<(), Violation> {
        let plan = &self.cluster.sim.plan;
        if plan.upgrade.is_none() {
            return Ok(());
        }
        let until_us = self.now_us() + SWITCH_TICKS * plan.store.tick_us;
        let property = "the cluster's version rises once all nodes are upgraded";
        self.wait(property, until_us, 20_000, |world| {
            let is_behind = |node: &usize| {
                let process = world.cluster.nodes[*node].process.as_ref();
                process.is_none_or(|process| {
                    process
                        .stores()
                        .any(|store| store.version() < CLUSTER_VERSION_MAX)
                })
            };
            let behind = world.cluster.members().into_iter().find(is_behind);
            Ok(behind.map(|node| format!("node {} has not switched", node + 1)))
        })
    }

    fn finish_ordered(&mut self) -> Result<(), Violation> {
        if self.cluster.sim.plan.ordered.is_none() {
            return Ok(());
        }
        let lacks = |world: &mut Self| Ok(world.ordered.lacks());
        let property = "transactions end once faults have ended";
        self.wait(property, self.now_us() + TRANSACTIONS_US, 20_000, lacks)?;
        self.ordered.begin_final_check(&mut self.cluster);
        let property = "ordered keys can be read, and the safe point rises, once faults have ended";
        self.wait(property, self.now_us() + TRANSACTIONS_US, 20_000, lacks)
    }

    fn do_all(
        &mut self,
        property: &'static str,
        until_us: u64,
        tasks: Vec<FinalTask>,
    ) -> Result<(), Violation> {
        self.load.begin(&mut self.cluster.sim, tasks);
        self.wait(property, until_us, 2_000, |world| {
            let left = world.load.tasks_left();
            Ok((left > 0).then(|| format!("{left} requests are left")))
        })
    }

    /// Waits for the answers to the safety phase's requests. A request that the network lost has until its deadline.
    fn await_answers(&mut self) -> Result<(), Violation> {
        let plan = &self.cluster.sim.plan;
        let load_us = u64::from(plan.load.timeout_ms_max) * 1000;
        let commands_us = self.load.workload.longest_us(self.now_us());
        let longest_us = self
            .callers
            .longest_us(self.now_us())
            .max(load_us)
            .max(commands_us);
        // The child of a split waits for the flush that is under way, and for its own.
        let patience_us = longest_us + plan.store.election_timeout_us() + 2 * plan.disk.durable_us_max;
        let property = "every request is answered by its deadline";
        let under_way = |world: &Self| world.load.workload.under_way() + world.callers.under_way();
        // A request that waits behind others of its pipeline gets a new timeout whenever one of them succeeds
        // (O5 in `docs/internals/rules.md`).
        while !self.is_over()
            && let before @ 1.. = under_way(self)
        {
            self.wait(property, self.now_us() + patience_us, 2_000, |world| {
                let left = under_way(world);
                Ok((left >= before).then(|| format!("{left} requests have no answer")))
            })?;
        }
        Ok(())
    }

    /// Describes the unanswered requests to the controller and the unregistered stores, if any. Lost requests are
    /// retried.
    fn unanswered(&self) -> Option<String> {
        let left = self.operators.under_way();
        let members = self.cluster.members().into_iter();
        let unregistered = members.filter(|node| !self.cluster.nodes[*node].is_registered());
        let unregistered = unregistered.count();
        (left + unregistered > 0)
            .then(|| format!("{left} questions are left, {unregistered} stores have not registered"))
    }
}
