//! The termination protocol of two-phase commit (rules C).
//!
//! A shard that has prepared a cross-shard batch keeps its keys locked until the coordinator sends `Finish`. That message can
//! be lost with a connection or a leader. So the worker asks the coordinator about each batch that has been prepared for a
//! whole tick, and proposes the `Finish` itself.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{BatchId, Finish, ForwardBody, Op, Query};

use crate::api::{ClientOutcome, ClientRequest, RequestId, Requester, Target};
use crate::host::Host;
use crate::model::two_phase::Decision;
use crate::replica::Replica;
use crate::shards::Shards;
use crate::time::Times;

/// Requests follow a change of the coordinator's leader by themselves, so this only matters if a message is lost.
const TIMEOUT_MS: u32 = 2_000;

/// The questions that are in flight. One question serves all shards of the worker that have prepared the batch.
#[derive(Default)]
pub(super) struct InDoubt {
    count: u64,
    asked: BTreeMap<RequestId, BatchId>,
}

impl InDoubt {
    /// Returns the questions to send in this tick.
    pub(super) fn tick(&mut self, host: &Host, shards: &Shards) -> Vec<ClientRequest> {
        let mut questions = Vec::new();
        for batch in shards.awake().flat_map(in_doubt) {
            if !self.asked.values().any(|asked| *asked == batch) && !host.is_stopping() {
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
        host: &mut Host,
        shards: &mut Shards,
        times: Times,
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
                let sequencers = shards
                    .awake_mut()
                    .filter_map(|replica| replica.model.sequencer_mut());
                return sequencers.for_each(|sequencer| sequencer.locks.note_pending(batch, times.mono_us));
            }
        };
        for replica in shards.awake_mut() {
            if replica.serves() && in_doubt(replica).any(|other| other == batch) {
                let finish = Finish {
                    at: replica.descriptor().span.start().clone(),
                    batch,
                    commits,
                };
                replica.take_background_write(host, times, Op::Finish(Box::new(finish)));
            }
        }
    }
}

fn in_doubt(replica: &Replica) -> impl Iterator<Item = BatchId> {
    replica
        .model
        .locks()
        .into_iter()
        .flat_map(|locks| locks.in_doubt())
}
