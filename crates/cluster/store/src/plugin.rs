//! How a data model plugs into the store.
//!
//! The store routes a request to its shard, admits it, replicates a write or confirms a read, and runs a write once
//! however often it is retried. It splits, merges, moves and repairs shards. What a request and a row *mean* is the
//! business of a model, which implements up to three traits:
//!
//! | trait | how many there are | what it does |
//! | --- | --- | --- |
//! | [`DataModel`] | one for each key space | applies writes and answers reads, as pure functions of a shard's rows |
//! | [`Leader`] | one for each term in which a replica leads | makes requests wait, and starts work such as expiry |
//! | [`Service`] | one for each worker | gathers requests before they are routed, and does work that spans shards |
//!
//! Only the first is required, and only it may touch rows. The other two keep their state in memory, and lose it in a
//! crash. They get events and return actions, and never propose or reply themselves. So a model inherits the store's rules
//! on outcomes, timeouts and sessions. Like the store, all three must be deterministic.
//!
//! The crate `quorate-example-model` is a small model to read first. Redis's model needs more control, and has
//! [`crate::redis_hooks`]. The store reduces `DataModel` and `Leader` to those hooks.

pub use crate::api::OwnRequest;
pub use crate::model::data_model::{DataModel, KeyRanges, ReadAnswer, ShardData};
pub use crate::model::key_space_model::Model;
pub use crate::model::leader::{Leader, LeaderAction, LeaderEvent, LeaderRequest, LeaderState};
pub use crate::model::registry::Models;
pub use crate::service::{Node, Service, ServiceAction, ServiceEvent, Services};
pub use crate::store::worker_model::WorkerModels;
