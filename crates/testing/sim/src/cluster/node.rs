//! A machine: disks and clocks that outlive the processes on it.

use quorate_proto::{CLUSTER_VERSION_MAX, Feature, Service, SessionTotals};
use quorate_storage::disk::SimDisk;
use quorate_storage::engine::ModelDisk;
use quorate_storage::{Identity, Incarnation, ShardId, StoreId};
use quorate_store::{Bootstrap, Input, ReplicaStatus};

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

/// Stores are counted from 1, nodes from 0.
pub(crate) fn node_of(store: StoreId) -> usize {
    (store.0 - 1) as usize
}

/// What belongs to a node whose own disks are not mounted.
struct Unmounted {
    identity: Identity,
    log: SimDisk,
    engine: ModelDisk,
    is_formatted: bool,
}

/// A machine of the cluster.
pub(crate) struct Node {
    /// Its place among the nodes.
    at: usize,
    pub(crate) identity: Identity,
    /// What its store is used for; none: it has no id yet.
    pub(crate) service: Option<Service>,
    /// How often its store was told that it is removed.
    pub(crate) told_removed: u64,
    /// The newest cluster version that its last process knows, and that the next one will. All run today's code: a node of
    /// an older release is one that announces no newer version to its peers.
    pub(crate) release: u16,
    pub(crate) installed_release: u16,
    pub(crate) clock: Clock,
    pub(crate) disks: Disks,
    pub(crate) damage: Damage,
    pub(crate) process: Option<Process>,
    /// The number of workers of its latest process.
    pub(crate) workers: usize,
    /// Each replica after the last turn.
    pub(crate) status: Vec<ReplicaStatus>,
    /// The same for the last process that had a turn, once it has ended.
    status_at_death: Vec<ReplicaStatus>,
    /// Counts starts; what was planned for an earlier one is void.
    pub(crate) life: u64,
    /// By its monotonic clock: when the last process ended, or when the present one has locked its directory.
    pub(crate) alone_since_us: u64,
    /// A turn is planned.
    turn_planned: bool,
    /// The process stands still until then.
    paused_until_us: u64,
    /// It was told to shut down.
    is_stopping: bool,
    /// Stays down until it is started by hand.
    pub(crate) held_down: bool,
    /// The machine was given up: if it comes back with its disks, it is refused.
    pub(crate) is_gone: bool,
    /// Its own disks, while empty ones are in their place.
    unmounted: Option<Unmounted>,
    /// Decides about rounds of scripts, and nothing else.
    script_rng: Rng,
    /// The same for jobs.
    job_rng: Rng,
}

/// Processes start, work and die.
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
            job_rng: Rng::new(disk_seed ^ 0x10B5),
            script_rng: Rng::new(!disk_seed),
        }
    }

    /// Whether its store is of the cluster: it has an id, and was not removed.
    pub(crate) fn is_member(&self) -> bool {
        !matches!(self.service, None | Some(Service::Removed))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Connections that begin from now on take it for a node of this release, and so do its later processes.
    pub(crate) fn set_release(&mut self, version: u16) {
        (self.release, self.installed_release) = (version, version);
    }

    /// Whether it is up, and all its workers have heard that the cluster has switched to a feature.
    pub(crate) fn knows(&self, feature: Feature) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.stores().all(|store| store.knows(feature)))
    }

    /// Whether the process stands still.
    pub(crate) fn is_paused(&self, now_us: u64) -> bool {
        now_us < self.paused_until_us
    }

    /// Whether the process of this life runs.
    pub(crate) fn is_alive(&self, life: u64) -> bool {
        self.is_up() && self.life == life
    }

    /// Whether the controller has taken down its store since its last start.
    pub(crate) fn is_registered(&self) -> bool {
        let process = self.process.as_ref();
        process.is_some_and(|process| process.first().is_registered())
    }

    /// Each replica after the last turn, even if that process has ended.
    pub(crate) fn latest_status(&self) -> &[ReplicaStatus] {
        if self.status.is_empty() {
            &self.status_at_death
        } else {
            &self.status
        }
    }

    /// What a replica remembers of sessions; none while the node is down.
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
                Err(Violation::new("a session table's totals are exact", detail))
            }
            found => Ok(found.map(|(kept, _)| kept)),
        }
    }

    /// Starts a process, unless one runs or none may. Returns whether it did.
    pub(crate) fn start(&mut self, sim: &mut Sim, bootstrap: &Bootstrap) -> Result<bool, Stop> {
        if self.is_up() || self.held_down || self.service.is_none() {
            return Ok(false);
        }
        if !sim.is_healing && sim.rng.chance(sim.plan.die_at_start_ppm) {
            self.disks.arm(&mut sim.rng, 20);
        }
        // A disk that is full stays so.
        self.disks.may_fail |= sim.now_us < self.disks.full_until_us;
        let mut options = sim.plan.store_of(self.at);
        options.seed = sim.rng.next_u64();
        self.life += 1;
        self.release = self.installed_release;
        self.turn_planned = false;
        self.is_stopping = false;
        let times = self.clock.times(sim.now_us);
        // Every other process has spent all the time since the one before ended on opening its disks.
        if !self.life.is_multiple_of(2) {
            self.alone_since_us = times.mono_us;
        }
        let startup = Startup {
            identity: self.identity,
            process: sim.rng.next_u64(),
            labels: sim.plan.labels_of(self.at),
            workers: sim.plan.workers[(self.at + self.life as usize) % sim.plan.workers.len()],
            machines: sim.plan.nodes + sim.plan.spares,
            options,
            log_options: sim.plan.log.clone(),
            large_batch_bytes: sim.plan.disk.large_batch_bytes,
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
            .started(&replicas, process.has_unlisted_damage, counts)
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

    /// The process ends; with it the machine's power, perhaps.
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

    /// The machine, on which no process runs, loses its power and comes back.
    pub(crate) fn reboot(&mut self, now_us: u64, seeds: (u64, u64), rng: &mut Rng) {
        self.disks.lose_power(seeds);
        self.clock.boot(now_us, rng);
        self.alone_since_us = self.clock.times(now_us).mono_us;
    }

    fn later(&self, sim: &mut Sim, us: u64, what: Due) {
        let (node, life) = (self.at, self.life);
        sim.after(us, Event::Due { node, life, what });
    }

    /// Plans the next tick by the node's clock as it runs now, and so much later.
    pub(crate) fn plan_tick(&self, sim: &mut Sim, late_us: u64) {
        if let Some(process) = &self.process {
            let at = self.clock.when(sim.now_us, process.next_tick_us) + late_us;
            self.later(sim, at - sim.now_us, Due::Tick);
        }
    }

    /// Something came in.
    pub(crate) fn input(&mut self, sim: &mut Sim, input: Input) {
        if let Some(process) = &mut self.process {
            process.input(input);
            self.wake(sim);
        }
    }

    /// Plans a turn, unless one is planned or the process stands still.
    pub(crate) fn wake(&mut self, sim: &mut Sim) {
        let delay_us = sim.rng.below(100);
        if !self.turn_planned && sim.now_us >= self.paused_until_us {
            self.turn_planned = true;
            let (node, life) = (self.at, self.life);
            sim.after(delay_us, Event::Turn { node, life });
        }
    }

    /// The process takes what has come in, unless it stands still.
    pub(crate) fn turn(&mut self, sim: &mut Sim) -> Option<Turn> {
        self.turn_planned = false;
        if sim.now_us < self.paused_until_us {
            return None;
        }
        sim.counts.turns += 1;
        let times = self.clock.times(sim.now_us);
        let process = self.process.as_mut()?;
        let timing_of = |store| sim.plan.timing_of(node_of(store));
        let turn = match process.run_circuits(times, &self.disks.engine, timing_of) {
            Ok(()) => process.turn(times, sim.plan.timing_of(self.at).tick_us),
            Err(stop) => Turn {
                mono_us: times.mono_us,
                stop: Some(stop),
                ..Turn::default()
            },
        };
        sim.counts.follower_reads += turn.follower_reads;
        sim.counts.coverage += turn.coverage;
        self.disks.wrote(&sim.plan, &turn.log);
        Some(turn)
    }

    /// What a turn gave to the disks takes its time, and after a tick comes the next.
    pub(crate) fn end_turn(&mut self, sim: &mut Sim, turn: &Turn) {
        for &worker in &turn.begin_sync {
            self.begin_sync(sim, worker);
        }
        if let Some(rests_us) = turn.rests_us {
            self.later(sim, rests_us, Due::Tick);
        }
        for &(worker, up_to) in &turn.make_durable {
            let takes_us = self.disks.durable_us(sim);
            self.later(sim, takes_us, Due::Durable { worker, up_to });
        }
        for &(worker, number) in &turn.rounds {
            // A long one outlasts an election. Each batch has several, and all others wait for it.
            let rarity = if sim.plan.transactions.is_some() { 300 } else { 40 };
            let is_long = !sim.is_healing && self.script_rng.one_in(rarity);
            let (least_us, most_us) = if is_long {
                (20_000, 2_000_000)
            } else {
                (20, 10_000)
            };
            let takes_us = sim
                .plan
                .round_us
                .unwrap_or(self.script_rng.range_log(least_us, most_us));
            self.later(sim, takes_us, Due::Round { worker, number });
        }
        let may_be_slow = !sim.is_healing && !sim.plan.faults.is_empty();
        if turn.ticked && !sim.plan.faults.is_empty() {
            super::jobs::vary_engine(&self.disks.engine, &mut self.job_rng, may_be_slow);
        }
        for &(worker, number) in &turn.jobs {
            let drawn_us = super::jobs::duration_us(&mut self.job_rng, may_be_slow);
            let takes_us = sim.plan.job_us.unwrap_or(drawn_us);
            self.later(sim, takes_us, Due::Job { worker, number });
        }
        if turn.ticked {
            let late_us = sim.rng.below(sim.plan.store.tick_us / 20);
            self.plan_tick(sim, late_us);
        }
    }

    fn begin_sync(&mut self, sim: &mut Sim, worker: usize) {
        let takes_us = self.disks.sync_us(sim);
        self.later(sim, takes_us, Due::Synced { worker });
    }

    /// Something is due for the process.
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
            Due::Synced { worker } => {
                let again = process.workers[worker].synced()?;
                self.wake(sim);
                if again {
                    self.begin_sync(sim, worker);
                }
            }
            Due::Durable { worker, up_to } => {
                process.workers[worker].made_durable(up_to)?;
                self.wake(sim);
            }
            Due::Round { worker, number } => {
                let is_short = sim.plan.round_us.is_none() && self.script_rng.one_in(4);
                let scripts = if is_short {
                    self.script_rng.range(1, 3)
                } else {
                    u64::MAX
                };
                process.workers[worker].rounds.end(number, scripts);
                self.wake(sim);
            }
            Due::Job { worker, number } => {
                process.workers[worker].jobs.end(number);
                self.wake(sim);
            }
            Due::Maintain => {
                for worker in &mut process.workers {
                    worker.maintain()?;
                }
                let available_bytes = self.disks.available(sim, process.first().engine());
                let is_full = process.first().health().is_full;
                sim.counts.filled += u64::from(!is_full && available_bytes < sim.plan.store.low_space_bytes);
                if available_bytes < u64::MAX || is_full {
                    self.input(sim, Input::DiskSpace { available_bytes });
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

    /// Whether it was told to stop.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Whether it was told to stop and has nothing left to do.
    pub(crate) fn has_shut_down(&self) -> bool {
        let process = self.process.as_ref().filter(|_| self.is_stopping);
        process
            .is_some_and(|process| process.is_settled() && process.stores().all(|store| store.is_drained()))
    }
}

/// What faults do to a machine.
impl Node {
    /// The process stands still.
    pub(crate) fn pause(&mut self, sim: &mut Sim, for_us: u64) {
        if self.is_up() {
            self.paused_until_us = sim.now_us + for_us;
            sim.after(for_us, Event::Resume { node: self.at });
        }
    }

    /// A pause ends, unless another has begun.
    pub(crate) fn resume(&mut self, sim: &mut Sim) {
        if self.is_up() && sim.now_us >= self.paused_until_us {
            self.wake(sim);
        }
    }

    /// A host stops a virtual machine, clocks and all, and lets it go on later.
    pub(crate) fn pause_machine(&mut self, sim: &mut Sim, for_us: u64) {
        self.clock.stand_still(sim.now_us, for_us);
        self.pause(sim, for_us);
        self.plan_tick(sim, 0);
    }

    /// The log's disk has so many bytes left for new files until the time given. The process may stop for it.
    pub(crate) fn fill_disk(&mut self, sim: &mut Sim, left_bytes: u64, for_us: u64) {
        self.disks.fill(left_bytes, sim.now_us + for_us);
        sim.after(for_us, Event::Freed { node: self.at });
    }

    /// Faults have ended: it works as it should.
    pub(crate) fn recover(&mut self, sim: &mut Sim) {
        self.disks.recover();
        self.held_down = self.told_removed > 0;
        self.paused_until_us = 0;
        self.clock.settle(sim.now_us);
        self.plan_tick(sim, 0);
        self.wake(sim);
    }

    /// Whether it runs on empty disks under its old id, or comes back although it was given up: no node may talk to it,
    /// it may serve no client, and it stops when it hears why (P7).
    pub(crate) fn is_impostor(&self) -> bool {
        self.unmounted.is_some() || self.is_gone
    }

    /// Puts empty disks in place of its own while it is down. Started, it comes under its old id as another incarnation.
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

    /// Puts its own disks back while it is down.
    pub(crate) fn mount_own_disks(&mut self) {
        assert!(!self.is_up(), "node {} runs", self.at + 1);
        if let Some(own) = self.unmounted.take() {
            self.identity = own.identity;
            (self.disks.log, self.disks.engine) = (own.log, own.engine);
            self.disks.is_formatted = own.is_formatted;
        }
    }
}
