//! Scripts, with effects replication: only a shard's leader runs a script ([`run`]), on a scratch
//! transaction. The rows that it changed go into the log, and every replica applies those ([`apply`]).
//! A read-only script can be served as a [`read`] instead.
//!
//! The caller provides the interpreter ([`Runner`]).
//!
//! | file | what it has |
//! | --- | --- |
//! | `gathered` | the answer to a gathered pipeline |
//! | `execution` | runs the commands of a request |
//! | `shard`, `scope` | what a running script sees, and which keys it may use |
//! | `misses` | a script's commands at the coordinator, while rows are missing |
//! | `awaited` | where commands must stop, so that blocked clients are served |
//! | `effects` | the rows that go into the log |

pub mod awaited;
pub(crate) mod calls;
pub(crate) mod effects;
mod execution;
pub mod gathered;
mod misses;
mod scope;
mod shard;

pub use crate::request::wire::{scripted, scripted_read};
pub use crate::request::{ScriptCall, ScriptMode};
pub use calls::calls_among;
pub use effects::apply;
pub(crate) use execution::{TOO_MUCH, run_on};
pub use execution::{nothing, read, run};
pub use scope::{FreeSlots, Scope};
pub(crate) use shard::ScriptSite;
pub use shard::{READ_ONLY, Runner, Setting, Shard};
