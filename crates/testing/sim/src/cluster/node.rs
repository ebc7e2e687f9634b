//! A simulated machine. Its disks and clocks outlive the processes that run on it.
//!
//! A `Node` starts and ends its process, and schedules the process's *turns* (iterations of its event loop), ticks and
//! I/O completions as events in virtual time. The *plan* has the run's parameters. If it has *prices*, work takes
//! simulated processor time. `is_healing` means that the faults have ended.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use quorate_proto::{CLUSTER_VERSION_MAX, Service, SessionTotals, Unsent};
use quorate_storage::disk::SimDisk;
use quorate_storage::engine::ModelDisk;
use quorate_storage::{Identity, Incarnation, ShardId, StoreId};
use quorate_store::{Bootstrap, HealthStatus, Input, ReplicaStatus};

use super::clock::Clock;
use super::damage::Damage;
use super::disks::{Death, Disks};
use super::event::{Due, Event};
use super::process::{Process, Startup};
use super::sim::Sim;
use super::turn::{Stop, Turn};
use crate::rng::{Rng, hash_bytes};
use crate::violation::Violation;

/// Virtual microseconds between two rounds of log housekeeping.
const MAINTAIN_US: u64 = 100_000;

/// The node index of a store. Store ids start at 1, node indexes at 0.
pub(crate) fn node_of(store: StoreId) -> usize {
    (store.0 - 1) as usize
}

/// A node's own identity and disks, set aside while it runs on empty disks.
struct Unmounted {
    identity: Identity,
    log: SimDisk,
    engine: ModelDisk,
    is_formatted: bool,
}

/// A machine of the cluster.
pub(crate) struct Node {
    /// The index in `Cluster::nodes`.
    at: usize,
    pub(crate) identity: Identity,
    /// Whether the store is active, draining or removed. `None` until the machine has joined and has an id.
    pub(crate) service: Option<Service>,
    /// How many times the store was told that it was removed.
    pub(crate) told_removed: u64,
    /// The highest cluster version that the latest process supports. `installed_release` is that of the next process.
    /// All nodes run the same code, and an older release is simulated by announcing a lower version to peers.
    pub(crate) release: u16,
    pub(crate) installed_release: u16,
    /// The cluster version with which its store is formatted.
    first_version: u16,
    pub(crate) clock: Clock,
    pub(crate) disks: Disks,
    pub(crate) damage: Damage,
    pub(crate) process: Option<Process>,
    /// The number of workers of its latest process.
    pub(crate) workers: usize,
    /// The status of each replica after the last event-loop turn.
    pub(crate) status: Vec<ReplicaStatus>,
    /// The final `status` of the last process that ran a turn.
    status_at_death: Vec<ReplicaStatus>,
    /// Counts process starts. Events that were scheduled for an earlier process are ignored.
    pub(crate) life: u64,
    /// The monotonic time at which the last process ended, or at which the current one locked its data directory.
    pub(crate) alone_since_us: u64,
    /// Whether a turn is already scheduled.
    turn_planned: bool,
    /// The process is paused until this time.
    paused_until_us: u64,
    /// Whether the process was told to shut down.
    is_stopping: bool,
    /// Whether automatic restarts are off.
    pub(crate) held_down: bool,
    /// Whether the machine was declared lost. Peers must refuse it if it comes back with its disks.
    pub(crate) is_gone: bool,
    /// The node's own disks, while empty ones are in their place.
    unmounted: Option<Unmounted>,
    /// How many times the plan's price of a row its jobs take.
    pub(crate) job_factor: u64,
    /// A separate random stream for the timing of scripts.
    script_rng: Rng,
    /// A separate random stream for the timing of background jobs.
    job_rng: Rng,
}

/// The life cycle of processes.
impl Node {
    pub(crate) fn new(
        at: usize,
        identity: Identity,
        service: Option<Service>,
        disk_seed: u64,
        clock: Clock,
    ) -> Self {
        Self {
            at,
            identity,
            service,
            told_removed: 0,
            release: CLUSTER_VERSION_MAX,
            installed_release: CLUSTER_VERSION_MAX,
            first_version: CLUSTER_VERSION_MAX,
            clock,
            disks: Disks::new(disk_seed),
            damage: Damage::default(),
            process: None,
            workers: 0,
            status: Vec::new(),
            status_at_death: Vec::new(),
            life: 0,
            alone_since_us: 0,
            turn_planned: false,
            paused_until_us: 0,
            is_stopping: false,
            held_down: false,
            is_gone: false,
            unmounted: None,
            job_factor: 1,
            job_rng: Rng::new(disk_seed ^ 0x10B5),
            script_rng: Rng::new(!disk_seed),
        }
    }

    /// Whether the store is a member of the cluster: it has an id, and was not removed.
    pub(crate) fn is_member(&self) -> bool {
        !matches!(self.service, None | Some(Service::Removed))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Sets the release that the node announces on new connections, also after restarts.
    pub(crate) fn set_release(&mut self, version: u16) {
        (self.release, self.installed_release) = (version, version);
        self.first_version = self.first_version.min(version);
    }

    pub(crate) fn is_paused(&self, now_us: u64) -> bool {
        now_us < self.paused_until_us
    }

    /// Whether the process with this start count is still running.
    pub(crate) fn is_alive(&self, life: u64) -> bool {
        self.is_up() && self.life == life
    }

    /// Whether the store has registered with the controller since its last start.
    pub(crate) fn is_registered(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.first().is_registered())
    }

    /// The status of each replica after the last turn, even if that process has ended.
    pub(crate) fn latest_status(&self) -> &[ReplicaStatus] {
        if self.status.is_empty() {
            &self.status_at_death
        } else {
            &self.status
        }
    }

    /// A replica's session totals, checked against its session table. `None` while the node is down.
    pub(crate) fn session_totals(&self, shard: ShardId) -> Result<Option<SessionTotals>, Violation> {
        let Some(process) = &self.process else {
            return Ok(None);
        };
        let found = process
            .store_of(shard)
            .sessions(shard)
            .map_err(Violation::unreadable)?;
        match found {
            Some((kept, counted)) if kept != counted => {
                let detail = format!(
                    "shard {shard} on node {}: the totals say {kept:?}, the table holds {counted:?}",
                    self.at + 1
                );
                Violation::err("a session table's totals are exact", detail)
            }
            found => Ok(found.map(|(kept, _)| kept)),
        }
    }

    /// Starts a process, unless one is running or the node must stay down. Returns whether it started.
    pub(crate) fn start(&mut self, sim: &mut Sim, bootstrap: &Bootstrap) -> Result<bool, Stop> {
        if self.is_up() || self.held_down || self.service.is_none() {
            return Ok(false);
        }
        if !sim.is_healing && sim.rng.chance(sim.plan.die_at_start_ppm) {
            // The process will crash within its first 20 operations on the log.
            self.disks.arm(&mut sim.rng, 20);
        }
        // A full disk stays full across a restart.
        self.disks.may_fail |= sim.now_us < self.disks.full_until_us;
        let mut options = sim.plan.store_of(self.at);
        options.seed = sim.rng.next_u64();
        self.life += 1;
        self.release = self.installed_release;
        options.converts_old_data = self.release == CLUSTER_VERSION_MAX
            || !sim
                .plan
                .upgrade
                .as_ref()
                .is_some_and(|upgrade| upgrade.has_old_data);
        self.turn_planned = false;
        self.is_stopping = false;
        let times = self.clock.times(sim.now_us);
        // A process refuses votes for an election timeout after `alone_since_us` (L2). Every second one is treated as
        // having held the directory lock since its predecessor ended, so that it may vote as early as possible.
        if !self.life.is_multiple_of(2) {
            self.alone_since_us = times.mono_us;
        }
        let startup = Startup {
            identity: self.identity,
            process: sim.rng.next_u64(),
            release: self.release,
            // A machine that joins during an upgrade takes the version of its peers.
            first_version: (sim.plan.upgrade.as_ref())
                .map_or(self.first_version, |upgrade| upgrade.from.min(self.first_version)),
            labels: sim.plan.labels_of(self.at),
            workers: sim.plan.workers[(self.at + self.life as usize) % sim.plan.workers.len()],
            machines: sim.plan.nodes + sim.plan.spares,
            options,
            models: sim.plan.models,
            log_options: sim.plan.log.clone(),
            large_batch_bytes: sim.plan.disk.large_batch_bytes,
            prices: sim.plan.prices,
            bootstrap,
            disk: &self.disks.log,
            engine: &self.disks.engine,
            is_formatted: self.disks.is_formatted,
        };
        let started = Process::start(&startup, times);
        sim.counts.starts += 1;
        let node = self.at + 1;
        sim.record(&[5, self.at as u64, self.life], || format!("n{node} starts"));
        let mut process = started?;
        for worker in &mut process.workers {
            worker.store.set_alone_since(self.alone_since_us);
        }
        for note in &process.notes {
            sim.record(&[6, hash_bytes(note.as_bytes())], || {
                format!("n{node} log: {note}")
            });
        }
        let (replicas, counts) = (process.status(times), &mut sim.counts.damage);
        self.damage
            .started(
                &replicas,
                process.has_unlisted_damage,
                &process.shards_in_doubt,
                counts,
            )
            .map_err(|what| Stop::Broken(format!("{what}; {}", process.notes.join("; "))))?;
        self.workers = process.workers.len();
        self.process = Some(process);
        self.disks.is_formatted = true;
        self.plan_tick(sim, 0);
        let maintain_us = sim.rng.below(MAINTAIN_US);
        self.later(sim, maintain_us, Due::Maintain);
        self.wake(sim);
        Ok(true)
    }

    /// Ends the process. With `Death::PowerLoss` the machine reboots as well.
    pub(crate) fn die(&mut self, sim: &mut Sim, how: Death, why: &str) {
        sim.counts.deaths += 1;
        let seeds = (sim.rng.next_u64(), sim.rng.next_u64());
        sim.record(&[9, self.at as u64, how as u64], || {
            format!("n{} {why} ({how:?})", self.at + 1)
        });
        self.process = None;
        if !self.status.is_empty() {
            self.status_at_death = std::mem::take(&mut self.status);
        }
        self.is_stopping = false;
        self.paused_until_us = 0;
        match how {
            Death::Kill => {
                self.disks.log.process_kill();
                self.alone_since_us = self.clock.times(sim.now_us).mono_us;
            }
            Death::PowerLoss => self.reboot(sim.now_us, seeds, &mut sim.rng),
        }
        self.disks.disarm();
    }

    /// Power-cycles a machine on which no process runs.
    pub(crate) fn reboot(&mut self, now_us: u64, seeds: (u64, u64), rng: &mut Rng) {
        self.disks.lose_power(seeds);
        self.clock.boot(now_us, rng);
        self.alone_since_us = self.clock.times(now_us).mono_us;
    }

    fn later(&self, sim: &mut Sim, us: u64, what: Due) {
        let (node, life) = (self.at, self.life);
        sim.after(us, Event::Due { node, life, what });
    }

    /// Schedules the next tick according to the clock's current rate, plus `late_us`.
    pub(crate) fn plan_tick(&self, sim: &mut Sim, late_us: u64) {
        if let Some(process) = &self.process {
            let at = self.clock.when(sim.now_us, process.next_tick_us) + late_us;
            self.later(sim, at - sim.now_us, Due::Tick);
        }
    }

    /// Delivers an input to the process, if there is one.
    pub(crate) fn input(&mut self, sim: &mut Sim, input: Input) {
        if let Some(process) = &mut self.process {
            process.input(input);
            self.wake(sim);
        }
    }

    /// Schedules a turn, unless one is scheduled or the process is paused or busy.
    pub(crate) fn wake(&mut self, sim: &mut Sim) {
        // The random delay stands for the time that work takes, unless that has prices.
        let delay_us = sim.plan.prices.map_or_else(|| sim.rng.below(100), |_| 0);
        if !self.turn_planned && self.may_run(sim.now_us) {
            self.turn_planned = true;
            let (node, life) = (self.at, self.life);
            sim.after(delay_us, Event::Turn { node, life });
        }
    }

    fn may_run(&self, now_us: u64) -> bool {
        let is_busy = |process: &Process| process.is_busy(self.clock.times(now_us).mono_us);
        !self.is_paused(now_us) && !self.process.as_ref().is_some_and(is_busy)
    }

    /// Runs one iteration of the process's event loop, unless it is paused or busy. `take_unsent` lists a worker's
    /// messages that are still queued on a slow link which makes progress.
    pub(crate) fn turn(
        &mut self,
        sim: &mut Sim,
        mut take_unsent: impl FnMut(usize) -> Vec<(StoreId, Unsent)>,
    ) -> Option<Turn> {
        self.turn_planned = false;
        if !self.may_run(sim.now_us) {
            return None;
        }
        sim.counts.turns += 1;
        let times = self.clock.times(sim.now_us);
        let process = self.process.as_mut()?;
        if times.mono_us >= process.next_tick_us {
            for (number, worker) in process.workers.iter_mut().enumerate() {
                worker.unsent = take_unsent(number);
            }
        }
        let options_of = |store| sim.plan.store_of(node_of(store));
        let has_limit = sim.plan.shrunk_limits.is_some();
        let memory = (process.memory).check(&mut process.workers, &self.disks.engine, has_limit);
        sim.counts.limits.short_turns += u64::from(memory == Ok(true));
        let began = memory.map_err(Stop::Violation);
        let turn = match began.and_then(|_| process.run_circuits(times, &self.disks.engine, options_of)) {
            Ok(()) => process.turn(times, sim.plan.timing_of(self.at).tick_us),
            Err(stop) => Turn {
                mono_us: times.mono_us,
                stop: Some(stop),
                ..Turn::default()
            },
        };
        sim.counts.follower_reads += turn.follower_reads;
        super::batch_step::count(&mut sim.counts.transactions, &turn);
        sim.counts.coverage += turn.coverage;
        sim.counts.coverage.shared_entries += turn.shared_entries();
        self.disks.wrote(&sim.plan, &turn.log);
        Some(turn)
    }

    /// Holds a turn's effects back while its worker is busy. Returns the turn if it has ended already.
    pub(crate) fn hold(&mut self, sim: &mut Sim, turn: Turn) -> Option<Turn> {
        let Some((_, busy_us)) = turn.busy.filter(|_| turn.stop.is_none()) else {
            return Some(turn);
        };
        let (node, life, turn) = (self.at, self.life, Box::new(turn));
        sim.after(busy_us, Event::TurnEnds { node, life, turn });
        // Other workers may have work.
        self.wake(sim);
        None
    }

    /// Frees the worker of a turn that was held back.
    pub(crate) fn free_worker(&mut self, sim: &mut Sim, turn: &Turn) {
        if let (Some(process), Some((worker, _))) = (&mut self.process, turn.busy)
            && let Some(meter) = &mut process.workers[worker].meter
        {
            meter.is_busy = false;
        }
        self.wake(sim);
    }

    /// Schedules the completion of the I/O, scripts and jobs that a turn started, and the next tick.
    pub(crate) fn end_turn(&mut self, sim: &mut Sim, turn: &Turn) {
        for &worker in &turn.begin_sync {
            self.begin_sync(sim, worker);
        }
        if let Some(resume_us) = turn.resume_us {
            self.later(sim, resume_us, Due::Tick);
        }
        for &(worker, up_to) in &turn.make_durable {
            let takes_us = self.disks.durable_us(sim);
            self.later(sim, takes_us, Due::Durable { worker, up_to });
        }
        for &(worker, number) in &turn.rounds {
            // A *round* is the Lua scripts that a shard runs together. A long one outlasts an election. Long rounds are
            // rarer with cross-shard batches, because a batch has several and blocks all other batches.
            let rarity = if sim.plan.transactions.is_some() { 300 } else { 40 };
            let is_long = !sim.is_healing && self.script_rng.one_in(rarity);
            let (least_us, most_us) = if is_long {
                (20_000, 2_000_000)
            } else {
                (20, 10_000)
            };
            let drawn_us = self.script_rng.range_log(least_us, most_us);
            let takes_us = match (&mut self.process, sim.plan.row_us) {
                (Some(process), Some(row_us)) => {
                    // Every second command of the *crowd* (the clients that overload the cluster) is costly.
                    let step_rows = sim.plan.crowd.as_ref().map_or(0, |crowd| crowd.rows / 2);
                    let (rounds, engine) = (&mut process.workers[worker].rounds, &self.disks.engine);
                    (process.memory).run(|| rounds.price(number, (engine, step_rows), row_us, sim.now_us))
                }
                _ => sim.plan.round_us.unwrap_or(drawn_us),
            };
            self.later(sim, takes_us, Due::Round { worker, number });
        }
        let may_be_slow = !sim.is_healing && !sim.plan.faults.is_empty();
        if turn.ticked && !sim.plan.faults.is_empty() {
            super::jobs::vary_engine(&self.disks.engine, &mut self.job_rng, may_be_slow);
        }
        for &(worker, number) in &turn.jobs {
            let drawn_us = super::jobs::duration_us(&mut self.job_rng, may_be_slow);
            let takes_us = match (&mut self.process, sim.plan.row_us) {
                (Some(process), Some(row_us)) => {
                    let row_us = row_us * self.job_factor;
                    let jobs = &mut process.workers[worker].jobs;
                    (process.memory).run(|| jobs.price(number, &self.disks.engine, row_us, sim.now_us))
                }
                _ => sim.plan.job_us.unwrap_or(drawn_us),
            };
            self.later(sim, takes_us, Due::Job { worker, number });
        }
        if turn.ticked {
            let late_us = sim.rng.below(sim.plan.store.tick_us / 20);
            self.plan_tick(sim, late_us);
        }
    }

    fn begin_sync(&mut self, sim: &mut Sim, worker: usize) {
        let takes_us = self.disks.sync_us(sim);
        let began_us = sim.now_us;
        self.later(sim, takes_us, Due::Synced { worker, began_us });
    }

    /// Delivers a timer or I/O completion. I/O is postponed while the disks are stalled.
    pub(crate) fn due(&mut self, sim: &mut Sim, what: Due) -> Result<(), Stop> {
        if matches!(what, Due::Synced { .. } | Due::Durable { .. })
            && let Some(until_us) = self.disks.stalled_until(sim.now_us)
        {
            self.later(sim, until_us - sim.now_us, what);
            return Ok(());
        }
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        match what {
            Due::Tick => self.wake(sim),
            Due::Synced { worker, began_us } => {
                let again = process.workers[worker].synced(sim.now_us - began_us)?;
                self.wake(sim);
                if again {
                    self.begin_sync(sim, worker);
                }
            }
            Due::Durable { worker, up_to } => {
                process.workers[worker].made_durable(up_to)?;
                self.disks.flush_ended(sim.now_us);
                self.wake(sim);
            }
            Due::Round { worker, number } => {
                let is_short = sim.plan.round_us.is_none() && self.script_rng.one_in(4);
                let scripts = if is_short {
                    self.script_rng.range(1, 3)
                } else {
                    u64::MAX
                };
                (process.memory).run(|| process.workers[worker].rounds.end(number, scripts));
                self.wake(sim);
            }
            Due::Job { worker, number } => {
                (process.memory).run(|| process.workers[worker].jobs.end(number));
                self.wake(sim);
            }
            Due::Maintain => {
                for worker in &mut process.workers {
                    worker.maintain()?;
                }
                let available_bytes = self.disks.available(sim, process.first().engine());
                let HealthStatus { is_full, disk, .. } = process.first().health();
                sim.counts.seen_slow += u64::from(disk.is_slow());
                sim.counts.seen_hung += u64::from(disk.hung_ms().is_some());
                sim.counts.filled += u64::from(!is_full && available_bytes < sim.plan.store.low_space_bytes);
                // The store must also learn that a limit is gone, or the schedulers would go on avoiding its disk.
                let was_limited = process
                    .first()
                    .health()
                    .available_bytes
                    .is_some_and(|bytes| bytes < u64::MAX);
                if available_bytes < u64::MAX || is_full || was_limited {
                    let capacity_bytes = Some(sim.plan.bulk.disk_bytes).filter(|bytes| *bytes > 0);
                    self.input(
                        sim,
                        Input::DiskSpace {
                            available_bytes,
                            capacity_bytes,
                        },
                    );
                }
                self.later(sim, MAINTAIN_US, Due::Maintain);
            }
        }
        Ok(())
    }

    /// Tells the process to stop.
    pub(crate) fn shut_down(&mut self, sim: &mut Sim) {
        self.is_stopping = true;
        self.input(sim, Input::Shutdown);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Whether the process was told to shut down and has drained.
    pub(crate) fn has_shut_down(&self) -> bool {
        let process = self.process.as_ref().filter(|_| self.is_stopping);
        process
            .is_some_and(|process| process.is_settled() && process.stores().all(|store| store.is_drained()))
    }
}

/// Fault injection on a machine.
impl Node {
    /// Pauses the process, like `SIGSTOP`. The clocks keep running.
    pub(crate) fn pause(&mut self, sim: &mut Sim, for_us: u64) {
        if self.is_up() {
            self.paused_until_us = sim.now_us + for_us;
            sim.after(for_us, Event::Resume { node: self.at });
        }
    }

    /// Resumes the process, unless another pause has begun.
    pub(crate) fn resume(&mut self, sim: &mut Sim) {
        if self.is_up() && sim.now_us >= self.paused_until_us {
            self.wake(sim);
        }
    }

    /// Pauses the process and its clocks, as when a host suspends a virtual machine.
    pub(crate) fn pause_machine(&mut self, sim: &mut Sim, for_us: u64) {
        self.clock.freeze(sim.now_us, for_us);
        self.pause(sim, for_us);
        self.plan_tick(sim, 0);
    }

    /// Limits the log disk's free space for `for_us`. The process is allowed to stop because of it.
    pub(crate) fn fill_disk(&mut self, sim: &mut Sim, left_bytes: u64, for_us: u64) {
        self.disks.fill(left_bytes, sim.now_us + for_us);
        sim.after(for_us, Event::Freed { node: self.at });
    }

    /// Ends all faults on this machine.
    pub(crate) fn recover(&mut self, sim: &mut Sim) {
        self.disks.recover();
        self.held_down = self.told_removed > 0;
        self.paused_until_us = 0;
        self.clock.settle(sim.now_us);
        self.plan_tick(sim, 0);
        self.wake(sim);
    }

    /// Whether the node runs on empty disks under its old id, or came back after it was declared lost. No peer may talk
    /// to such a node, it must serve no client, and it stops when it is refused (P7).
    pub(crate) fn is_impostor(&self) -> bool {
        self.unmounted.is_some() || self.is_gone
    }

    /// Replaces the disks of a stopped node with empty ones. The node then starts under its old id with a new
    /// incarnation.
    pub(crate) fn mount_empty_disks(&mut self, seed: u64) {
        assert!(!self.is_up(), "node {} runs", self.at + 1);
        let own = Unmounted {
            identity: self.identity,
            log: std::mem::replace(&mut self.disks.log, SimDisk::new(seed)),
            engine: std::mem::replace(&mut self.disks.engine, ModelDisk::new()),
            is_formatted: std::mem::take(&mut self.disks.is_formatted),
        };
        self.identity.incarnation = Incarnation(u128::from(seed));
        self.unmounted.get_or_insert(own);
    }

    /// Gives a stopped node its own disks back.
    pub(crate) fn mount_own_disks(&mut self) {
        assert!(!self.is_up(), "node {} runs", self.at + 1);
        if let Some(own) = self.unmounted.take() {
            self.identity = own.identity;
            (self.disks.log, self.disks.engine) = (own.log, own.engine);
            self.disks.is_formatted = own.is_formatted;
        }
    }
}
