//! The transactions that share a batch, and what they have in common.
//!
//! Codes such as C17 name rules in `docs/internals/rules.md`.

use quorate_storage::ShardId;

use super::member::Member;

/// What may make a group of transactions slow.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Kind {
    pub(super) has_script: bool,
    pub(super) slow_shard: Option<ShardId>,
    pub(super) is_apart: bool,
    /// Whether its batch waits for the locks of others (C17).
    pub(super) waits: bool,
}

impl Kind {
    pub(super) fn join(self, other: Self) -> Self {
        Self {
            has_script: self.has_script || other.has_script,
            slow_shard: self.slow_shard.max(other.slow_shard),
            is_apart: self.is_apart || other.is_apart,
            waits: self.waits || other.waits,
        }
    }
}

/// The transactions of a batch.
#[derive(Default)]
pub(super) struct Admitted {
    pub(super) members: Vec<Member>,
    pub(super) kind: Kind,
    /// Whether they are several groups.
    pub(super) is_mixed: bool,
}
