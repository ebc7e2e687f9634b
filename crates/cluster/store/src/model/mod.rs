//! What requests and entries mean. This is the only folder that knows a data model (docs/adr/0017).
//!
//! Each replica has a [`Model`]. The store routes a request, looks up its session, replicates it or confirms the
//! leadership, and then asks the model. The model gets the engine to read, a transaction, and the state of its shard. It
//! returns what the store is to do, and neither proposes nor answers anything itself.
//!
//! | file | what it has |
//! | --- | --- |
//! | `dispatch` | [`Model`]: all that the store asks about one shard |
//! | `context`, `verdicts`, `notes` | what a model gets, and what it returns |
//! | `requests` | what the store asks about a request, wherever its shard is: its address, for example |
//! | `rows`, `garbage` | a shard's rows of every kind, for snapshots, digests and removal |
//! | `backup_views` | the views of shards that backups read |
//! | `reading` | a read that any thread can do |
//! | `following` | the reads that a follower can serve |
//! | `services`, `post` | what the models of a worker share, and how that reaches other stores |
//! | `controller`, [`rsm`] | the controller's model, and the state machine behind it |
//! | `redis` | Redis's model |
//! | `ordered` | the model of `raw` and `txn` |
//! | `coordinator` | the coordinator of transactions over shards |
//! | `rounds` | what the driver runs beside the store |
//! | `split_search` | where to split a shard |

mod backup_views;
mod context;
mod controller;
pub(crate) mod coordinator;
mod dispatch;
mod following;
pub(crate) mod garbage;
mod notes;
mod ordered;
mod post;
mod reading;
mod redis;
mod requests;
mod rounds;
mod rows;
pub mod rsm;
mod services;
mod split_search;
pub(crate) mod unsplittables;
mod verdicts;

pub(crate) use context::{Applying, Context, ShardState, Tick};
pub(crate) use dispatch::{Model, Written, bound_memory};
pub(crate) use following::{reading_as_follower, serve_as_follower, suits_follower};
pub(crate) use notes::{Lookups, Note};
pub(crate) use post::Post;
/// Redis's commands, for the crates above the store.
pub use quorate_model_redis as kv;
pub(crate) use reading::{Found, Reading};
pub use redis::audience::Audience;
pub use redis::blocked::{Blocked, BlockedStep, hold_timeout_ms, is_worth_repeating};
pub(crate) use redis::participant::prepared;
pub(crate) use redis::pubsub::{Here, Outbox, PubSub};
pub(crate) use redis::sequencer::Sequencer;
pub(crate) use redis::summary::Summary;
pub(crate) use requests::{
    add_trials, address_of_body, address_of_op, feature_of, fingerprint, frees_space, has_too_long_key,
    is_never_recorded, is_on_keys, is_step_of_batch, may_be_limited, moved_address, needs_quorum,
    needs_session, prepare_retry, question_about, slot_of_answer, slot_of_query,
};
pub use rounds::{Round, Rounded};
pub(crate) use rounds::{RoundEnd, RoundOf};
pub(crate) use rows::{data_ranges, export, feature_of_pair, import_key, split_off};
pub use rows::{digest, value};
pub(crate) use services::Services;
pub(crate) use split_search::SplitSearch;
pub(crate) use verdicts::{Admission, Encoded, Released, Served};
