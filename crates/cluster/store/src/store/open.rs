//! Opens a store when its node starts: creates its *workers* (a `Store` for each thread) and their replicas
//! from what the *engine* (the applied state) and the Raft logs hold. The two become durable independently,
//! so this also finishes the steps that a crash has interrupted. A replica's *descriptor* is its record in
//! the engine, and a *tombstone* records that it was removed. One that may have lost votes or entries is
//! *quarantined*: it does not vote until it is rebuilt, and a *mark* in the engine says so. An *orphan* is a
//! replica that was lost with the engine. A *space* is a key prefix in the engine.
//!
//! Codes such as P1 name rules in `docs/internals/rules.md`.

use quorate_member::{LogToken, first_records};
use quorate_model_common::layout::allocated_space;
use quorate_model_common::{Txn, sessions};
use quorate_raft::{Buffers, HardState, Index, Term};
use quorate_storage::Identity;
use quorate_storage::engine::{Engine, EngineError, WriteBatch};
use quorate_storage::log::{LogOp, Recovered, RecoveredShard};

use super::Store;
use super::archived_logs::ArchivedLogs;
use super::follower_reads::FollowerReads;
use super::hibernation::Hibernation;
use super::model_requests::ModelRequests;
use super::model_services::ModelServices;
use super::worker_model::{WorkerModels, WorkerStart};
use super::worker_sync::WorkerSync;
use crate::control::Control;
use crate::control::survey::Survey;
use crate::error::StoreError;
use crate::host::Host;
use crate::host::durability::Next;
use crate::host::process::Process;
use crate::membership::assembly::Assemblies;
use crate::membership::lifecycle::UnknownShards;
use crate::model::garbage::Garbage;
use crate::model::rsm::{CONTROLLER, StateMachine};
use crate::model::{Models, Services, shard_rows};
use crate::options::StoreOptions;
use crate::pending::saturation::Saturations;
use crate::pending::waiters::WORKERS_MAX;
use crate::records::descriptor::{Applied, Descriptor};
use crate::records::forced::Forced;
use crate::records::log_end::LogEnd;
use crate::records::marks::load_mark;
use crate::records::tombstone::Tombstone;
use crate::records::{copies, descriptor, versions};
use crate::repair::{losses, rebuild};
use crate::replica::Replica;
use crate::replica::consensus::new_core;
use crate::requests::{Requests, ReturnedQueues, spread};
use crate::shards::Shards;
use crate::shared::Shared;
use crate::snapshots::Snapshots;
use crate::time::{SteadyClock, Times};
use crate::users::UserCopy;
use crate::workers::division::Worker;
use crate::workers::registry::Registry;
use crate::workers::team::{Common, Team};

impl Store {
    /// Whether an engine is empty: it was never formatted, or it was lost.
    pub fn is_unformatted(engine: &dyn Engine) -> Result<bool, StoreError> {
        Ok(!descriptor::is_formatted(engine)?)
    }

    /// Formats an empty engine for a store without shards, which is to join a cluster. The caller makes it durable.
    pub fn format(engine: &mut dyn Engine) -> Result<(), StoreError> {
        let mut txn = Txn::new(engine);
        let (key, value) = descriptor::formatted_record();
        txn.put(key, value);
        let batch = txn.into_batch();
        engine.write(batch)?;
        Ok(())
    }

    /// The cluster version that an engine has recorded. It is below [`quorate_proto::CLUSTER_VERSION_MIN`] if an older release wrote it.
    pub fn recorded_version(engine: &dyn Engine) -> Result<u16, StoreError> {
        versions::load(engine)
    }

    /// Records the cluster version with which a store is to open. The caller makes it durable before the store sends anything.
    pub fn record_version(engine: &mut dyn Engine, version: u16) -> Result<(), EngineError> {
        let changes = vec![versions::record(version)];
        engine.write(WriteBatch { changes }).map(drop)
    }

    /// The records with which [`LogSet::replace_lost`](quorate_storage::log::LogSet::replace_lost) must replace lost
    /// logs (P10). They quarantine the replicas. In an empty log, a new replica that has lost its vote would look like
    /// one that has not written its first records yet.
    ///
    /// Fails with [`StoreError::ReplicasForgotten`] if the engine is lost too, so it is not for a store's first start.
    pub fn records_for_lost_logs(engine: &dyn Engine) -> Result<Recovered, StoreError> {
        if Self::is_unformatted(engine)? {
            return Err(StoreError::ReplicasForgotten);
        }
        let records = losses::records_after_loss(engine)?;
        if !records.shards.is_empty() {
            // A replica must be durable in the engine before it gets log records (P4).
            engine.durability().make_durable()?;
        }
        Ok(records)
    }

    /// Opens a store from what its engine and its logs hold, and returns its workers. Each of `parts` is a handle of the same
    /// engine, what a worker's log held of the shards that [`worker_of`](crate::worker_of) gives it, and an instance of the
    /// controller's state machine, whose state is replaced. `process` must differ from that of every earlier process.
    ///
    /// The caller must have made the engine durable since opening it. Otherwise the store could acknowledge data that
    /// only the page cache holds (P1), or reset the log to it (P5).
    ///
    /// # Panics
    ///
    /// If the number of workers is not between 1 and [`WORKERS_MAX`].
    pub fn open(
        identity: Identity,
        process: u64,
        mut options: StoreOptions,
        (models, services): (Models, WorkerModels),
        parts: Vec<(impl Engine + 'static, Recovered, Box<dyn StateMachine>)>,
        times: Times,
    ) -> Result<Vec<Self>, StoreError> {
        let count = parts.len();
        assert!((1..=WORKERS_MAX).contains(&count), "{count} workers");
        let descriptors = Descriptor::load_all(&parts[0].0)?;
        let mut garbage = shard_rows::unreferenced(models, &parts[0].0, &descriptors)?;
        let used = descriptors.iter().flat_map(|of| [of.space, of.sessions]);
        let left = garbage.iter().map(Garbage::space);
        let (mut engines, rest): (Vec<Box<dyn Engine>>, Vec<_>) = parts
            .into_iter()
            .map(|(engine, recovered, machine)| (Box::new(engine) as _, (recovered, machine)))
            .unzip();
        let logs: Vec<&Recovered> = rest.iter().map(|(recovered, _)| recovered).collect();
        let mut registry = Registry::default();
        losses::fill_registry(&mut registry, &*engines[0], &descriptors, &logs)?;
        // These marks need no sync: the log reports its damage at every start.
        let erased = descriptors.iter().filter(|of| losses::may_be_erased(of, &logs));
        losses::mark_lost(&mut *engines[0], &registry, erased)?;
        let common = Common {
            registry: Shared::new(registry),
            next_space: Shared::new(
                used.chain(left)
                    .map(allocated_space)
                    .max()
                    .map_or(1, |space| space.0 + 1),
            ),
            version: Shared::default(),
            undeleted: Default::default(),
        };
        let archived_logs = ArchivedLogs::new(options.log_retention_store_bytes);
        options.log_retention_store_bytes /= count as u64;
        let first_id = spread(process);
        let mut workers: Vec<Self> = Vec::new();
        for (number, (engine, (recovered, machine))) in engines.into_iter().zip(rest).enumerate() {
            let worker = Worker { number, count };
            let first = workers.first();
            let start = WorkerStart {
                engine: &*engine,
                store: identity.store,
                worker: number,
                first_id,
                index_cache_bytes: options.index_cache_bytes,
                first: first.map(|first| &*first.worker_model as _),
            };
            let mut store = Self {
                requests: Requests::new(models, process, options.seed, identity.store, worker),
                users: UserCopy::load(&*engine)?,
                control: Control::new(machine, copies::load(&*engine)?),
                services: Services::new(identity, first_id, first.map(|first| &first.services)),
                worker_model: (services.redis)(start)?,
                host: Host::new(
                    Process::new(identity, process, times.mono_us),
                    Team::new(worker, common.clone()),
                    options.clone(),
                    models,
                    engine,
                )?,
                shards: Shards::new(models),
                snapshots: Snapshots::new(first_id),
                archived_logs: archived_logs.clone(),
                unknown_shards: UnknownShards::default(),
                copies: Default::default(),
                spilled_answers: Default::default(),
                assemblies: Assemblies::default(),
                steady_clock: SteadyClock::default(),
                survey: Survey::default(),
                worker_sync: WorkerSync::default(),
                hibernation: Hibernation::default(),

                handovers: Default::default(),
                follower_reads: FollowerReads::default(),
                read_queue: Default::default(),
                saturations: Saturations::default(),

                returned: ReturnedQueues::default(),
                model_services: ModelServices::new(services.ordered),
                model_requests: ModelRequests::default(),
                to_apply: Default::default(),
                buffers: Buffers::new(),
            };
            store.host.model_status = store.worker_model.status();
            if worker.is_first() {
                let last_batch = store.host.engine.last_batch();
                store
                    .host
                    .drop_data(last_batch, CONTROLLER, std::mem::take(&mut garbage));
            }
            let own = descriptors.iter().filter(|of| worker.has(of.shard));
            store.open_replicas(own.cloned(), recovered)?;
            store.run_queues(times)?;
            workers.push(store);
        }
        // Exchange the first messages, so that each worker knows all shards of the store from the start.
        for from in 0..count {
            for (to, message) in std::mem::take(workers[from].mail()) {
                workers[to].receive(times, message)?;
            }
        }
        Ok(workers)
    }

    fn open_replicas(
        &mut self,
        descriptors: impl Iterator<Item = Descriptor>,
        recovered: Recovered,
    ) -> Result<(), StoreError> {
        let registry = self.host.registry().clone();
        let mut registry = registry.lock();
        let mut recovered = recovered.shards;
        for descriptor in descriptors {
            let (shard, own) = (descriptor.shard, descriptor.replica);
            // If the engine was lost and written again, it may hold replicas that were removed long ago. The shard's records
            // may then be a later replica's, and must stay untouched.
            let is_dead = registry.is_removed(shard, own);
            let mut log = recovered.remove(&shard).filter(|_| !is_dead).unwrap_or_default();
            log.quarantined |= is_dead;
            let replica = self.open_replica(descriptor, log)?;
            let is_removed = is_dead || replica.descriptor().membership.has_removed(own);
            if let Some(info) = replica.info().filter(|_| is_removed) {
                self.host.actions.remove_replica(shard, info);
            }
            if replica.is_being_rebuilt() && !replica.is_initialized() {
                registry.add_orphan(shard, own, replica.raft.term());
            }
            self.shards.push(replica);
        }
        let worker = self.host.worker();
        for end in LogEnd::load_all(&*self.host.engine)?
            .into_iter()
            .filter(|end| worker.has(end.shard))
        {
            // The records of the shards that have a replica were taken out above.
            let is_intact = |log: &&mut RecoveredShard| {
                let (index, term) = end.committed;
                log.replica == Some(end.replica) && !log.quarantined && term_at(log, index) == Some(term)
            };
            match recovered.get_mut(&end.shard).filter(is_intact) {
                Some(log) => self
                    .archived_logs
                    .ended
                    .reopen(&self.archived_logs.hold, end, log),
                None => _ = self.host.write(vec![descriptor::removed(end.record())])?,
            }
        }
        for (shard, tombstone) in Tombstone::load_all(&*self.host.engine)? {
            self.shards.take_report(tombstone.info.clone());
            if !self.host.worker().has(shard) {
                continue;
            }
            // The log needs the tombstone too, in case the engine is lost. It lacks it after a crash or after its own loss.
            // Records of a later replica stay untouched (P4).
            let log = recovered.get(&shard);
            let replica = log.and_then(|log| log.replica).unwrap_or(tombstone.replica);
            if registry.replica_of(shard).is_none()
                && replica <= tombstone.replica
                && log.is_none_or(|log| log.replica.is_some() || log.tombstone < Some(replica))
            {
                self.archived_logs
                    .ended
                    .erase_when_archived(&mut self.host, shard, replica);
            }
            self.shards.add_tombstone(tombstone);
        }
        self.shards.refresh();
        Ok(())
    }

    /// Declares that no earlier process of this store has run since `mono_us`, for example because this one locked the
    /// directory then. A restarted node must not vote for an election timeout (L2); this lets that time pass while log
    /// and engine are being opened. Call it before the first input.
    pub fn set_alone_since(&mut self, mono_us: u64) {
        self.host.process.set_alone_since(mono_us);
    }

    fn open_replica(&mut self, descriptor: Descriptor, log: RecoveredShard) -> Result<Replica, StoreError> {
        let shard = descriptor.shard;
        let applied = Applied::load(&*self.host.engine, shard)?;
        let sessions = sessions::totals(&*self.host.engine, descriptor.sessions)?;
        self.control.load(&*self.host.engine, &descriptor)?;
        let is_removed = descriptor.membership.has_removed(descriptor.replica);
        if !is_removed && descriptor.store_of(descriptor.replica) != Some(self.host.id()) {
            return Err(StoreError::WrongEngine {
                shard,
                replica: descriptor.replica,
                store: self.host.id(),
            });
        }
        let mark = load_mark(&*self.host.engine, shard)?;
        let mut log = self.write_missing_first_records(&descriptor, applied, mark, log);
        let at_applied = term_at(&log, applied.index);
        // If the log begins after the engine's applied index, the engine has lost data that it had made durable.
        let is_damaged = log.quarantined || log.base.0 > applied.index;
        let (stage, untrusted) = rebuild::at_open(is_damaged, mark, log.hard_state.term);
        if !stage.takes_part() {
            // P3: the entries cannot be trusted, or are of no use. The records stay as they are until the log is started
            // over, so that the next start finds the damage too.
            log.entries.clear();
            log.base = (applied.index, applied.term);
        } else if at_applied != Some(applied.term) {
            // P5: a snapshot was installed in the engine, and the log was not reset to it.
            log.entries.clear();
            log.base = (applied.index, applied.term);
            self.host.turn.log([LogOp::Reset {
                shard,
                index: applied.index,
                term: applied.term,
            }]);
        }
        let mut hard_state = log.hard_state;
        hard_state.commit = hard_state.commit.max(applied.index);
        let last = log.entries.last().map_or(log.base.0, |entry| entry.index);
        // A new commit index alone is not written to the log, so the stored one may be old. It is never ahead of the entries.
        hard_state.commit = hard_state.commit.min(last);
        hard_state.term = hard_state.term.max(applied.term);
        // The term of a forced configuration may not be in the log yet.
        let forced = Forced::load(&*self.host.engine, shard)?;
        hard_state = forced.map_or(hard_state, |forced| forced.raise(hard_state));
        let options = &self.host.options;
        let raft = new_core(options, &descriptor, applied, hard_state, log.base, log.entries)?;
        if descriptor.is_new || applied.index == Index(0) {
            let next = Next::FinishCreation(descriptor.replica);
            self.host.durability.after_log(LogToken(1), shard, next);
        }
        Ok(
            Replica::new(self.host.models, raft, descriptor, applied, sessions)
                .starting_in(stage, untrusted, forced),
        )
    }

    /// Finishes the creation of a replica (P4) if the engine has it and the log has no records of it. Returns the log with
    /// these records. If the records were lost instead, the replica is quarantined, and nothing is written (P3).
    fn write_missing_first_records(
        &mut self,
        descriptor: &Descriptor,
        applied: Applied,
        mark: Option<Term>,
        log: RecoveredShard,
    ) -> RecoveredShard {
        let (shard, own) = (descriptor.shard, descriptor.replica);
        if log.replica == Some(own) {
            return log;
        }
        let had_records = !descriptor.is_new && applied.index > Index(0);
        if log.quarantined || mark.is_some() || had_records {
            return RecoveredShard {
                quarantined: true,
                ..RecoveredShard::default()
            };
        }
        if let Some(replica) = log.replica {
            self.host.turn.log([LogOp::Tombstone { shard, replica }]);
        }
        let base = (applied.index, applied.term);
        let hard_state = HardState {
            term: applied.term,
            vote: None,
            commit: applied.index,
        };
        self.host.turn.log(first_records(shard, own, base, hard_state));
        RecoveredShard {
            hard_state,
            base,
            ..RecoveredShard::default()
        }
    }
}

/// The term of the entry at `index`, if the log has it or begins right after it.
fn term_at(log: &RecoveredShard, index: Index) -> Option<Term> {
    if log.base.0 == index {
        return Some(log.base.1);
    }
    let entry = log.entries.iter().find(|entry| entry.index == index);
    entry.map(|entry| entry.term)
}
