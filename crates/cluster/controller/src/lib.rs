//! The controller: the replicated state machine of shard 0, which knows what the cluster consists of.
//!
//! [`Controller`] implements [`StateMachine`](quorate_store::rsm::StateMachine): `quorate-store` drives it with the
//! commands of shard 0's log and keeps its rows. Nothing here does I/O or reads a clock.
//!
//! Some of its state is replicated, because it must not be forgotten or given out twice: what the cluster began with;
//! the next id; the stores, with the incarnation that each id belongs to (P7), addresses, labels and what they are used
//! for; the window of timestamps; and the configs, which say what stores form a group and which group is to hold a
//! shard.
//!
//! The rest can be asked for again, so the leader keeps it in memory only: where the shards are ([`ShardMap`]) and
//! which stores are up ([`Liveness`]). It learns both from heartbeats ([`Overview`]), and a new leader starts from
//! nothing. From this the schedulers ([`operators`]) decide which stores are to hold and lead a shard. The stores get
//! these decisions with the answers to their heartbeats ([`Operators`]).
//!
//! | to change | look at |
//! | --- | --- |
//! | what a command does to the replicated state | `state`, `placement` (groups), `stores`, `recovery`, `safe_point`, `users`, `versions` |
//! | how shards are shared out over groups | `balance` |
//! | when a replica is added, moved or replaced | `schedule` |
//! | what a heartbeat does | `overview`, `shard_map`, `liveness` |
//! | which shards are reported to depend on a zone | `zones` |
//! | how the state is stored | `rows` |

mod balance;
mod history;
mod key_spaces;
mod liveness;
mod named_groups;
mod overview;
mod placement;
mod plan;
mod recovery;
mod rows;
mod safe_point;
mod schedule;
mod shard_map;
mod state;
mod stores;
mod timestamps;
mod users;
mod versions;
mod zones;

pub use balance::balance;
pub use history::History;
pub use liveness::{DOWN_AFTER_US, Liveness};
pub use overview::{Overview, SETTLE_US};
pub use placement::{DEFAULT_GROUP, GROUP_STORES_MAX, GROUPS_MAX};
pub use recovery::Survivors;
pub use schedule::{
    BEGIN_US, Cluster, ClusterView, Condition, END_US, Kept, MemberView, Operator, Operators, REST_US,
    RETURN_US, Reason, Running, ShardView, StoreView, Task, operators, replicas_for, seen,
};
pub use shard_map::{Known, Refused, ShardMap};
pub use state::Controller;
pub use zones::{Voters, Zones};
