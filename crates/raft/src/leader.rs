//! The leader's side of the protocol: accepting proposals, tracking followers' responses to advance the commit index,
//! serving read index requests, and transferring leadership.

use crate::confchange::Changer;
use crate::quorum::VoteResult;
use crate::raft::{Proposed, Raft};
use crate::read_only::ReadRequest;
use crate::{
    Buffers, ConfChange, ConfChangeError, Index, MessageBody, Payload, ProgressState, ProposeError,
    ReadContext, ReadOnlyOption, ReadState, RejectHint, ReplicaId, Role, StepError, Storage, Term,
};

impl<S: Storage> Raft<S> {
    pub(crate) fn step_leader(&mut self, from: ReplicaId, body: MessageBody) -> Result<(), StepError> {
        match body {
            MessageBody::Propose { payloads } => {
                self.propose(payloads)?;
                return Ok(());
            }
            MessageBody::ReadIndex { context } => {
                let from = Some(from).filter(|from| *from != self.id);
                return self.read_index(ReadRequest { from, context });
            }
            _ => {}
        }
        // Ignore all other messages unless they come from a member.
        let Some(at) = self.tracker.progress.position(from) else {
            return Ok(());
        };
        match body {
            MessageBody::AppendResponse { index, reject: None } => self.accepted(at, index),
            MessageBody::AppendResponse {
                index,
                reject: Some(hint),
            } => self.rejected(at, index, hint),
            MessageBody::HeartbeatResponse { context } => self.heartbeat_answered(at, context),
            MessageBody::TransferLeader { target } => self.transfer(target),
            MessageBody::Append { .. }
            | MessageBody::Heartbeat { .. }
            | MessageBody::Snapshot(_)
            | MessageBody::Vote { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::PreVote { .. }
            | MessageBody::PreVoteResponse { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexResponse { .. }
            | MessageBody::Propose { .. }
            | MessageBody::ReadIndex { .. } => Ok(()),
        }
    }

    // ---- proposals ----

    /// Checks that this member currently accepts proposals.
    pub(crate) fn may_propose(&self) -> Result<(), ProposeError> {
        if self.role != Role::Leader {
            return Err(ProposeError::NotLeader { leader: self.leader });
        }
        if self.tracker.progress.get(self.id).is_none() {
            // A removed leader accepts no proposals while it waits to step down.
            return Err(ProposeError::NotLeader { leader: None });
        }
        match self.transferee {
            Some(target) => Err(ProposeError::TransferInProgress { target }),
            None => Ok(()),
        }
    }

    /// Checks that `change` will be valid when it is applied. Only one change may be pending, so it will be applied to
    /// the current configuration (thesis §4.1). The empty change, which leaves a joint configuration, is required in a
    /// joint configuration and refused outside one.
    pub(crate) fn check_conf_change(&self, change: &ConfChange) -> Result<(), ProposeError> {
        if self.config.disable_conf_change_validation {
            return Ok(());
        }
        if self.pending_conf_index > self.log.applied {
            return Err(ProposeError::ConfChangePending {
                until: self.pending_conf_index,
            });
        }
        let joint = self.tracker.config.voters.is_joint();
        if joint && !change.changes.is_empty() {
            return Err(ProposeError::ConfChangeInJoint);
        }
        if !joint && change.changes.is_empty() {
            return Err(ProposeError::ConfChange(ConfChangeError::NotJoint));
        }
        let changer = Changer {
            tracker: &self.tracker,
            last_index: self.log.last_index(),
        };
        changer.change(change).map(drop).map_err(ProposeError::ConfChange)
    }

    /// Appends proposals, and returns the term and index of the first. An invalid membership change becomes an empty
    /// entry.
    pub(crate) fn propose(&mut self, mut payloads: impl Proposed) -> Result<(Term, Index), StepError> {
        self.may_propose()?;
        let first = self.log.last_index().next();
        let pending_before = self.pending_conf_index;
        for (at, payload) in payloads.as_mut().iter_mut().enumerate() {
            let Payload::ConfChange(change) = payload else {
                continue;
            };
            if self.check_conf_change(change).is_ok() {
                self.pending_conf_index = Index(first.0 + at as u64);
            } else {
                *payload = Payload::Normal(bytes::Bytes::new());
            }
        }
        if !self.append_proposals(payloads) {
            self.pending_conf_index = pending_before;
            return Err(ProposeError::TooManyUncommittedBytes.into());
        }
        self.broadcast_append()?;
        Ok((self.term, first))
    }

    // ---- replication ----

    /// Handles an acknowledgement: the member at position `at` of the progress map has stored the log up to `index`.
    pub(crate) fn accepted(&mut self, at: usize, index: Index) -> Result<(), StepError> {
        let last = self.log.last_index();
        let from = self.tracker.progress.id_at(at);
        let own = from == self.id;
        let progress = self.tracker.progress.at_mut(at);
        progress.recent_active = true;
        if index > last {
            return Ok(()); // invalid: the index is past the leader's own log
        }
        // A response that repeats the match index still ends probing.
        let probed = progress.matched == index && progress.state == ProgressState::Probe;
        if !progress.maybe_update(index) && !probed {
            return Ok(());
        }
        match progress.state {
            ProgressState::Probe => progress.become_replicate(),
            // The follower can be caught up from the log again, even if it installed another snapshot than the pending
            // one.
            ProgressState::Snapshot if progress.matched.next() >= self.log.first_index()? => {
                progress.become_probe();
                progress.become_replicate();
            }
            ProgressState::Snapshot => {}
            ProgressState::Replicate => progress.inflights.free_up_to(index),
        }
        let can_bump_commit = progress.can_bump_commit(self.log.commit);
        let matched = progress.matched;
        // The commit index can advance only if this member's match index is now above it.
        if matched > self.log.commit && self.maybe_commit()? {
            self.release_early_reads()?;
            // With gathered appends a new commit index alone causes no message. It goes with the next append or
            // heartbeat (docs/adr/0002).
            if !self.config.gather_appends {
                self.broadcast_append()?;
            }
        } else if !own && can_bump_commit && !self.config.gather_appends {
            self.send_append(from)?;
        }
        if !own {
            if self.config.gather_appends {
                self.queue_new_entries(at);
            } else {
                // The in-flight window may have space for several messages now.
                while self.maybe_send_append(at, false, &mut Buffers::default())? {}
            }
            if self.transferee == Some(from) && matched == self.log.last_index() {
                self.send(from, MessageBody::TimeoutNow);
            }
        }
        Ok(())
    }

    fn queue_new_entries(&mut self, at: usize) {
        let last = self.log.last_index();
        let progress = self.tracker.progress.at_mut(at);
        if progress.next <= last {
            progress.queue_append(crate::progress::PendingAppend::IfNeeded);
            self.has_pending_appends = true;
        }
    }

    fn rejected(&mut self, at: usize, rejected: Index, hint: RejectHint) -> Result<(), StepError> {
        // The leader's entries with a higher term than the follower's at the hint cannot be in the follower's log.
        // Skipping them lets both sides go back by whole terms instead of single entries.
        let next_probe = if hint.term > Term(0) {
            self.log.find_conflict_by_term(hint.index, hint.term)?.0
        } else {
            hint.index
        };
        let from = self.tracker.progress.id_at(at);
        let progress = self.tracker.progress.at_mut(at);
        progress.recent_active = true;
        if progress.maybe_decrease(rejected, next_probe) {
            if progress.state == ProgressState::Replicate {
                progress.become_probe();
            }
            self.send_append(from)?;
        }
        Ok(())
    }

    fn heartbeat_answered(&mut self, at: usize, context: Option<ReadContext>) -> Result<(), StepError> {
        let last = self.log.last_index();
        let from = self.tracker.progress.id_at(at);
        let progress = self.tracker.progress.at_mut(at);
        progress.heartbeat_answered();
        // The follower is reachable, but is lagging or being probed. Send an append, in case earlier ones were lost.
        if progress.matched < last || progress.state == ProgressState::Probe {
            self.send_append(from)?;
        }
        let Some(context) = context.filter(|_| self.config.read_only == ReadOnlyOption::Safe) else {
            return Ok(());
        };
        self.acknowledge_read(from, context);
        Ok(())
    }

    // ---- reads ----

    pub(crate) fn read_index(&mut self, request: ReadRequest) -> Result<(), StepError> {
        // Before an entry of its term is committed a leader does not know the commit index (Raft paper §8).
        if !self.committed_in_term() {
            // A request that is repeated gets one answer.
            if !self.early_reads.contains(&request) {
                self.early_reads.push(request);
            }
            return Ok(());
        }
        if self.config.read_only == ReadOnlyOption::LeaseBased {
            self.answer_read(request, self.log.commit);
            return Ok(());
        }
        // If the leader is the only voter, its own acknowledgement is enough.
        let own_vote = |id| (id == self.id).then_some(true);
        if self.read_only.newest().is_none()
            && self.tracker.config.voters.vote_result(own_vote) == VoteResult::Won
        {
            self.answer_read(request, self.log.commit);
            return Ok(());
        }
        self.read_only.add(request, self.log.commit);
        if !self.acknowledge_read(self.id, request.context) {
            self.broadcast_heartbeat(Some(request.context));
        }
        Ok(())
    }

    /// Records a heartbeat response for the reads of `context`. Returns whether a quorum has now confirmed them.
    fn acknowledge_read(&mut self, from: ReplicaId, context: ReadContext) -> bool {
        let Some(acks) = self.read_only.acknowledge(from, context) else {
            return false;
        };
        let vote = |id| acks.contains(&id).then_some(true);
        let is_confirmed = self.tracker.config.voters.vote_result(vote) == VoteResult::Won;
        if is_confirmed {
            for (request, index) in self.read_only.confirm(context) {
                self.answer_read(request, index);
            }
        }
        is_confirmed
    }

    fn release_early_reads(&mut self) -> Result<(), StepError> {
        if !self.early_reads.is_empty() && self.committed_in_term() {
            for request in core::mem::take(&mut self.early_reads) {
                self.read_index(request)?;
            }
        }
        Ok(())
    }

    fn answer_read(&mut self, request: ReadRequest, index: Index) {
        let context = request.context;
        match request.from {
            None => self.read_states.push(ReadState { index, context }),
            Some(to) => self.send(to, MessageBody::ReadIndexResponse { index, context }),
        }
    }

    // ---- transfer ----

    /// Hands leadership to `target` once its log is complete (thesis §3.10).
    pub(crate) fn transfer(&mut self, target: ReplicaId) -> Result<(), StepError> {
        let last = self.log.last_index();
        let Some(progress) = self
            .tracker
            .progress
            .get(target)
            .filter(|progress| !progress.is_learner)
        else {
            return Ok(());
        };
        let up_to_date = progress.matched == last;
        if self.transferee == Some(target) {
            return Ok(()); // this transfer is already in progress
        }
        // A newer request replaces an older one. A transfer to the leader itself cancels it.
        self.transferee = None;
        if target == self.id {
            return self.leave_joint_if_due();
        }
        self.election_elapsed = 0;
        self.transferee = Some(target);
        if up_to_date {
            self.send(target, MessageBody::TimeoutNow);
        } else {
            self.send_append(target)?;
        }
        Ok(())
    }
}
