//! The termination protocol of two-phase commit (rules C).
//!
//! A shard that has prepared a *batch* (cross-shard transactions that commit together) is *in doubt*: it keeps its keys
//! locked until the coordinator sends `Finish`. That message can be lost with a connection or a leader. So the worker asks
//! the coordinator about each batch that has been prepared for a whole tick, and proposes the `Finish` itself.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{BatchId, Finish, ForwardBody, Op, Query};
use quorate_store::redis_hooks::{Replicas, ShardModel, WorkerContext};
use quorate_store::{ClientOutcome, ClientRequest, RequestId, Target};

use crate::replica::Redis;
use crate::requester::Requester;
use crate::two_phase::Decision;

/// Requests follow a change of the coordinator's leader by themselves, so this only matters if a message is lost.
const TIMEOUT_MS: u32 = 2_000;

/// The questions that are in flight. One question serves all shards of the worker that have prepared the batch.
#[derive(Default)]
pub(super) struct InDoubt {
    /// How many questions were sent. It numbers their requests.
    count: u64,
    asked: BTreeMap<RequestId, BatchId>,
}

impl InDoubt {
    /// Returns the questions to send in this tick.
    pub(super) fn tick(&mut self, replicas: Replicas<'_>) -> Vec<ClientRequest> {
        let mut questions = Vec::new();
        for batch in replicas.awake().flat_map(|(model, _)| in_doubt(model)) {
            if !self.asked.values().any(|asked| *asked == batch) {
                self.count += 1;
                let id = Requester::InDoubt.id(self.count);
                self.asked.insert(id, batch);
                let body = ForwardBody::Read(Query::Decision(batch));
                let target = Target::Shard(batch.coordinator);
                questions.push(ClientRequest::own(id, target, body, TIMEOUT_MS));
            }
        }
        questions
    }

    /// Commits or aborts the batch as the coordinator has decided. Without a decision, the next tick asks again.
    pub(super) fn answered(
        &mut self,
        context: &mut WorkerContext<'_>,
        id: RequestId,
        outcome: &ClientOutcome,
    ) {
        let (Some(batch), ClientOutcome::Done(answer)) = (self.asked.remove(&id), outcome) else {
            return;
        };
        let commits = match Decision::from(answer) {
            Decision::Commit => true,
            Decision::Abort => false,
            Decision::Pending => {
                let now_us = context.times.mono_us;
                let models = context
                    .awake_models()
                    .filter_map(|(model, _)| Redis::of_mut(model));
                return models.for_each(|keys| keys.sequencer.locks.note_pending(batch, now_us));
            }
        };
        let awake = context.replicas().awake();
        let asking =
            awake.filter(|(model, shard)| shard.serves() && in_doubt(*model).any(|other| other == batch));
        for shard in Vec::from_iter(asking.map(|(_, shard)| shard.descriptor.shard)) {
            context.with_model(shard, |_, _, shard, output| {
                let at = shard.descriptor.span.start().clone();
                output
                    .writes
                    .push(Op::Finish(Box::new(Finish { at, batch, commits })));
            });
        }
    }
}

fn in_doubt(model: &dyn ShardModel) -> impl Iterator<Item = BatchId> {
    Redis::of(model)
        .into_iter()
        .flat_map(|keys| keys.sequencer.locks.in_doubt())
}
