//! The Redis data model: how keys are stored in the engine, and what commands do to them.
//!
//! This is the state machine of a shard. The result of [`apply`] depends only on the state, the write and the
//! times in its log entry, so it is the same on every replica. It reads and writes through a [`Txn`], which
//! collects the changes of many entries into one engine batch. [`query`] answers reads from any
//! [`View`](quorate_storage::engine::View).
//!
//! Nothing here reads a clock (rules T): [`apply`] knows only the [times](EntryTime) of the entry. A key
//! whose deadline has passed by these times does not exist for any write, even if its row is still there. The
//! row is removed when a write reads it, or by a [`Sweep`](quorate_proto::Op::Sweep) of the keys that [`due`]
//! finds (T3).
//!
//! # Layers
//!
//! Each module imports only those above it in this table.
//!
//! | module | contents |
//! | --- | --- |
//! | `text`, `error`, `limit_errors` | Redis's numbers, hashes and glob patterns; how a command fails; the errors for too large ones |
//! | `layout`, `routing` | how keys and values are stored; which slot a request goes to |
//! | `keys` | [`Keys`], the context of a command: lookups, lazy expiry, strings, notifications |
//! | `collections` | lists, sets, sorted sets, hashes and streams |
//! | `json`, `bloom` | JSON documents; Bloom filters |
//! | `encodings`, `key_stats`, `gc` | conversion of old encodings; key counts; garbage collection |
//! | `documents` | hashes and JSON documents as search indexes read them |
//! | `ops` | basic operations, such as SET, INCR and EXPIRE |
//! | `commands` | the declaration and the implementation of each command |
//! | `apply`, `query` | the entry points for writes and reads |
//! | `waits` | the leader's part of blocking commands |
//! | `sizes` | how large a request's values are, for admission control |
//! | `request` | what a node asks for, where that runs, and how it is encoded |
//! | `scripts`, `sessions`, `dedicated` | Lua scripts; exactly-once writes; databases with a shard of their own |
//! | `watches`, `changed_keys` | the leader's part of WATCH and client-side caching |
//! | `cross_shard`, `backup`, `snapshot` | cross-shard transactions; backups; Raft snapshots |
//!
//! # Rows
//!
//! A shard's state consists of these rows (key-value pairs in the engine), under the prefixes in its
//! [`Spaces`]. A *generation* is a number that is given out once, to a large collection or a database. Only
//! shard 0 has `'c'` rows.
//!
//! ```text
//! 'c' space:u32 row                     ->  a row of the controller
//! 'd' space:u32 slot:u16 hash:u32 key   ->  flags:u8 [deadline_ms:u64 LE] [type:u8] payload
//! 'e' space:u32 slot:u16 generation:u64 name  ->  an element of a large collection, or a chunk of a long string
//! 'g' space:u32 slot:u16 generation:u64       ->  garbage marker: the name of the first row that is left
//! 'h' space:u32 slot:u16 [0]            ->  the key count of the slot [of the shard that begins there]
//! 'i' space:u32 slot:u16 ...            ->  the search indexes of the shard that begins there (`quorate_model_search`)
//! 'j' space:u32 index:u64 ...           ->  a row of a search index; it names its slot near its end
//! 'n' space:u32                         ->  the last generation that was given out
//! 'n' space:u32 'f'                     ->  how far large keys are converted to the new encodings
//! 'n' space:u32 'm'                     ->  the database that is moving to a dedicated shard, or 0
//! 'p' space:u32                         ->  the prepared writes of a cross-shard batch
//! 's' space:u32                         ->  totals of the session table
//! 's' space:u32 client:u128             ->  lowest sequence number still needed, the stored answers
//! 'w' space:u32 client:u128 seq:u64 position:u32  ->  fingerprint slot answer
//! 'x' space:u32 deadline_ms:u64 key     ->  (empty)
//! ```
//!
//! The shard that has slot 0 also stores the databases 1 to 15, in its session space:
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
//! Numbers in keys are big-endian, so that they sort by value. Invariant: a key is in the expiry index
//! (`'x'`) under the earliest of its own deadline and those of its fields. The index may also have stale
//! entries: a plain SET reads nothing, so it leaves the entry of a deadline that it overwrites. A sweep
//! therefore checks the key's own deadline before it removes anything.
//!
//! Codes such as T3 name rules in `docs/internals/rules.md`.

mod apply;
pub mod backup;
mod bloom;
mod changed_keys;
mod collections;
pub mod commands;
pub mod cross_shard;
pub mod dedicated;
mod documents;
pub mod encodings;
mod error;
mod gc;
mod json;
pub mod key_stats;
mod keys;
mod layout;
mod limit_errors;
mod ops;
mod preload;
mod query;
pub mod request;
mod routing;
pub mod scripts;
pub mod sessions;
pub mod sizes;
mod snapshot;
mod text;
pub mod waits;
pub mod watches;

use quorate_model_common::{counts, meter, txn};

pub use apply::{apply, apply_to};
pub use changed_keys::changed_keys;
pub use collections::{check_pages, check_tree};
pub use commands::{Part, part};
pub use counts::KeyCounts;
pub use documents::Documents;
pub use gc::cursor::SweepCursor;
pub use gc::databases::{database_sweeps, first_database_deadline};
pub use gc::elements::element_sweeps;
pub use gc::expiry::{Due, due, earliest_deadline, first_deadline, is_removal, needs_sweep, removal_of};
pub use gc::quota::{FutureGarbage, SweepQuota, Sweeps};
pub use keys::Keys;
pub use keys::strings::whole_value;
pub use layout::databases::DATABASES;
pub use layout::generations::Generations;
pub use layout::spillable::is_spillable;
pub use layout::times::{Clock, EntryTime, ReadTime};
pub use layout::unsharded::ranges as database_ranges;
pub use layout::value::{Kind, Stored};
pub use layout::walk::EncodingLevel;
pub use layout::{
    DATABASES_SLOT, KEY_BYTES_MAX, Space, Spaces, VALUE_BYTES_MAX, answer_range, catalog_range, control_key,
    control_range, data_key, data_range, element_range, expiry_key, expiry_range, garbage_range,
    generations_range, index_range, key_of_row, own_elements, own_keys, scan_position, session_range,
    slot_of, slot_of_data_key, slot_ranges, split_expiry_key,
};
pub use limit_errors::limit_errors;
pub use ops::resolve;
pub use preload::preload;
pub use query::{Read, query, query_counting};
pub use quorate_model_common::Exported;
pub use quorate_proto::KeyEvents;
pub use routing::{
    address_of_body, address_of_op, address_of_query, has_several_slots, key_of_query, keys_of_query,
    longest_key, slot_of_op, slot_of_query, slots_of_op, slots_of_query, slots_of_run,
};
pub use snapshot::{digest, export, import_key};
pub use text::glob::{glob_literals, glob_match, glob_match_within};
pub use txn::{Budget, Order, Savepoint, Txn};
