//! [`RawNode`], the interface through which an application drives one member of a Raft group.
//!
//! Codes such as L4 name rules in `docs/internals/rules.md`.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;

use crate::confchange::Changer;
use crate::progress::Progress;
use crate::quorum::VoteResult;
use crate::raft::Raft;
use crate::raft_log::total_bytes;
use crate::read_only::ReadRequest;
use crate::tracker::Tracker;
use crate::{
    AppendDone, AppendWork, ApplyWork, Buffers, ConfChange, ConfChangeError, ConfState, Config, Entry,
    HardState, Index, Message, MessageBody, ProgressState, ProgressView, ReadContext, Ready, ReplicaId, Role,
    SoftState, StartError, Status, StepError, Storage, StorageError, Term,
};

/// One member of a Raft group.
///
/// The driver (the application that does the I/O) passes it messages ([`RawNode::step`]), ticks ([`RawNode::tick`]) and
/// proposals ([`RawNode::propose`]). While [`RawNode::has_ready`] is true, it takes a [`Ready`], carries out its work,
/// and reports that with [`RawNode::advance`]. The [guide](crate::guide) has a complete example.
pub struct RawNode<S: Storage> {
    pub(crate) raft: Raft<S>,
    seen_soft_state: SoftState,
    seen_hard_state: HardState,
    /// With synchronous writes: the completions that [`RawNode::advance`] must report.
    on_advance: OnAdvance,
    /// Batches handed out to be applied: last index, limit bytes, payload bytes.
    applying: VecDeque<(Index, u64, u64)>,
}

#[derive(Default)]
struct OnAdvance {
    own: Vec<Message>,
    done: Option<AppendDone>,
    applied: Option<Index>,
}

impl<S: Storage> RawNode<S> {
    /// Creates a member from the state in `storage`. It starts as a follower.
    ///
    /// # Errors
    ///
    /// [`StartError`] if the settings are invalid, or if storage fails or is inconsistent. For example, a commit or
    /// applied index past the end of the log means that entries were lost. Such a member must not run, because it may
    /// have acknowledged them.
    pub fn new(config: Config, storage: S) -> Result<Self, StartError> {
        config.validate()?;
        let raft = Raft::new(config, storage)?;
        Ok(Self {
            seen_soft_state: raft.soft_state(),
            seen_hard_state: raft.hard_state(),
            raft,
            on_advance: OnAdvance::default(),
            applying: VecDeque::new(),
        })
    }

    /// The storage.
    pub fn storage(&self) -> &S {
        &self.raft.log.storage
    }

    /// Mutable access to the storage, for writing a Ready's [`AppendWork`].
    pub fn storage_mut(&mut self) -> &mut S {
        &mut self.raft.log.storage
    }

    /// Advances the logical clock by one tick, which drives election timeouts and heartbeats.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn tick(&mut self) -> Result<(), StepError> {
        self.raft.tick()
    }

    /// Starts an election now (a pre-vote first, if configured); nothing happens on a leader, on a learner, or
    /// while a membership change or a snapshot waits to be applied.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn campaign(&mut self) -> Result<(), StepError> {
        self.raft.start_election()
    }

    /// Handles a message from a peer, or one of the [`AppendWork::responses`] that this member addressed to itself.
    ///
    /// # Errors
    ///
    /// [`StepError::Contradiction`] and [`StepError::Storage`] must stop the member: going on could lose
    /// committed entries. [`StepError::Propose`] refuses a proposal that a follower passed on.
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        // The only messages that a member sends to itself are responses. Drop anything else that claims to come from
        // it.
        if message.from == self.raft.id && !message.body.may_be_own() {
            return Ok(());
        }
        self.raft.step(message)
    }

    /// Puts a committed membership change into effect, and returns the new configuration, which the driver must store.
    ///
    /// Call this for every [`crate::Payload::ConfChange`] that is applied, before reporting its index as applied. To
    /// cancel a change, apply it with every `replica` set to zero.
    ///
    /// If the last member is removed, the group has ended.
    ///
    /// # Errors
    ///
    /// [`StepError::Contradiction`] if the change does not fit the configuration: members disagree on it.
    pub fn apply_conf_change(&mut self, change: &ConfChange) -> Result<ConfState, StepError> {
        let changer = Changer {
            tracker: &self.raft.tracker,
            last_index: self.raft.log.last_index(),
        };
        let (config, progress) = match changer.change(change) {
            Err(ConfChangeError::NoVoters) if changer.ends_group(change) => Default::default(),
            changed => changed.map_err(|error| {
                StepError::Contradiction(alloc::format!("membership change {change:?}: {error}"))
            })?,
        };
        self.raft.switch_to(config, progress)
    }

    /// Requests a read index for linearizable reads. A later [`Ready`] contains a [`crate::ReadState`] with this
    /// context. A follower forwards the request to its leader, or drops it if it knows none, so retry after a timeout.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn read_index(&mut self, context: ReadContext) -> Result<(), StepError> {
        if self.raft.role == Role::Leader {
            return self.raft.read_index(ReadRequest { from: None, context });
        }
        self.step_local(MessageBody::ReadIndex { context })
    }

    /// Hands leadership to `target`. A follower forwards the request to its leader.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn transfer_leader(&mut self, target: ReplicaId) -> Result<(), StepError> {
        if self.raft.role == Role::Leader {
            return self.raft.transfer(target);
        }
        self.step_local(MessageBody::TransferLeader { target })
    }

    /// Steps a request of the application, as a message without a term from this member to itself.
    fn step_local(&mut self, body: MessageBody) -> Result<(), StepError> {
        let (from, to, term) = (self.raft.id, self.raft.id, Term(0));
        self.raft.step(Message { from, to, term, body })
    }

    /// Makes a follower forget its leader, so that it grants votes and pre-votes at once. Use this when the leader is
    /// known to be down. Ignored on a leader and with lease-based reads (L4).
    ///
    /// # Errors
    ///
    /// Currently never fails.
    pub fn forget_leader(&mut self) -> Result<(), StepError> {
        self.raft.forget_leader();
        Ok(())
    }

    /// Tells a follower that the entry with this index and term is committed, for a driver that has learned this
    /// outside of Raft's messages. Has no effect if the log does not contain that entry.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn report_committed(&mut self, index: Index, term: Term) -> Result<(), StepError> {
        let raft = &mut self.raft;
        if raft.role == Role::Follower && index > raft.log.commit && raft.log.matches(index, term)? {
            raft.log.commit_to(index)?;
        }
        Ok(())
    }

    /// Reports that messages to `peer` may have been lost. The leader stops pipelining appends to it and probes
    /// instead.
    pub fn report_unreachable(&mut self, peer: ReplicaId) {
        if self.raft.role == Role::Leader
            && let Some(progress) = self.raft.tracker.progress.get_mut(peer)
        {
            progress.connection_lost();
        }
    }

    /// Reports whether the snapshot sent to `peer` arrived. The leader sends that peer no entries until it gets this
    /// report or the peer's acknowledgement.
    pub fn report_snapshot(&mut self, peer: ReplicaId, ok: bool) {
        if self.raft.role != Role::Leader {
            return;
        }
        let Some(progress) = self.raft.tracker.progress.get_mut(peer) else {
            return;
        };
        if progress.state != ProgressState::Snapshot {
            return;
        }
        if !ok {
            // Probe from the old match index, not from the snapshot's index.
            progress.pending_snapshot = Index(0);
        }
        progress.become_probe();
        // Wait for the peer's acknowledgement or, after a failure, its next heartbeat response.
        progress.flow_paused = true;
    }

    /// Whether [`RawNode::ready`] has work.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        let raft = &self.raft;
        !raft.messages.is_empty()
            || !raft.after_append.is_empty()
            || raft.has_pending_appends
            || !raft.read_states.is_empty()
            || raft.soft_state() != self.seen_soft_state
            || raft.hard_state() != self.seen_hard_state
            || !raft.log.unstable.next_entries().is_empty()
            || raft.log.unstable.next_snapshot().is_some()
            || raft.log.has_next_committed(self.allow_unstable())
    }

    /// Whether entries may be handed out for applying before they are durable. A synchronous driver stores a Ready's
    /// entries before it applies any.
    fn allow_unstable(&self) -> bool {
        !self.raft.config.async_storage_writes
    }

    /// Takes the work that has accumulated since the last call.
    ///
    /// # Errors
    ///
    /// [`StepError::Storage`] if entries cannot be read; the member must stop.
    ///
    /// # Panics
    ///
    /// With synchronous writes, may panic if [`RawNode::advance`] was not called for the previous Ready.
    pub fn ready(&mut self) -> Result<Ready, StepError> {
        self.ready_with(&mut Buffers::default())
    }

    /// Like [`RawNode::ready`], but takes its vectors from the pool `buffers` where possible.
    ///
    /// # Errors
    ///
    /// As [`RawNode::ready`].
    pub fn ready_with(&mut self, buffers: &mut Buffers) -> Result<Ready, StepError> {
        let on_advance = &self.on_advance;
        assert!(
            on_advance.own.is_empty() && on_advance.done.is_none() && on_advance.applied.is_none(),
            "a Ready was taken before the last one was reported done by advance()"
        );
        self.raft.send_pending_appends(buffers)?;
        let allow_unstable = self.allow_unstable();
        let raft = &mut self.raft;
        let mut ready = Ready {
            read_states: core::mem::take(&mut raft.read_states),
            send_now: buffers.take_messages(&mut raft.messages),
            ..Ready::default()
        };
        let soft_state = raft.soft_state();
        if soft_state != self.seen_soft_state {
            ready.soft_state = Some(soft_state);
            self.seen_soft_state = soft_state;
        }
        if raft.log.has_next_committed(allow_unstable) {
            let entries = raft.log.next_committed(allow_unstable, buffers.entries())?;
            if let Some(last) = entries.last().map(|last| last.index) {
                let (payload_bytes, limit_bytes) = total_bytes(&entries);
                self.applying.push_back((last, limit_bytes, payload_bytes));
                raft.log.accept_applying(last, limit_bytes, allow_unstable);
                if allow_unstable {
                    self.on_advance.applied = Some(last);
                }
                ready.apply = Some(ApplyWork { entries });
            }
        }
        ready.append = self.append_work(buffers);
        self.raft.log.unstable.accept_in_progress();
        Ok(ready)
    }

    fn append_work(&mut self, buffers: &mut Buffers) -> Option<AppendWork> {
        let raft = &mut self.raft;
        let hard_state = raft.hard_state();
        let seen = core::mem::replace(&mut self.seen_hard_state, hard_state);
        let mut entries = Vec::new();
        if !raft.log.unstable.next_entries().is_empty() {
            entries = buffers.entries();
            entries.extend_from_slice(raft.log.unstable.next_entries());
        }
        let snapshot = raft.log.unstable.next_snapshot().cloned().map(Box::new);
        let responses = buffers.take_messages(&mut raft.after_append);
        // Once this work is done, all entries that are unstable now are durable.
        let unstable = !raft.log.unstable.entries.is_empty();
        let installed = snapshot.as_ref().map(|snapshot| snapshot.meta.index);
        if entries.is_empty() && snapshot.is_none() && hard_state == seen && responses.is_empty() {
            return None;
        }
        let done = (unstable || installed.is_some()).then(|| AppendDone {
            term: raft.term,
            last: raft
                .log
                .unstable
                .entries
                .last()
                .map(|last| (last.index, last.term)),
            snapshot: installed,
        });
        let must_sync = !entries.is_empty() || hard_state.term != seen.term || hard_state.vote != seen.vote;
        let mut work = AppendWork {
            hard_state: (hard_state != seen).then_some(hard_state),
            entries,
            must_sync: must_sync || snapshot.is_some(),
            snapshot,
            responses,
            done,
        };
        if !raft.config.async_storage_writes {
            let own = raft.id;
            self.on_advance.own = work
                .responses
                .extract_if(.., |message| message.to == own)
                .collect();
            self.on_advance.done = work.done.take();
        }
        Some(work)
    }

    /// Reports that the last Ready was stored, sent and applied. Only for synchronous writes.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn advance(&mut self) -> Result<(), StepError> {
        let OnAdvance { own, done, applied } = core::mem::take(&mut self.on_advance);
        for message in own {
            self.raft.step(message)?;
        }
        if let Some(done) = done {
            self.append_done(done)?;
        }
        if let Some(index) = applied {
            self.apply_done(index)?;
        }
        Ok(())
    }

    /// Reports that an [`AppendWork`] is durable and its responses were sent or stepped. Only with
    /// [`Config::async_storage_writes`].
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn append_done(&mut self, done: AppendDone) -> Result<(), StepError> {
        // Ignore completions from an earlier term. Their entries may since have been overwritten, and even restored by
        // a later leader with the new write still in progress (the ABA problem).
        if done.term == self.raft.term
            && let Some((index, term)) = done.last
        {
            self.raft.log.unstable.stable_to(index, term);
            self.raft.own_append_done(index)?;
        }
        if let Some(index) = done.snapshot {
            self.raft.applied_snapshot(index)?;
        }
        Ok(())
    }

    /// Reports that the committed entries up to `index` are applied. Only with [`Config::async_storage_writes`]. An
    /// [`ApplyWork`] counts against the size limits until all of its entries are applied.
    ///
    /// # Errors
    ///
    /// As [`RawNode::step`].
    pub fn apply_done(&mut self, index: Index) -> Result<(), StepError> {
        let (mut limit_bytes, mut payload_bytes) = (0, 0);
        while let Some((last, limit, payload)) = self.applying.front().copied()
            && last <= index
        {
            limit_bytes += limit;
            payload_bytes += payload;
            self.applying.pop_front();
        }
        self.raft.applied_to(index, limit_bytes)?;
        self.raft.uncommitted_bytes = self.raft.uncommitted_bytes.saturating_sub(payload_bytes);
        Ok(())
    }

    /// The whole state, for operators and tests.
    #[must_use]
    pub fn status(&self) -> Status {
        Status::of(&self.raft)
    }

    /// Changes [`Config::priority`], starting with the next randomized election timeout. The value is capped so that
    /// the longest timeout fits in 32 bits.
    pub fn set_priority(&mut self, priority: u8) {
        let config = &mut self.raft.config;
        let most = u32::MAX / config.election_ticks - 2;
        config.priority = u8::try_from(most).map_or(priority, |most| priority.min(most));
    }

    /// Sets whether a candidate resends unanswered vote requests every heartbeat interval (Raft paper §5.1), so that a
    /// lost request does not cost an election timeout. On by default; etcd sends each request once.
    pub fn set_repeated_vote_requests(&mut self, repeated: bool) {
        self.raft.repeats_vote_requests = repeated;
    }

    /// The id of this member.
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        self.raft.id
    }

    /// The current term.
    #[must_use]
    pub fn term(&self) -> Term {
        self.raft.term
    }

    /// The member that got this member's vote in the current term.
    #[must_use]
    pub fn vote(&self) -> Option<ReplicaId> {
        self.raft.vote
    }

    /// The current role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.raft.role
    }

    /// The current leader, if known.
    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        self.raft.leader
    }

    /// The commit index.
    #[must_use]
    pub fn commit(&self) -> Index {
        self.raft.log.commit
    }

    /// The applied index, as last reported.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.raft.log.applied
    }

    /// The first index that is still in the log: what is before it was compacted, or is in a snapshot that is being
    /// installed.
    ///
    /// # Errors
    ///
    /// If storage fails.
    pub fn first_index(&self) -> Result<Index, StorageError> {
        self.raft.log.first_index()
    }

    /// The last index of the log, unstable entries included.
    #[must_use]
    pub fn last_index(&self) -> Index {
        self.raft.log.last_index()
    }

    /// The term at `index`.
    ///
    /// # Errors
    ///
    /// If the index is compacted or not there yet.
    pub fn term_at(&self, index: Index) -> Result<Term, StorageError> {
        self.raft.log.term(index)
    }

    /// Entries in `[low, end)`, stable or not: at least one, then as many as fit `max_bytes` of payload.
    ///
    /// # Errors
    ///
    /// If an index is compacted or not there yet, or if storage fails.
    pub fn entries(&self, low: Index, end: Index, max_bytes: u64) -> Result<Vec<Entry>, StorageError> {
        let last = self.raft.log.last_index();
        if end > last.next() {
            return Err(StorageError::Unavailable {
                last,
                asked: end.prev(),
            });
        }
        self.raft.log.slice(low, end, max_bytes)
    }

    /// Whether an entry of the current term is committed.
    #[must_use]
    pub fn committed_in_term(&self) -> bool {
        self.raft.committed_in_term()
    }

    /// The member to which leadership is being transferred.
    #[must_use]
    pub fn transferring_to(&self) -> Option<ReplicaId> {
        self.raft.transferee
    }

    /// The replication progress of `peer`. `None` unless this member is the leader and `peer` is in the group.
    #[must_use]
    pub fn progress(&self, peer: ReplicaId) -> Option<ProgressView> {
        if self.raft.role != Role::Leader {
            return None;
        }
        self.raft.tracker.progress.get(peer).map(Progress::view)
    }

    /// Configuration, progress and votes, for inspection.
    #[must_use]
    pub fn tracker(&self) -> &Tracker {
        &self.raft.tracker
    }

    /// The configuration in effect.
    #[must_use]
    pub fn conf_state(&self) -> ConfState {
        self.raft.tracker.conf_state()
    }

    /// Whether the members for which `acked` is true form a quorum (of both halves, in a joint configuration).
    #[must_use]
    pub fn is_quorum(&self, acked: &dyn Fn(ReplicaId) -> bool) -> bool {
        self.raft.tracker.config.voters.vote_result(|id| Some(acked(id))) == VoteResult::Won
    }

    /// Pins the randomized election timeout until the next change of role or term, for tests.
    pub fn set_randomized_election_ticks(&mut self, ticks: u32) {
        self.raft.election_timeout = ticks;
    }
}
