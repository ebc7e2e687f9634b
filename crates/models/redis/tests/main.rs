//! The integration tests of this crate. They form one program, so that they are linked once and run in parallel.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]
#![allow(clippy::disallowed_methods, reason = "a real Redis is the reference")]

mod costs;
mod cross_shard;
mod differential;
mod effects;
mod golden_rows;
mod golden_values;
mod key_events;
mod key_stats;
mod long_elements;
mod long_strings;
mod model;
mod module_types;
mod ops;
mod packed;
mod random_picks;
mod raw;
mod redis;
mod router;
mod scan;
mod scripts;
mod search;
mod sessions;
mod sorted_sets;
mod staging;
mod stream_backups;
mod time;
mod transfer;
mod txn;
