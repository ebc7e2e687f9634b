//! The key-value state machine: how the engine stores keys, and what commands do to them.
//!
//! The result of [`apply`] depends only on the state, the entry's times and the write, so it is the same on every
//! replica. It reads and writes through a [`Txn`], which collects the changes of a whole turn into one engine batch.
//! [`query`] answers reads from any [`View`](quorate_storage::engine::View).
//!
//! Nothing here reads a clock (rules T): [`apply`] only knows the [times](EntryTime) of the entry. If a key's deadline
//! has passed by these times, the key does not exist for any write, even if its bytes are still there. They are removed
//! when a write reads them, or with a [`Sweep`](quorate_proto::Op::Sweep) of the keys that [`due`] finds (T3).
//!
//! A shard's state consists of these pairs, under its [`Spaces`]. Only shard 0 has pairs of the first kind, the
//! controller's:
//!
//! ```text
//! 'c' space:u32 row                     ->  the controller's
//! 'd' space:u32 slot:u16 hash:u32 key   ->  flags:u8 [deadline_ms:u64 LE] [type:u8] payload
//! 'e' space:u32 slot:u16 generation:u64 name  ->  an element of a large collection, or a chunk of a long string
//! 'g' space:u32 slot:u16 generation:u64       ->  name: a large collection is gone, its rows from this one on are left
//! 'h' space:u32 slot:u16 [0]            ->  how many keys the slot has [the shard that begins there]
//! 'n' space:u32                         ->  the last generation that was given out
//! 'n' space:u32 'f'                     ->  how far large keys are converted to their new forms
//! 'p' space:u32                         ->  what a batch over shards has prepared
//! 's' space:u32                         ->  totals of the session table
//! 's' space:u32 client:u128             ->  lowest number wanted, the answers held
//! 'w' space:u32 client:u128 seq:u64 position:u32  ->  fingerprint slot answer
//! 'x' space:u32 deadline_ms:u64 key     ->  (empty)
//! ```
//!
//! The shard that has slot 0 also has the databases from 1 on, in the space of its sessions. The keys of each lie under a
//! generation:
//!
//! ```text
//! 'B' space:u32                         ->  the generations of databases 1 to 15
//! 'D' space:u32 generation:u64 hash:u32 key  ->  as 'd'
//! 'E' space:u32 generation:u64 name     ->  an element of a large collection
//! 'G' space:u32 generation:u64          ->  as 'g', also of a database
//! 'H' space:u32 generation:u64          ->  as 'h'; without a generation, in any shard: which keys are counted
//! 'X' space:u32 deadline_ms:u64 generation:u64 key  ->  (empty)
//! ```
//!
//! Numbers in keys are big-endian, so that they sort by value. Invariant: a key is in the expiry index under the
//! earliest of its own deadline and those of its fields.
//! The index may also have stale entries: a plain SET reads nothing, so it leaves the entry of a deadline
//! that it has overwritten. So the sweep checks the key's own deadline before it removes anything.

mod apply;
pub mod backup;
mod changed_keys;
mod collections;
pub mod commands;
pub mod cross_shard;
pub mod dedicated;
pub mod encodings;
mod error;
mod gc;
pub mod key_stats;
mod keys;
mod layout;
mod ops;
mod query;
mod routing;
pub mod scripts;
pub mod sessions;
mod snapshot;
mod text;
pub mod waits;
pub mod watches;

use quorate_model_common::{counts, meter, txn};

pub use apply::{apply, apply_to};
pub use changed_keys::changed_keys;
pub use collections::check_tree;
pub use commands::{Part, part};
pub use counts::KeyCounts;
pub use cross_shard::participant as batches;
pub use dedicated as apart;
pub use encodings as forms;
pub use encodings::feature_of_pair;
pub use gc::cursor::Frontier;
pub use gc::databases::{database_sweep, first_database_deadline};
pub use gc::elements::element_sweeps;
pub use gc::expiry::{Due, due, earliest_deadline, first_deadline, needs_sweep, removal_of};
pub use keys::Keys;
pub use keys::strings::whole_value;
pub use layout::databases::DATABASES;
pub use layout::generations::Generations;
pub use layout::times::{Clock, EntryTime, ReadTime};
pub use layout::unsharded::ranges as database_ranges;
pub use layout::value::{Kind, Stored};
pub use layout::{
    DATABASES_SLOT, KEY_BYTES_MAX, Space, Spaces, VALUE_BYTES_MAX, answer_range, buried_range, control_key,
    control_range, data_key, data_range, data_slots, element_range, expiry_key, expiry_range,
    generations_range, own_elements, own_keys, scan_position, session_range, slot_of, slot_of_data_key,
    slot_ranges,
};
pub use ops::resolve;
pub use query::{Read, query, query_counting};
pub use quorate_model_common::Exported;
pub use quorate_proto::KeyEvents;
pub use routing::{
    address_of_body, address_of_op, address_of_query, key_of_query, longest_key, slot_of_op, slot_of_query,
};
pub use snapshot::{digest, export, import_key};
pub use text::glob::glob_match;
pub use txn::{Order, Savepoint, Txn};
