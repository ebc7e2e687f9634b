//! The stages of a replica: whether it takes part in consensus, and what it waits for if not. Most stages
//! wait for a write to become durable, either in the Raft log or in the *engine*, which stores the applied
//! state. A replica that may have lost votes or entries goes through `Asking` and `StartingOver`, and then
//! follows without voting (`Untrusted`) until it has caught up; see `repair/rebuild.rs`.
//!
//! Codes such as P3 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_raft::{AppendWork, ReplicaId, Term};
use quorate_storage::StoreId;
use quorate_storage::engine::BatchSeq;

/// Another voter's answer to a replica whose log was damaged (P3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct VotersTerm {
    pub(crate) term: Term,
    /// The version of the membership that the voter has applied.
    pub(crate) conf_ver: u64,
    /// The voter is not being rebuilt itself, and has applied every membership change in its log.
    pub(crate) is_sound: bool,
}

/// The lifecycle stage of a replica. It takes part in Raft only in the last three. `host::durability` lists the steps
/// between stages.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The replica is being created. This engine batch has its initial state, and is not durable yet (P4).
    Creating { batch: BatchSeq },
    /// The log was damaged. The replica is asking the other voters for their terms (P3).
    Asking(BTreeMap<ReplicaId, VotersTerm>),
    /// The damaged log is being replaced by an empty one (P3).
    StartingOver,
    /// A forced recovery makes the replica the only member of its shard, once that is durable.
    BecomingOnlyMember,
    /// Normal operation.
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

/// The sender of the latest append or heartbeat that a replica has ignored, because it takes no part in consensus.
#[derive(Clone, Copy)]
pub(super) struct OverheardLeader {
    pub(super) store: StoreId,
    pub(super) term: Term,
    /// The tick in which the message arrived.
    pub(super) tick: u64,
}

/// A replica that follows leaders, but must not vote yet (P3).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Untrusted {
    /// The highest term in which the replica may have lost a vote or an entry.
    pub(crate) lost_term: Term,
    /// Whether the replica has applied an entry of a later term. It votes again when that is durable.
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
