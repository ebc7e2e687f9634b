//! What all parts of a store share: its identity, its engine, the time in ticks, and the effects for the driver.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_member::{LogToken, Rounds};
use quorate_proto::{
    ControlCommand, Feature, Order, Outcome, PeerMessage, Recovery, Response, ShardInfo, UnknownReason,
};
use quorate_storage::engine::{BatchSeq, Engine, EngineError, WriteBatch};
use quorate_storage::log::LogOp;
use quorate_storage::{Identity, ShardId, StoreId};

use crate::api::{ClientOutcome, RequestId};
use crate::control::rsm::CONTROLLER;
use crate::control::versions::{self, ClusterVersion};
use crate::counters::Counters;
use crate::durability::{Durability, Next};
use crate::error::StoreError;
use crate::io::{Effects, PeerTable, StoreOptions, Times};
use crate::kv::Spaces;
use crate::repair::health::Health;
use crate::replica::{Replica, Waiter};
use crate::requests::deadlines::Deadlines;
use crate::requests::lanes::{Routed, Ticket};
use crate::space::{self, Garbage, SpaceList};
use crate::workers::division::{FIRST_WORKER, Worker};
use crate::workers::notes::{Condition, Note, WorkerMessage};
use crate::workers::roster::{Roster, Shared};

/// News of a request of this node's clients, for `Requests`.
#[derive(Debug)]
pub(crate) enum RequestEvent {
    /// An attempt at the request has ended.
    AttemptEnded(Waiter, Outcome),
    /// The request has ended with this outcome.
    Finished(Ticket, ClientOutcome),
    /// The request was not proposed, and can be tried again.
    NotProposed(Box<Routed>),
    /// The request's slot belongs to another shard by now. Store `by` has reported these shards.
    Moved {
        routed: Box<Routed>,
        reported: Vec<ShardInfo>,
        by: StoreId,
    },
}

/// Why the store has sent a command to the controller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    /// The driver asked for it, and gets the answer.
    Driver(RequestId),
    /// The driver changes the users.
    Users(RequestId),
    /// A split of this shard needs ids for the new shard and its replicas.
    Split(ShardId),
    /// This store registers.
    Registration,
    /// This store leads the controller, and puts into the log what heartbeats have reported.
    Record,
}

/// An instruction of the controller's leader to this store.
#[derive(Debug)]
pub(crate) enum Instruction {
    Order(Order),
    Recover(Box<Recovery>),
}

/// What the workers of a store share, beside the engine.
#[derive(Clone)]
pub(crate) struct Common {
    pub(crate) roster: Shared<Roster>,
    /// This space and all above it have never been used in the engine.
    pub(crate) next_space: Shared<u32>,
    /// The highest version of the cluster that a worker has written to the engine.
    pub(crate) version: Shared<u16>,
}

/// Some fields are queues in which one part leaves work for another. `Store::run_queues` hands it on before the call
/// ends.
pub(crate) struct Host<E: Engine> {
    pub(crate) identity: Identity,
    pub(crate) worker: Worker,
    pub(crate) common: Common,
    /// What each of the other workers has told last, by its number.
    pub(crate) others: Vec<Condition>,
    /// Messages for them.
    pub(crate) mail: Vec<(usize, WorkerMessage)>,
    /// Unique per process, so that ids made by an earlier process are never taken for this one's (R1).
    pub(crate) process: u64,
    pub(crate) options: StoreOptions,
    pub(crate) engine: E,
    pub(crate) peers: PeerTable,
    pub(crate) health: Health,
    pub(crate) deadlines: Deadlines,
    pub(crate) version: ClusterVersion,
    pub(crate) counters: Counters,
    pub(crate) started_us: u64,
    /// From then on no earlier process of this store ran (L2). Not after `started_us`.
    pub(crate) alone_since_us: u64,
    /// The time of the last tick that has ended, or of the start.
    pub(crate) ticked_us: u64,
    pub(crate) ticks: u64,
    /// Ticks since the store began to stop; `None` if it is not stopping.
    pub(crate) stopping: Option<u32>,
    pub(crate) rounds: Rounds,
    pub(crate) durability: Durability,
    pub(crate) spaces: SpaceList,
    /// Log operations that go with the next write.
    pub(crate) log_ops: Vec<LogOp>,
    /// The newest write of the log.
    pub(crate) last_token: LogToken,
    /// Places of the replicas that have work for the next turn.
    pub(crate) dirty: Vec<usize>,
    /// Raised whenever the leader or the range of a shard changed.
    pub(crate) routes_version: u64,
    pub(crate) request_events: VecDeque<RequestEvent>,
    /// Outcomes of the store's own requests to the controller.
    pub(crate) own_replies: Vec<(RequestId, ClientOutcome)>,
    /// Commands to send to the controller.
    pub(crate) controller_commands: Vec<(ControlCommand, Purpose)>,
    pub(crate) instructions: Vec<Instruction>,
    /// Shards that got their state from a split. Snapshots that are being received for them are no longer needed.
    pub(crate) obsolete_snapshots: Vec<ShardId>,
    /// Shards whose replica is to be removed, with the information that says so. That happens between turns, since it
    /// changes the places of other replicas.
    pub(crate) to_remove: Vec<(ShardId, ShardInfo)>,
    pub(crate) out: Effects,
}

impl<E: Engine> Host<E> {
    pub(crate) fn new(
        identity: Identity,
        process: u64,
        options: StoreOptions,
        engine: E,
        (worker, common): (Worker, Common),
        times: Times,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            version: ClusterVersion::load(&engine)?,
            identity,
            process,
            options,
            engine,
            peers: PeerTable::default(),
            health: Health::default(),
            deadlines: Deadlines::default(),
            counters: Counters::default(),
            started_us: times.mono_us,
            alone_since_us: times.mono_us,
            ticked_us: times.mono_us,
            ticks: 0,
            stopping: None,
            rounds: Rounds::new(process),
            durability: Durability::default(),
            spaces: SpaceList::new(common.next_space.clone()),
            worker,
            common,
            others: vec![Condition::default(); worker.count],
            mail: Vec::new(),
            log_ops: Vec::new(),
            last_token: LogToken(0),
            dirty: Vec::new(),
            routes_version: 0,
            request_events: VecDeque::new(),
            own_replies: Vec::new(),
            controller_commands: Vec::new(),
            instructions: Vec::new(),
            obsolete_snapshots: Vec::new(),
            to_remove: Vec::new(),
            out: Effects::default(),
        })
    }

    pub(crate) fn id(&self) -> StoreId {
        self.identity.store
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    pub(crate) fn is_reachable(&self, store: StoreId) -> bool {
        store == self.id() || self.peers.is_up(store)
    }

    /// Whether every store of the cluster knows a feature, so that it may be used.
    pub(crate) fn knows(&self, feature: Feature) -> bool {
        self.version.in_force() >= feature.since()
    }

    pub(crate) fn send(&mut self, (to, message): (StoreId, PeerMessage)) {
        if self.worker.is_first() {
            self.out.sends.push((to, message));
        } else if let Some(link) = self.peers.link(to) {
            self.tell_worker(FIRST_WORKER, Note::Send { to, link, message });
        }
    }

    /// Sends a request or a response. If it is for this store, another worker gets it.
    pub(crate) fn pass(&mut self, to: StoreId, message: PeerMessage) {
        if to != self.id() {
            self.send((to, message));
        } else if let Some(worker) = self.worker.addressee(&message) {
            self.tell_worker(worker, Note::Peer { from: to, message });
        }
    }

    pub(crate) fn tell_worker(&mut self, to: usize, note: Note) {
        let from = self.worker.number;
        debug_assert_ne!(from, to, "{note:?} is for the worker that sends it");
        self.mail.push((to, WorkerMessage { from, note }));
    }

    /// Tells all other workers.
    pub(crate) fn tell_workers(&mut self, note: Note) {
        for to in self.worker.others() {
            self.tell_worker(to, note.clone());
        }
    }

    /// Reports an outcome to the driver of a worker.
    pub(crate) fn reply_at(&mut self, (worker, id): (usize, RequestId), outcome: ClientOutcome) {
        if worker == self.worker.number {
            self.out.replies.push((id, outcome));
        } else {
            self.tell_worker(worker, Note::Reply(id, outcome));
        }
    }

    /// Lists a replica for the next turn.
    pub(crate) fn mark_dirty(&mut self, replica: &mut Replica) {
        if !replica.is_dirty() {
            replica.set_dirty(true);
            self.dirty.push(replica.at);
        }
    }

    /// Whether the first records of a shard's replica may be on their way to the log.
    pub(crate) fn awaits_first_records(&self, shard: ShardId) -> bool {
        // After a start, a replica waits for the first write even if there is nothing to write.
        let is_under_way = |token| token <= self.last_token || !self.log_ops.is_empty();
        self.durability.first_records_in(shard).is_some_and(is_under_way)
    }

    /// Adds records of a shard to the next write of the log. `next` follows when they are durable.
    pub(crate) fn log_and_then(
        &mut self,
        records: impl IntoIterator<Item = LogOp>,
        shard: ShardId,
        next: Next,
    ) {
        self.log_ops.extend(records);
        self.durability
            .after_log(LogToken(self.last_token.0 + 1), shard, next);
    }

    /// Reports an outcome to the peer or client that waits for it.
    pub(crate) fn answer(&mut self, waiter: Waiter, outcome: Outcome) {
        match waiter {
            Waiter::None => {}
            Waiter::Peer { store, id } => {
                // An older peer does not know the reason `NoLeader`, and a newer one finds out by itself whether there
                // is a leader.
                let outcome = match outcome {
                    Outcome::Unknown(UnknownReason::NoLeader) if store != self.id() => {
                        Outcome::Unknown(UnknownReason::Timeout)
                    }
                    outcome => outcome,
                };
                self.pass(store, PeerMessage::Response(Response { id, outcome }));
            }
            waiter => self
                .request_events
                .push_back(RequestEvent::AttemptEnded(waiter, outcome)),
        }
    }

    /// Ends a client's request that a leader here had taken.
    pub(crate) fn finish(&mut self, ticket: Ticket, outcome: ClientOutcome) {
        self.request_events
            .push_back(RequestEvent::Finished(ticket, outcome));
    }

    /// Writes records; `None` removes one.
    pub(crate) fn write(&mut self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<BatchSeq, EngineError> {
        self.engine.write(WriteBatch { changes })
    }

    /// Removes the data of these spaces once `batch` is durable, after which nothing refers to them.
    pub(crate) fn drop_spaces(&mut self, batch: BatchSeq, shard: ShardId, spaces: Spaces) {
        self.drop_data(batch, shard, space::all_of(spaces));
    }

    pub(crate) fn drop_data(&mut self, batch: BatchSeq, shard: ShardId, garbage: Vec<Garbage>) {
        self.durability.after_batch(batch, shard, Next::Drop(garbage));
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

    /// The store has met data that this version introduced: an entry, or a part of a snapshot. So the cluster has
    /// switched, and this store may use the version too. The record need not be durable first: it comes before that
    /// data in the engine, so if a crash loses the record, the store will meet the data again.
    pub(crate) fn note_version(&mut self, version: u16) -> Result<(), EngineError> {
        if self.version.note(version) {
            self.record_version(version)?;
        }
        Ok(())
    }

    /// Writes the record of a version, or of a higher one that another worker has written before.
    fn record_version(&mut self, version: u16) -> Result<BatchSeq, EngineError> {
        let mut highest = self.common.version.lock();
        *highest = version.max(*highest);
        let changes = vec![versions::record(*highest)];
        self.engine.write(WriteBatch { changes })
    }
}
