//! The gRPC front end: the calls of TinyKV and TiKV (`docs/grpc.md`, ADR 21).
//!
//! It decodes a call, checks the region that it names against the node's [`Map`], makes typed calls through a [`Node`], and
//! encodes the outcome. Rights are judged by the workers, and the rules of transactions by the shards.
//!
//! | module | subject |
//! | --- | --- |
//! | `connection` | HTTP/2: a task for each call, cancellation, dead clients |
//! | `framing`, `status`, `budget` | messages in a stream; how a call ends; the memory that messages may take |
//! | `methods` | the table of calls |
//! | `raw`, `txn`, `tinykv` | calls on keys |
//! | `batch` | many of those in one stream |
//! | `scheduler`, `timestamps`, `health` | the other services |
//! | `scope` | the region of a call, and the steps in which a range is done |
//! | `errors` | why a call fails, and where its response says so |
//! | `session`, `map` | what a connection has of its node |
//! | `messages` | generated from `proto/` |

mod batch;
mod budget;
mod connection;
mod errors;
mod framing;
mod health;
mod map;
mod messages;
mod methods;
mod raw;
mod scheduler;
mod scope;
mod session;
mod status;
mod timestamps;
mod tinykv;
mod txn;

pub use budget::Memory;
pub use connection::{Socket, serve};
pub use map::{Map, Reach};
pub use session::{Node, Pending};
