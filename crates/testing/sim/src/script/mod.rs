//! Scripted tests: a test drives a simulated cluster step by step on virtual time, and inspects the result. ("Script"
//! here does not mean Lua.)
//!
//! ```
//! use quorate_sim::{Call, Setup};
//!
//! let mut world = Setup::new(3).start();
//! world.await_leader(1)?;
//! let client = world.client("a");
//! world.ask(client, Call::put("k", "1"))?;
//! let leader = world.leader_of(1).expect("it was awaited");
//! world.crash(leader);
//! assert_eq!(world.ask(client, Call::get("k"))?.bytes(), Some(&b"1"[..]));
//! world.start_node(leader);
//! world.heal_and_check()?;
//! # Ok::<(), quorate_sim::Violation>(())
//! ```
//!
//! | file | subject |
//! | --- | --- |
//! | `setup` | the builder for the cluster |
//! | `call`, `ask`, `clients` | named clients that make single calls or run programs, over lossy links |
//! | `inject` | faults of nodes, disks, clocks, the network and single messages |
//! | `recovery` | permanently lost stores, and unsafe recovery |
//! | `session` | exactly-once sessions |
//! | `checker` | the linearizability check of the clients' history |
//! | `operate` | administrative requests, and the controller's state |
//! | `queues` | Lua scripts, blocking commands and pub/sub |
//! | `transactions` | raw RESP connections |
//! | `inspect` | inspecting the cluster, and waiting for conditions |
//!
//! Nodes are numbered from 0. All oracles run here too, and every method that lets time pass fails with the first
//! property that does not hold.

mod ask;
mod call;
mod checker;
mod clients;
mod inject;
mod inspect;
mod operate;
mod queues;
mod recovery;
mod session;
mod setup;
mod transactions;

pub use crate::cluster::{
    BatchStep, Connection, Fate, FilterId, FramePart, LinkFailure, MessageKind, Passing, Ticket,
};
pub use crate::queues::Commands;
pub use call::{Call, CallId, ClientId, Ended, Next, Operation, Program, Retry};
pub(crate) use clients::{Callers, FIRST};
pub use session::Opened;
pub use setup::Setup;

/// A virtual second, in microseconds.
pub const SECOND: u64 = 1_000_000;
/// A virtual millisecond, in microseconds.
pub const MILLISECOND: u64 = 1_000;
