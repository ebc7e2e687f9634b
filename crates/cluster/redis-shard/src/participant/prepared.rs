//! Applies a shard's log entries for the two-phase commit of a *batch* of cross-shard transactions: Stage, Prepare and
//! Finish.
//!
//! Prepare stores a batch's writes in one row, and Finish applies or discards them. All replicas must agree, so these
//! depend only on replicated state, never on the leader's in-memory locks.
//!
//! Stage stores a page of a large value ahead of the Prepare (C23). A *lock token* names the shard and the term in which
//! the batch got its locks. A *lane* is a batch's place at its coordinator, and a shard has one prepared row for each. A
//! *session* deduplicates retried writes, so a Prepare also carries the answers that it must record.
//!
//! Codes such as C7 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_model_common::Txn;
use quorate_model_common::layout::malformed;
use quorate_model_redis::cross_shard::participant::{prepared_key, prepared_range, untagged};
use quorate_model_redis::encodings;
use quorate_model_redis::watches::Hidden;
use quorate_proto::{BatchId, Feature, Finish, Op, Prepare, PreparedAnswer, Publication, Ran, Reply, Stage};
use quorate_request::Address;
use quorate_storage::engine::{Change, EngineError, View};
use quorate_store::redis_hooks::Execution;
use quorate_store::{Applied, Descriptor};

use crate::execution::Execute as _;
use crate::notes::Note;
use crate::replica::Redis;
use crate::two_phase::Vote;

/// Reads the shard's prepared batches.
pub(crate) fn load(view: &dyn View, descriptor: &Descriptor) -> Result<Vec<Prepare>, EngineError> {
    let (start, end) = prepared_range(descriptor.sessions);
    view.scan(&start, &end).map(|pair| decode(&pair?.1)).collect()
}

/// Whether the shard has a prepared batch.
pub(crate) fn is_any(view: &dyn View, descriptor: &Descriptor) -> Result<bool, EngineError> {
    let (start, end) = prepared_range(descriptor.sessions);
    Ok(view.scan(&start, &end).next().transpose()?.is_some())
}

/// Reads the batch that is prepared in the same lane as this one.
fn in_lane_of(
    view: &dyn View,
    descriptor: &Descriptor,
    batch: BatchId,
) -> Result<Option<Prepare>, EngineError> {
    let row = view.get(&prepared_key(descriptor.sessions, batch))?;
    row.as_ref().map(decode).transpose()
}

fn decode(row: &Bytes) -> Result<Prepare, EngineError> {
    Prepare::decode(row).map_err(|_| malformed("prepared row"))
}

/// Applies a Prepare that follows the entry `before`.
pub(crate) fn put(
    state: &mut Execution<'_>,
    descriptor: &Descriptor,
    before: Applied,
    prepare: &Prepare,
) -> Result<Vote, EngineError> {
    // C7: the lock must be from this entry's term. Each term begins with an empty entry, so that is also the term of
    // `before`.
    if prepare.lock_token.term != before.term || in_lane_of(&state.txn, descriptor, prepare.batch)?.is_some()
    {
        return Ok(Vote::No);
    }
    // C10: the session is checked again, because it can be forgotten without a write under its lock.
    for answer in &prepare.answers {
        if !is_new(state, before.stamp_ms, answer)? {
            return Ok(Vote::No);
        }
    }
    state
        .txn
        .put(prepared_key(descriptor.sessions, prepare.batch), prepare.encode());
    Ok(Vote::Yes)
}

/// Whether a write that a coordinator has run is still without an outcome in its session.
fn is_new(state: &mut Execution<'_>, stamp_ms: u64, prepared: &PreparedAnswer) -> Result<bool, EngineError> {
    Ok(state.outcome_of(stamp_ms, &prepared.write, &Op::Noop)?.is_none())
}

/// Removes the prepared row of a batch (C6). Returns its content if the batch commits.
pub(crate) fn take(
    txn: &mut Txn<'_>,
    descriptor: &Descriptor,
    finish: &Finish,
) -> Result<Option<Prepare>, EngineError> {
    let prepare = in_lane_of(txn, descriptor, finish.batch)?.filter(|prepare| prepare.batch == finish.batch);
    if prepare.is_some() {
        txn.delete(prepared_key(descriptor.sessions, finish.batch));
    }
    Ok(prepare.filter(|_| finish.commits))
}

impl Redis {
    /// Applies the prepared writes. If they include a flush, the shard has already got an empty space (key
    /// prefix).
    pub(crate) fn commit(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        stamp_ms: u64,
        prepare: Prepare,
    ) -> Result<(), EngineError> {
        if prepare.flushes {
            batch.notes().list.push(Note::Hidden(Hidden::Flushed));
        }
        let writes = (prepare.changes, prepare.publications);
        self.write_for_batch(batch, descriptor, (prepare.at.slot(), prepare.generation), writes)?;
        for committed in &prepare.answers {
            // C10: a row for a session that was forgotten meanwhile would let its other writes run again.
            if is_new(batch, stamp_ms, committed)? {
                let address = Some(Address::from_slot(committed.slot));
                batch.record(&committed.write, address, &committed.answer)?;
            }
        }
        Ok(())
    }

    /// Applies a Stage that follows the entry `before`.
    pub(crate) fn stage(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        before: Applied,
        stage: &Stage,
    ) -> Result<Vote, EngineError> {
        batch.needs(Feature::Budgets);
        // C7, as for a Prepare.
        if stage.lock_token.term != before.term {
            return Ok(Vote::No);
        }
        let writes = (stage.changes.clone(), Vec::new());
        self.write_for_batch(batch, descriptor, (stage.at.slot(), stage.generation), writes)?;
        Ok(Vote::Yes)
    }

    /// Writes a batch's rows. `generation` is the highest number that it has given to a large collection; the shard's
    /// counter is raised to that, so that none is used twice.
    fn write_for_batch(
        &mut self,
        batch: &mut Execution<'_>,
        descriptor: &Descriptor,
        (slot, generation): (u16, u64),
        (changes, publications): (Vec<Change>, Vec<Publication>),
    ) -> Result<(), EngineError> {
        // The writes are applied like a script's effects, which also notifies watches, blocked clients and subscribers.
        let effects = Ran {
            slot,
            changes: changes
                .into_iter()
                .map(|(row, value)| (untagged(row), value))
                .collect(),
            publications,
            reply: Reply::of(|_| {}),
        };
        self.apply_effects(batch, descriptor, &effects)?;
        encodings::note_batch(&mut batch.txn, &mut self.generations, &effects.changes)?;
        self.generations.raise(&mut batch.txn, generation)
    }
}
