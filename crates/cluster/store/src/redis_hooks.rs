//! What Redis's model needs of the store. A *model* gives the requests of a key space their meaning, while the store routes
//! and replicates them. This is no general interface, and should not grow: other models use [`crate::plugin`].
//!
//! Redis's model runs scripts before they are proposed, locks keys for transactions across shards, lets clients wait for a
//! key, and sends messages that must arrive before an answer. It implements the traits below, and all other names here
//! are types and helpers for them. A *row* is a key-value pair of the engine, a *worker* one of a node's threads, and
//! the *driver* the server or the simulator.
//!
//! | trait | how many there are | what it does |
//! | --- | --- | --- |
//! | [`Model`] and [`RedisModel`] | one | describes rows and requests; it has no state |
//! | [`ShardModel`] | one for each replica | applies writes, serves reads, and keeps the requests that must wait |
//! | [`WorkerModel`] | one for each worker | coordinates transactions, and talks to other stores and to the driver |
//!
//! These work on the store's own types for requests under way, so they must keep its rules on outcomes and timeouts
//! themselves: see [`Interruption`] and [`Timeouts`]. They must be deterministic.

pub use crate::model::backup_views::{Opener, PageStart};
pub use crate::model::context::{Context, ShardState};
pub use crate::model::demand::WORK_PER_ROW;
pub use crate::model::execution::{Execution, ExecutionOutput, Notifications};
pub use crate::model::garbage::Garbage;
pub use crate::model::io::{Io, WorkerStatus};
pub use crate::model::key_space_model::Model;
pub use crate::model::notes::{Adoption, Lookups, ModelNotes};
pub use crate::model::reading::{Found, Reading};
pub use crate::model::redis::{
    Completion, Obstacle, Prerequisite, RedisModel, RowKind, RowKinds, UnappliedWrites, moved_address_of_op,
};
pub use crate::model::services::Services;
pub use crate::model::shard_events::{
    Condition, Interception, Occasion, Outdated, Pending, ShardEvent, ShardOutput, Tick,
};
pub use crate::model::shard_model::ShardModel;
pub use crate::model::verdicts::{Admission, Encoded, Proposals, Released, Served};
pub use crate::model::working_shard::WorkingShard;
pub use crate::opaque::Opaque;
pub use crate::outage::Outage;
pub use crate::pending::cost::{Cost, Costs, Demand};
pub use crate::pending::deadline::Deadline;
pub use crate::pending::fair_queue::{Backlog, Client};
pub use crate::pending::held::Held;
pub use crate::pending::jobs::{Awaited, JobKind, Wake};
pub use crate::pending::read_budget::ReadBudget;
pub use crate::pending::routed::{OrderingQueueKey, Routed, Ticket};
pub use crate::pending::search::{Rows, Search, Searcher};
pub use crate::pending::tasks::{ScriptTaskRead, Task};
pub use crate::pending::waiters::{NewWrite, OrderingQueueId, PendingRead, QueuedWrite, ReadGroup, Waiter};
pub use crate::pending::waiting::{
    Interruption, OPTIONAL_WAIT_US, Progress, Renew, Timeouts, Waiting, yields_until_us,
};
pub use crate::records::descriptor::damaged;
pub use crate::replica::execute::ENTRY_BYTES_PER_ROW;
pub use crate::replica::execute_ahead::{Change, LogState, LookAhead};
pub use crate::shared::Shared;
pub use crate::store::worker_context::{Replicas, WorkerContext};
pub use crate::store::worker_model::{ChangedKeys, Coordinated, WorkerEvent, WorkerModel, WorkerStart};
pub use crate::time::NothingDue;
