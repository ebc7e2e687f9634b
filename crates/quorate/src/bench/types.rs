//! The commands with which `bench` reads and writes each type of value.

use clap::ValueEnum;

/// The type of the keys.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Type {
    /// SET and GET
    String,
    /// HSET and HGET of a random field
    Hash,
    /// LPUSH or RPOP, and LINDEX of the head
    List,
    /// SADD or SREM, and SISMEMBER of a random member
    Set,
    /// ZADD with a new score, and ZSCORE of a random member
    Zset,
}

/// The arguments that a command may need.
pub(super) struct Operands<'a> {
    pub(super) key: &'a [u8],
    pub(super) element: &'a [u8],
    pub(super) value: &'a [u8],
    pub(super) score: &'a [u8],
}

impl Type {
    /// Each type has keys of its own, so that one run can follow another.
    pub(super) fn first_key(self) -> [u8; 16] {
        *match self {
            Self::String => b"key-000000000000",
            Self::Hash => b"hash000000000000",
            Self::List => b"list000000000000",
            Self::Set => b"set-000000000000",
            Self::Zset => b"zset000000000000",
        }
    }

    pub(super) fn read(self, of: &Operands<'_>, send: impl FnOnce(&[&[u8]])) {
        match self {
            Self::String => send(&[b"GET", of.key]),
            Self::Hash => send(&[b"HGET", of.key, of.element]),
            Self::List => send(&[b"LINDEX", of.key, b"0"]),
            Self::Set => send(&[b"SISMEMBER", of.key, of.element]),
            Self::Zset => send(&[b"ZSCORE", of.key, of.element]),
        }
    }

    /// Sends a write. With `may_remove` it removes an element, since lists would otherwise only grow and sets stop
    /// changing.
    pub(super) fn write(self, of: &Operands<'_>, may_remove: bool, send: impl FnOnce(&[&[u8]])) {
        match self {
            Self::String => send(&[b"SET", of.key, of.value]),
            Self::Hash => send(&[b"HSET", of.key, of.element, of.value]),
            Self::List if may_remove => send(&[b"RPOP", of.key]),
            Self::List => send(&[b"LPUSH", of.key, of.value]),
            Self::Set if may_remove => send(&[b"SREM", of.key, of.element]),
            Self::Set => send(&[b"SADD", of.key, of.element]),
            Self::Zset => send(&[b"ZADD", of.key, of.score, of.element]),
        }
    }
}
