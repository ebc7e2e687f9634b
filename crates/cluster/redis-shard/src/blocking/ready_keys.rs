//! The keys whose blocked clients must be served before other requests use them (W5).
//!
//! As in Redis, a key is *ready* from a write that may wake its clients until they are served. Here that takes a while:
//! the write is applied, a dry run wakes the clients, and their nodes send their commands. `yielding` makes the other
//! requests wait meanwhile. Keys are compared by name, since MOVE, COPY and SELECT reach into other databases.
//!
//! A *wait* is a blocked client's command at the leader. Waits are numbered as they arrive.
//!
//! Codes such as W5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_model_redis::scripts::awaited;
use quorate_model_redis::waits::{Changed, sources};
use quorate_proto::{Op, Wait};
use quorate_raft::Index;

use crate::blocking::reservations::Arrival;

#[derive(Debug, Default)]
pub(crate) struct ReadyKeys {
    /// The last write to each key whose clients may not be served yet.
    pub(crate) writes: BTreeMap<Bytes, Write>,
    /// All keys that the clients blocked on a key of `writes` use, each with the arrival time of its first client.
    pub(crate) since_us: BTreeMap<Bytes, u64>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Write {
    /// The index of its entry. 0 if it became known only when it was applied.
    pub(crate) index: Index,
    /// The number of the last wait that had arrived before it.
    pub(crate) last_wait: u64,
}

/// The keys that a request uses.
#[derive(Debug)]
pub(crate) enum UsedKeys {
    These(Vec<Bytes>),
    All,
}

impl UsedKeys {
    /// The keys that these engine rows belong to. The rows come without their shard's prefix.
    pub(crate) fn of_rows<'r>(rows: impl Iterator<Item = &'r Bytes>) -> Self {
        let keys = rows
            .filter_map(|row| awaited::named_by(row))
            .map(|named| match named {
                Changed::Key(key) => Some(key),
                Changed::Database => None,
            });
        keys.collect::<Option<_>>().map_or(Self::All, Self::These)
    }
}

/// Whether a write flushes or swaps databases.
pub(crate) fn replaces_databases(op: &Op) -> bool {
    matches!(op, Op::Flush | Op::FlushDatabases)
        || op
            .commands()
            .is_some_and(|(_, run)| awaited::replace_databases(&run.commands))
}

/// The keys of a write, unless it changes nothing that a client can see.
pub(crate) fn visible_keys(op: &Op) -> impl Iterator<Item = &Bytes> {
    let is_visible = !matches!(op, Op::Convert { .. } | Op::Sweep { .. } | Op::Settle { .. });
    op.keys().filter(move |_| is_visible)
}

impl ReadyKeys {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// When the first client arrived that is to be served on one of these keys.
    pub(crate) fn first_on<'k>(&self, keys: impl IntoIterator<Item = &'k Bytes>) -> Option<u64> {
        keys.into_iter()
            .filter_map(|key| self.since_us.get(key))
            .min()
            .copied()
    }

    /// When the first client arrived that is to be served on any key.
    pub(crate) fn first(&self) -> Option<u64> {
        self.since_us.values().min().copied()
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.since_us.contains_key(key)
    }

    /// The keys of a wait that were written after it had arrived.
    pub(crate) fn written_for<'w>(
        &self,
        wait: &'w Wait,
        arrival: Arrival,
    ) -> impl Iterator<Item = &'w Bytes> {
        let is_later = move |write: &Write| arrival.number <= write.last_wait;
        sources(wait)
            .iter()
            .filter(move |key| self.writes.get(*key).is_some_and(is_later))
    }

    /// Records an applied write. It may have been in the log before its key had a blocked client.
    pub(crate) fn applied(&mut self, key: Bytes, last_wait: u64) {
        self.writes.entry(key).or_default().last_wait = last_wait;
    }
}
