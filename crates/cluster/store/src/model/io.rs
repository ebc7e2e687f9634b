//! [`Io`]: what a data model (the code that gives commands their meaning) may ask of the store, such as to answer a request or
//! send a message. `WorkerStatus` goes the other way: it tells the store which calls the model needs.
//!
//! Codes such as O5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::metrics::Counters;
use quorate_model_common::txn::Budget;
use quorate_proto::{Feature, Outcome, PeerMessage};
use quorate_storage::StoreId;
use quorate_storage::engine::EngineError;

use super::execution::Notifications;
use crate::api::{ClientOutcome, RequestId};
use crate::opaque::Opaque;
use crate::options::StoreOptions;
use crate::pending::cost::Costs;
use crate::pending::deadline::Deadline;
use crate::pending::search::Searcher;
use crate::pending::tasks::Task;
use crate::pending::waiters::Waiter;
use crate::pending::waiting::Timeouts;
use crate::time::Times;

/// A worker of a store, as its models see it. Like everything in the store, the methods only queue effects for the driver
/// (the server or the simulator).
#[allow(clippy::missing_errors_doc, reason = "all are the engine's")]
pub trait Io: Searcher {
    /// This store.
    fn id(&self) -> StoreId;

    /// The number of this worker, and how many the store has. The first one acts for the whole store.
    fn place(&self) -> (u8, u8);

    /// The store's settings.
    fn options(&self) -> &StoreOptions;

    /// How many ticks the worker has had.
    fn ticks(&self) -> u64;

    /// Whether the node is about to stop.
    fn is_stopping(&self) -> bool;

    /// The version of the cluster that is in force.
    fn cluster_version(&self) -> u16;

    /// The budget for requests that this store runs before their effects are proposed, in any shard (A13).
    fn budget(&self) -> Budget;

    /// Whether the node has used up its memory, so that large work must wait (A15).
    fn is_short_of_memory(&self) -> bool;

    /// Whether the cluster has switched to a version with the feature.
    fn knows(&self, feature: Feature) -> bool {
        self.cluster_version() >= feature.since()
    }

    /// The stores that are connected.
    fn peers(&self) -> Vec<StoreId>;

    /// Whether another store is connected.
    fn is_connected(&self, store: StoreId) -> bool;

    /// Whether a store is connected and knows the feature.
    fn peer_knows(&self, store: StoreId, feature: Feature) -> bool;

    /// Sends a message, which may be lost. If it is for this store, the worker that it names gets it.
    fn send(&mut self, to: StoreId, message: PeerMessage);

    /// Passes a message to another worker, as if another store had sent it.
    fn pass_to_worker(&mut self, worker: u8, message: PeerMessage);

    /// Passes a value to the models of all other workers.
    fn tell_workers(&mut self, note: Opaque);

    /// Ends a request that a leader has taken.
    fn answer(&mut self, waiter: Waiter, outcome: Outcome);

    /// Ends a request that the driver has given to the model itself.
    fn reply(&mut self, id: RequestId, outcome: ClientOutcome);

    /// The clock by which requests time out.
    fn timeouts(&self, times: Times) -> Timeouts;

    /// Renews the deadline of a request whose wait last made progress at `progress_us`, and tells the request's node (O5).
    fn renew(&mut self, waiter: &Waiter, deadline: &mut Deadline, progress_us: u64, now_us: u64);

    /// Has the program around the store (the server or the simulator) run a Lua script, off the event loop.
    fn begin_script(&mut self, task: Task);

    /// Writes a row that belongs to no shard. It will be durable soon.
    fn keep(&mut self, key: Bytes, value: Bytes) -> Result<(), EngineError>;

    /// What requests have cost so far, from which admission control estimates the next ones.
    fn costs(&mut self) -> &mut Costs;

    /// The worker's metrics.
    fn counters(&mut self) -> &mut Counters;

    /// Reports a panic that has failed a request instead of the node (O4).
    fn note_panic(&mut self, panic: EngineError);
}

/// What the store must know of a [`WorkerModel`](crate::redis_hooks::WorkerModel) on its busiest paths. It keeps a copy, and
/// renews that after each event.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct WorkerStatus {
    /// What clients want to be told about writes.
    pub notifications: Notifications,
    /// Whether answers may have to wait for the delivery of messages, anywhere in the cluster (E9). So do splits and merges.
    pub awaits_deliveries: bool,
    /// Whether some shard's messages are not delivered yet, so that the model must see each answer of a write.
    pub is_delivering: bool,
    /// Whether it withholds any answer.
    pub withholds_answers: bool,
    /// Whether it needs [`WorkerEvent::Poll`](crate::redis_hooks::WorkerEvent::Poll).
    pub needs_poll: bool,
    /// Whether it needs [`WorkerEvent::Proposing`](crate::redis_hooks::WorkerEvent::Proposing).
    pub has_proposals: bool,
    /// When it needs an [alarm](crate::redis_hooks::WorkerModel::alarm), by the monotonic clock.
    pub alarm_us: Option<u64>,
}
