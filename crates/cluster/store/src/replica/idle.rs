//! Decides whether a replica is idle, and counts for how long (Z1). `store::hibernation` uses this to stop
//! the ticks of idle shards, which then *hibernate*, or are *asleep*. The controller (the shard that manages
//! the cluster) never does. A *coordinator* is a shard without keys that runs cross-shard transactions.
//!
//! Codes such as Z1 name rules in `docs/internals/rules.md`.

use quorate_proto::Query;
use quorate_raft::{Index, ProgressState, ProgressView, Term};

use super::lag::Follower;
use super::stage::Stage;
use super::steps::is_settled;
use super::{ActivityMark, Replica};
use crate::model::rsm::CONTROLLER;

impl Replica {
    #[inline]
    pub(crate) fn is_asleep(&self) -> bool {
        self.idle.is_asleep
    }

    /// The replica's term and last log index.
    pub(crate) fn position(&self) -> (Term, Index) {
        (self.raft.term(), self.raft.last_index())
    }

    /// The values that change with any activity: a new entry, an election or a served request.
    fn mark(&self) -> ActivityMark {
        ActivityMark {
            position: self.position(),
            leader: self.raft.leader(),
            served: self.load.served_in_tenure(),
        }
    }

    /// Whether the whole log is applied, and nothing waits for a tick or for the disk.
    fn is_idle(&self) -> bool {
        let descriptor = &self.descriptor;
        (self.applied.term, self.applied.index) == (self.raft.term(), self.last_taken())
            && descriptor.shard != CONTROLLER
            && !self.condition().is_busy
            // The first coordinator takes all transactions of a quiet cluster, which would otherwise wake it each time.
            && descriptor.span.coordinator_number() != Some(0)
            && !self.pending().may_have_locks
            && !self.has_writes()
            && self.admission.is_empty()
            && self
                .raft
                .reads()
                .are_all(|read| matches!(read.query, Query::Archive(_)))
            && !self.raft.awaits_log()
            && self.raft.transferring_to().is_none()
            && matches!(self.stage, Stage::Serving)
            && !self.is_being_rebuilt()
            && self.outage.is_none()
            && self.reconfiguration.plan().is_none()
            && !self.is_merging()
            && is_settled(&descriptor.conf_state, &descriptor.membership)
    }

    /// Whether the replica is idle, and nothing has happened since its last tick.
    pub(crate) fn is_undisturbed(&self) -> bool {
        self.idle.mark == self.mark() && self.is_idle()
    }

    /// Counts a tick. Returns for how many consecutive ticks the replica has been undisturbed.
    pub(crate) fn count_undisturbed_tick(&mut self) -> u64 {
        self.idle.ticks = if self.is_undisturbed() {
            self.idle.ticks + 1
        } else {
            0
        };
        self.idle.mark = self.mark();
        self.idle.ticks
    }

    /// Whether this is a leader whose followers have all acknowledged its whole log. They must also have answered since
    /// the last quorum check, or the first check after hibernation would fail. And they must count as current, because
    /// lag is not measured during hibernation.
    pub(crate) fn is_followed_by_all(&self) -> bool {
        let follows = |of: ProgressView| {
            of.state == ProgressState::Replicate && of.matched == self.raft.last_index() && of.recent_active
        };
        let is_current = |id| {
            self.lag
                .follower(self.raft.term(), id)
                .is_some_and(Follower::is_current)
        };
        self.is_leader()
            && self
                .other_voters()
                .all(|(id, _)| self.raft.progress(id).is_some_and(follows) && is_current(id))
    }

    /// When, by the steady clock, the leader next has keys or exactly-once sessions to remove. `None` if it has such
    /// work, or does not know (Z4).
    pub(crate) fn next_work_ms(&mut self) -> Option<u64> {
        let sessions_ms = self.next_session_expiry_ms()?;
        Some(self.model.next_work_ms(&self.state())?.min(sessions_ms))
    }

    pub(crate) fn fall_asleep(&mut self) {
        assert!(
            self.is_undisturbed(),
            "shard {} sleeps with work to do",
            self.descriptor.shard
        );
        self.lease.give_up();
        self.free_buffers();
        self.load.set_zero(self.tenure());
        self.idle.mark = self.mark();
        self.lag.set_caught_up();
        self.idle.is_asleep = true;
    }

    pub(crate) fn end_hibernation(&mut self) {
        self.idle.ticks = 0;
        self.idle.is_asleep = false;
    }

    /// Whether term and leader are unchanged since the last tick.
    pub(crate) fn has_same_leader(&self) -> bool {
        (self.idle.mark.position.0, self.idle.mark.leader) == (self.raft.term(), self.raft.leader())
    }
}
