//! The integration tests of this crate. They form one program, so that they are linked once and run in parallel.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod acl;
mod client_flow;
mod client_memory;
mod client_once;
mod client_session;
mod client_support;
mod command_table;
mod cross_shard;
mod diagnosis;
mod fast_path;
mod full_disk;
mod newer_commands;
mod ordered;
mod own_answers;
mod pushes;
mod read_only_forms;
mod request_bytes;
mod resp_parity;
mod resp_parity_random;
mod resp_parity_types;
mod restore_limit;
mod sentinel_election;
mod session_streams;
mod stale_reads;
mod tracking;
mod unblocking;
mod upgrades;
