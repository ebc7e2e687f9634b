//! The gRPC front end: the calls of TinyKV and TiKV (`docs/grpc.md`, ADR 21).
//!
//! It decodes a call, checks the region that it names against the node's [`Map`], makes typed calls through a [`Node`], and
//! encodes the outcome. Rights are judged by the workers, and the rules of transactions by the shards.
//!
//! | module | subject |
//! | --- | --- |
//! | `connection` | HTTP/2: a task for each call, cancellation, dead clients |
//! | `inbox`, `outbox`, `codec` | what joins tonic to HTTP/2 and to prost |
//! | `budget`, `timer` | the memory that messages may take; metrics |
//! | `methods` | the table of calls |
//! | `raw`, `txn`, `pessimistic`, `tinykv` | calls on keys |
//! | `batch` | many of those in one stream |
//! | `scheduler`, `timestamps`, `health` | the other services |
//! | `scope` | the region of a call, and the steps in which a range is done |
//! | `errors`, `status` | why a call fails, and where its response says so |
//! | `session`, `map` | what a connection has of its node |
//! | `messages` | generated from `proto/` |

mod batch;
mod budget;
mod codec;
mod connection;
mod errors;
mod health;
mod inbox;
mod map;
mod messages;
mod methods;
mod outbox;
mod pessimistic;
mod raw;
mod scheduler;
mod scope;
mod session;
mod status;
mod timer;
mod timestamps;
mod tinykv;
mod txn;

pub use budget::Memory;
pub use connection::{Socket, serve};
pub use map::{Map, Reach};
pub use session::{Node, Pending};
pub use timer::Ending;
