//! [`Host`]: the context that all components of a store share. It has the storage engine, the settings, the peers and
//! the outgoing effects. Models get only narrow traits that it implements.
//!
//! | file | what it has |
//! | --- | --- |
//! | `process` | the store's identity, and the time in ticks |
//! | `peers` | the connections to other stores |
//! | `round_trips` | how far those stores are |
//! | `turn` | the replicas and log records that wait for the end of the turn |
//! | `pending_actions` | work that one part leaves for another |
//! | `jobs` | work for other threads |
//! | `budgets`, `limits` | how much memory a write may use |
//! | `progress` | tells waiting clients that their requests get on |
//! | `durability` | steps that wait until something is durable |
//! | `spaces` | unused key prefixes, and garbage collection of abandoned ones |
//! | `health`, `health_checks` | full, slow and hung disks (rules H) |
//! | `sync_timer`, `slow_disk` | how long syncs take, and whether that is slow beside the peers |
//! | `model_io` | what models may do with all this |
//!
//! Codes such as E9 name rules in `docs/internals/rules.md`.

mod budgets;
pub(crate) mod durability;
pub(crate) mod health;
mod health_checks;
mod jobs;
mod limits;
mod model_io;
mod panics;
mod peers;
pub(crate) mod pending_actions;
pub(crate) mod process;
mod progress;
mod round_trips;
mod slow_disk;
pub(crate) mod spaces;
mod sync_timer;
mod turn;

use bytes::Bytes;
use quorate_member::{LogToken, LogWrite, LogWrites};
use quorate_model_common::Spaces;
use quorate_model_common::metrics::Counters;
use quorate_proto::{Feature, Outcome, PeerMessage, Response, UnknownReason};
use quorate_request::Span;
use quorate_storage::engine::{BatchSeq, Engine, EngineError, WriteBatch};
use quorate_storage::log::{LogBatch, LogOp};
use quorate_storage::{ShardId, StoreId};

use self::budgets::Budgets;
use self::durability::{Durability, Next};
use self::health::Health;
use self::peers::PeerTable;
use self::pending_actions::{PendingActions, RequestEvent};
use self::process::Process;
use self::round_trips::RoundTrips;
use self::spaces::SpaceList;
use self::turn::Turn;
use crate::api::{ClientOutcome, RequestId};
use crate::error::StoreError;
use crate::io::Effects;
use crate::model::garbage::Garbage;
use crate::model::io::WorkerStatus;
use crate::model::rsm::CONTROLLER;
use crate::model::{Models, shard_rows};
use crate::options::StoreOptions;
use crate::pending::cost::Costs;
use crate::pending::read_budget::ReadBudget;
use crate::pending::waiters::Waiter;
use crate::pending::waiting::{Interruption, Timeouts, Waiting};
use crate::records::versions::{self, ClusterVersion};
use crate::shared::Shared;
use crate::time::Times;
use crate::workers::division::{FIRST_WORKER, Worker, is_relayed};
use crate::workers::notes::Note;
use crate::workers::registry::Registry;
use crate::workers::team::Team;

/// The shared context of a store's components. Except for options, counters and effects, its fields are changed through
/// their methods.
pub(crate) struct Host {
    pub(crate) process: Process,
    pub(crate) team: Team,
    pub(crate) turn: Turn,
    pub(crate) read_budget: ReadBudget,
    pub(crate) actions: PendingActions,
    pub(crate) options: StoreOptions,
    pub(crate) models: Models,
    pub(crate) engine: Box<dyn Engine>,
    pub(crate) peers: PeerTable,
    pub(crate) budgets: Budgets,
    /// See [`Store::set_short_of_memory`](crate::Store::set_short_of_memory).
    pub(crate) is_short_of_memory: bool,
    /// See [`Store::set_jobs_await_memory`](crate::Store::set_jobs_await_memory).
    pub(crate) do_jobs_await_memory: bool,
    pub(crate) round_trips: RoundTrips,
    pub(crate) health: Health,
    pub(crate) costs: Costs,
    pub(crate) version: ClusterVersion,
    pub(crate) counters: Counters,
    pub(crate) durability: Durability,
    pub(crate) spaces: SpaceList,
    /// The status of the worker's model after its last event.
    pub(crate) model_status: WorkerStatus,
    /// Raised whenever the leader or the range of a shard changed.
    routes_version: u64,
    pub(crate) out: Effects,
}

impl Host {
    pub(crate) fn new(
        process: Process,
        team: Team,
        options: StoreOptions,
        models: Models,
        engine: Box<dyn Engine>,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            version: ClusterVersion::load(&*engine)?,
            turn: Turn::new(process.number()),
            spaces: SpaceList::new(team.common().next_space.clone(), team.common().undeleted.clone()),
            read_budget: ReadBudget::new(options.work_rows_max, options.turn_rows_max()),
            process,
            team,
            options,
            models,
            engine,
            actions: PendingActions::default(),
            peers: PeerTable::default(),
            budgets: Budgets::default(),
            is_short_of_memory: false,
            do_jobs_await_memory: false,
            round_trips: RoundTrips::default(),
            health: Health::default(),
            costs: Costs::default(),
            counters: Counters::default(),
            durability: Durability::default(),
            model_status: WorkerStatus::default(),
            routes_version: 0,
            out: Effects::default(),
        })
    }

    pub(crate) fn worker(&self) -> Worker {
        self.team.worker()
    }

    pub(crate) fn ticks(&self) -> u64 {
        self.process.ticks()
    }

    pub(crate) fn registry(&self) -> &Shared<Registry> {
        &self.team.common().registry
    }

    pub(crate) fn routes_version(&self) -> u64 {
        self.routes_version
    }

    pub(crate) fn routes_changed(&mut self) {
        self.routes_version += 1;
    }

    pub(crate) fn id(&self) -> StoreId {
        self.process.identity().store
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.process.stopping().is_some()
    }

    pub(crate) fn is_reachable(&self, store: StoreId) -> bool {
        store == self.id() || self.peers.is_up(store)
    }

    /// Whether every store of the cluster knows a feature, so that it may be used.
    pub(crate) fn knows(&self, feature: Feature) -> bool {
        self.version.in_force() >= feature.since()
    }

    /// Whether a store, which may be this one, can read the messages of a feature.
    #[inline]
    pub(crate) fn understands(&self, store: StoreId, feature: Feature) -> bool {
        store == self.id() || self.peers.version(store) >= Some(feature.since())
    }

    pub(crate) fn send(&mut self, (to, message): (StoreId, PeerMessage)) {
        if self.worker().is_first() || self.peers.has_worker_links(to) && !is_relayed(&message) {
            self.counters.messages_sent += 1;
            self.out.sends.push((to, message));
        } else if let Some(link) = self.peers.link(to) {
            self.team.tell(FIRST_WORKER, Note::Send { to, link, message });
        }
    }

    /// Sends a request or a response. If it is for this store, another worker gets it.
    pub(crate) fn pass(&mut self, to: StoreId, message: PeerMessage) {
        if to != self.id() {
            self.send((to, message));
        } else if let Some(worker) = self.worker().addressee(&message) {
            self.team.tell(worker, Note::Peer { from: to, message });
        }
    }

    /// Reports an outcome to this worker's driver, or to the part of the store that has made the request.
    #[inline(always)]
    pub(crate) fn reply(&mut self, id: RequestId, outcome: ClientOutcome) {
        if id.is_own() {
            self.actions.own_reply(id, outcome);
        } else {
            self.out.replies.push((id, outcome));
        }
    }

    /// Reports an outcome to a worker's driver (the server or the simulator).
    pub(crate) fn reply_at(&mut self, (worker, id): (usize, RequestId), outcome: ClientOutcome) {
        if worker == self.worker().number {
            self.out.replies.push((id, outcome));
        } else {
            self.team.tell(worker, Note::Reply(id, outcome));
        }
    }

    /// Whether the first records of a shard's replica may be on their way to the log.
    pub(crate) fn awaits_first_records(&self, shard: ShardId) -> bool {
        // After a start, a replica waits for the first write even if there is nothing to write.
        let is_under_way = |token| self.turn.is_under_way(token);
        self.durability.first_records_in(shard).is_some_and(is_under_way)
    }

    /// Adds records of a shard to the next write of the log. `next` follows when they are durable.
    pub(crate) fn log_and_then(
        &mut self,
        records: impl IntoIterator<Item = LogOp>,
        shard: ShardId,
        next: Next,
    ) {
        self.turn.log(records);
        self.durability
            .after_log(LogToken(self.turn.last_token().0 + 1), shard, next);
    }

    /// Hands this event-loop iteration's log writes to the driver.
    pub(crate) fn give_to_log(&mut self, writes: LogWrites) {
        let (shared, large) = writes.finish();
        if let Some(write) = shared {
            self.push_log_write(write, false);
        }
        for write in large {
            self.push_log_write(write, true);
        }
    }

    /// Hands one write to the driver. A large one is slow because of its size, however good the disk is.
    fn push_log_write(&mut self, write: LogWrite, is_large: bool) {
        self.health
            .syncs
            .given(write.0, appended_bytes(&write.1), is_large);
        self.turn.log_given(write.0);
        self.out.log.push(write);
    }

    /// Whether entries must wait before they are applied (A5, A15). A flush frees both memtables and the entries that filled them.
    #[inline]
    pub(crate) fn awaits_flush(&self) -> bool {
        self.engine.is_congested() || self.is_short_of_memory && self.engine.is_behind()
    }

    pub(crate) fn free_buffers(&mut self) {
        self.actions.free_buffers();
        self.out.sends.shrink_to_fit();
        self.out.replies.shrink_to_fit();
        self.team.mail().shrink_to_fit();
    }

    /// Reports an outcome to the peer or client that waits for it.
    pub(crate) fn answer(&mut self, waiter: Waiter, outcome: Outcome) {
        match waiter {
            Waiter::None => {}
            Waiter::Peer { store, id } => {
                let outcome = match outcome {
                    // Another store finds out by itself whether there is a leader, and asks again for a dropped answer.
                    Outcome::Unknown(UnknownReason::NoLeader | UnknownReason::ReplyDropped)
                        if store != self.id() =>
                    {
                        Outcome::Unknown(UnknownReason::Timeout)
                    }
                    outcome => outcome,
                };
                self.pass(store, PeerMessage::Response(Response { id, outcome }));
            }
            waiter => self
                .actions
                .tell_requests(RequestEvent::AttemptEnded(waiter, outcome)),
        }
    }

    /// Ends the wait of a request that cannot go on.
    pub(crate) fn interrupt(&mut self, request: Waiting, cause: Interruption) {
        let (waiter, outcome) = request.interrupt(cause);
        self.answer(waiter, outcome);
    }

    /// Whether a job that should be short may take long with a good disk.
    pub(crate) fn may_jobs_await_memory(&self) -> bool {
        self.is_short_of_memory || self.do_jobs_await_memory
    }

    pub(crate) fn timeouts(&self, times: Times) -> Timeouts {
        Timeouts {
            now_us: times.mono_us,
            running_us: self.health.running_us(times.mono_us),
            tick_us: self.options.tick_us,
        }
    }

    /// Writes records; `None` removes one.
    pub(crate) fn write(&mut self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<BatchSeq, EngineError> {
        self.engine.write(WriteBatch { changes })
    }

    /// Removes the data of these spaces once `batch` is durable, after which nothing refers to them.
    pub(crate) fn drop_spaces(&mut self, batch: BatchSeq, shard: ShardId, spaces: Spaces, span: &Span) {
        self.drop_data(batch, shard, shard_rows::all_of(self.models, spaces, span));
    }

    pub(crate) fn drop_data(&mut self, batch: BatchSeq, shard: ShardId, garbage: Vec<Garbage>) {
        self.spaces.undeleted.add(&garbage);
        self.durability.after_batch(batch, shard, Next::Drop(garbage));
    }

    /// Deletes the next slice of the data that awaits garbage collection.
    pub(crate) fn remove_garbage(&mut self) -> Result<(), EngineError> {
        let mut scattered = std::mem::take(&mut self.spaces.scattered);
        if let Some(batch) = scattered.next(self)? {
            self.engine.write(batch)?;
        }
        self.spaces.scattered = scattered;
        self.spaces.tick(&mut *self.engine)
    }

    /// The controller reports that the cluster has switched to this version. The store may use it once a record of that
    /// is durable.
    pub(crate) fn cluster_switched(&mut self, version: u16) -> Result<(), StoreError> {
        if self.version.switched(version)? {
            let batch = self.record_version(version)?;
            let next = Next::UseVersion(version);
            self.durability.after_batch(batch, CONTROLLER, next);
        }
        Ok(())
    }

    /// Records that an entry used this cluster version, which proves that the cluster has switched to it.
    /// The record need not be durable first: it precedes that data in the engine, so if a crash loses it, the store
    /// meets the data again.
    pub(crate) fn note_version(&mut self, version: u16) -> Result<(), EngineError> {
        if self.version.note(version) {
            self.record_version(version)?;
        }
        Ok(())
    }

    /// Writes the record of a version, or of a higher one that another worker has written before.
    fn record_version(&mut self, version: u16) -> Result<BatchSeq, EngineError> {
        let mut highest = self.team.common().version.lock();
        *highest = version.max(*highest);
        let changes = vec![versions::record(*highest)];
        self.engine.write(WriteBatch { changes })
    }
}

fn appended_bytes(batch: &LogBatch) -> u64 {
    let appended = batch.ops.iter().flat_map(|op| match op {
        LogOp::Append { entries, .. } => &entries[..],
        _ => &[],
    });
    appended.map(|entry| entry.payload.len() as u64).sum()
}
