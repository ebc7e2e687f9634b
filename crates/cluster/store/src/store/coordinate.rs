//! Drives the two-phase commit coordinator of cross-shard transactions, while a replica here leads the coordinator's
//! shard (rules C). The protocol is in `model::coordinator`; this file feeds it and carries out its output.
//!
//! Codes such as C7 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, Feature, ForwardBody, Op, Outcome, Query};
use quorate_storage::ShardId;

use super::Store;
use crate::error::StoreError;
use crate::model::coordinator::decisions;
use crate::model::coordinator::io::Environment;
use crate::model::coordinator::queue::Member;
use crate::model::{Round, RoundOf};
use crate::pending::waiting::Interruption;
use crate::requests::ForLeader;
use crate::time::Times;

impl Store {
    /// Tells the coordinator whether its replica leads. Returns the replica's index if it does.
    pub(super) fn update_coordinator_role(&mut self) -> Option<usize> {
        let at = self.shards.coordinator().filter(|at| self.shards[*at].serves());
        let replica = at.map(|at| &self.shards[at]);
        self.coordinator
            .lead(replica.map(|replica| (replica.descriptor().shard, replica.raft.term())));
        at
    }

    /// Takes a request that the coordinator answers from its memory, or through a batch.
    #[inline(never)]
    pub(super) fn ask_coordinator(&mut self, times: Times, request: ForLeader) {
        // Keep the request with the waiter, so that a local client's read can be retried like a forwarded one.
        let waiter = request.waiter.retrying(request.request);
        if self.update_coordinator_role() != Some(request.at) {
            self.host.answer(waiter, Outcome::NotLeader { leader: None });
            return;
        }
        let session = request
            .session
            .filter(|_| matches!(request.body, ForwardBody::Write(_)));
        let verdict = match request.body {
            ForwardBody::Write(Op::CrossShard(across)) | ForwardBody::Read(Query::CrossShard(across)) => {
                self.shards[request.at].load.coordinate(1);
                let time = (times.mono_us, request.deadline_us);
                self.coordinator
                    .take(Member::new(*across, session, waiter, time, request.bytes_max));
                return;
            }
            ForwardBody::Read(Query::Decision(batch)) => self.coordinator.decision(batch),
            ForwardBody::Read(Query::KillScript) => Some(self.coordinator.kill_script(times.mono_us)),
            body => unreachable!("{body:?} is not for the coordinator"),
        };
        let answer = verdict.map_or(Answer::Nil, |verdict| Answer::Int(verdict.into()));
        self.host.answer(waiter, Outcome::Done(answer));
    }

    /// Advances the coordinator. Runs just before this event-loop iteration's proposals, so that a `Decide` is proposed
    /// in its batch's term (C7).
    #[inline(never)]
    pub(super) fn coordinate(&mut self, times: Times) -> Result<(), StoreError> {
        let at = self.update_coordinator_role();
        if let Some(at) = at {
            // The coordinator's shard exists only after the cluster's version switch, which this store may not have
            // heard of.
            self.host.note_version(Feature::CrossShard.since())?;
            self.step_coordinator(times, at)?;
        }
        let output = self.coordinator.take_output();
        let counters = &mut self.host.counters;
        counters.batches_committed += output.committed;
        counters.batches_aborted += output.aborted;
        counters.batch_transactions += output.transactions;
        counters.batch_passes += output.passes.len() as u64;
        self.services.key_counts += output.key_counts;
        for decide in output.proposals {
            let Some(at) = at else {
                unreachable!("only a leader decides")
            };
            self.shards[at].take_own_write(&mut self.host, times, decide);
        }
        for pass in output.passes {
            self.host.out.rounds.push(Round(RoundOf::Batch(Box::new(pass))));
        }
        for request in output.requests {
            self.client(times, request)?;
        }
        for (waiter, outcome) in output.answers {
            self.host.answer(waiter, outcome);
        }
        self.run_queues(times)
    }

    fn step_coordinator(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        let (shards, replica) = (&self.shards, &self.shards[at]);
        let applied = replica.applied();
        let has_applied_all = (applied.term, applied.index) == (replica.raft.term(), replica.last_taken())
            && self
                .services
                .pubsub
                .receipts
                .is_settled(replica.descriptor().shard);
        if has_applied_all {
            self.coordinator
                .load(&mut self.host, replica.descriptor().sessions)?;
        }
        let host = &self.host;
        self.coordinator.step(&Environment {
            times,
            timeouts: host.timeouts(times),
            election_us: host.options.election_timeout_us(),
            cluster_version: host.version.in_force(),
            pubsub: &self.services.pubsub,
            has_applied_all,
            is_handing_over: replica.raft.transferring_to().is_some(),
            // Slots without a known shard are asked for together.
            shard_of: &|slot| shards.shard_at(slot).unwrap_or(ShardId(u64::MAX)),
            outage: &|shard, since_us| {
                let outage = shards.outage_of(shard)?;
                Some(outage.ends_wait_of(since_us, &host.options, &host.deadlines, times.mono_us))
            },
        });
        Ok(())
    }

    pub(super) fn tick_coordinator(&mut self, times: Times) {
        self.update_coordinator_role();
        self.coordinator.tick(self.host.timeouts(times));
        self.answer_transactions();
    }

    pub(super) fn abandon_transactions(&mut self) {
        self.coordinator.interrupt(Interruption::Shutdown);
        self.answer_transactions();
    }

    fn answer_transactions(&mut self) {
        for (waiter, outcome) in self.coordinator.output().answers.drain(..) {
            self.host.answer(waiter, outcome);
        }
    }

    /// How many decisions the coordinator's replica keeps, if this worker has it and can read them. For checks.
    #[must_use]
    pub fn kept_decisions(&self) -> usize {
        let space = self
            .shards
            .coordinator()
            .map(|at| self.shards[at].descriptor().sessions);
        let kept = space.and_then(|space| decisions::kept((&*self.host.engine, space)).ok());
        kept.map_or(0, |kept| kept.len())
    }
}
