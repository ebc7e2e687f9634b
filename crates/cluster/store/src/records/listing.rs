//! A copy of the log's list of replicas, which a recreated engine begins with (P10).
//!
//! Such an engine has only the replicas of the cluster's first start, and learns of the others from their leaders. Without
//! this copy, a store whose log was lost or damaged before then would take them for new ones, and let them vote.
//!
//! Codes such as P10 name rules in `docs/internals/rules.md`.

use bytes::{Buf, BufMut};
use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_storage::engine::{EngineError, Pair, View};
use quorate_storage::log::{Recovered, RecoveredShard};

use super::descriptor::{damaged, key_of};

const PREFIX: u8 = b'r';
const FORMAT: u8 = 1;

/// The record of a shard's replica and its newest removed one, as its log has them.
pub(crate) fn record(shard: ShardId, log: &RecoveredShard) -> Pair {
    let mut out = vec![FORMAT];
    for id in [log.replica, log.tombstone] {
        out.put_u8(id.is_some().into());
        out.put_u64_le(id.unwrap_or_default().0);
    }
    (key_of(PREFIX, shard.0), out.into())
}

/// Loads all records, as a log that has nothing else.
pub(crate) fn load_all(view: &dyn View) -> Result<Recovered, EngineError> {
    let mut listed = Recovered::default();
    for pair in view.scan(&[PREFIX], &[PREFIX + 1]) {
        let (key, mut value) = pair?;
        if key.len() != 9 || value.len() != 19 || value.get_u8() != FORMAT {
            return Err(damaged("replica listing"));
        }
        let mut next_id = || (value.get_u8() != 0, ReplicaId(value.get_u64_le()));
        let [replica, tombstone] = [next_id(), next_id()].map(|(is_some, id)| is_some.then_some(id));
        let log = RecoveredShard {
            replica,
            tombstone,
            ..RecoveredShard::default()
        };
        listed.shards.insert(ShardId((&key[1..]).get_u64()), log);
    }
    Ok(listed)
}
