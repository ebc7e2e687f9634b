//! The Raft state machine of a coordinator's shard. That shard has no keys: its log records which batches of cross-shard
//! transactions have committed (the decisions of two-phase commit), and the pub/sub messages that they publish.
//!
//! This file only applies those entries, on every replica. The coordinator that proposes them is kept by the worker (the
//! thread that runs the replica), and is told of each applied decision.
//!
//! Codes such as C7 name rules in `docs/internals/rules.md`.

use std::any::Any;

use bytes::Bytes;
use quorate_model_common::Budgeted;
use quorate_proto::{Answer, Command, EntryMark, Op, Outcome, Publication};
use quorate_storage::engine::EngineError;
use quorate_store::redis_hooks::{
    Adoption, Context, Execution, Outdated, PendingRead, Served, ShardModel, ShardState, WorkingShard,
};
use quorate_store::{Applied, Descriptor};

use super::decisions;
use crate::execution::Execute as _;
use crate::notes::{Note, Notes};
use crate::pubsub::unknown_through;
use crate::worker::state::Worker;

/// A replica of a coordinator's shard. It needs no ticks: batches and timers are the worker's, which ticks them while the shard
/// hibernates too.
pub(crate) struct DecisionLog {
    /// No applied entry after this one has published anything.
    pub(crate) last_published: EntryMark,
}

impl DecisionLog {
    pub(crate) fn new(descriptor: &Descriptor, applied: Applied) -> Self {
        Self {
            last_published: unknown_through(descriptor, applied),
        }
    }
}

fn apply(batch: &mut Execution<'_>, op: &Op) -> Answer {
    match op {
        Op::Overdue(store) => batch.publish(vec![Publication::Overdue(*store)]),
        Op::DecideAndPublish { publications, .. } => batch.publish(publications.clone()),
        _ => {}
    }
    if let Op::Decide(decide) | Op::DecideAndPublish { decide, .. } = op {
        if let Some((id, _)) = &decide.commits {
            assert_eq!(
                id.term, batch.entry.term,
                "a batch is decided in its own term (C7)"
            );
        }
        decisions::apply(&mut batch.txn, batch.descriptor.sessions, decide);
        batch.notes().list.push(Note::Decided(decide.clone()));
    }
    Answer::Ok
}

impl ShardModel for DecisionLog {
    fn execute(
        &mut self,
        execution: &mut Execution<'_>,
        shard: &mut WorkingShard<'_>,
        command: &Command,
    ) -> Result<(Outcome, Option<Vec<Bytes>>), EngineError> {
        let outcome = execution.once(shard.applied().stamp_ms, command, |batch| {
            Ok(apply(batch, &command.op))
        })?;
        Ok((outcome, Some(Vec::new())))
    }

    /// Called when applied entries take effect. Passes on what `apply` has noted: decisions, and messages to deliver.
    fn adopt(
        &mut self,
        shard: &ShardState<'_>,
        worker: &mut dyn Any,
        run: Adoption<'_>,
    ) -> Result<usize, EngineError> {
        let worker = Worker::of(worker);
        for note in run
            .notes
            .get_mut()
            .into_iter()
            .flat_map(|notes: &mut Notes| notes.list.drain(..))
        {
            match note {
                Note::Decided(decide) => worker.decided.push(*decide),
                Note::Published(entry, publications) => {
                    worker.outbox.proposed_in = run.proposed_in;
                    (worker.outbox).add(
                        shard.descriptor.shard,
                        shard.raft,
                        &mut self.last_published,
                        entry,
                        publications,
                    );
                }
                _ => {}
            }
        }
        Ok(0)
    }

    /// Starts afresh if entries were skipped, as by a snapshot. Any of them may have published.
    fn forget(&mut self, descriptor: &Descriptor, what: Outdated) {
        if let Outdated::Entries(applied) = what {
            *self = Self::new(descriptor, applied);
        }
    }

    fn serve(
        &mut self,
        _: &mut Context<'_>,
        _: &Budgeted<'_>,
        _: &PendingRead,
    ) -> Result<Served, EngineError> {
        Ok(Served::answer(Answer::Nil))
    }
}
