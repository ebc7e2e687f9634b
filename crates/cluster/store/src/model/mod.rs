//! What requests and log entries mean (docs/adr/0017). The models of the ordered key spaces are other crates, behind
//! the traits of [`crate::models`]. Those of Redis's keys and of the controller are here.
//!
//! Each replica has a [`Model`]. The store routes a request, looks up its exactly-once session, replicates it or
//! confirms leadership, and then calls the model. The model gets the engine, a transaction and the state of its shard.
//! It returns what the store is to do, and never proposes or replies itself.
//!
//! | file | contents |
//! | --- | --- |
//! | `data_model`, `leader` | the traits that such a model implements for its shards |
//! | `key_space`, `leading` | the store's side of those traits |
//! | `dispatch` | [`Model`]: chooses the model of a replica |
//! | `context`, `verdicts`, `notes` | a model's inputs and outputs |
//! | `execution` | what surrounds every write: its session's answer, key tracking, and the copy of a moving database |
//! | `requests` | properties of a request that need no replica, such as its address |
//! | `routing` | the store's calls of the router, which chooses between a shard and a coordinator |
//! | `rows`, `garbage` | all rows of a shard, for snapshots, digests and deletion |
//! | `backup_views` | the snapshots that backups read |
//! | `offline` | reads a shard that no replica serves |
//! | `archive` | the entries and bases that an archiver reads |
//! | `reading` | a read that can run on any thread |
//! | `following` | follower reads |
//! | `demand` | what admission control needs to know of a request |
//! | `services`, `worker_io` | state that a worker's models share, and how it reaches other stores |
//! | `controller`, [`rsm`] | the controller's model, and the interface to its state machine |
//! | `redis` | the Redis model |
//! | `coordinator` | the coordinator of cross-shard transactions |
//! | `two_phase` | the answers between a coordinator and its participants |
//! | `rounds` | the work that the driver runs on script threads |
//! | `measurement` | the size of a shard, and where its bytes lie |
//! | `extent` | the part of a shard that a request uses |
//! | `merge`, `row_copy` | joining the rows of two shards |
//! | `unsplittables` | moving a Redis database to a dedicated shard |

mod archive;
mod backup_views;
mod context;
mod controller;
pub(crate) mod coordinator;
pub(crate) mod data_model;
pub(crate) mod demand;
mod dispatch;
mod execution;
mod extent;
mod following;
pub(crate) mod garbage;
mod key_space;
pub(crate) mod leader;
mod leading;
mod measurement;
pub(crate) mod merge;
mod notes;
pub(crate) mod offline;
mod reading;
mod redis;
mod requests;
mod rounds;
pub(crate) mod routing;
pub(crate) mod row_copy;
mod rows;
pub mod rsm;
mod services;
pub(crate) mod two_phase;
pub(crate) mod unsplittables;
mod verdicts;
mod worker_io;

pub(crate) use archive::{empty_page, page_after};
pub(crate) use context::{Context, ShardState, Tick};
pub(crate) use data_model::Models;
pub(crate) use dispatch::{Model, Written, bound_memory};
pub(crate) use execution::{Applying, Execution, Notifications};
pub(crate) use extent::Extent;
pub(crate) use following::{reading_as_follower, serve_as_follower, suits_follower};
pub(crate) use leading::Leading;
pub(crate) use measurement::Measurement;
pub(crate) use notes::{Lookups, Note};
/// Redis's commands, for the crates above the store.
pub use quorate_model_redis as kv;
pub(crate) use reading::{Found, Reading};
pub use redis::audience::Audience;
pub use redis::blocked::{Blocked, BlockedStep, hold_timeout_ms, is_worth_repeating};
pub use redis::code_cache::CodeCache;
pub(crate) use redis::long_replies::REPLY_IDLE_US_MAX;
pub(crate) use redis::missing_code::{CodeFetch, CodeObstacle};
pub(crate) use redis::moving::next_step as next_step_of_move;
pub(crate) use redis::overlay::{Change, Executor, LogState, Overlaid};
pub(crate) use redis::participant::prepared;
pub(crate) use redis::pubsub::{Outbox, PubSub, WorkerState};
pub(crate) use redis::script_reads::{AwaitedScript, ScriptReadEnd};
pub(crate) use redis::sequencer::Sequencer;
pub(crate) use redis::summary::Summary;
pub(crate) use redis::unapplied_writes::UnappliedWrites;
pub(crate) use requests::{
    add_prefetches, address_of_body, address_of_op, feature_of, fingerprint, frees_space, has_too_long_key,
    has_watches, is_on_keys, is_step_of_batch, may_be_limited, moved_address, moved_address_of_op,
    named_store, needs_quorum, needs_session, question_about, slot_of_answer, slot_of_query,
    weight_in_shared_entry,
};
pub use rounds::{Round, RoundResult};
pub(crate) use rounds::{RoundEnd, RoundOf};
pub use rows::{digest, value};
pub(crate) use rows::{export, feature_of_row, import_key, split_off};
pub(crate) use services::Services;
pub(crate) use verdicts::{Admission, Encoded, Released, Served};
pub(crate) use worker_io::WorkerIo;
