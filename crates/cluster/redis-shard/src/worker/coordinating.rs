//! Drives the coordinators of cross-shard transactions whose shards are led here (rules C). The protocol is in
//! `coordinator`; this file feeds it and carries out its output.
//!
//! A coordinator is the leader of a shard without keys. It commits transactions in *batches*, by two-phase commit, and its
//! log entry `Decide` is the commit point. A *pass* executes a batch on a script thread. *Receipts* acknowledge that a
//! batch's pub/sub messages have reached the subscribers' nodes.
//!
//! Codes such as C7 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, ForwardBody, Op, Outcome, Query, Unsplittable};
use quorate_storage::ShardId;
use quorate_store::StoreError;
use quorate_store::redis_hooks::{Coordinated, Io, Replicas, WorkerContext};

use super::state::Worker;
use crate::coordinator::growth;
use crate::coordinator::io::Environment;
use crate::coordinator::member::Member;
use crate::scripts::tasks::RoundOf;

/// A batch that has made no progress for this many election timeouts is no longer reported as pending.
const STALLED_TIMEOUTS: u64 = 2;

impl Worker {
    /// Tells the coordinator of a shard whether its replica leads, and returns that.
    pub(super) fn update_coordinator_role(&mut self, replicas: Replicas<'_>, shard: ShardId) -> bool {
        let term = replicas
            .get(shard)
            .filter(|shard| shard.serves())
            .map(|shard| shard.raft.term());
        self.coordinators.lead(shard, term);
        term.is_some()
    }

    /// Takes a request that the coordinator answers from its memory, or through a batch.
    pub(super) fn ask_coordinator(&mut self, context: &mut WorkerContext<'_>, request: Coordinated) {
        let (shard, waiter, times) = (request.shard, request.waiter, context.times);
        self.update_coordinator_role(context.replicas(), shard);
        let io = context.io();
        let answer = match request.body {
            ForwardBody::Write(Op::CrossShard(across)) | ForwardBody::Read(Query::CrossShard(across)) => {
                let time = (times.mono_us, request.deadline);
                let member = Member::new(
                    *across,
                    request.session,
                    waiter,
                    time,
                    request.charge,
                    request.bytes_max,
                );
                return self.coordinators.take(shard, member, request.in_order);
            }
            ForwardBody::Read(Query::Decision(batch)) => {
                // A shard asks about a batch that it has prepared. It takes "pending" for progress, and extends the
                // timeouts of the requests that wait for the batch's locks (O5). So a stalled batch gets a timeout instead.
                let since_us = times
                    .mono_us
                    .saturating_sub(STALLED_TIMEOUTS * io.options().election_timeout_us());
                if self.coordinators.is_stalled(batch, since_us) {
                    return io.answer(waiter, Outcome::Late { silent: None });
                }
                self.coordinators.decision(batch).into()
            }
            ForwardBody::Read(Query::KillScript) => {
                Answer::Int(self.coordinators.kill_script(shard, times.mono_us).into())
            }
            body => unreachable!("{body:?} is not for the coordinator"),
        };
        io.answer(waiter, Outcome::Done(answer));
    }

    /// Advances the coordinators. Runs just before this event-loop iteration's proposals, so that a `Decide` is proposed
    /// in its batch's term (C7).
    pub(super) fn coordinate(&mut self, context: &mut WorkerContext<'_>) -> Result<(), StoreError> {
        for shard in self.coordinators.shards() {
            if self.update_coordinator_role(context.replicas(), shard) {
                self.step_coordinator(context, shard)?;
                if self.coordinators.has_answers() {
                    context.resume(shard);
                }
            }
        }
        let output = self.coordinators.take_output();
        let counters = context.io().counters();
        counters.batches_committed += output.committed;
        counters.batches_aborted += output.aborted;
        counters.batch_transactions += output.transactions;
        counters.batch_conflicts += output.conflicts;
        counters.batch_passes += output.passes.len() as u64;
        *context.key_counts += output.key_counts;
        for (estimate, rows) in output.costs {
            context.io().costs().learn(estimate, rows);
        }
        for (shard, decide) in output.proposals {
            context.propose(shard, decide);
        }
        for pass in output.passes {
            context.io().begin_script(RoundOf::Batch(pass).into_task());
        }
        for request in output.requests {
            context.ask(request);
        }
        for (waiter, outcome) in output.answers {
            context.io().answer(waiter, outcome);
        }
        Ok(())
    }

    fn step_coordinator(
        &mut self,
        context: &mut WorkerContext<'_>,
        shard: ShardId,
    ) -> Result<(), StoreError> {
        let times = context.times;
        let (io, replicas) = context.split();
        let replica = replicas.get(shard).expect("the replica leads");
        let (descriptor, applied) = (replica.descriptor, replica.applied);
        let has_receipts = self.pubsub.receipts.is_settled(descriptor.shard);
        let has_applied_all =
            (applied.term, applied.index) == (replica.raft.term(), replica.last_taken()) && has_receipts;
        if has_applied_all {
            self.coordinators
                .load(descriptor.shard, io, descriptor.sessions)?;
        }
        let (options, is_first) = (io.options(), descriptor.span.coordinator_number() == Some(0));
        let largest_batch_bytes = if io.is_short_of_memory() {
            self.coordinators.fetched_bytes().max().unwrap_or(0)
        } else {
            0
        };
        self.coordinators.step(&Environment {
            shard: descriptor.shard,
            is_first,
            largest_batch_bytes,
            times,
            timeouts: io.timeouts(times),
            election_us: options.election_timeout_us(),
            cluster_version: io.cluster_version(),
            budget: io.budget(),
            pubsub: &self.pubsub,
            has_applied_all,
            applied: applied.index,
            log_end: replica.last_taken(),
            has_receipts,
            is_handing_over: replica.raft.transferring_to().is_some(),
            // Slots without a known shard are asked for together.
            shard_of: &|slot| replicas.shard_at(slot).unwrap_or(ShardId(u64::MAX)),
            outage: &|shard, since_us| {
                let outage = replicas.outage_of(shard)?;
                Some(outage.ends_wait_of(since_us, options, times.mono_us))
            },
            election_progress_us: &|shard| replicas.outage_of(shard).map_or(0, |outage| outage.progress_us()),
        });
        Ok(())
    }

    /// Ticks the coordinators that are led here, also those whose shards hibernate (Z1).
    pub(super) fn tick_coordinators(&mut self, context: &mut WorkerContext<'_>) {
        let (times, mut shards) = (context.times, self.coordinators.shards());
        let replicas = context.replicas().awake().map(|(_, shard)| shard.descriptor);
        shards.extend(replicas.filter(|of| of.span.is_coordinator()).map(|of| of.shard));
        for shard in shards {
            self.update_coordinator_role(context.replicas(), shard);
            if let Some(per_second) = self.coordinators.take_rate(shard, times.mono_us) {
                ask_for_coordinators(context, per_second);
            }
        }
        let (io, replicas) = context.split();
        let timeouts = io.timeouts(times);
        for shard in self.coordinators.shards() {
            let log_us = replicas.get(shard).map_or(0, |shard| shard.progress_us);
            self.coordinators
                .renew(shard, log_us, timeouts, &mut |waiter, deadline, progress_us| {
                    io.renew(waiter, deadline, progress_us, times.mono_us)
                });
        }
        self.coordinators.tick(timeouts);
        self.answer_transactions(io);
    }

    pub(super) fn answer_transactions(&mut self, io: &mut dyn Io) {
        for (waiter, outcome) in self.coordinators.output().answers.drain(..) {
            io.answer(waiter, outcome);
        }
    }
}

/// Has further coordinators created, if the rate of one that is led here calls for them.
fn ask_for_coordinators(context: &mut WorkerContext<'_>, per_second: u64) {
    let (io, replicas) = context.split();
    let cluster = growth::Cluster {
        stores: 1 + io.peers().len(),
        workers_per_store: io.place().1.into(),
    };
    let known = replicas.coordinators() as u8;
    for number in 1..growth::wanted(cluster, known, per_second).max(io.options().coordinators_min) {
        context.want_shard(Unsplittable::coordinator(number));
    }
}
