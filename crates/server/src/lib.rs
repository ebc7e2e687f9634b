//! The I/O around [`quorate_store`]: sockets, threads, files and clocks.
//!
//! [`run`] runs a node. Each of its workers is a reactor thread that owns some shards and sockets, and drives them in turns. It
//! also writes their Raft log, except when the disk is slow: then a thread beside it does. Engine durability, HTTP and gRPC
//! have threads of their own. This crate decides nothing about consensus or data. It moves bytes, reads clocks and
//! carries out the store's effects.
//!
//! | module | duty |
//! | --- | --- |
//! | [`config`] | the settings of a node |
//! | [`agreement`], `remembered` | compares them with those of peers; what is kept of them for the next start |
//! | `run`, `start` | opens or formats a data directory; starts all parts |
//! | [`offline`] | reads the data directory of a node that does not run |
//! | `new_store` | turns an empty directory into a store: a first member, one that joins, or a cluster of its own |
//! | `address_book` | the peer addresses of the other stores |
//! | `data_dir`, `held_store` | which store a directory belongs to or held before, and how it is formatted (P4, P7, P8) |
//! | `descriptors` | how many files and clients may be open |
//! | `reactor` | the turn: reads all input, hands it to the store, carries out its effects |
//! | `post` | the queues between workers |
//! | `calls` | typed calls into the workers, for front ends on other threads |
//! | `grpc` | the ports and threads of the gRPC front end |
//! | `connections` | client sockets with edge-triggered readiness |
//! | `log_writer` | writes the Raft log, in the reactor or on a thread |
//! | `engine_worker` | makes the state engine durable on a thread |
//! | `job_threads`, `script_workers` | run what is long or waits for the disk; run scripts |
//! | `node_command` | `QUORATE` commands about the node itself |
//! | `view` | what sessions know of the node: routes, stores, counters |
//! | `publish`, [`status`], [`metrics`], `http` | the node's status, as JSON and as metrics, and the endpoint that serves it |
//! | `serving` | whether clients should come to this node |
//! | `rates` | how many commands there were lately, and how long they and syncs took |
//! | `zones` | how many shards the loss of each zone would stop |
//! | `process` | the memory, processor time and open files of the process |
//! | [`explain`] | names what does not fit the cluster when a change of the placement is refused |
//! | [`json`] | converts lists in RESP replies to JSON, for tools |
//! | `users` | checks passwords on a thread, and brings changes of users to the store |
//! | `certificates`, `exposure` | reads certificates again when they change; warns of what lies open |
//! | `memory`, `allocator` | how much memory the node may use; giving back what is free |
//! | `clock` | the times that the store is given |

pub mod agreement;
pub mod config;
pub mod explain;
pub mod json;
pub mod metrics;
pub mod offline;
pub mod status;

mod address_book;
mod allocator;
mod calls;
mod certificates;
mod clock;
mod connections;
mod data_dir;
mod descriptors;
mod engine_worker;
mod exposure;
mod grpc;
mod held_store;
mod http;
mod job_threads;
mod log_writer;
mod memory;
mod new_store;
mod node_command;
mod post;
mod process;
mod publish;
mod rates;
mod reactor;
mod remembered;
mod run;
mod script_workers;
mod serving;
mod start;
mod users;
mod view;
mod zones;

pub use data_dir::DataDirError;
pub use memory::for_cache_mib;
pub use run::{RunError, check, run, run_and_tell};

use quorate_api::AUDIT;

/// What happens again and again is logged the first time, the tenth, the hundredth and so on.
fn is_told(times: u64) -> bool {
    times == 10_u64.pow(times.ilog10())
}
