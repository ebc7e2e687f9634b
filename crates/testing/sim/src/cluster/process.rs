//! A simulated server process: its workers, their shared engine, and the messages between them.
//!
//! In one event-loop turn of the process, the workers run in random order until none has work left. To simulate thread
//! scheduling, a worker is occasionally descheduled, until the next tick at most. If work has prices, a turn of the
//! process is that of one worker instead, which is then busy for its cost (`meter`).
//!
//! Codes such as L1 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_controller::Controller;
use quorate_member::LogQueue;
use quorate_proto::{Labels, PeerMessage};
use quorate_raft::ReplicaId;
use quorate_storage::disk::{Disk, SimDisk, is_down};
use quorate_storage::engine::{Engine, ModelDisk, ModelEngine};
use quorate_storage::log::{LogOptions, LogSet, OpenError};
use quorate_storage::{Identity, ShardId, StoreId};
use quorate_store::plugin::{Models, WorkerModels};
use quorate_store::rsm::StateMachine;
use quorate_store::{
    Bootstrap, Counters, Input, Registration, ReplicaStatus, Store, StoreOptions, Times, worker_of,
};
use quorate_transport::PeerEvent;

use super::driver::{self, ROUNDS_MAX};
use super::memory::Memory;
use super::meter::Meter;
use super::relaying::Relaying;
use super::sessions::{Arrival, Sessions};
use super::turn::{Connection, Stop, Turn};
use super::worker::Worker;
use crate::prices::Prices;
use crate::rng::Rng;

/// A worker is descheduled in one of this many turns.
const DESCHEDULE_ONE_IN: u64 = 12;

fn open_failed(disk: &SimDisk, error: &OpenError) -> Stop {
    match disk.list() {
        Err(down) if is_down(&down) => Stop::Down,
        _ => Stop::Log(format!("the Raft log cannot be opened: {error}")),
    }
}

/// See [`Process::knows`].
fn knows(store: &mut Store, peer: Identity, disk: &ModelDisk) -> Result<bool, Stop> {
    if let Some(known) = store.bindings()?.get(&peer.store) {
        return Ok(*known == peer.incarnation);
    }
    store.bind_peer(peer.store, peer.incarnation)?;
    disk.begin_make_durable();
    store.engine().durability().make_durable()?;
    Ok(true)
}

/// A running process.
pub(crate) struct Process {
    pub(crate) workers: Vec<Worker>,
    /// The client connections of each worker.
    sessions: Vec<Sessions>,
    /// The monotonic time before which no tick may come (L1).
    pub(crate) next_tick_us: u64,
    /// A separate random stream for scheduling the workers.
    rng: Rng,
    /// The open peer connections, with the numbers that the workers give them. `link_count` is the last number.
    links: BTreeMap<StoreId, u64>,
    link_count: u64,
    /// Messages from worker links (a worker's own connections to peers), each with its receiving worker. They wait
    /// until the first worker has handed out the links of new connections.
    unread: Vec<(usize, Input)>,
    pub(crate) relaying: Relaying,
    pub(super) memory: Memory,
    /// The sum of all workers' counters after the last turn.
    pub(crate) counters: Counters,
    pub(crate) notes: Vec<String>,
    /// Whether a log has damage that may affect shards which it does not list.
    pub(crate) has_unlisted_damage: bool,
    /// The shards for which a log may have lost the record that names their replica.
    pub(crate) shards_in_doubt: Vec<ShardId>,
    /// If the engine was lost, the replicas that have records in the logs.
    pub(crate) known_only_to_logs: Vec<(ShardId, ReplicaId)>,
}

/// The identity, disks and settings with which a process starts.
pub(crate) struct Startup<'a> {
    pub(crate) identity: Identity,
    pub(crate) process: u64,
    /// The highest cluster version that the process knows.
    pub(crate) release: u16,
    /// The cluster version with which a new store begins.
    pub(super) first_version: u16,
    pub(crate) labels: Labels,
    pub(crate) workers: usize,
    /// How many stores the cluster may ever have.
    pub(crate) machines: u64,
    pub(crate) options: StoreOptions,
    pub(crate) log_options: LogOptions,
    pub(crate) large_batch_bytes: Option<u64>,
    pub(crate) prices: Option<Prices>,
    pub(crate) bootstrap: &'a Bootstrap,
    pub(crate) models: (Models, WorkerModels),
    pub(crate) disk: &'a SimDisk,
    pub(crate) engine: &'a ModelDisk,
    /// A process started from these disks before.
    pub(crate) is_formatted: bool,
}

impl Process {
    /// Starts a process. Empty disks are formatted first, as the server does.
    pub(crate) fn start(startup: &Startup<'_>, times: Times) -> Result<Self, Stop> {
        let open_logs = |count: Option<usize>| {
            let failed = |error| open_failed(startup.disk, &error);
            let options = startup.log_options.clone();
            let set = LogSet::find(startup.disk.clone(), startup.identity, options).map_err(failed)?;
            if set.lost().map_err(failed)?.contains(&true) && startup.is_formatted {
                let records = Store::records_for_lost_logs(&ModelEngine::open(startup.engine)?)?;
                set.replace_lost(records, |shard| worker_of(shard, set.count()))
                    .map_err(failed)?;
            }
            let count = count.unwrap_or(set.count());
            set.open_for(count, |shard| worker_of(shard, count), LogSet::open_each)
                .map_err(failed)
        };
        let store = startup.identity.store;
        let mut logs = open_logs(startup.is_formatted.then_some(startup.workers))?;
        let mut engine = ModelEngine::open(startup.engine)?;
        // Formatting writes the log last, so a store without a log has acknowledged nothing. A log without an engine
        // means that the engine was lost, and its content is restored from the log or from peers. A store that begins
        // without a replica writes nothing to its log.
        let is_unformatted = Store::is_unformatted(&engine)?;
        let has_first = !startup.bootstrap.log_batch(store).ops.is_empty();
        let is_new = !startup.is_formatted
            && logs.iter().all(|(_, recovered)| recovered.shards.is_empty())
            && has_first;
        if is_new || is_unformatted {
            let found: Vec<_> = logs.iter().map(|(_, recovered)| recovered).collect();
            startup
                .bootstrap
                .restore(&mut engine, store, &mut Controller::default(), &found)?;
            Store::record_version(&mut engine, startup.first_version)?;
            engine.durability().make_durable()?;
            if is_new {
                let (log, _) = &mut logs[0];
                log.write(&startup.bootstrap.log_batch(store))?;
                log.sync()?;
            }
            drop((engine, logs));
            logs = open_logs(Some(startup.workers))?;
            engine = ModelEngine::open(startup.engine)?;
        }
        let (logs, recovered): (Vec<_>, Vec<_>) = logs.into_iter().unzip();
        let notes: Vec<String> = recovered.iter().flat_map(|of| of.notes.clone()).collect();
        let has_unlisted_damage = recovered.iter().any(|of| of.unlisted_quarantined);
        let shards_in_doubt = recovered
            .iter()
            .flat_map(|of| &of.shards)
            .filter_map(|(shard, log)| log.is_replica_in_doubt.then_some(*shard))
            .collect();
        let records = recovered
            .iter()
            .flat_map(|of| &of.shards)
            .filter(|_| is_unformatted);
        let known_only_to_logs = records
            .filter_map(|(shard, log)| Some((*shard, log.replica?)))
            .collect();
        // Writes that a killed process left in the page cache must be made durable before they are acknowledged (P1).
        engine.durability().make_durable()?;
        let parts = recovered.into_iter().map(|recovered| {
            let machine: Box<dyn StateMachine> = Box::new(Controller::default());
            (engine.clone(), recovered, machine)
        });
        let stores = Store::open(
            startup.identity,
            startup.process,
            startup.options.clone(),
            startup.models,
            parts.collect(),
            times,
        )?;
        let sessions = |_| Sessions::new(startup.identity, startup.machines, startup.process);
        let sessions = stores.iter().map(sessions).collect();
        let workers = stores.into_iter().zip(logs).map(|(store, log)| {
            let queue = startup
                .large_batch_bytes
                .map_or_else(LogQueue::default, LogQueue::with_steps_from);
            Worker::new(store, log, queue, startup.prices.map(Meter::new))
        });
        let mut process = Self {
            workers: workers.collect(),
            sessions,
            next_tick_us: times.mono_us + startup.options.tick_us,
            rng: Rng::new(startup.process),
            links: BTreeMap::new(),
            link_count: 0,
            unread: Vec::new(),
            relaying: Relaying::new(startup.identity, startup.process, startup.release),
            memory: Memory::new(startup.options.budget_bytes),
            counters: Counters::default(),
            notes,
            has_unlisted_damage,
            shards_in_doubt,
            known_only_to_logs,
        };
        let name = Bytes::from(format!("n{}", startup.identity.store));
        let register = Input::Register(Registration {
            client: name.clone(),
            peer: name.clone(),
            http: name,
            labels: startup.labels.clone(),
            roles: Default::default(),
        });
        process.input(register);
        Ok(process)
    }

    /// The first worker's store. It represents the node to its peers and has the controller's shard.
    pub(crate) fn first(&self) -> &Store {
        &self.workers[0].store
    }

    /// The last worker. Checks read node-wide state from it, because that also tests the propagation between workers.
    pub(crate) fn last(&self) -> &Worker {
        &self.workers[self.workers.len() - 1]
    }

    /// The worker that has a shard, if this node does.
    pub(crate) fn store_of(&self, shard: ShardId) -> &Store {
        &self.workers[worker_of(shard, self.workers.len())].store
    }

    pub(crate) fn stores(&self) -> impl Iterator<Item = &Store> {
        self.workers.iter().map(|worker| &worker.store)
    }

    /// Whether no messages between workers are pending.
    pub(crate) fn is_settled(&self) -> bool {
        !self.workers.iter().any(Worker::has_mail)
    }

    /// The input for a message that a worker of a peer has sent on the open connection.
    pub(crate) fn input_of(&self, from: StoreId, sender: usize, message: PeerMessage) -> Option<Input> {
        Some(match sender {
            0 => Input::Peer { from, message },
            number => Input::WorkerLink {
                from,
                link: *self.links.get(&from)?,
                number,
                message,
            },
        })
    }

    /// Takes an input. Inputs from direct connections pass through the relay logic first.
    pub(crate) fn input(&mut self, input: Input) {
        for input in self.relaying.take(input) {
            self.distribute(input);
        }
    }

    /// Runs the relay logic before a turn. `options_of` gives a peer's settings, which the server reads from its
    /// handshake.
    pub(crate) fn run_circuits(
        &mut self,
        times: Times,
        disk: &ModelDisk,
        options_of: impl Fn(StoreId) -> StoreOptions,
    ) -> Result<(), Stop> {
        let (first, mut stop) = (&mut self.workers[0].store, None);
        let tick_at_us = (times.mono_us >= self.next_tick_us).then_some(times.mono_us);
        let events = self.relaying.run(tick_at_us, |peer| {
            stop.is_none()
                && knows(first, peer, disk).unwrap_or_else(|why| {
                    stop = Some(why);
                    false
                })
        });
        for event in events {
            self.distribute(match event {
                PeerEvent::Up { store, version, .. } => Input::RelayedPeerUp {
                    store,
                    version,
                    timing: Some(options_of(store).lease_timing()),
                    holds_upgrades: options_of(store).hold_upgrades,
                },
                PeerEvent::Down { store } => Input::PeerDown { store },
                PeerEvent::Message { from, message } => Input::Peer { from, message },
                other => unreachable!("no circuit reports {other:?}"),
            });
        }
        stop.map_or(Ok(()), Err)
    }

    /// Gives an input to the workers that it is for.
    fn distribute(&mut self, input: Input) {
        let count = self.workers.len();
        let number = match &input {
            Input::Tick | Input::Shutdown => {
                return self
                    .workers
                    .iter_mut()
                    .for_each(|worker| worker.inbox.push_back(input.clone()));
            }
            Input::PeerUp { store, .. } | Input::RelayedPeerUp { store, .. } => {
                self.link_count += 1;
                self.links.insert(*store, self.link_count);
                0
            }
            Input::PeerDown { store } => {
                self.links.remove(store);
                0
            }
            Input::WorkerLink { number, .. } => return self.unread.push((number % count, input)),
            Input::Client(request) => (request.stream % count as u64) as usize,
            Input::AskController { id, .. } => (id.0 % count as u64) as usize,
            Input::TransferLeader { shard, .. } => worker_of(*shard, count),
            Input::ChangeUsers { .. } | Input::Model(_) => count - 1,
            _ => 0,
        };
        self.workers[number].inbox.push_back(input);
    }

    /// Delivers a client's action to the worker that owns its connection.
    pub(super) fn arrive(&mut self, connection: Connection, arrival: Arrival) {
        let number = connection.0 as usize % self.workers.len();
        self.workers[number].arrivals.push_back((connection, arrival));
    }

    /// Whether a peer has the incarnation that was first seen under its id. Records it at first contact (P7).
    pub(crate) fn knows(&mut self, peer: Identity, disk: &ModelDisk) -> Result<bool, Stop> {
        knows(&mut self.workers[0].store, peer, disk)
    }

    /// Whether a turn must wait for a busy worker. A tick waits for all of them, so that each takes it at once, and none
    /// gets two ticks too close together (L1).
    pub(super) fn is_busy(&self, mono_us: u64) -> bool {
        if mono_us >= self.next_tick_us {
            self.workers.iter().any(Worker::is_busy)
        } else {
            self.workers.iter().all(Worker::is_busy)
        }
    }

    /// Runs one turn. If the process stops midway, the effects up to that point still count.
    pub(crate) fn turn(&mut self, times: Times, tick_us: u64) -> Turn {
        let mut turn = Turn {
            mono_us: times.mono_us,
            ..Turn::default()
        };
        turn.ticked = times.mono_us >= self.next_tick_us;
        if turn.ticked {
            self.next_tick_us = times.mono_us + tick_us;
            self.input(Input::Tick);
            self.workers
                .iter_mut()
                .for_each(|worker| worker.descheduled_until_us = 0);
        } else if self.workers.len() > 1
            && self.workers[0].meter.is_none()
            && self.rng.one_in(DESCHEDULE_ONE_IN)
        {
            let number = self.rng.below(self.workers.len() as u64) as usize;
            self.workers[number].descheduled_until_us = times.mono_us + self.rng.range_log(20, tick_us);
        }
        for worker in &mut self.workers {
            worker.store.check_alarm(times.mono_us);
            worker.store.begin_turn();
        }
        turn.stop = self.work(times, &mut turn).err();
        if turn.ticked && turn.stop.is_none() {
            // If work has prices, only one worker has taken the tick so far.
            let mut ticked = self.workers.iter_mut().filter(|worker| worker.inbox.is_empty());
            turn.stop = ticked.find_map(|worker| {
                worker
                    .deadlines
                    .note_prolonged(worker.store.counters().prolonged, times);
                worker.deadlines.check(times, tick_us).err()
            });
        }
        // The end of a busy worker's turn begins another one anyway.
        let workers = self.workers.iter_mut().filter(|worker| !worker.is_busy());
        let alarm_us = workers
            .filter_map(|worker| worker.store.check_alarm(times.mono_us))
            .min();
        let waiting = self
            .workers
            .iter()
            .filter(|worker| !worker.is_busy() && (worker.has_work() || worker.store.has_backlog()));
        turn.resume_us = waiting
            .map(|worker| worker.descheduled_until_us.saturating_sub(times.mono_us))
            .chain(alarm_us)
            .min();
        let mut counters = *self.first().counters();
        self.stores()
            .skip(1)
            .for_each(|store| counters.add_shown(store.counters()));
        turn.used_lease = counters.reads_by_lease > self.counters.reads_by_lease;
        turn.batch_conflicts = counters.batch_conflicts - self.counters.batch_conflicts;
        turn.follower_reads = counters.reads_by_follower - self.counters.reads_by_follower;
        self.counters = counters;
        turn
    }

    fn work(&mut self, times: Times, turn: &mut Turn) -> Result<(), Stop> {
        let count = self.workers.len();
        for _ in 0..ROUNDS_MAX {
            if !self.workers[0]
                .inbox
                .iter()
                .any(|input| matches!(input, Input::PeerUp { .. }))
            {
                for (reader, input) in self.unread.drain(..) {
                    self.workers[reader].inbox.push_back(input);
                }
            }
            let first = self.rng.below(count as u64) as usize;
            let mut numbers = (first..count).chain(0..first);
            let Some(number) = numbers.find(|number| self.workers[*number].is_runnable(times.mono_us)) else {
                return Ok(());
            };
            let worked = driver::run(&mut self.workers[number], &mut self.sessions[number], times, turn);
            for (to, _) in &turn.sends[turn.senders.len()..] {
                let is_open =
                    number == 0 || self.workers[number].store.link(*to) == self.links.get(to).copied();
                turn.senders.push(is_open.then_some(number));
            }
            worked?;
            for (to, message) in std::mem::take(self.workers[number].store.mail()) {
                self.workers[to].mail.push_back(message);
            }
            for (to, message) in self.sessions[number].redirects.drain(..) {
                self.workers[to].redirects.push(message);
            }
            if turn.busy.is_some() {
                return Ok(());
            }
        }
        Err(Stop::Broken(format!(
            "workers do not come to an end: {ROUNDS_MAX} turns"
        )))
    }

    pub(crate) fn runs_scripts(&self) -> bool {
        self.workers
            .iter()
            .any(|worker| !worker.rounds.running.is_empty())
    }

    pub(crate) fn status(&self, times: Times) -> Vec<ReplicaStatus> {
        let mut all = self.first().status(times);
        all.extend(self.stores().skip(1).flat_map(|store| store.status(times)));
        all
    }
}
