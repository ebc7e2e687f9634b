//! [`Member`] wraps the Raft core. It turns the core's output into log writes, and withholds each response until the
//! write that it acknowledges is durable.
//!
//! Codes such as R1 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;
use std::ops::Deref;

use bytes::Bytes;
use quorate_raft::{
    AppendDone, AppendWork, Buffers, ConfChange, ConfState, Config, Entry, HardState, Index, Message,
    Payload, RawNode, Ready, ReplicaId, SnapshotMeta, StartError, StepError, Term,
};
use quorate_storage::ShardId;
use quorate_storage::log::LogOp;

use crate::{Log, LogToken, LogWrites, Reads, Rounds, first_records};

/// Appends of this size or more get a log write of their own.
const LARGE_BYTES_MIN: usize = 4 << 20;

/// A member of a Raft group. `R` is what the host keeps of a waiting read.
///
/// It derefs to [`RawNode`], whose state can be read this way but not changed.
pub struct Member<R> {
    core: RawNode<Log>,
    /// The shard under which the member's records are stored in the shared log.
    shard: ShardId,
    reads: Reads<R>,
    /// Responses that wait for a log write, oldest first.
    in_flight: VecDeque<InFlight>,
    /// The separate write of the newest large append, until it is durable.
    separate: Option<LogToken>,
    /// The newest hard state of the core.
    hard_state: HardState,
    /// The hard state in the newest record that was given to the log.
    logged: HardState,
    /// Membership changes in the log that no hard state record covers yet.
    changes: Vec<Index>,
}

/// The immediate result of [`Member::append`].
#[derive(PartialEq, Eq, Debug, Default)]
pub struct Appended {
    /// The responses to send at once. `None` if there are none, or they wait for a log write.
    pub answers: Option<Vec<Message>>,
    /// Entries that were replaced by another leader's, newest first.
    pub replaced: Vec<Entry>,
}

#[derive(Debug)]
struct InFlight {
    token: LogToken,
    responses: Vec<Message>,
    done: Option<AppendDone>,
}

fn new_core(config: Config, log: Log) -> Result<RawNode<Log>, StartError> {
    let config = Config {
        async_storage_writes: true,
        ..config
    };
    RawNode::new(config, log)
}

/// The part of a hard state that must never be forgotten.
fn vote(state: &HardState) -> (Term, Option<ReplicaId>) {
    (state.term, state.vote)
}

impl<R> Deref for Member<R> {
    type Target = RawNode<Log>;

    fn deref(&self) -> &RawNode<Log> {
        &self.core
    }
}

impl<R> Member<R> {
    /// Creates a member from its recovered log. It always uses `async_storage_writes`, whatever `config` says.
    ///
    /// # Errors
    ///
    /// As [`RawNode::new`].
    pub fn new(shard: ShardId, config: Config, log: Log) -> Result<Self, StartError> {
        let hard_state = *log.initial();
        let is_change = |entry: &&Entry| matches!(entry.payload, Payload::ConfChange(_));
        let uncommitted = log.iter().filter(|entry| entry.index > hard_state.commit);
        Ok(Self {
            changes: uncommitted.filter(is_change).map(|entry| entry.index).collect(),
            core: new_core(config, log)?,
            shard,
            reads: Reads::default(),
            in_flight: VecDeque::new(),
            separate: None,
            hard_state,
            logged: hard_state,
        })
    }

    /// Restarts the core on the same log, from another state. No log write may be pending. After an error the member
    /// must not be used.
    ///
    /// # Errors
    ///
    /// As [`RawNode::new`].
    pub fn restart(
        &mut self,
        config: Config,
        hard_state: HardState,
        snapshot: SnapshotMeta,
    ) -> Result<(), StartError> {
        assert!(
            self.in_flight.is_empty(),
            "member {}: restarted while {:?} is in flight",
            self.id(),
            self.in_flight
        );
        let log = std::mem::take(self.core.storage_mut());
        self.core = new_core(config, log.restarted(hard_state, snapshot))?;
        self.hard_state = hard_state;
        Ok(())
    }

    // ---- a turn ----

    /// Starts one read-index round for all reads that came since the last one (R1). Call it once a turn, before
    /// [`Member::ready`].
    ///
    /// # Errors
    ///
    /// As [`RawNode::read_index`].
    pub fn start_round(&mut self, rounds: &mut Rounds) -> Result<(), StepError> {
        match self.reads.start_round(rounds) {
            Some(context) => self.core.read_index(context),
            None => Ok(()),
        }
    }

    /// Takes work from the core. Call it while [`RawNode::has_ready`]. The `read_states` in it are handled already: the
    /// reads that they confirm are in [`Member::reads`]. Pass `append` to [`Member::append`].
    ///
    /// # Errors
    ///
    /// As [`RawNode::ready`].
    pub fn ready(&mut self, buffers: &mut Buffers) -> Result<Ready, StepError> {
        let mut ready = self.core.ready_with(buffers)?;
        for state in std::mem::take(&mut ready.read_states) {
            self.reads.confirm(self.core.id(), state);
        }
        Ok(ready)
    }

    /// Adds what the core wants stored to the turn's log writes. [`Member::written`] returns the responses that depend
    /// on it.
    ///
    /// If the work contains a snapshot, its data must be durable before these writes are.
    ///
    /// # Errors
    ///
    /// As [`RawNode::append_done`].
    pub fn append(&mut self, work: AppendWork, writes: &mut LogWrites) -> Result<Appended, StepError> {
        let AppendWork {
            hard_state,
            entries,
            snapshot,
            must_sync,
            responses,
            done,
        } = work;
        let shard = self.shard;
        let mut appended = Appended::default();
        let length: usize = entries.iter().map(|entry| entry.payload.len()).sum();
        let is_large = length >= LARGE_BYTES_MIN;
        let (token, batch) = if is_large || self.separate.is_some() {
            writes.separate(shard)
        } else {
            writes.shared()
        };
        if is_large {
            self.separate = Some(token);
        }
        if let Some(snapshot) = snapshot {
            let (index, term) = (snapshot.meta.index, snapshot.meta.term);
            self.core.storage_mut().reset(snapshot.meta);
            batch.ops.push(LogOp::Reset { shard, index, term });
        }
        if !entries.is_empty() {
            let is_change = |entry: &&Entry| matches!(entry.payload, Payload::ConfChange(_));
            self.changes
                .extend(entries.iter().filter(is_change).map(|entry| entry.index));
            appended.replaced = self.core.storage_mut().append(&entries);
            batch.ops.push(LogOp::Append { shard, entries });
        }
        let state = hard_state.unwrap_or(self.hard_state);
        self.hard_state = state;
        // A higher commit index alone is not worth a record, because the leader sends it again after a restart. A
        // committed membership change is. After a crash the old members may be gone, so a quorum of the new ones must
        // know by itself that the change was committed (M1). Later appends come after this record in the log. So once
        // the removal of an old member is committed, a quorum has the record of the change before it.
        let is_promise = vote(&state) != vote(&self.logged);
        let commits_change = self.changes.iter().any(|index| *index <= state.commit);
        if is_promise || commits_change {
            self.changes.retain(|index| *index > state.commit);
            let replica = self.core.id();
            batch.ops.push(LogOp::HardState {
                shard,
                replica,
                state,
            });
            self.logged = state;
        }
        let must_sync = must_sync || is_promise;
        batch.sync |= must_sync;
        if responses.is_empty() && done.is_none() {
            return Ok(appended);
        }
        let waits_for = if must_sync {
            Some(token)
        } else {
            self.in_flight.back().map(|newest| newest.token)
        };
        match waits_for {
            Some(token) => self.in_flight.push_back(InFlight {
                token,
                responses,
                done,
            }),
            None => appended.answers = Some(self.release(responses, done)?),
        }
        Ok(appended)
    }

    /// The log write with this token is durable, and so are all earlier ones of this member. Returns the responses of
    /// one append. Call it until it returns `None`.
    ///
    /// # Errors
    ///
    /// As [`RawNode::append_done`].
    pub fn written(&mut self, token: LogToken) -> Result<Option<Vec<Message>>, StepError> {
        self.separate = self.separate.filter(|separate| *separate > token);
        if self.in_flight.front().is_none_or(|first| first.token > token) {
            return Ok(None);
        }
        let Some(InFlight { responses, done, .. }) = self.in_flight.pop_front() else {
            return Ok(None);
        };
        self.release(responses, done).map(Some)
    }

    /// Whether [`Member::written`] may have anything to do.
    #[must_use]
    pub fn awaits_log(&self) -> bool {
        !self.in_flight.is_empty() || self.separate.is_some()
    }

    /// Tells the core that an append is durable. Returns the responses to other members.
    fn release(
        &mut self,
        mut responses: Vec<Message>,
        done: Option<AppendDone>,
    ) -> Result<Vec<Message>, StepError> {
        let own = self.core.id();
        for message in responses.extract_if(.., |message| message.to == own) {
            self.core.step(message)?;
        }
        if let Some(done) = done {
            self.core.append_done(done)?;
        }
        Ok(responses)
    }

    // ---- the log ----

    /// The log in memory.
    #[must_use]
    pub fn log(&self) -> &Log {
        self.core.storage()
    }

    /// Ends the member, and returns its log.
    #[must_use]
    pub fn into_log(mut self) -> Log {
        std::mem::take(self.core.storage_mut())
    }

    /// Describes the snapshot that a follower gets when the log no longer has the entries that it needs, with the
    /// configuration in effect there. The host updates it with each snapshot that it makes; a host that can make one at
    /// any time updates it with each entry that it applies.
    pub fn snapshot_mut(&mut self) -> &mut SnapshotMeta {
        &mut self.core.storage_mut().snapshot
    }

    /// Removes entries up to and including `index` from memory. The host must have applied them durably. Returns the
    /// record for the log on disk, or `None` if there was nothing to remove.
    pub fn compact(&mut self, index: Index) -> Option<LogOp> {
        let before = self.log().base();
        let (index, term) = self.core.storage_mut().compact(index);
        let shard = self.shard;
        ((index, term) != before).then_some(LogOp::Compact { shard, index, term })
    }

    /// Adds a record about this member to a turn's log writes, after its earlier ones. Returns the token of the write.
    pub fn store(&self, op: LogOp, writes: &mut LogWrites) -> LogToken {
        let (token, batch) = match self.separate {
            Some(_) => writes.separate(self.shard),
            None => writes.shared(),
        };
        batch.ops.push(op);
        batch.sync = true;
        token
    }

    /// The records that a new member's log needs before the member takes part (P4).
    #[must_use]
    pub fn first_records(&self) -> [LogOp; 2] {
        first_records(self.shard, self.core.id(), self.log().base(), self.hard_state)
    }

    /// Whether responses wait for a log write.
    #[must_use]
    pub fn is_writing(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// The newest hard state of the core.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    // ---- reads ----

    /// The waiting reads.
    #[must_use]
    pub fn reads(&self) -> &Reads<R> {
        &self.reads
    }

    /// The waiting reads, to add some or take them out.
    pub fn reads_mut(&mut self) -> &mut Reads<R> {
        &mut self.reads
    }

    // ---- calls that go to the core ----

    /// See [`RawNode::tick`].
    ///
    /// # Errors
    ///
    /// As there. The same holds for the methods below.
    pub fn tick(&mut self) -> Result<(), StepError> {
        self.core.tick()
    }

    /// See [`RawNode::step`].
    pub fn step(&mut self, message: Message) -> Result<(), StepError> {
        self.core.step(message)
    }

    /// See [`RawNode::campaign`].
    pub fn campaign(&mut self) -> Result<(), StepError> {
        self.core.campaign()
    }

    /// See [`RawNode::propose`].
    pub fn propose(&mut self, data: Bytes) -> Result<(Term, Index), StepError> {
        self.core.propose(data)
    }

    /// See [`RawNode::propose_batch`].
    pub fn propose_batch(&mut self, data: Vec<Bytes>) -> Result<(Term, Index), StepError> {
        self.core.propose_batch(data)
    }

    /// See [`RawNode::propose_conf_change`].
    pub fn propose_conf_change(&mut self, change: ConfChange) -> Result<(Term, Index), StepError> {
        self.core.propose_conf_change(change)
    }

    /// See [`RawNode::apply_conf_change`].
    pub fn apply_conf_change(&mut self, change: &ConfChange) -> Result<ConfState, StepError> {
        self.core.apply_conf_change(change)
    }

    /// See [`RawNode::apply_done`].
    pub fn apply_done(&mut self, index: Index) -> Result<(), StepError> {
        self.core.apply_done(index)
    }

    /// See [`RawNode::transfer_leader`].
    pub fn transfer_leader(&mut self, target: ReplicaId) -> Result<(), StepError> {
        self.core.transfer_leader(target)
    }

    /// See [`RawNode::report_committed`].
    ///
    /// # Errors
    ///
    /// As there.
    pub fn report_committed(&mut self, index: Index, term: Term) -> Result<(), StepError> {
        self.core.report_committed(index, term)
    }

    /// See [`RawNode::report_unreachable`].
    pub fn report_unreachable(&mut self, peer: ReplicaId) {
        self.core.report_unreachable(peer);
    }

    /// See [`RawNode::report_snapshot`].
    pub fn report_snapshot(&mut self, peer: ReplicaId, ok: bool) {
        self.core.report_snapshot(peer, ok);
    }
}

#[cfg(test)]
mod tests;
