//! The gRPC front end: the calls of TinyKV and TiKV (`docs/grpc.md`, ADR 21).
//!
//! It decodes a call, checks the region that it names against the node's [`Map`], makes typed calls through a [`Node`],
//! and encodes the outcome. The workers check permissions, and the shards enforce the rules of transactions.
//!
//! | module | subject |
//! | --- | --- |
//! | `connection` | HTTP/2: a task for each call, cancellation, dead clients |
//! | `inbox`, `outbox`, `codec` | connect tonic to HTTP/2 and to prost |
//! | `budget`, `timer` | memory limits for messages; metrics |
//! | `methods` | the table of calls |
//! | `raw`, `txn`, `pessimistic`, `tinykv` | calls on keys |
//! | `batch` | many calls on keys in one stream |
//! | `scheduler`, `timestamps`, `health` | the placement driver (PD), its timestamp oracle, and health checks |
//! | `scope` | checks a call's region, and works through a range in pages |
//! | `errors`, `status` | the errors of a call, and how a response reports them |
//! | `session`, `map` | a connection's access to its node; the regions and stores |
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
