//! The client-facing half of request handling: routing each request to its shard's leader, retrying it, and keeping
//! each connection's requests in order (rules O). What the leader does with a request is in `replica`.
//!
//! | file | purpose |
//! | --- | --- |
//! | `gateway` | routes a request to a local or remote leader, or refuses it |
//! | `forwarding`, `forward_windows` | keep track of forwarded requests, and hold large writes back until the leader has taken earlier ones |
//! | `ordering_queues` | keeps the requests of a connection in order |
//! | `returned` | lets the receiver of forwarded requests return a pipeline as a whole |
//! | `attempts` | answers or retries a request when an attempt ends |
//! | `merge_answers` | has a shard confirm that a merge is done |
//! | `waiting` | resumes or times out waiting requests |
//! | `deferring` | backpressure for reads with large answers |
//! | `reply_sources` | remembers the store that streams a long reply |
//! | `prerequisites` | fetches what a request needs of the home shard, when its key space has just moved |
//! | `follower_choice`, `followers` | follower reads, with fallback to the leader |
//! | `own_sessions` | the sessions that make forwarded writes safe to retry (S6) |
//!
//! Codes such as S6 name rules in `docs/internals/rules.md`.

mod attempts;
mod deferring;
mod follower_choice;
mod followers;
mod forward_windows;
mod forwarding;
mod gateway;
mod merge_answers;
pub(crate) mod ordering_queues;
pub(crate) mod own_sessions;
mod prerequisites;
mod reply_sources;
mod returned;
mod waiting;

pub(crate) use gateway::Requests;
pub(crate) use returned::ReturnedQueues;

/// The starting point of a process's ids. Multiplicative hashing puts them far apart even for consecutive process
/// numbers.
pub(crate) fn spread(process: u64) -> u64 {
    process.wrapping_mul(0x9E37_79B9_7F4A_7C15)
}
