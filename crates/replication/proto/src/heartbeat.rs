//! Heartbeats from stores to the controller's leader, like TiKV's store and region heartbeats to PD. They report the
//! state of the store and of the shards that it leads, and their answers carry the schedulers' orders. They are
//! unrelated to Raft's heartbeats.
//!
//! A heartbeat may be stale, and its sender may have been deposed without knowing it. So heartbeats only guide
//! schedulers and operators; no decision that affects safety relies on them.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::{Incarnation, ShardId, StoreId};

use crate::codec::{Added, AtMost, Fixed, wire};
use crate::{Epoch, Manage, Service, ShardMember, ShardUsage, ShardWork, StoreRecord, StoreUsage, Traffic};

/// The most orders in one [`HeartbeatAnswer`]. The rest follow in the next.
pub const ORDERS_MAX: usize = 64;
/// The most shards in one [`Heartbeat`]. A store with more sends the next heartbeat as soon as this one is answered.
pub const HEARTBEAT_SHARDS_MAX: usize = 512;

wire! {
    /// Sent periodically by every store to the controller's leader.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Heartbeat {
        /// The commands of the store's clients.
        pub traffic: Traffic as Added,
        /// A sequence number per sending process, from 1.
        pub seq: u64,
        /// The state of the store.
        pub store: StoreHeartbeat,
        /// Shards that the store leads: all that have changed, and the others occasionally, in case a heartbeat was
        /// lost.
        pub shards: Vec<ShardHeartbeat> as AtMost<HEARTBEAT_SHARDS_MAX>,
    }

    /// The state of a store.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct StoreHeartbeat {
        /// The store.
        pub store: StoreId,
        /// The number drawn when it was formatted (P7).
        pub incarnation: Incarnation,
        /// The random id of the store's process, which changes at each start.
        pub process: u64 as Fixed,
        /// Replicas that it holds, including the controller's.
        pub replicas: u32,
        /// Shards that it leads, including the controller's.
        pub leads: u32,
        /// Bytes that are free on its disk, if known.
        pub available_bytes: Option<u64>,
        /// The disk is nearly full (H1), so the store accepts nothing that needs space.
        pub is_full: bool,
        /// Its disk is too slow (H2).
        pub is_slow: bool,
        /// A replica on this store reports itself as a [`Survivor`](crate::Survivor) after this many milliseconds
        /// without a leader.
        pub tells_after_ms: u64,
        /// Its disk, workers and distances.
        pub usage: Option<StoreUsage> as Added,
    }

    /// The state of a shard, as its leader reports it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ShardHeartbeat {
        /// The shard.
        pub shard: ShardId,
        /// The shard's key range; empty for shard 0.
        pub span: Span,
        /// The version of the shard that this describes.
        pub epoch: Epoch,
        /// The leader's term.
        pub term: Term,
        /// The replica that leads, one of `members`.
        pub leader: ReplicaId,
        /// The replicas of the shard, sorted by id.
        pub members: Vec<ShardMember>,
        /// Bytes of keys and values, roughly. None until the leader has counted them.
        pub bytes: Option<u64>,
        /// Reads and writes per second, lately. None until the leader has led for long enough to know.
        pub load: Option<u64>,
        /// Its load as work, and its borders.
        pub usage: Option<ShardUsage> as Added,
    }

    /// A store's current state, sent to a node that asks whether it may stop without costing any shard its majority. It
    /// covers only the shards of which that node has a replica.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    pub struct StopReport {
        /// The store is shutting down, has reserved its stop, or is asking for a reservation.
        pub is_stopping: bool,
        /// Its disk is too slow (H2).
        pub is_slow: bool,
        /// The stores that it is connected to.
        pub peers: Vec<StoreId>,
        /// For each of its replicas, whether it can vote. One that is being rebuilt cannot (P3).
        pub can_vote: BTreeMap<ShardId, bool>,
        /// The shards that it leads. A member is pending here unless it has just been seen to keep up.
        pub led: Vec<ShardHeartbeat>,
    }
}

impl ShardHeartbeat {
    /// The shard's work, if its leader knows it.
    #[must_use]
    pub fn work(&self) -> Option<&ShardWork> {
        self.usage.as_ref()?.work.as_ref()
    }

    /// The store that leads.
    #[must_use]
    pub fn leader_store(&self) -> Option<StoreId> {
        let leader = self.members.iter().find(|member| member.replica == self.leader);
        leader.map(|member| member.store)
    }
}

wire! {
    /// The answer to a [`Heartbeat`], from the controller's leader.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct HeartbeatAnswer {
        /// The process that sent the heartbeat.
        pub process: u64 as Fixed,
        /// The heartbeat's number.
        pub seq: u64,
        /// The term of the controller's leader. A leader of another term knows none of the heartbeats that this one
        /// received.
        pub term: Term,
        /// Orders for shards that the sender of the heartbeat leads.
        pub orders: Vec<Order> as AtMost<ORDERS_MAX>,
    }

    /// A change that the controller's schedulers request from a shard's leader; an *operator* in PD's terms.
    ///
    /// An order may be lost, delayed or duplicated without harm. The leader ignores it unless the shard has exactly the
    /// given epoch, and then treats it like an operator's request.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Order {
        /// The shard.
        pub shard: ShardId,
        /// The epoch that the shard must have.
        pub epoch: Epoch,
        /// The change.
        pub wish: Manage,
    }

    /// A store as the controller's leader sees it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct StoreRow {
        /// Its registration.
        pub record: StoreRecord,
        /// Whether it is active, draining or removed.
        pub service: Service,
        /// Whether it is alive.
        pub state: StoreState,
        /// Milliseconds since its last heartbeat, or since the controller's leader took over.
        pub silent_ms: u64,
        /// Its last heartbeat since the controller's leader was elected, if there was one.
        pub last: Option<StoreHeartbeat>,
        /// What it holds, according to the shard map.
        pub counts: StoreCounts,
    }

    /// Whether a store is alive, by the clock of the controller's leader.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum StoreState {
        /// Its heartbeats arrive.
        Up = 1,
        /// No heartbeat since the controller's leader was elected, but it is too early to call it down.
        Unheard = 2,
        /// No heartbeat for too long.
        Down = 3,
    }

    /// What a store holds, according to the shard map.
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub struct StoreCounts {
        /// Replicas.
        pub replicas: u32,
        /// Learners among them.
        pub learners: u32,
        /// Pending replicas among them (see [`ShardMember::is_pending`]).
        pub pending: u32,
        /// Shards that it leads.
        pub leads: u32,
        /// Bytes of keys and values in its replicas, as far as their leaders have counted them.
        pub bytes: u64,
    }

    /// A shard as the controller's leader knows it.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ShardRow {
        /// The last report of its leader.
        pub last: ShardHeartbeat,
        /// Milliseconds since then.
        pub age_ms: u64,
    }
}
