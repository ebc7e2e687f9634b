//! The watched keys that a leader passes on to its successor (V5 in `docs/internals/rules.md`). A leader tracks WATCH
//! only in memory, and gives each watched key a *mark*, a token that the later EXEC carries. Without this table, a
//! planned change of leader would abort those transactions.

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;

use crate::codec::wire;

wire! {
    /// The keys of a shard that clients watch, and that had not changed when an entry was applied.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct WatchTable {
        /// The shard.
        pub shard: ShardId,
        /// The index of that entry.
        pub index: Index,
        /// Its term.
        pub term: Term,
        /// The keys.
        pub watches: Vec<IntactWatch>,
    }

    /// A key that has not changed since WATCH gave out its mark.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct IntactWatch {
        /// The key's database.
        pub database: u8,
        /// The key.
        pub key: Bytes,
        /// The mark that EXEC will bring.
        pub mark: u128,
        /// The hash of the key's value.
        pub fingerprint: u128,
    }
}
