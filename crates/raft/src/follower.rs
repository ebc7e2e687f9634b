//! Message handling on followers and candidates: appending the leader's entries, accepting snapshots, and forwarding
//! proposals, reads and transfer requests to the leader.

use alloc::boxed::Box;

use crate::election::Campaign;
use crate::raft::Raft;
use crate::{
    Entry, Index, Message, MessageBody, ProposeError, ReadOnlyOption, ReadState, RejectHint, ReplicaId, Role,
    Snapshot, StepError, Storage, Term,
};

impl<S: Storage> Raft<S> {
    pub(crate) fn step_candidate(
        &mut self,
        from: ReplicaId,
        term: Term,
        body: MessageBody,
    ) -> Result<(), StepError> {
        match body {
            // Somebody else won this term (Raft paper §5.2).
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } | MessageBody::Snapshot(_) => {
                self.become_follower(term, Some(from));
                self.step_follower(from, body)
            }
            MessageBody::VoteResponse { reject } if self.role == Role::Candidate => {
                self.count_vote(from, !reject)
            }
            MessageBody::PreVoteResponse { reject } if self.role == Role::PreCandidate => {
                self.count_vote(from, !reject)
            }
            MessageBody::Propose { .. } => Err(ProposeError::NotLeader { leader: None }.into()),
            MessageBody::VoteResponse { .. }
            | MessageBody::PreVoteResponse { .. }
            | MessageBody::AppendResponse { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::Vote { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::TimeoutNow
            | MessageBody::TransferLeader { .. }
            | MessageBody::ReadIndex { .. }
            | MessageBody::ReadIndexResponse { .. } => Ok(()),
        }
    }

    pub(crate) fn step_follower(&mut self, from: ReplicaId, body: MessageBody) -> Result<(), StepError> {
        match body {
            MessageBody::Append {
                prev_index,
                prev_term,
                commit,
                entries,
            } => {
                self.heard_from_leader(from);
                self.take_append(from, prev_index, prev_term, commit, entries)
            }
            MessageBody::Heartbeat { commit, context } => {
                self.heard_from_leader(from);
                self.log.commit_to(commit)?;
                self.send(from, MessageBody::HeartbeatResponse { context });
                Ok(())
            }
            MessageBody::Snapshot(snapshot) => {
                self.heard_from_leader(from);
                self.take_snapshot(from, snapshot)
            }
            MessageBody::Propose { payloads } => match self.leader {
                Some(leader) if !self.config.disable_proposal_forwarding => {
                    self.send(leader, MessageBody::Propose { payloads });
                    Ok(())
                }
                leader => Err(ProposeError::NotLeader { leader }.into()),
            },
            MessageBody::TransferLeader { .. } => {
                // Without a leader the request is lost, and must be repeated.
                if let Some(leader) = self.leader {
                    self.send(leader, body);
                }
                Ok(())
            }
            MessageBody::ReadIndex { .. } => {
                // Also dropped without a leader. The original sender is kept, so that the leader responds to it
                // directly.
                if let Some(leader) = self.leader {
                    self.messages.push(Message {
                        from,
                        to: leader,
                        term: Term(0),
                        body,
                    });
                }
                Ok(())
            }
            // The leader wants this member to take over, so it campaigns without a pre-vote (thesis §3.10).
            MessageBody::TimeoutNow => self.hup(Campaign::Transfer),
            MessageBody::ReadIndexResponse { index, context } => {
                self.read_states.push(ReadState { index, context });
                Ok(())
            }
            MessageBody::AppendResponse { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::Vote { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::PreVoteResponse { .. } => Ok(()),
        }
    }

    fn heard_from_leader(&mut self, leader: ReplicaId) {
        self.election_elapsed = 0;
        self.leaderless_ticks = 0;
        if self.leader.is_none() && self.config.priority > 0 {
            self.draw_election_timeout();
        }
        self.leader = Some(leader);
    }

    /// Makes a follower forget its leader, so that it can vote at once. Ignored with lease-based reads, which rely on
    /// followers not voting while they have a leader.
    pub(crate) fn forget_leader(&mut self) {
        if self.role == Role::Follower && self.config.read_only != ReadOnlyOption::LeaseBased {
            self.leader = None;
        }
    }

    fn take_append(
        &mut self,
        from: ReplicaId,
        prev: Index,
        prev_term: Term,
        commit: Index,
        entries: alloc::vec::Vec<Entry>,
    ) -> Result<(), StepError> {
        if !is_contiguous(prev, prev_term, self.term, &entries) {
            return Ok(()); // malformed: no correct leader sends this
        }
        if prev < self.log.commit {
            // A stale append. The log already matches the leader's up to the commit index.
            let index = self.log.commit;
            self.send(from, MessageBody::AppendResponse { index, reject: None });
            return Ok(());
        }
        if let Some(index) = self.log.maybe_append(prev, prev_term, entries, commit)? {
            self.send(from, MessageBody::AppendResponse { index, reject: None });
            return Ok(());
        }
        // The hint skips whole terms: entries of a higher term than the leader has at `prev` cannot match.
        let (index, term) = self
            .log
            .find_conflict_by_term(prev.min(self.log.last_index()), prev_term)?;
        let reject = Some(RejectHint { index, term });
        self.send(from, MessageBody::AppendResponse { index: prev, reject });
        Ok(())
    }

    fn take_snapshot(&mut self, from: ReplicaId, snapshot: Box<Snapshot>) -> Result<(), StepError> {
        let meta = &snapshot.meta;
        if meta.term > self.term || meta.index >= Index::LIMIT || meta.conf_state.validate().is_err() {
            return Ok(()); // malformed: no correct leader sends this
        }
        let restored = self.restore(snapshot)?;
        let index = if restored {
            self.log.last_index()
        } else {
            self.log.commit
        };
        self.send(from, MessageBody::AppendResponse { index, reject: None });
        Ok(())
    }

    /// Replaces the log and the configuration with the snapshot's, if it is ahead of the commit index. Returns whether
    /// it did.
    fn restore(&mut self, snapshot: Box<Snapshot>) -> Result<bool, StepError> {
        let meta = &snapshot.meta;
        if meta.index <= self.log.commit || self.role != Role::Follower {
            return Ok(false);
        }
        // Ignore a snapshot whose configuration does not include this member.
        let state = &meta.conf_state;
        let lists = [&state.voters, &state.learners, &state.voters_outgoing];
        if lists.iter().all(|list| !list.contains(&self.id)) {
            return Ok(false);
        }
        if self.log.matches(meta.index, meta.term)? {
            // The log has all of it already, and only the commit index is new.
            self.log.commit_to(meta.index)?;
            return Ok(false);
        }
        // Entries that are still being applied may include membership changes, which would then be applied on top of
        // the snapshot's configuration. Refuse for now: the leader sees no progress, and sends a snapshot again.
        if self.log.is_applying() {
            return Ok(false);
        }
        let state = meta.conf_state.clone();
        self.log.restore(snapshot);
        let last = self.log.last_index();
        self.tracker = self.tracker.restore(&state, last);
        if let Some(progress) = self.tracker.progress.get_mut(self.id) {
            progress.maybe_update(last);
        }
        Ok(true)
    }
}

/// Whether entries follow `prev` without gaps, in terms that never fall and are not past the leader's.
fn is_contiguous(prev: Index, prev_term: Term, term: Term, entries: &[Entry]) -> bool {
    let mut last = (prev, prev_term);
    entries.iter().all(|entry| {
        let follows =
            last.0.0.checked_add(1) == Some(entry.index.0) && entry.term >= last.1 && entry.term <= term;
        last = (entry.index, entry.term);
        follows
    })
}
