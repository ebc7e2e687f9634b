//! The front end for TiKV's and TinyKV's gRPC calls (`docs/reference/grpc-calls.md`, ADR 21).
//!
//! It decodes a call, checks the region that it names against the node's [`Map`], makes typed calls through a [`Node`],
//! and encodes the outcome. The workers check permissions, and the shards enforce the rules of transactions.
//!
//! | module | subject |
//! | --- | --- |
//! | `http2`, `coalescing` | a task for each call, cancellation, dead clients; sends responses together |
//! | `connection` | logins, and the way from a call to its method |
//! | `inbox`, `outbox`, `codec` | connect tonic to HTTP/2 and to prost |
//! | `budget`, `timer` | memory limits for messages; metrics |
//! | `methods`, `fields` | the table of calls; the table of their fields, which every request is checked against |
//! | `raw`, `txn`, `scan`, `pessimistic`, `tinykv` | calls on keys |
//! | `delete_range`, `split` | calls that delete a range, with their audit lines; calls that split regions |
//! | `coprocessor` | evaluates TinySQL's queries, on threads of their own |
//! | `batch` | many calls on keys in one stream |
//! | `scheduler`, `timestamps`, `health` | the placement driver (PD), its timestamp oracle, and health checks |
//! | `pd_leader` | spreads the clients of the placement driver over the nodes |
//! | `safe_point`, `etcd` | PD's calls on garbage collection; what clients need of the etcd in PD |
//! | `scope`, `pages` | checks a call's region and divides large writes; reads ranges and keys in pages |
//! | `reply`, `temp_file` | responses of any size, in bounded memory |
//! | `errors`, `status` | the errors of a call, and how a response reports them |
//! | `session`, `map` | a connection's access to its node; the regions and stores |
//! | `messages` | generated from `proto/` |

mod batch;
mod budget;
mod coalescing;
mod codec;
mod connection;
mod coprocessor;
mod delete_range;
mod errors;
mod etcd;
mod fields;
mod health;
mod http2;
mod inbox;
mod map;
mod messages;
mod methods;
mod outbox;
mod pages;
mod pd_leader;
mod pessimistic;
mod raw;
mod reply;
mod safe_point;
mod scan;
mod scheduler;
mod scope;
mod session;
mod split;
mod status;
mod temp_file;
mod timer;
mod timestamps;
mod tinykv;
mod txn;

pub use budget::Memory;
pub use connection::serve;
pub use coprocessor::Pool;
pub use http2::Socket;
pub use map::{Map, Reach};
pub use session::{Node, Pending, Unknown};
pub use temp_file::Disk;
pub use timer::{Effect, Ending};

/// gRPC without any methods: connections, messages and their memory. The front end for etcd's clients uses it too.
pub mod transport {
    pub use crate::budget::{Budget, Charge, Kept, Usage, is_fair_share};
    pub use crate::codec::{decode, only_request};
    pub use crate::http2::{Service, refuse_web_pages, serve_connection};
    pub use crate::inbox::{Inbox, Metered};
    pub use crate::outbox::Outbox;
    pub use crate::reply::{Overflow, Reply, Spool};
    pub use crate::temp_file::blocking;
}
