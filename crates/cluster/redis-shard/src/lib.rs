//! Plugs Redis's keys into the store, through the traits of [`quorate_store::slot_model`]. The crate `quorate-model-redis` has the
//! commands, as pure functions of a shard's rows. This one has what a replicated, sharded store needs around them.
//!
//! Start at `shard`, which answers the store's calls for one replica, and at `sequencer`. A driver (the server or the simulator)
//! starts at [`RedisStore`].
//!
//! | file | contents |
//! | --- | --- |
//! | `model` | what the store asks without a replica; `rows`, `demand`, `routing` and `following` have the answers |
//! | `shard`, `replica` | what it asks of a replica, and that replica's state |
//! | `worker`, `requester` | what it asks of a worker, and the ids of that worker's own requests |
//! | `driver`, `messages`, `tasks` | what the driver gives and gets |
//! | `execution`, `notes` | what surrounds every write, and what that leaves for the replica |
//! | `apply`, `summary` | applying writes, and passing the changed rows on |
//! | `reads`, `key_reads`, `finding` | serving reads |
//! | `long_replies`, `listings` | reads that take several requests |
//! | `sweeps`, `expiry`, `pace` | active expiry and garbage collection (rules T) |
//! | `conversion` | migrating large keys from older encodings |
//! | `sequencer` | concurrency control at the leader: which requests wait, and for what |
//! | `queue` | the requests that wait for scripts (rules X) |
//! | `written_keys` | which keys have a write under way, for reads that must follow it (R8) |
//! | `unapplied_writes` | which writes can be answered before they are applied, and which reads then wait (A12) |
//! | `rounds`, `round` | running scripts |
//! | `leftovers` | since when the rest of a gathered pipeline has waited |
//! | `overlay` | the rows of unapplied entries, which scripts see |
//! | `script_reads` | read-only scripts |
//! | `code_cache`, `function_leases` | a node's cache of scripts and functions, and what keeps it current |
//! | `waits`, `waking`, `dry_run`, `reservations` | blocked clients, at the leader (rules W) |
//! | `ready_keys`, `readiness`, `yield_queue`, `yielding` | serving blocked clients before the next command on their keys (W5) |
//! | `blocked` | a blocked client, at its own node |
//! | `watching`, `watch_handover` | WATCH (rules V) |
//! | `pubsub`, `audience` | publish/subscribe and key tracking (rules E) |
//! | `patterns`, `receivers` | matching the patterns of subscriptions; counting the receivers of a PUBLISH |
//! | `participant` | slot locks and two-phase commit for cross-shard transactions (rules C) |
//! | `coordinator`, `two_phase` | the coordinator of those transactions, and its answers |
//! | `offline` | reading a shard that no replica serves |
//! | `idle` | how long the shard may hibernate (rules Z) |
//! | `counting` | building the key statistics |
//! | `moving`, `moving_database` | copying a database for a dedicated shard (rules I) |
//! | `missing_code` | adding their code to the calls of scripts that are under way when a database moves (I7) |
//!
//! Like the store, all of this is deterministic. The rules are listed in `docs/internals/rules.md`.

mod apply;
mod audience;
mod blocked;
mod code_cache;
mod conversion;
mod coordinator;
mod counting;
mod demand;
mod driver;
mod dry_run;
mod execution;
mod expiry;
mod finding;
mod following;
mod function_leases;
mod idle;
mod key_reads;
mod leftovers;
mod listings;
mod long_replies;
mod messages;
mod missing_code;
mod model;
mod moving;
mod moving_database;
mod notes;
pub mod offline;
mod overlay;
mod pace;
mod participant;
mod patterns;
mod pubsub;
mod queue;
mod readiness;
mod reads;
mod ready_keys;
mod receivers;
mod replica;
mod requester;
mod reservations;
mod round;
mod rounds;
mod routing;
mod rows;
mod script_reads;
mod sequencer;
mod shard;
mod summary;
mod sweeps;
mod tasks;
mod two_phase;
mod unapplied_writes;
mod waits;
mod waking;
mod watch_handover;
mod watching;
mod worker;
mod written_keys;
mod yield_queue;
mod yielding;

pub use audience::Audience;
pub use blocked::{Blocked, BlockedStep, hold_timeout_ms, is_worth_repeating};
pub use code_cache::CodeCache;
pub use driver::RedisStore;
pub use messages::{Delivery, ForClients, Notice, RedisInput};
pub use model::HashSlots;
pub use tasks::{Round, RoundResult};
pub use worker::start_worker;
