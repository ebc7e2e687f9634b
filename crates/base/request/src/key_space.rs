//! The ordered key spaces, which are sharded by key range rather than by hash slot.

use std::fmt;
use std::str::FromStr;

/// An ordered key space. Its shards are ranges of keys, and it shares no key with the others or with Redis's slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum KeySpace {
    /// Plain key-value pairs, as in TiKV's raw API.
    Raw,
    /// Transactional keys with MVCC, as in TiKV's transactional API.
    Txn,
    /// etcd's keys. Its addresses are not those keys, but the names of whole key spaces of etcd, each of which has one
    /// counter of revisions and so cannot be split. Each has a shard that begins at its name.
    Etcd,
}

impl KeySpace {
    /// All ordered key spaces, in the order of their addresses.
    pub const ALL: [Self; 3] = [Self::Raw, Self::Txn, Self::Etcd];
    /// The key spaces that TiKV's clients use. Unlike `Etcd`, their shards can be split and merged at any client key.
    pub const TIKV: [Self; 2] = [Self::Raw, Self::Txn];

    /// The name that operators and clients use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Txn => "txn",
            Self::Etcd => "etcd",
        }
    }
}

impl FromStr for KeySpace {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let named = Self::TIKV
            .into_iter()
            .find(|space| space.name().eq_ignore_ascii_case(name));
        named.ok_or("the key space is neither raw nor txn")
    }
}

impl fmt::Display for KeySpace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
