//! The ids of shards, stores and clusters. A store's identity is written into its files (P8) and sent in every
//! handshake (P7), so that foreign files and peers are rejected.
//!
//! Codes such as P8 name rules in `docs/internals/rules.md`.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty), $format:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
        pub struct $name(pub $inner);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, $format, self.0)
            }
        }
    };
}

id! {
    /// A shard: a range of the encoded key space, replicated by one Raft group. Shard 0 is the controller's.
    ShardId(u64), "{}"
}
id! {
    /// A node's persistent identity; one per data directory. Counted from 1.
    StoreId(u64), "{}"
}
id! {
    /// Identifies a cluster. Chosen once, at bootstrap.
    ClusterId(u128), "{:032x}"
}
id! {
    /// A random number chosen when a store is formatted, so that a wiped disk cannot rejoin under its old store id
    /// (P7).
    Incarnation(u128), "{:032x}"
}

/// The store that a file belongs to (P8).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Identity {
    /// The cluster.
    pub cluster: ClusterId,
    /// The store.
    pub store: StoreId,
    /// The store's incarnation.
    pub incarnation: Incarnation,
}
