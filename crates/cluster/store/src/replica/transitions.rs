//! The steps of a replica's life. Other parts decide when one is due; what it changes in the replica is here.

use quorate_member::entry_bytes;
use quorate_proto::SessionTotals;
use quorate_raft::{AppendWork, Entry, ReplicaId};
use quorate_storage::engine::BatchSeq;

use super::Replica;
use super::dividing::narrow;
use super::lease::Lease;
use super::stage::{Stage, Untrusted, VotersTerm};
use crate::records::descriptor::Descriptor;
use crate::records::forced::Forced;

/// Creation (P4).
impl Replica {
    /// A replica that begins in another stage than serving, or with marks from an earlier life.
    pub(crate) fn beginning(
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

    /// Takes the place of an empty replica of its shard, which may have heard a leader (L2).
    pub(crate) fn succeed(&mut self, empty: &mut Self) {
        self.lease = std::mem::take(&mut empty.lease);
        self.addresses = std::mem::take(&mut empty.addresses);
    }

    /// Leaves the stage of creation if its first state is durable. Returns whether it did.
    pub(crate) fn finish_creation(&mut self, is_durable: impl Fn(BatchSeq) -> bool) -> bool {
        self.stage = match self.stage {
            // A split has given it another first state.
            Stage::Creating { batch } if !is_durable(batch) => return false,
            Stage::Creating { .. } => Stage::Serving,
            _ => return false,
        };
        true
    }

    /// The log has its first records. Returns whether the descriptor has changed.
    pub(crate) fn mark_logged(&mut self) -> bool {
        std::mem::take(&mut self.descriptor.is_new)
    }
}

/// Snapshots (P5).
impl Replica {
    /// The engine has a snapshot. The core's work waits until that is durable.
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
    /// Keeps another voter's answer, if the replica still asks.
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

    /// Returns true once: when it has applied an entry of a later term than any in which it may have lost something.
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

/// Going on without a lost majority.
impl Replica {
    /// It takes no part until the forced descriptor is durable.
    pub(crate) fn become_only_member(&mut self, descriptor: Descriptor, forced: Forced) {
        self.descriptor = descriptor;
        self.recovery.forced = Some(forced);
        self.stage = Stage::BecomingOnlyMember;
    }

    /// Takes part again, if it waited for that. Returns what was forced.
    pub(crate) fn serve_alone(&mut self) -> Option<Forced> {
        let is_waiting = matches!(self.stage, Stage::BecomingOnlyMember);
        let forced = self.recovery.forced.filter(|_| is_waiting)?;
        self.stage = Stage::Serving;
        // What it knows of a leader and of other replicas is about the former members.
        self.lease = Lease::default();
        self.addresses.clear();
        Some(forced)
    }
}

/// Splits.
impl Replica {
    /// The entry of a split is applied, whether or not the shard is split by it.
    pub(crate) fn mark_split_applied(&mut self, entry: &Entry, stamp_ms: u64) {
        self.applied.stamp_ms = self.applied.stamp_ms.max(stamp_ms);
        self.mark_applied((entry.index, entry.term), entry_bytes(entry));
    }

    /// Gives up what a new shard gets. `kept` are the totals of the sessions that stay.
    pub(crate) fn split_off(&mut self, child: &Descriptor, kept: SessionTotals) {
        narrow(&mut self.descriptor, child);
        self.sessions = kept;
        self.model.forget_cached(&self.descriptor);
    }
}
