//! Applies committed entries. The result depends only on the replica's state and the entry, so it is the same on every
//! replica, except for `Space`s, which never leave the store.

use std::borrow::Cow;

use quorate_member::entry_bytes;
use quorate_proto::{
    Answer, CLUSTER_VERSION_MIN, Command, CommandError, Feature, Finish, Op, Outcome, UnknownReason,
    decode_membership,
};
use quorate_raft::{ConfChange, ConfChangeKind, ConfChangeSingle, Entry, Index, Payload, ReplicaId, Term};
use quorate_request::Address;
use quorate_shard::sessions::{self, Standing};
use quorate_shard::{Spaces, Txn};

use super::Replica;
use crate::error::StoreError;
use crate::host::spaces::SpaceList;
use crate::model::{self, Applying, prepared};
use crate::pending::waiters::Waiter;
use crate::replica::steps;

/// An answer up to this size is never dropped: its client has set so much aside.
const SHORT_ANSWER_BYTES: usize = 64 << 10;

/// A write whose outcome is known. It is answered once the batch is written.
pub(crate) struct DecidedWrite {
    /// The place of its replica.
    pub(crate) at: usize,
    pub(crate) waiter: Waiter,
    pub(crate) deadline_us: u64,
    pub(crate) outcome: Outcome,
    /// The operation, if it certainly did not run and can be tried again.
    pub(crate) retry: Option<Retry>,
}

/// Why a write did not run, and its operation.
#[derive(Clone)]
pub(crate) enum Retry {
    /// Its address belongs to another shard by now.
    Moved(Address, Op),
    /// An entry of another leader took its place in the log.
    Superseded(Op),
}

pub(crate) fn is_split(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(data) if quorate_proto::is_split(data))
}

/// The version of the cluster that introduced this kind of entry.
pub(crate) fn version_of(entry: &Entry) -> u16 {
    match &entry.payload {
        Payload::Normal(data) => quorate_proto::feature_of(data).map_or(CLUSTER_VERSION_MIN, Feature::since),
        Payload::ConfChange(_) => CLUSTER_VERSION_MIN,
    }
}

/// The state that entries are applied to, and what they result in.
pub(crate) struct Batch<'a> {
    pub(crate) state: Applying<'a>,
    pub(crate) spaces: &'a mut SpaceList,
    /// The old spaces of flushed data.
    pub(crate) dropped: Vec<Spaces>,
    pub(crate) ended: Vec<DecidedWrite>,
    /// Bytes that long answers may still take in this turn.
    pub(crate) room_bytes: &'a mut u64,
}

impl Batch<'_> {
    /// Counts the answer that was decided last, or drops it. The driver can send answers or close their connections only
    /// after the turn, and short entries can have any amount of them. A write under a session is asked for again.
    #[cold]
    fn limit_last_answer(&mut self, since: usize) {
        for write in &mut self.ended[since..] {
            if let Outcome::Done(answer) = &write.outcome {
                match self.room_bytes.checked_sub(answer.bytes() as u64) {
                    Some(left) => *self.room_bytes = left,
                    None => write.outcome = Outcome::Unknown(UnknownReason::NoRoom),
                }
            }
        }
    }
}

/// Applies the next entry.
pub(crate) fn apply_entry(
    batch: &mut Batch<'_>,
    replica: &mut Replica,
    entry: &Entry,
) -> Result<(), StoreError> {
    let mut moved = None;
    let shard = replica.descriptor.shard;
    assert_eq!(
        entry.index,
        replica.applied.index.next(),
        "shard {shard}: entries are applied in order and without gaps"
    );
    let outcome = match &entry.payload {
        Payload::Normal(data) if data.is_empty() => Outcome::Done(Answer::Ok), // a new leader's first entry
        Payload::Normal(data) => {
            let command = Command::decode(data).map_err(|error| StoreError::Entry {
                shard,
                index: entry.index,
                reason: error.to_string(),
            })?;
            // T1: the shard's time never goes back, even if a leader did not know the newest stamp.
            replica.applied.stamp_ms = replica.applied.stamp_ms.max(command.stamp_ms);
            // If the address is gone, the leader proposed the entry before it had applied a split.
            let gone = model::address_of_op(&command.op).filter(|address| !replica.descriptor.has(address));
            match gone.or_else(|| replica.descriptor.gave_away(|| model::wholes::of_op(&command.op))) {
                Some(address) => {
                    moved = Some((address, command.op));
                    Outcome::Busy // replaced when the write is answered
                }
                None => {
                    let outcome = apply_command(batch, replica, &command)?;
                    let (model, state) = replica.lend();
                    model.entry_applied(&mut batch.state, &state, entry, &command);
                    outcome
                }
            }
        }
        Payload::ConfChange(change) => {
            let answer = apply_change(replica, entry.index, change)?;
            replica.put_descriptor(&mut batch.state.txn);
            Outcome::Done(answer)
        }
    };
    replica.mark_applied(entry);
    let is_long = matches!(&outcome, Outcome::Done(answer) if answer.bytes() > SHORT_ANSWER_BYTES);
    let decided = batch.ended.len();
    replica.decide_writes((entry.index, entry.term), outcome, moved, &mut batch.ended);
    if is_long {
        batch.limit_last_answer(decided);
    }
    Ok(())
}

/// Applies the next entry at a leader while clients track keys (E6).
#[cold]
pub(crate) fn apply_tracked(
    batch: &mut Batch<'_>,
    replica: &mut Replica,
    entry: &Entry,
) -> Result<(), StoreError> {
    let (dropped, ended) = (batch.dropped.len(), batch.ended.len());
    let begun = batch.state.txn.begin_journal();
    apply_entry(batch, replica, entry)?;
    let rows = batch.state.txn.end_journal(begun);
    let rows = (batch.dropped.len() == dropped).then_some(&rows[..]);
    let write = batch.ended[ended..]
        .iter()
        .find(|write| matches!(write.outcome, Outcome::Done(_)));
    let writer = write.map(|write| &write.waiter);
    Ok(batch.state.note_changed_keys(&replica.descriptor, rows, writer)?)
}

/// Applies a command. A write under a session runs only if it has not run before (S4).
fn apply_command(
    batch: &mut Batch<'_>,
    replica: &mut Replica,

    command: &Command,
) -> Result<Outcome, StoreError> {
    let (space, stamp_ms) = (replica.descriptor.sessions, replica.applied.stamp_ms);
    let Some(write) = command.session.filter(|_| !model::is_never_recorded(&command.op)) else {
        return apply_op(batch, replica, command).map(Outcome::Done);
    };
    match sessions::standing(
        |key| batch.state.txn.get(key),
        space,
        &replica.sessions,
        stamp_ms,
        &write,
        &command.op,
    )? {
        Standing::Settled(outcome) => Ok(outcome),
        Standing::New(place) => {
            let answer = apply_op(batch, replica, command)?;
            let (totals, address) = (&mut replica.sessions, model::address_of_op(&command.op));
            sessions::record(
                &mut batch.state.txn,
                space,
                totals,
                place,
                &write,
                address,
                &answer,
            );
            Ok(Outcome::Done(answer))
        }
    }
}

/// Applies what concerns the spaces and the sessions of a shard, and leaves the rest to its model.
fn apply_op(batch: &mut Batch<'_>, replica: &mut Replica, command: &Command) -> Result<Answer, StoreError> {
    let txn = &mut batch.state.txn;
    match &command.op {
        Op::Flush => flush(batch, replica),
        Op::Prepare(prepare) => {
            return Ok(prepared::put(
                txn,
                &replica.descriptor,
                &replica.sessions,
                replica.applied,
                prepare,
            )?);
        }
        Op::Finish(finish) => return apply_finish(batch, replica, finish),
        Op::ExpireSessions { clients } => {
            replica.forgetting.is_under_way = false;
            let space = replica.descriptor.sessions;
            let forgotten = sessions::expire(txn, space, &mut replica.sessions, clients)?;
            return Ok(Answer::Int(forgotten));
        }
        Op::ForgetSessions { slot } => {
            let are_left = forget_sessions(txn, replica, command)?;
            let next = if are_left {
                *slot
            } else {
                replica.descriptor.span.slots().end
            };
            return Ok(Answer::Int(next.into()));
        }
        Op::ForgetSessionsAt(address) => {
            let are_left = forget_sessions(txn, replica, command)?;
            let next = if are_left {
                address
            } else {
                replica.descriptor.span.end()
            };
            return Ok(next.key().cloned().map_or(Answer::Nil, Answer::Bulk));
        }
        _ => {}
    }
    let (descriptor, stamp_ms) = (&replica.descriptor, replica.applied.stamp_ms);
    Ok(replica
        .model
        .apply(&mut batch.state, descriptor, stamp_ms, command)?)
}

/// Switches the data to an empty space.
fn flush(batch: &mut Batch<'_>, replica: &mut Replica) {
    batch.dropped.push(replica.descriptor.spaces());
    replica.descriptor.space = batch.spaces.take();
    replica.descriptor.is_shared = false;
    let txn = &mut batch.state.txn;
    replica.put_descriptor(txn);
}

#[inline(never)]
fn apply_finish(batch: &mut Batch<'_>, replica: &mut Replica, finish: &Finish) -> Result<Answer, StoreError> {
    if let Some(prepare) = prepared::take(&mut batch.state.txn, &replica.descriptor, finish)? {
        if prepare.flushes {
            flush(batch, replica);
        }
        let (sessions, stamp_ms) = (&mut replica.sessions, replica.applied.stamp_ms);
        replica
            .model
            .commit(&mut batch.state, &replica.descriptor, sessions, stamp_ms, prepare)?;
    }
    Ok(Answer::Ok)
}

/// Forgets sessions that were opened until now. Returns whether some are left.
fn forget_sessions(txn: &mut Txn<'_>, replica: &mut Replica, command: &Command) -> Result<bool, StoreError> {
    // Not the shard's time, which a wrong clock may have driven ahead of the sessions to come.
    let now_ms = command.wall_ms().unwrap_or(replica.applied.stamp_ms);
    Ok(sessions::forget_through(
        txn,
        replica.descriptor.sessions,
        &mut replica.sessions,
        now_ms,
    )?)
}

/// Applies a membership change. Configuration, members and epoch change together, in the batch of the entry (P4).
fn apply_change(replica: &mut Replica, index: Index, change: &ConfChange) -> Result<Answer, StoreError> {
    let is_void = replica.is_void(index);
    let descriptor = &mut replica.descriptor;
    let shard = descriptor.shard;
    let mut change = Cow::Borrowed(change);
    let mut answer = Answer::Ok;
    if is_void {
        change = Cow::Owned(void_change());
        answer = Answer::Error(CommandError::ShardChanged);
    } else if !change.context.is_empty() {
        let request = decode_membership(&change.context).map_err(|error| StoreError::Entry {
            shard,
            index,
            reason: error.to_string(),
        })?;
        let (conf, membership) = (&descriptor.conf_state, &mut descriptor.membership);
        if let Err(error) = steps::set_wanted(conf, membership, request.wanted) {
            answer = Answer::Error(error);
        }
    } else if !steps::is_allowed(&descriptor.membership, &change) {
        let void = &mut change.to_mut().changes;
        void.iter_mut().for_each(|single| single.replica = ReplicaId(0));
    }
    let conf_state = replica
        .raft
        .apply_conf_change(&change)
        .map_err(StoreError::raft(shard))?;
    replica.raft.snapshot_mut().conf_state = conf_state.clone();
    steps::update_members(&mut replica.descriptor.membership, &conf_state);
    replica.descriptor.conf_state = conf_state;
    replica.descriptor.epoch.conf_ver += 1;
    Ok(answer)
}

/// A membership change that changes nothing.
fn void_change() -> ConfChange {
    ConfChange {
        changes: vec![ConfChangeSingle {
            kind: ConfChangeKind::Update,
            replica: ReplicaId(0),
        }],
        ..ConfChange::default()
    }
}

impl Replica {
    /// Records that an entry was applied.
    pub(crate) fn mark_applied(&mut self, entry: &Entry) {
        self.applied.index = entry.index;
        self.applied.term = entry.term;
        let snapshot = self.raft.snapshot_mut();
        (snapshot.index, snapshot.term) = (entry.index, entry.term);
        self.applied_bytes(entry_bytes(entry));
    }

    pub(crate) fn put_descriptor(&self, txn: &mut Txn<'_>) {
        let (key, value) = self.descriptor.record();
        txn.put(key, value);
    }

    /// Whether a membership change at `index` was made for members that are lost.
    fn is_void(&self, index: Index) -> bool {
        self.recovery.forced.is_some_and(|forced| index <= forced.through)
    }

    /// Determines the outcome of the writes that were proposed at an entry's index (O1).
    #[inline(always)]
    pub(crate) fn decide_writes(
        &mut self,
        (index, term): (Index, Term),
        outcome: Outcome,
        moved: Option<(Address, Op)>,
        ended: &mut Vec<DecidedWrite>,
    ) {
        let moved = moved.map(|(address, op)| Retry::Moved(address, op));
        let is_due =
            |first: &std::collections::btree_map::OccupiedEntry<'_, (Index, Term), _>| first.key().0 <= index;
        while let Some(first) = self.writes.pending.first_entry().filter(is_due) {
            let (at, proposed_in) = *first.key();
            let shard = self.descriptor.shard;
            assert_eq!(at, index, "shard {shard}: a write at {at} was skipped");
            let write = first.remove();
            let Some(waiter) = write.waiter else { continue };
            let (outcome, retry) = if proposed_in == term {
                (outcome.clone(), moved.clone())
            } else {
                let command = write.replaced.and_then(|data| Command::decode(&data).ok());
                // Only writes on keys are tried again. Others were meant for the shard as it was.
                let op = command
                    .map(|command| command.op)
                    .filter(|op| op.keys().next().is_some() || model::is_ordered(op));
                (Outcome::Superseded, op.map(Retry::Superseded))
            };
            ended.push(DecidedWrite {
                at: self.at,
                waiter,
                deadline_us: write.deadline_us,
                outcome,
                retry,
            });
        }
    }
}
