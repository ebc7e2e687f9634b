//! Takes the requests that a sequencer releases, and hands scripts to the driver (rules X).
//!
//! The leader runs a shard's waiting scripts as one "round" outside the store. When the round ends, the scripts' writes
//! are proposed like any others, so followers replicate effects and run no scripts.
//!
//! The rules are listed in `docs/internals/rules.md`.

use quorate_proto::Op;

use super::Store;
use crate::error::StoreError;
use crate::membership::split_checker::propose_split;
use crate::model::{self, CodeCache, Released, Round, RoundEnd, RoundOf, RoundResult};
use crate::pending::waiters::QueuedWrite;
use crate::replica::execute::ENTRY_BYTES_PER_ROW;
use crate::replica::execute_ahead;
use crate::time::Times;

/// No round begins while the log holds more cost than this, which is about 128 MiB. Scripts are admitted before anybody knows
/// how large their effects are, and Raft refuses a leader that is too far ahead.
const LOG_ROWS_MAX: u64 = 2 << 20;

impl Store {
    /// Takes all requests that a replica's sequencer lets go now. Returns whether scripts are next: see
    /// [`Store::begin_round`].
    pub(super) fn release_waiting(&mut self, times: Times, replica_index: usize) -> Result<bool, StoreError> {
        let (host, replica) = (&mut self.host, &mut self.shards[replica_index]);
        if !replica.serves() {
            replica.interrupt(host, replica.not_leader());
            return Ok(false);
        }
        replica
            .with_sequencer(host, |sequencer, shard, host| {
                sequencer.begin_release(host, shard)
            })
            .transpose()?;
        loop {
            let may_split = self.may_split(replica_index);
            let released = self.shards[replica_index]
                .with_sequencer(&mut self.host, |sequencer, shard, _| {
                    sequencer.release(shard, may_split)
                });
            match released.flatten() {
                None => return Ok(false),
                Some(Released::Read(read)) => {
                    self.lead_read(times, replica_index, !read.is_wait_optional, read)?
                }
                Some(Released::Write(queued)) => self.take_queued(times, replica_index, queued)?,
                Some(Released::Urgent(queued)) => {
                    self.take_queued(times, replica_index, queued)?;
                    self.shards[replica_index].propose_new(&mut self.host, times)?;
                }
                Some(Released::Moved(queued)) => {
                    let moved =
                        model::moved_address_of_op(self.shards[replica_index].descriptor(), &queued.op);
                    let outcome = self.shards.stale_epoch(replica_index, moved);
                    let write = queued.write;
                    self.host.answer(write.waiter.retrying(write.request), outcome);
                }
                Some(Released::Round) => return Ok(true),
            }
        }
    }

    /// Begins a round. Called at the end of the replica's turn, when the writes before the scripts are in the log.
    pub(super) fn begin_round(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        if replica.log_rows() > LOG_ROWS_MAX {
            return Ok(());
        }
        let log = replica.raft.log();
        // A read that was served in this turn may have taken a write.
        if !replica.serves() || log.base().0.0 + log.len() != replica.last_taken().0 {
            replica.mark_dirty(&mut self.host);
            return Ok(());
        }
        let executor = execute_ahead::executor(&self.host);
        // The node that sent the request may have heard of the cluster's version switch before this one.
        self.host.note_version(Round::FEATURE.since())?;
        self.host.counters.script_rounds += 1;
        let number = self.host.counters.script_rounds;
        let (mut read_context, ..) = self.read_context();
        let (model, context) = read_context.model(times, replica_index);
        let sequencer = model
            .sequencer_mut()
            .expect("a sequencer has asked for the round");
        let (mut round, overlay) = sequencer.begin_round(&context, number, executor);
        round.is_out_of_space = self.shards[replica_index].lacks_space(&self.host);
        round.large_bytes = ENTRY_BYTES_PER_ROW.saturating_mul(self.host.options.work_rows_max as usize);
        self.host
            .out
            .rounds
            .push(Round(RoundOf::Shard(Box::new((round, overlay)))));
        Ok(())
    }

    fn take_queued(
        &mut self,
        times: Times,
        replica_index: usize,
        queued: QueuedWrite,
    ) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        let is_split = replica.is_changing_span() || queued.version != replica.descriptor().epoch.version;
        if queued.op == Op::Flush && is_split {
            self.refuse_flush(queued.write);
        } else if let Op::Split(split) = queued.op {
            propose_split(
                &mut self.host,
                &mut self.shards,
                times,
                replica_index,
                *split,
                queued.write,
            )?;
        } else {
            replica.take_write(&mut self.host, times, queued.op, queued.session, queued.write);
        }
        Ok(())
    }

    /// The scripts and functions that this node has cached.
    #[must_use]
    pub fn code_cache(&self) -> &CodeCache {
        &self.services.code_cache
    }

    pub(super) fn renew_cached_code(&mut self, times: Times) -> Result<(), StoreError> {
        let host = &self.host;
        if host.worker().is_first() && !host.is_stopping() {
            let drift_max = host.options.leases.then_some(host.options.clock_drift_max);
            for request in (self.code_cache()).tick(drift_max, host.version.in_force(), times.mono_us) {
                self.client(times, request)?;
            }
        }
        Ok(())
    }

    /// Takes the result of a round from [`Effects::rounds`](crate::Effects::rounds).
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn round_ended(&mut self, times: Times, result: RoundResult) -> Result<(), StoreError> {
        let mut result = match result.0 {
            RoundEnd::Shard(result) => *result,
            RoundEnd::Read(ended) => {
                let (mut context, queue, _) = self.read_context();
                queue.script_ended(&mut context, times, ended)?;
                return self.run_queues(times);
            }
            RoundEnd::Batch(mut passed) => {
                passed
                    .panics
                    .drain(..)
                    .for_each(|panic| self.host.note_panic(panic));
                self.coordinator.passed(passed, times.mono_us);
                return Ok(());
            }
        };
        if let Some(panic) = result.panic.take() {
            self.host.note_panic(panic);
        }
        let Some(replica_index) = self.shards.find(result.shard) else {
            return Ok(());
        };
        let replica = &mut self.shards[replica_index];
        let counts = result.counts;
        let ended = replica.with_sequencer(&mut self.host, |sequencer, shard, host| {
            sequencer.round_ended(shard, result, &mut host.costs)
        });
        let Some((mut proposals, changes)) = ended.transpose()?.flatten() else {
            return Ok(());
        };
        self.services.key_counts += counts;
        self.host.counters.scripts += proposals.scripts;
        let then = Times {
            wall_ms: proposals.wall_ms,
            ..times
        };
        let last = proposals
            .last
            .and_then(|entry| Some((proposals.writes.pop()?, entry)));
        for queued in proposals.writes {
            replica.take_write(&mut self.host, then, queued.op, queued.session, queued.write);
        }
        if let Some((queued, entry)) = last {
            replica.take_encoded(&mut self.host, then, queued, entry);
        }
        replica.propose_new(&mut self.host, times)?;
        replica.with_sequencer(&mut self.host, |sequencer, shard, _| {
            sequencer.round_proposed(shard, changes)
        });
        replica.mark_dirty(&mut self.host);
        self.run_queues(times)
    }
}
