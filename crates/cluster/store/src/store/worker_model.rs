//! [`WorkerModel`]: the store's interface to the Redis features that span shards, such as transactions and Pub/Sub.
//!
//! The store only replicates; a *model* gives commands their meaning. Each worker (an event loop that owns some shards) has
//! one value of this trait, which the model of Redis's hash slots implements.
//!
//! Codes such as E9 name rules in `docs/internals/rules.md`.

use std::any::Any;

use bytes::Bytes;
use quorate_proto::{ForwardBody, Op, Outcome, PeerMessage, Session};
use quorate_storage::engine::{Engine, EngineError};
use quorate_storage::{ShardId, StoreId};

use super::worker_context::WorkerContext;
use crate::api::{ClientOutcome, RequestId};
use crate::error::StoreError;
use crate::model::io::{Io, WorkerStatus};
use crate::model::{Served, ShardModel, ShardState};
use crate::opaque::Opaque;
use crate::pending::cost::Cost;
use crate::pending::deadline::Deadline;
use crate::pending::fair_queue::Client;
use crate::pending::held::Held;
use crate::pending::waiters::Waiter;
use crate::replica::execute_ahead::LookAhead;
use crate::service::Services;

/// The state of the slots' model at one worker. It lasts as long as the process. It has three duties to the store:
///
/// - It is the *coordinator* of the transactions across shards, for each coordinator's shard that this worker leads.
/// - It *delivers* the messages that applied entries cause, to other stores and to the driver. Until they have arrived it may
///   withhold the answers of that shard (E9), and the shard does not split.
/// - It keeps the snapshots of reads that take several requests.
pub trait WorkerModel: Any + Send {
    /// Takes an event.
    ///
    /// # Errors
    ///
    /// If the node must stop.
    fn on(&mut self, context: &mut WorkerContext<'_>, event: WorkerEvent<'_>) -> Result<(), StoreError>;

    /// Which calls it needs. That may change only in [`on`](Self::on), [`alarm`](Self::alarm),
    /// [`withhold`](Self::withhold), [`shut_down`](Self::shut_down) and [`Store::with_worker_model`](crate::Store::with_worker_model).
    fn status(&self) -> WorkerStatus;

    /// The memory of the data that it works on, for the node's account (A15).
    fn memory_bytes(&self) -> u64;

    /// The time has come that its status names.
    fn alarm(&mut self);

    /// What one of its own requests waits for has made progress (O5).
    fn progressed(&mut self, id: RequestId, at_us: u64);

    /// A replica here is about to give up its leadership, in a transfer or a merge.
    fn resigns(&mut self, io: &mut dyn Io, replica: (&mut dyn ShardModel, ShardState<'_>));

    /// Fills in the parts of a write that only the leader's node knows, before it is proposed: for PUBLISH, the number of
    /// receivers. Returns false if that would take too long now. The shard's model then
    /// [keeps](crate::redis_hooks::QueuedWrite::is_incomplete) the write.
    fn complete(&self, io: &mut dyn Io, op: &mut Op) -> bool;

    /// Serves a request that [continues a read](quorate_proto::continuation), if the snapshot for it is here.
    fn continue_read(&self, body: &ForwardBody, now_us: u64) -> Option<Served>;

    /// Keeps an answer until its shard's messages so far are delivered, or returns it.
    fn withhold(
        &mut self,
        shard: ShardId,
        waiter: Waiter,
        outcome: Outcome,
        deadline: Deadline,
    ) -> Option<(Waiter, Outcome)>;

    /// Whether all messages of a shard's applied entries are delivered.
    fn has_delivered(&self, shard: ShardId) -> bool;

    /// Whether a coordinator has decided transactions that it has not answered. It then delays a leadership transfer (C21).
    fn owes_answers(&self, shard: ShardId) -> bool;

    /// Adds the cost of the transactions that wait at a coordinator (A8).
    fn add_held(&self, shard: ShardId, held: &mut Held);

    /// The other workers that get a copy of a peer's message. `addressee` is the only one that it is for, if it names one.
    fn workers_for(&mut self, io: &mut dyn Io, message: &PeerMessage, addressee: Option<usize>) -> Vec<u8>;

    /// Ends all requests that it keeps, because the node stops.
    fn shut_down(&mut self, io: &mut dyn Io);
}

/// Makes what the models keep at each worker.
#[derive(Clone, Copy)]
pub struct WorkerModels {
    /// Makes a worker's state for the model of the hash slots.
    pub redis: fn(WorkerStart<'_>) -> Result<Box<dyn WorkerModel>, EngineError>,
    /// The services of the ordered key spaces.
    pub ordered: Services,
}

/// Leaves out the functions' addresses, which differ between two runs of one seed.
impl std::fmt::Debug for WorkerModels {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkerModels").finish_non_exhaustive()
    }
}

/// What a [`WorkerModel`] begins with.
pub struct WorkerStart<'a> {
    /// The rows.
    pub engine: &'a dyn Engine,
    /// This store.
    pub store: StoreId,
    /// The worker's number.
    pub worker: usize,
    /// A seed for ids, which differs between processes.
    pub first_id: u64,
    /// See [`StoreOptions::index_cache_bytes`](crate::StoreOptions::index_cache_bytes).
    pub index_cache_bytes: usize,
    /// The model of the first worker, with which the others may share state.
    pub first: Option<&'a dyn Any>,
}

/// What happens to a [`WorkerModel`].
pub enum WorkerEvent<'a> {
    /// The driver has passed [`Input::Model`](crate::Input::Model).
    Input(&'a Opaque),
    /// The model of the worker with this number has [told](Io::tell_workers) this.
    Note(u8, &'a Opaque),
    /// A peer's model has sent a message.
    Message(StoreId, PeerMessage),
    /// The same, but the peer's list of users is not known to be current, so the message must have no effect yet (U3).
    Ignored(StoreId, &'a PeerMessage),
    /// A peer's messages are not ignored any more.
    Trusted(StoreId),
    /// The connection to a peer is ready.
    PeerUp(StoreId),
    /// The connection to a peer broke.
    PeerDown(StoreId),
    /// The replica here leads a shard. This comes after its election, and may come again.
    Leads(ShardId),

    /// The rows are written of entries on which a shard's model has had notes, or whose keys are tracked. Their answers follow.
    Written(Vec<ChangedKeys<'a>>),
    /// Raft has all writes that a leader has taken, after [`Released::OnceLogged`](crate::redis_hooks::Released::OnceLogged).
    Logged {
        /// The shard.
        shard: ShardId,
        /// Shows the state after them.
        look_ahead: LookAhead,
        /// Whether the shard refuses writes that need space (H1).
        is_out_of_space: bool,
    },
    /// A shard's model has said [`Released::OnceComplete`](crate::redis_hooks::Released::OnceComplete).
    Incomplete(ShardId),
    /// A job has ended that the model has begun with [`Wake::WorkerModel`](crate::redis_hooks::Wake::WorkerModel).
    JobEnded,
    /// The leader of a coordinator's shard has admitted a request.
    Coordinate(Coordinated),
    /// The replica of a coordinator's shard may have gained or lost its leadership.
    CoordinatorRole(ShardId),
    /// The replica of a coordinator's shard has applied entries.
    CoordinatorApplied(ShardId),
    /// A request has ended that the model has [made](WorkerContext::ask).
    Answered(RequestId, &'a ClientOutcome),
    /// The writes of this iteration of the event loop are about to be proposed. So one that is taken now gets the term that
    /// the replica has now (C7).
    Proposing,
    /// Half of an iteration of the event loop ends.
    Poll,
    /// A tick has begun. The model is to renew deadlines, and to end the requests whose time is over.
    Timeouts,
    /// A tick ends.
    Tick,
}

/// The keys that a command has changed.
pub struct ChangedKeys<'a> {
    /// The keys; `None` stands for all.
    pub keys: Option<Vec<Bytes>>,
    /// Who waits for the command here, if anybody does.
    pub by: Option<&'a Waiter>,
}

/// A request for a coordinator.
pub struct Coordinated {
    /// The coordinator's shard, which is led here.
    pub shard: ShardId,
    /// The request.
    pub body: ForwardBody,
    /// The session of a write.
    pub session: Option<Session>,
    /// Who gets its outcome.
    pub waiter: Waiter,
    /// When it times out.
    pub deadline: Deadline,
    /// Its client, and the cost at which it was admitted.
    pub charge: (Option<Client>, Cost),
    /// Whether earlier requests of its connection are in flight, which it must not overtake.
    pub in_order: bool,
    /// The size limit for a read's answer.
    pub bytes_max: Option<u32>,
}
