//! Drives the coordinators of cross-shard transactions whose shards are led here (rules C). The protocol is in
//! `model::coordinator`; this file feeds it and carries out its output.
//!
//! Codes such as C7 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, Feature, ForwardBody, Op, Outcome, Query, Unsplittable};
use quorate_storage::ShardId;

use super::Store;
use crate::error::StoreError;
use crate::model::coordinator::io::Environment;
use crate::model::coordinator::member::Member;
use crate::model::coordinator::{decisions, growth};
use crate::model::{Round, RoundOf};
use crate::pending::cost::Cost;
use crate::pending::waiters::ForLeader;
use crate::pending::waiting::Interruption;
use crate::replica::Replica;
use crate::time::Times;

/// A batch that has made no progress for this many election timeouts is no longer reported as pending.
const STALLED_TIMEOUTS: u64 = 2;

impl Store {
    /// Tells the coordinator of a shard whether its replica leads. Returns the replica's index if it does.
    pub(super) fn update_coordinator_role(&mut self, shard: ShardId) -> Option<usize> {
        let replica_index = self
            .shards
            .find(shard)
            .filter(|replica_index| self.shards[*replica_index].serves());
        self.coordinator.lead(
            shard,
            replica_index.map(|replica_index| self.shards[replica_index].raft.term()),
        );
        replica_index
    }

    /// Takes a request that the coordinator answers from its memory, or through a batch.
    #[inline(never)]
    pub(super) fn ask_coordinator(&mut self, times: Times, request: ForLeader, cost: Cost) {
        // Keep the request with the waiter, so that a local client's read can be retried like a forwarded one.
        let waiter = request.waiter.retrying(request.request);
        let shard = self.shards[request.at].descriptor().shard;
        if self.update_coordinator_role(shard).is_none() {
            self.host.answer(waiter, Outcome::NotLeader { leader: None });
            return;
        }
        let session = request
            .session
            .filter(|_| matches!(request.body, ForwardBody::Write(_)));
        let answer = match request.body {
            ForwardBody::Write(Op::CrossShard(across)) | ForwardBody::Read(Query::CrossShard(across)) => {
                let replica = &mut self.shards[request.at];
                replica.load.coordinate(1);
                // A batch that only reads adds nothing to the log, and a hibernating shard reports no load.
                if replica.is_asleep() {
                    replica.mark_dirty(&mut self.host);
                }
                replica
                    .admission
                    .held
                    .add_aside(request.client, cost, times.mono_us);
                let (time, charge) = ((times.mono_us, request.deadline), (request.client, cost));
                let member = Member::new(*across, session, waiter, time, charge, request.bytes_max);
                self.coordinator.take(shard, member, request.in_order);
                return;
            }
            ForwardBody::Read(Query::Decision(batch)) => {
                // O5: the requests that wait for the batch's locks take an answer for progress.
                let since_us = times
                    .mono_us
                    .saturating_sub(STALLED_TIMEOUTS * self.host.options.election_timeout_us());
                if self.coordinator.is_stalled(batch, since_us) {
                    return self.host.answer(waiter, Outcome::Late { silent: None });
                }
                self.coordinator.decision(batch).into()
            }
            ForwardBody::Read(Query::KillScript) => {
                Answer::Int(self.coordinator.kill_script(shard, times.mono_us).into())
            }
            body => unreachable!("{body:?} is not for the coordinator"),
        };
        self.host.answer(waiter, Outcome::Done(answer));
    }

    /// Advances the coordinators. Runs just before this event-loop iteration's proposals, so that a `Decide` is proposed
    /// in its batch's term (C7).
    #[inline(never)]
    pub(super) fn coordinate(&mut self, times: Times) -> Result<(), StoreError> {
        for shard in self.coordinator.shards() {
            if let Some(replica_index) = self.update_coordinator_role(shard) {
                // A coordinator's shard exists only after the cluster's version switch, which this store may not have
                // heard of.
                self.host.note_version(Feature::CrossShard.since())?;
                self.step_coordinator(times, replica_index)?;
                if !self.shards[replica_index].admission.is_empty() && self.coordinator.has_answers() {
                    self.shards[replica_index].mark_dirty(&mut self.host);
                }
            }
        }
        let output = self.coordinator.take_output();
        let counters = &mut self.host.counters;
        counters.batches_committed += output.committed;
        counters.batches_aborted += output.aborted;
        counters.batch_transactions += output.transactions;
        counters.batch_conflicts += output.conflicts;
        counters.batch_passes += output.passes.len() as u64;
        self.services.key_counts += output.key_counts;
        for (estimate, rows) in output.costs {
            self.host.costs.learn(estimate, rows);
        }
        for (shard, decide) in output.proposals {
            let replica_index = self.shards.find(shard).expect("only a leader decides");
            self.shards[replica_index].take_own_write(&mut self.host, times, decide);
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
        self.finish_handovers(times)?;
        self.run_queues(times)
    }

    fn step_coordinator(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        let (shards, replica) = (&self.shards, &self.shards[replica_index]);
        let (descriptor, applied) = (replica.descriptor(), replica.applied());
        let has_receipts = self.services.pubsub.receipts.is_settled(descriptor.shard);
        let has_applied_all =
            (applied.term, applied.index) == (replica.raft.term(), replica.last_taken()) && has_receipts;
        if has_applied_all {
            self.coordinator
                .load(descriptor.shard, &mut self.host, descriptor.sessions)?;
        }
        let (host, is_first) = (&self.host, descriptor.span.coordinator_number() == Some(0));
        self.coordinator.step(&Environment {
            shard: descriptor.shard,
            is_first,
            fetched_bytes_max: host.options.fetched_bytes_max as usize,
            has_lanes: !is_first || host.knows(Feature::Coordinators),
            times,
            timeouts: host.timeouts(times),
            election_us: host.options.election_timeout_us(),
            cluster_version: host.version.in_force(),
            pubsub: &self.services.pubsub,
            has_applied_all,
            applied: applied.index,
            log_end: replica.last_taken(),
            has_receipts,
            is_handing_over: replica.raft.transferring_to().is_some(),
            // Slots without a known shard are asked for together.
            shard_of: &|slot| shards.shard_at(slot).unwrap_or(ShardId(u64::MAX)),
            outage: &|shard, since_us| {
                let outage = shards.outage_of(shard)?;
                Some(outage.ends_wait_of(since_us, &host.options, times.mono_us))
            },
            election_progress_us: &|shard| shards.outage_of(shard).map_or(0, |outage| outage.progress_us()),
        });
        Ok(())
    }

    /// Ticks the coordinators that are led here, also those whose shards hibernate (Z1).
    pub(super) fn tick_coordinator(&mut self, times: Times) {
        let replicas = self.shards.awake().map(|replica| replica.descriptor());
        let mut shards = self.coordinator.shards();
        shards.extend(replicas.filter(|of| of.span.is_coordinator()).map(|of| of.shard));
        for shard in shards {
            self.update_coordinator_role(shard);
            if let Some(per_second) = self.coordinator.take_rate(shard, times.mono_us) {
                self.ask_for_coordinators(per_second);
            }
        }
        let timeouts = self.host.timeouts(times);
        for shard in self.coordinator.shards() {
            let log_us = self.shards.get(shard).map_or(0, Replica::progress_us);
            (self.coordinator).renew(shard, log_us, timeouts, &mut |waiter, deadline, progress_us| {
                self.host.renew(waiter, deadline, progress_us, times.mono_us)
            });
        }
        self.coordinator.tick(timeouts);
        self.answer_transactions();
    }

    /// Whether the cluster is to get its first coordinator before any command needs it, and has none yet. Users who choose
    /// or place the shards themselves get it on demand, so that their scripts meet no shard that they do not know.
    #[must_use]
    pub fn awaits_coordinator(&self) -> bool {
        let options = &self.host.options;
        options.automatic_first_borders
            && options.schedule.is_some()
            && self.shards.coordinators().next().is_none()
    }

    /// Has further coordinators created, if the rate of one that is led here calls for them.
    fn ask_for_coordinators(&mut self, per_second: u64) {
        let cluster = growth::Cluster {
            stores: 1 + self.host.peers.all_up().count(),
            workers_per_store: self.host.worker().count,
        };
        let known = self.shards.coordinators().count() as u8;
        for number in 1..growth::wanted(cluster, known, per_second).max(self.host.options.coordinators_min) {
            self.control
                .key_spaces
                .want(Unsplittable::coordinator(number).into());
        }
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

    /// How many decisions the coordinators' replicas on this worker keep, as far as it can read them. For checks.
    #[must_use]
    pub fn kept_decisions(&self) -> usize {
        let replicas = self.shards.iter().map(|replica| replica.descriptor());
        (replicas.filter(|of| of.span.is_coordinator()))
            .filter_map(|of| decisions::kept((&*self.host.engine, of.sessions)).ok())
            .map(|kept| kept.len())
            .sum()
    }
}
