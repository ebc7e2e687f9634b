//! The multi-Raft layer of a node: all its shard replicas, as one deterministic state machine without I/O.
//!
//! The key space is divided into shards, each replicated by its own Raft group. A [`Store`] holds this node's replicas.
//! It routes clients' requests to the leaders, replicates and applies writes, serves linearizable reads, and carries
//! out splits, membership changes, snapshots and repairs. The controller, which places the shards, is itself the state
//! machine of shard 0. To add a data model, see [`plugin`].
//!
//! A *driver* (a reactor thread of the server, or the simulator) passes the store [`Input`]s with the current time,
//! performs the [`Effects`], and reports when they are done. Nothing here reads a clock, opens a socket or starts a
//! thread, so the simulator can replay a whole cluster from a seed. To follow a request, start at `store/mod.rs` and
//! `replica/mod.rs`.
//!
//! A *turn* is one iteration of the driver's event loop, a *job* is background work on a thread pool, and a *row* is a
//! key-value pair in the storage engine. Codes such as (P3) name rules in docs/internals.
//!
//! Each module imports only those below it in this table:
//!
//! | folder | what it owns |
//! | --- | --- |
//! | `store` | [`Store`]: how an input passes through the parts below |
//! | `start` | the first state of a cluster |
//! | `control` | the messages to and from the controller |
//! | `users` | the copy of the cluster's users, and whether it is the newest (rules U) |
//! | `repair` | replicas with damaged data, shards that lost their majority (P3) |
//! | `replay` | applies the entries of an archive without a cluster |
//! | `membership` | changes of a shard's members, splits, creating and removing replicas (rules M) |
//! | `snapshots` | sending and receiving snapshots (P5) |
//! | `requests` | requests of this node's clients, until they are answered (rules O) |
//! | `shards` | the replicas here, and which shard has an address |
//! | `replica` | one shard's replica: its log, its applied state, its pending writes and reads (rules R) |
//! | `host` | what all parts above share: the engine, the effects, health (rules H), steps that wait for the disk |
//! | `workers` | several `Store`s on threads of their own, which are one store to the cluster (rules K) |
//! | `model` | what requests and entries mean: the traits for data models, and the controller's commands |
//! | `pending` | requests under way |
//! | `records` | the store's own rows in the engine |
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

mod api;
mod control;

mod error;

mod host;
mod io;
mod membership;
mod model;
mod opaque;
mod options;
mod outage;
mod pending;
pub mod plugin;
mod records;
pub mod redis_hooks;
mod repair;
pub mod replay;
mod replica;
mod requests;
mod service;
mod shards;
mod shared;
mod snapshots;
mod start;
mod store;
mod time;
mod users;
mod workers;

pub use api::{
    ClientOutcome, ClientRequest, Deferred, FastPath, ReadFrom, Refusal, RequestId, RouteMode, ShardRoute,
    Target,
};
pub use control::UpgradeObstacles;
pub use error::StoreError;
pub use host::health::HealthStatus;
pub use io::{BULK_ANSWER_BYTES_MIN, Effects, HEARTBEAT_EVERY_TICKS, Input, Registration};
pub use model::rsm;
pub use options::{LeaseTiming, StoreOptions};
pub use pending::jobs::{Job, JobDone, JobKind};
pub use pending::saturation::{Saturation, WaitingClient};
pub use pending::waiters::WORKERS_MAX;
pub use quorate_member::LogToken;
pub use quorate_model_common::counters;
pub use quorate_model_common::metrics::{Counter, Counters};
pub use quorate_request::SLOTS;
pub use records::descriptor::{Applied, Descriptor, FIRST};
pub use repair::rebuild::RebuildStatus;
pub use repair::{inspect, recovery_offline};
pub use snapshots::log_held_max;
pub use start::bootstrap::{Bootstrap, first_span};
pub use store::{ReplicaStatus, Store, obstacles_to_stop, replicas_wanted};
pub use time::Times;
pub use users::{Standing, UserCopy};
pub use workers::division::{Worker, worker_of};
pub use workers::notes::WorkerMessage;
