//! Plugs Redis's keys into the store, through the traits of [`quorate_store::redis_hooks`]. The crate `quorate-model-redis` has the
//! commands, as pure functions of a shard's rows. This one has what a replicated, sharded store needs around them.
//!
//! Start at `shard`, which answers the store's calls for one replica, and at `sequencer`. A driver (the server or the simulator)
//! starts at [`RedisStore`].
//!
//! | module | contents |
//! | --- | --- |
//! | `model` | what the store asks without a replica; `rows`, `demand` and `routing` have the answers |
//! | `shard`, `replica` | what it asks of a replica, and that replica's state |
//! | `worker`, `requester` | what it asks of a worker, and the ids of that worker's own requests |
//! | `driver`, `messages` | what the driver gives and gets |
//! | `sequencer` | concurrency control at the leader: which requests wait, and for what |
//! | `execution`, `notes` | what surrounds every write, and what that leaves for the replica |
//! | `apply`, `summary` | applying writes, and passing the changed rows on |
//! | `reads` | serving reads |
//! | `scripts` | Lua scripts and functions |
//! | `blocking` | BLPOP and the other blocking commands |
//! | `expiry` | active expiry and garbage collection |
//! | `watches` | WATCH |
//! | `pubsub` | publish/subscribe and key tracking |
//! | `participant` | locks and two-phase commit for cross-shard transactions |
//! | `coordinator`, `two_phase` | the coordinator of those transactions, and its answers |
//! | `databases` | moving a database to a shard of its own |
//! | `indexing` | keeping search indexes in step with the keys |
//! | `conversion`, `counting` | migrating large keys from older encodings; building the key statistics |
//! | `offline` | reading a shard that no replica serves |
//!
//! Like the store, all of this is deterministic. The rules are listed in `docs/internals/rules.md`.

mod apply;
mod blocking;
mod conversion;
mod coordinator;
mod counting;
mod databases;
mod demand;
mod driver;
mod execution;
mod expiry;
mod indexing;
mod messages;
mod model;
mod notes;
pub mod offline;
mod participant;
mod pubsub;
mod reads;
mod replica;
mod requester;
mod routing;
mod rows;
mod scripts;
mod sequencer;
mod shard;
mod summary;
mod two_phase;
mod watches;
mod worker;

pub use blocking::client::{Blocked, BlockedStep, hold_timeout_ms, is_worth_repeating};
pub use driver::RedisStore;
pub use messages::{Delivery, ForClients, Notice, RedisInput};
pub use model::HashSlots;
pub use pubsub::audience::Audience;
pub use scripts::code_cache::CodeCache;
pub use scripts::tasks::{Round, RoundResult};
pub use worker::start_worker;
