//! The I/O around [`quorate_store`]: sockets, threads, files and clocks.
//!
//! [`run`] runs a node. Each of its workers is a reactor: a thread with an event loop that owns some of the shards and
//! sockets. One iteration of that loop is called a turn. A worker also writes the Raft log of its shards, unless the
//! disk is slow; then a separate thread does. Long or blocking work runs on thread pools, and HTTP and gRPC have
//! threads of their own. This crate decides nothing about consensus or data. It moves bytes, reads clocks and carries
//! out the store's effects.
//!
//! To the cluster, a *store* is a node with its data directory, named by a `StoreId`. Within the node, each worker has a
//! `Store` value of its own, with some of that store's shards.
//!
//! A plain SET takes this route if the worker that has the connection also leads the key's shard:
//!
//! 1. `Reactor::take_events` reads the socket, and calls `quorate_worker::process`.
//! 2. `ClientSession::process` (in `quorate_resp`) parses the command, and hands it to the store's `FastPath::write`.
//! 3. `Store::advance` proposes it to Raft. The worker sends the appends, and `Driver::write_log` syncs the local log.
//! 4. Once a quorum has the entry, `Store::apply` writes the key to the storage engine. On the way, `self.model.execute` in
//!    the store's `replica/execute.rs` leads to `crates/cluster/redis-shard/src/shard.rs`.
//! 5. `Host::answer` queues the outcome as an `AttemptEnded`, which `Store::run_queues` hands to `Requests::ended`. That
//!    adds it to the store's replies.
//! 6. `ClientSession::complete` encodes the reply, and `Connections::flush` writes it to the socket.
//!
//! If the fast path declines in step 2, the SET becomes a `ClientRequest`, which `Store::handle` routes to the leader.
//!
//! | module | duty |
//! | --- | --- |
//! | [`config`] | the settings of a node |
//! | [`agreement`], `remembered` | checks that peers agree on settings; stores the settings that outlast a restart |
//! | `run`, `start` | opens or formats a data directory; starts all parts |
//! | [`offline`] | reads the data directory of a stopped node |
//! | `new_store` | turns an empty directory into a store, by bootstrapping or joining |
//! | `address_book` | the peer addresses of the other stores |
//! | `data_dir`, `held_store` | the directory's identity and formatting (P4, P7, P8); detects an unmounted disk |
//! | `descriptors` | how many files and clients may be open |
//! | `reactor` | the event loop: reads all input, and carries out the I/O of a turn, whose steps are in [`quorate_worker`] |
//! | `mailboxes` | the message queues between workers |
//! | `calls` | typed calls into the workers, for front ends on other threads |
//! | `grpc` | the ports and threads of the gRPC front end |
//! | `connections` | client sockets with edge-triggered readiness |
//! | `log_writer` | writes the Raft log, in the reactor or on a thread |
//! | `engine_worker` | makes the state engine durable, on a thread |
//! | `pool` | the thread pool that `jobs`, `scripts` and `users` use |
//! | `jobs`, `scripts` | runs the store's long or disk-bound jobs; runs Lua scripts |
//! | `users` | hashes passwords, and submits changes of users to the store |
//! | `node_command` | `QUORATE` commands about the node itself |
//! | `view` | what client connections know of the node: routes, stores, counters |
//! | `publish`, [`status`], [`metrics`], `http` | collects the node's status; as JSON; as metrics; the HTTP server |
//! | [`health`] | the verdict on the cluster's health, for `ctl status`, the page and metrics |
//! | `serving` | whether clients should use this node |
//! | `rates` | recent throughput and latencies |
//! | `zones` | how many shards the loss of each zone would stop |
//! | `process` | the memory, processor time and open files of the process |
//! | [`escaped_key`] | reads an ordered key as the list of shards prints it |
//! | [`explain`] | explains why a placement change was refused |
//! | [`json`] | converts lists in RESP replies to JSON, for tools |
//! | `certificates`, `exposure` | reloads certificates when they change; warns of insecure settings |
//! | `memory` | how much memory the node may use |
//! | `file_system` | warns of a data directory on a file system that loses data or is slow to read |
//! | `platform` | what differs between Linux and macOS |
//! | `clock` | the monotonic and wall clocks |
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

pub mod agreement;
pub mod config;
pub mod escaped_key;
pub mod explain;
pub mod health;
pub mod json;
pub mod metrics;
pub mod offline;
pub mod shard_figures;
pub mod status;

mod address_book;
mod calls;
mod certificates;
mod client_numbers;
mod clock;
mod cluster_version;
mod connections;
mod data_dir;
mod descriptors;
mod engine_worker;
mod exposure;
mod file_system;
mod grpc;
mod held_store;
mod http;
mod jobs;
mod log_writer;
mod mailboxes;
mod memory;
mod new_store;
mod node_command;
mod platform;
mod pool;
mod process;
mod publish;
mod rates;
mod reactor;
mod remembered;
mod run;
mod scripts;
mod serving;
mod start;
mod users;
mod view;
mod zones;

pub use cluster_version::too_old;
pub use data_dir::DataDirError;
pub use memory::for_cache_mib;
pub use run::{RunError, check, run, run_and_notify};

use quorate_api::AUDIT;

/// Rate limit for repeated log lines: only the 1st, 10th, 100th, … occurrence is logged. `times` counts from 1.
fn should_log(times: u64) -> bool {
    times == 10_u64.pow(times.ilog10())
}
