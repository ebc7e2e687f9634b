//! The controller: Quorate's counterpart of TiKV's Placement Driver. It tracks the cluster's stores and shards,
//! allocates ids and timestamps, and schedules replicas and leaders.
//!
//! The controller is not a separate service, but the replicated state machine of shard 0. [`Controller`] implements
//! [`StateMachine`](quorate_store::rsm::StateMachine); `quorate-store` feeds it the commands of that shard's log and
//! stores its rows. Nothing here does I/O or reads a clock.
//!
//! State that must never be lost or handed out twice is **replicated**: the cluster's initial parameters; the next id;
//! the stores, with their incarnations (P7), addresses, labels and service states; the window of timestamps; the users;
//! and the configs, which say which stores form a group and which group should hold each shard.
//!
//! State that can be learned again is kept **in the leader's memory** only ([`Overview`]): where the shards are
//! ([`ShardMap`]) and which stores are up ([`Liveness`]). A new leader starts empty, and rebuilds it from heartbeats.
//!
//! The schedulers ([`operators`]) compare the desired placement with the reported one, and produce [`Operators`]. These
//! reach each shard's leader in the answers to its heartbeats, and are valid for only one epoch of the shard. So a
//! stale or unavailable controller does no harm.
//!
//! | to change | look at |
//! | --- | --- |
//! | how shards are distributed over groups | `balance` |
//! | when a replica or leader moves, and when shards split or merge | `schedule` |
//! | what a heartbeat does | `overview`, `shard_map`, `liveness` |
//! | which shards are reported to depend on a zone | `zones` |
//! | how deadlocks between transactions are found | `wait_graph` |
//! | how the state is stored | `rows` |
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

mod balance;
mod copies;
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
mod wait_graph;
mod zones;

pub use balance::balance;
pub use history::History;
pub use liveness::{DOWN_AFTER_US, Liveness};
pub use overview::{Overview, SETTLE_US};
pub use placement::{DEFAULT_GROUP, GROUP_STORES_MAX, GROUPS_MAX};
pub use quorate_proto::{Reason, Task};
pub use recovery::Survivors;
pub use schedule::{
    BEGIN_US, BorderPlan, Cluster, ClusterView, Condition, Disk, END_US, Findings, MemberView, Operator,
    Operators, REST_US, RETURN_US, RoundTrips, Running, ShardFigures, ShardView, StoreFigures, StoreInfo,
    StoreView, operators, replicas_for, seen,
};
pub use shard_map::{Known, Refused, ShardMap};
pub use state::Controller;
pub use zones::{Voters, Zones};
