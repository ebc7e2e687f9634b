//! Lists a shard's Raft members with their roles, and says whether each keeps up with the leader's log. Also passes ticks
//! and the leader's commit index to `lag`, which measures that.

use quorate_proto::{MemberRole, ShardMember};
use quorate_raft::{MessageBody, ProgressState, ProgressView, ReplicaId, Term};
use quorate_storage::StoreId;

use crate::replica::Replica;

impl Replica {
    /// Records the leader's commit index, until this replica has caught up.
    #[inline]
    pub(crate) fn note_leaders_commit(&mut self, term: Term, body: &MessageBody) {
        if !self.lag.has_caught_up() && term >= self.raft.term() {
            self.lag.hear_leader(body, self.applied.index);
        }
    }

    pub(crate) fn lag_tick(&mut self, election_ticks: u32, is_connected: impl Fn(StoreId) -> bool) {
        if !self.is_leader() {
            return self.lag.follower_tick(self.applied.index, election_ticks);
        }
        if self.applied.term == self.raft.term() {
            self.lag.set_caught_up();
        }
        let members = self.descriptor.membership.members.iter().copied();
        let others = members.filter(|(id, _)| *id != self.descriptor.replica);
        self.lag
            .leader_tick(&self.raft, others, is_connected, election_ticks);
    }
}

/// Whether the leader cannot count on a member: it is unreachable, new, silent or far behind, or gets a snapshot.
pub(crate) fn is_pending(replica: &Replica, id: ReplicaId) -> bool {
    match replica.lag.follower(replica.raft.term(), id) {
        Some(follower) => follower.is_behind(),
        None => replica.descriptor.conf_state.learners.contains(&id),
    }
}

/// Whether the leader sees a member keep up at this moment. Unlike [`is_pending`], this gives no benefit of the doubt.
pub(crate) fn keeps_up(replica: &Replica, id: ReplicaId, election_ticks: u32) -> bool {
    let is_fed = |progress: ProgressView| progress.state == ProgressState::Replicate;
    let follower = replica.lag.follower(replica.raft.term(), id);
    id == replica.descriptor.replica
        || follower.is_some_and(|follower| follower.keeps_up(election_ticks))
            && replica.raft.progress(id).is_some_and(is_fed)
}

/// The members of the shard, as far as the replica has applied.
pub(crate) fn members_of(replica: &Replica) -> Vec<ShardMember> {
    let descriptor = &replica.descriptor;
    let conf = &descriptor.conf_state;
    let role = |id: &ReplicaId| {
        let is_outgoing = conf.voters_outgoing.contains(id);
        if conf.learners.contains(id) {
            MemberRole::Learner
        } else if !conf.voters.contains(id) {
            MemberRole::Outgoing
        } else if conf.voters_outgoing.is_empty() || is_outgoing {
            MemberRole::Voter
        } else {
            MemberRole::Incoming
        }
    };
    let member = |(id, store): &(ReplicaId, StoreId)| ShardMember {
        replica: *id,
        store: *store,
        role: role(id),
        is_pending: is_pending(replica, *id),
    };
    descriptor.membership.members.iter().map(member).collect()
}
