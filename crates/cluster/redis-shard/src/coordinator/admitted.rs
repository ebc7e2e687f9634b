//! The cross-shard transactions that a coordinator has put into one *batch*, to lock their keys and commit together.
//!
//! Transactions that share a lock or a client's connection form a *group*. `admission` puts several groups into a batch only
//! if they are of the same `Kind`, so that a slow group does not delay quick ones.
//!
//! Codes such as C17 name rules in `docs/internals/rules.md`.

use quorate_storage::ShardId;

use super::member::Member;

/// What may make a group of transactions slow.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Kind {
    pub(super) has_script: bool,
    /// A shard that it needs, and whose last answer to a request for locks was late.
    pub(super) slow_shard: Option<ShardId>,
    /// Whether it shares a batch with no other group, because it was in a batch whose scripts ran for too long.
    pub(super) is_apart: bool,
    /// Whether its batch waits for the locks of others (C17).
    pub(super) waits: bool,
}

impl Kind {
    /// The kind of the union of two groups.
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
