//! Builders for store and shard heartbeats.

use quorate_proto::{Epoch, Heartbeat, MemberRole, ShardHeartbeat, ShardMember, StoreHeartbeat};
use quorate_raft::{ReplicaId, Term};
use quorate_request::Span;
use quorate_storage::{Incarnation, ShardId, StoreId};

/// The heartbeat of a store with this incarnation, number of replicas and led shards.
pub(crate) fn beat(
    (store, incarnation): (u64, u128),
    seq: u64,
    replicas: u32,
    shards: &[ShardHeartbeat],
) -> Heartbeat {
    Heartbeat {
        traffic: Default::default(),
        seq,
        store: StoreHeartbeat {
            store: StoreId(store),
            incarnation: Incarnation(incarnation),
            process: 1,
            replicas,
            leads: shards.len() as u32,
            available_bytes: None,
            is_full: false,
            is_slow: false,
            tells_after_ms: 3_500,
            usage: None,
        },
        shards: shards.to_vec(),
    }
}

/// A shard on these stores, of which the first leads. A replica's id is ten times the shard's id plus the store's.
pub(crate) fn shard(id: u64, (start, end): (u16, u16), stores: &[u64], version: u64) -> ShardHeartbeat {
    let member = |store: &u64| ShardMember {
        replica: ReplicaId(10 * id + store),
        store: StoreId(*store),
        role: MemberRole::Voter,
        is_pending: false,
    };
    ShardHeartbeat {
        shard: ShardId(id),
        span: Span::from_slots(start..end),
        epoch: Epoch { conf_ver: 1, version },
        term: Term(3),
        leader: ReplicaId(10 * id + stores[0]),
        members: stores.iter().map(member).collect(),
        bytes: None,
        load: None,
        usage: None,
    }
}
