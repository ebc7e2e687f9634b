//! What requests, log entries and rows mean is left to data models (docs/adr/0017). This folder has the traits by which the
//! store calls them, and what they are given and return. [`crate::plugin`] and [`crate::redis_hooks`] make these public.
//!
//! | file | contents |
//! | --- | --- |
//! | `key_space_model` | [`Model`]: the rows of a key space's shards, for snapshots, splits, merges and deletion |
//! | `redis` | what the model of the hash slots adds to that: commands, coordinators and databases |
//! | `shard_model`, `shard_events` | [`ShardModel`]: a model's state at one replica |
//! | `data_model`, `leader` | two simpler traits, which are enough for an ordered key space |
//! | `ordered`, `leading` | the store's side of those: it makes a [`Model`] of any `DataModel` |
//! | `registry` | [`Models`]: the model of each key space, and the properties of requests that depend on one |
//! | `context`, `verdicts`, `notes`, `io` | a model's inputs and outputs |
//! | `execution`, `working_shard` | what surrounds every write: its transaction, and its session's answer |
//! | `dispatch` | keeps the store's own requests from the model |
//! | `controller`, [`rsm`] | the controller's requests, and the interface to its state machine |
//! | `archive` | the entries and bases that an archiver reads |
//! | `backup_views` | the snapshots that backups read |
//! | `reading` | a read that can run on any thread |
//! | `services` | what the reads of a worker share |
//! | `demand` | what admission control needs to know of a request |
//! | `extent` | the part of a shard that a request uses |
//! | `measurement` | the size of a shard, and where its bytes lie |
//! | `garbage`, `shard_rows` | the rows to delete after a flush, or when a replica ends |
//! | `merge`, `row_copy` | joining the rows of two shards |
//! | `databases` | giving a database a dedicated shard |

mod archive;
pub(crate) mod backup_views;
pub(crate) mod context;
mod controller;
pub(crate) mod data_model;
pub(crate) mod databases;
pub(crate) mod demand;
pub(crate) mod dispatch;
pub(crate) mod execution;
mod extent;
pub(crate) mod garbage;
pub(crate) mod io;
pub(crate) mod key_space_model;
pub(crate) mod leader;
mod leading;
mod measurement;
pub(crate) mod merge;
pub(crate) mod notes;
mod ordered;
pub(crate) mod reading;
pub(crate) mod redis;
pub(crate) mod registry;
pub(crate) mod row_copy;
pub mod rsm;
pub(crate) mod services;
pub(crate) mod shard_events;
pub(crate) mod shard_model;
pub(crate) mod shard_rows;
pub(crate) mod verdicts;
pub(crate) mod working_shard;

pub(crate) use archive::{empty_page, page_after};
pub(crate) use context::{Context, ShardState};
pub(crate) use execution::{Execution, Notifications};
pub(crate) use extent::Extent;
pub(crate) use key_space_model::Model;
pub(crate) use measurement::Measurement;
pub(crate) use notes::{Lookups, ModelNotes, Note};
pub(crate) use reading::{Found, Reading};
pub(crate) use registry::Models;
pub(crate) use services::Services;
pub(crate) use shard_events::{Occasion, Outdated, ShardEvent, ShardOutput, Tick};
pub(crate) use shard_model::ShardModel;
pub(crate) use verdicts::{Admission, Awaits, Encoded, Released, Served};
pub(crate) use working_shard::{FreshSpaces, WorkingShard};
