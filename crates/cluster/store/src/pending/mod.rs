//! Types for requests and background work in flight, which all components of the store pass around.
//!
//! | file | what it has |
//! | --- | --- |
//! | `routed` | a request of this node's client, and its place among those of its connection |
//! | `waiters` | a write or a read at a leader, and who waits for it |
//! | `waiting` | when a waiting request times out, and what it is told if it cannot go on |
//! | `deadline` | a request's deadline, which progress renews |
//! | `fair_queue` | a queue in which clients take turns by cost |
//! | `saturation` | which shards have a backlog, and whose it is |
//! | `cost`, `held` | what a request is expected to cost; the cost of admitted requests that are not in the log |
//! | `read_budget` | how many rows one event-loop iteration may read |
//! | `jobs` | work that another thread does, and its result |
//! | `tasks` | work that needs a Lua interpreter |
//! | `search` | the store's internal scans, which become jobs if they are slow |

pub(crate) mod cost;
pub(crate) mod deadline;
pub(crate) mod fair_queue;
pub(crate) mod held;
pub(crate) mod jobs;
pub(crate) mod read_budget;
pub(crate) mod routed;
pub(crate) mod saturation;
pub(crate) mod search;
pub(crate) mod tasks;
pub(crate) mod waiters;
pub(crate) mod waiting;
