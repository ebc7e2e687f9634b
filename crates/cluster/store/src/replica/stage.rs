//! The stages of a replica: whether it takes part in consensus, and what it waits for if not.

use std::collections::BTreeMap;

use quorate_raft::{AppendWork, ReplicaId, Term};
use quorate_storage::engine::BatchSeq;

/// Another voter's answer to a replica whose log was damaged (P3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct VotersTerm {
    pub(crate) term: Term,
    /// The version of the membership that the voter has applied.
    pub(crate) conf_ver: u64,
    pub(crate) is_sound: bool,
}

/// The stage of a replica. It takes part in consensus only in the last three. `durability` has the steps from one to
/// the next.
#[derive(Debug)]
pub(crate) enum Stage {
    /// It is being created: this batch of the engine has its first state, and is not durable yet (P4).
    Creating { batch: BatchSeq },
    /// Its log was damaged. It asks the other voters for their terms (P3).
    Asking(BTreeMap<ReplicaId, VotersTerm>),
    /// Its log is being started over (P3).
    StartingOver,
    /// It becomes the only member of a shard that lost its majority, once that is durable.
    BecomingOnlyMember,
    /// It takes part.
    Serving,
    /// The engine has a snapshot that is not durable yet (P5).
    Installing(AppendWork),
    /// The snapshot is durable in the engine. The next log write resets the log to it (P5).
    Installed(AppendWork),
}

impl Stage {
    /// Whether the replica takes part in consensus.
    pub(crate) fn takes_part(&self) -> bool {
        matches!(self, Stage::Serving | Stage::Installing(_) | Stage::Installed(_))
    }

    pub(crate) fn is_installing(&self) -> bool {
        matches!(self, Stage::Installing(_) | Stage::Installed(_))
    }
}

/// A replica that follows leaders, but must not vote yet (P3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Untrusted {
    /// The highest term in which it may have lost something.
    pub(crate) lost_term: Term,
    /// Whether it has applied an entry of a later term. It votes again when that is durable.
    pub(crate) has_caught_up: bool,
}

impl Untrusted {
    pub(crate) fn since(lost_term: Term) -> Self {
        Self {
            lost_term,
            has_caught_up: false,
        }
    }
}
