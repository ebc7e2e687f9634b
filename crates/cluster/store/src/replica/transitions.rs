//! A replica's lifecycle transitions: creation, snapshot installation, rebuilding, forced recovery and
//! splits. Other modules decide when one is due; the methods here change the replica, mostly its `Stage` (see
//! `stage.rs`). A replica that is *rebuilt* may have lost votes or entries: it asks the other voters for
//! their terms, resets its log, and is `untrusted` (does not vote) until it has caught up. A *forced
//! recovery* makes it the only member of a shard that has lost its majority. Its *descriptor* is its stored
//! record of the shard's range (*span*) and members.
//!
//! Codes such as P4 name rules in `docs/internals/rules.md`.

use quorate_member::entry_bytes;
use quorate_proto::SessionTotals;
use quorate_raft::{AppendWork, Entry, ReplicaId};
use quorate_storage::engine::BatchSeq;

use super::Replica;
use super::lease::Lease;
use super::split::narrow;
use super::stage::{Stage, Untrusted, VotersTerm};
use crate::model::Outdated;
use crate::records::descriptor::Descriptor;
use crate::records::forced::Forced;

/// Creation (P4).
impl Replica {
    /// Sets the initial stage of a new replica, and the repair state that was found on disk.
    pub(crate) fn starting_in(
        self,
        stage: Stage,
        untrusted: Option<Untrusted>,
        forced: Option<Forced>,
    ) -> Self {
        let mut replica = Self {
            stage,
            untrusted,
            ..self
        };
        replica.recovery.forced = forced;
        replica
    }

    /// Inherits the lease state and addresses of the uninitialized replica that this one replaces, which may have
    /// promised a leader not to vote (L2).
    pub(crate) fn inherit_from(&mut self, empty: &mut Self) {
        self.lease = std::mem::take(&mut empty.lease);
        self.addresses = std::mem::take(&mut empty.addresses);
    }

    /// Starts serving if the replica's initial state is durable. Returns whether it did.
    pub(crate) fn finish_creation(&mut self, is_durable: impl Fn(BatchSeq) -> bool) -> bool {
        self.stage = match self.stage {
            // A split has replaced the initial state by one that is not durable yet.
            Stage::Creating { batch } if !is_durable(batch) => return false,
            Stage::Creating { .. } => Stage::Serving,
            _ => return false,
        };
        true
    }

    /// Records that the log has the replica's first records. Returns whether the descriptor changed.
    pub(crate) fn mark_logged(&mut self) -> bool {
        std::mem::take(&mut self.descriptor.is_new)
    }
}

/// Snapshots (P5).
impl Replica {
    /// Records that a snapshot was written to the engine. The log reset in `work` waits until that is durable.
    pub(crate) fn begin_install(&mut self, work: AppendWork) {
        self.stage = Stage::Installing(work);
    }

    pub(crate) fn snapshot_is_durable(&mut self) {
        self.stage = match std::mem::replace(&mut self.stage, Stage::Serving) {
            Stage::Installing(work) => Stage::Installed(work),
            stage => stage,
        };
    }

    /// Takes the core's work for a snapshot that is durable in the engine, if there is one. The replica serves again.
    pub(crate) fn take_installed(&mut self) -> Option<AppendWork> {
        if matches!(self.stage, Stage::Installed(_))
            && let Stage::Installed(work) = std::mem::replace(&mut self.stage, Stage::Serving)
        {
            return Some(work);
        }
        None
    }
}

/// Rebuilding after damage (P3).
impl Replica {
    /// Records another voter's term, if the replica is still collecting them.
    pub(crate) fn note_voters_term(&mut self, voter: ReplicaId, answer: VotersTerm) {
        if let Stage::Asking(voters) = &mut self.stage {
            let known = voters.entry(voter).or_insert(answer);
            let was_sound = known.is_sound && known.conf_ver == answer.conf_ver;
            *known = VotersTerm {
                term: known.term.max(answer.term),
                conf_ver: answer.conf_ver,
                is_sound: answer.is_sound || was_sound,
            };
        }
    }

    pub(crate) fn start_over(&mut self) {
        assert!(
            matches!(self.stage, Stage::Asking(_)),
            "the voters are asked first"
        );
        self.stage = Stage::StartingOver;
    }

    /// Returns true once, when the replica has applied an entry of a later term than any in which it may have lost
    /// data.
    pub(crate) fn notice_caught_up(&mut self) -> bool {
        let applied = self.applied.term;
        self.untrusted.as_mut().is_some_and(|untrusted| {
            applied > untrusted.lost_term && !std::mem::replace(&mut untrusted.has_caught_up, true)
        })
    }

    pub(crate) fn vote_again(&mut self) {
        self.untrusted = None;
    }
}

/// Forced recovery after the loss of a majority.
impl Replica {
    /// Adopts the forced descriptor. The replica stays out of Raft until that is durable.
    pub(crate) fn become_only_member(&mut self, descriptor: Descriptor, forced: Forced) {
        self.descriptor = descriptor;
        self.recovery.forced = Some(forced);
        self.stage = Stage::BecomingOnlyMember;
    }

    /// Resumes serving after [`Self::become_only_member`]. Returns `None` in any other stage.
    pub(crate) fn serve_alone(&mut self) -> Option<Forced> {
        let is_waiting = matches!(self.stage, Stage::BecomingOnlyMember);
        let forced = self.recovery.forced.filter(|_| is_waiting)?;
        self.stage = Stage::Serving;
        // The lease and the addresses refer to the former members.
        self.lease = Lease::default();
        self.addresses.clear();
        Some(forced)
    }
}

/// Splits.
impl Replica {
    /// Advances the applied index over a split entry, whether the split succeeded or was refused.
    pub(crate) fn mark_split_applied(&mut self, entry: &Entry, stamp_ms: u64) {
        self.applied.stamp_ms = self.applied.stamp_ms.max(stamp_ms);
        self.mark_applied((entry.index, entry.term), entry_bytes(entry));
    }

    /// Shrinks the shard by its new child's span. `kept` are the totals of the exactly-once sessions that stay.
    pub(crate) fn split_off(&mut self, child: &Descriptor, kept: SessionTotals) {
        narrow(&mut self.descriptor, child);
        self.sessions = kept;
        self.model.forget(&self.descriptor, Outdated::CachedRows);
        if child.span.database_space().is_some() {
            // The split has ended a move and left garbage, so the leader must look for background work anew.
            self.model.forget(&self.descriptor, Outdated::Proposals);
        }
    }
}
