//! The entry point for incoming messages. Drops invalid ones, compares terms, answers vote requests, and dispatches the
//! rest by role.

use crate::raft::Raft;
use crate::{Message, MessageBody, ReplicaId, Role, StepError, Storage, Term};

impl<S: Storage> Raft<S> {
    /// Handles a message from a peer, or a response that this member addressed to itself.
    pub(crate) fn step(&mut self, message: Message) -> Result<(), StepError> {
        // Responses from a sender that is not a member are ignored with their term: a removed member must not depose
        // the leader by them. Its requests are handled, because it may be a member that was added without this one
        // knowing it yet.
        if message.body.is_response() && self.tracker.progress.get(message.from).is_none() {
            return Ok(());
        }
        if message.term == Term(0) && !message.body.may_lack_term() {
            return Ok(());
        }
        // Drop messages without a sender, for another member, or with a term that could overflow.
        if message.from == ReplicaId(0) || message.to != self.id || message.term >= Term::LIMIT {
            return Ok(());
        }
        if message.term > self.term {
            if !self.higher_term(&message) {
                return Ok(());
            }
        } else if message.term < self.term && message.term != Term(0) {
            self.lower_term(&message);
            return Ok(());
        }
        let Message { from, term, body, .. } = message;
        match body {
            MessageBody::Vote {
                last_index,
                last_term,
                ..
            } => self.vote_asked(from, term, last_index, last_term, false),
            MessageBody::PreVote {
                last_index,
                last_term,
                ..
            } => self.vote_asked(from, term, last_index, last_term, true),
            body => match self.role {
                Role::Leader => self.step_leader(from, body),
                Role::Candidate | Role::PreCandidate => self.step_candidate(from, term, body),
                Role::Follower => self.step_follower(from, body),
            },
        }
    }

    /// Handles the term of a message from a later term. Returns whether to go on with the message.
    fn higher_term(&mut self, message: &Message) -> bool {
        match message.body {
            MessageBody::Vote { transfer, .. } | MessageBody::PreVote { transfer, .. } => {
                // A member that hears from a leader ignores vote requests (thesis §4.2.3, §6.4.1), unless that leader
                // asked for the election to transfer leadership.
                let hears_leader = self.config.check_quorum
                    && self.leader.is_some()
                    && self.election_elapsed < self.config.election_ticks;
                if hears_leader && !transfer {
                    return false;
                }
                if matches!(message.body, MessageBody::Vote { .. }) {
                    self.become_follower(message.term, None);
                }
            }
            // Granted pre-votes carry the term that was asked about; the campaign that follows moves to it.
            MessageBody::PreVoteResponse { reject: false } => {}
            MessageBody::Append { .. } | MessageBody::Heartbeat { .. } | MessageBody::Snapshot(_) => {
                self.become_follower(message.term, Some(message.from));
            }
            _ => self.become_follower(message.term, None),
        }
        true
    }

    /// Handles a message from an earlier term.
    fn lower_term(&mut self, message: &Message) {
        match message.body {
            // This member may have reached a higher term while it was partitioned. With pre-vote or check-quorum its
            // campaigns are ignored, so it could never rejoin. This response makes the old leader step down and learn
            // the term.
            MessageBody::Heartbeat { .. } | MessageBody::Append { .. }
                if self.config.check_quorum || self.config.pre_vote =>
            {
                let body = MessageBody::AppendResponse {
                    index: crate::Index(0),
                    reject: None,
                };
                self.send(message.from, body);
            }
            // Reject explicitly, so that a pre-candidate with a lower term learns the current one and does not wait
            // forever.
            MessageBody::PreVote { .. } => {
                self.send(message.from, MessageBody::PreVoteResponse { reject: true })
            }
            _ => {}
        }
    }

    /// Answers a vote or pre-vote request. A member votes at most once per term, and only for a candidate whose log is
    /// at least as up to date as its own (Raft paper §5.2, §5.4.1).
    fn vote_asked(
        &mut self,
        from: ReplicaId,
        term: Term,
        last_index: crate::Index,
        last_term: Term,
        pre: bool,
    ) -> Result<(), StepError> {
        let can_vote = self.vote == Some(from)
            || (self.vote.is_none() && self.leader.is_none())
            || (pre && term > self.term);
        let grant = can_vote && self.log.is_up_to_date(last_index, last_term)?;
        let answer = |reject| {
            if pre {
                MessageBody::PreVoteResponse { reject }
            } else {
                MessageBody::VoteResponse { reject }
            }
        };
        if grant {
            // Respond with the request's term, because a pre-vote does not raise this member's own term.
            self.send_in(term, from, answer(false));
            if !pre {
                self.election_elapsed = 0;
                self.vote = Some(from);
            }
        } else {
            self.send(from, answer(true));
        }
        Ok(())
    }
}
