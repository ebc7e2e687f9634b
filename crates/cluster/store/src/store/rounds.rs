//! Takes the requests that a model has held back, and has the driver run its rounds (rules X).

use quorate_proto::{Op, Outcome};

use super::Store;
use crate::error::StoreError;
use crate::membership::split_checker::propose_split;
use crate::model::{self, Released, Round, RoundEnd, RoundOf, Rounded};
use crate::pending::waiters::QueuedWrite;
use crate::replica::execute::ENTRY_BYTES_PER_ROW;
use crate::time::Times;

impl Store {
    /// Takes all that a replica's model lets go now.
    pub(super) fn release_held(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        if !self.shards[at].serves() {
            self.shards[at].return_held(&mut self.host);
            return Ok(());
        }
        let (model, shard) = self.shards[at].lend();
        model.begin_release(&mut self.host, &shard)?;
        loop {
            let may_split = self.may_split(at);
            let (model, shard) = self.shards[at].lend();
            let released = model.release(&shard, may_split);
            self.shards[at].send_returned(&mut self.host);
            match released {
                None => return Ok(()),
                Some(Released::Read(read)) => {
                    if let Some(read) = self.shards[at].take_read(&mut self.host, times, true, read) {
                        self.serve_read(times, at, read)?;
                    }
                }
                Some(Released::Write(queued)) => self.take_queued(times, at, queued)?,
                Some(Released::Urgent(queued)) => {
                    self.take_queued(times, at, queued)?;
                    self.shards[at].propose_new(&mut self.host, times)?;
                }
                Some(Released::Moved(queued)) => {
                    let outcome = self.shards.stale_epoch(at, model::address_of_op(&queued.op));
                    self.host.answer(queued.write.waiter, outcome);
                }
                Some(Released::Left(queued)) => self.host.answer(queued.write.waiter, Outcome::LeavesSlot),
                Some(Released::Round) => return self.begin_round(times, at),
            }
        }
    }

    fn begin_round(&mut self, times: Times, at: usize) -> Result<(), StoreError> {
        // The node that has sent the request may have heard of the switch earlier.
        self.host.note_version(Round::FEATURE.since())?;
        self.host.counters.script_rounds += 1;
        let (number, version) = (self.host.counters.script_rounds, self.host.version.in_force());
        let (model, context) = self.lend(times, at);
        let mut round = model.begin_round(&context, number, version);
        round.large_bytes = ENTRY_BYTES_PER_ROW.saturating_mul(self.host.options.work_rows_max as usize);
        self.host.out.rounds.push(Round(RoundOf::Shard(Box::new(round))));
        Ok(())
    }

    fn take_queued(&mut self, times: Times, at: usize, queued: QueuedWrite) -> Result<(), StoreError> {
        let replica = &mut self.shards[at];
        let is_split = replica.is_splitting() || queued.version != replica.descriptor().epoch.version;
        if queued.op == Op::Flush && is_split {
            self.refuse_flush(queued.write);
        } else if let Op::Split(split) = queued.op {
            propose_split(&mut self.host, &mut self.shards, times, at, *split, queued.write)?;
        } else {
            replica.take_write(&mut self.host, times, queued.op, queued.session, queued.write);
        }
        Ok(())
    }

    /// Takes what a round of [`Effects::rounds`](crate::Effects::rounds) has done.
    ///
    /// # Errors
    ///
    /// As [`Store::handle`].
    pub fn round_ended(&mut self, times: Times, rounded: Rounded) -> Result<(), StoreError> {
        let mut rounded = match rounded.0 {
            RoundEnd::Shard(rounded) => rounded,
            RoundEnd::Batch(mut passed) => {
                passed
                    .panics
                    .drain(..)
                    .for_each(|panic| self.host.note_panic(panic));
                self.coordinator.passed(passed, times.mono_us);
                return Ok(());
            }
        };
        if let Some(panic) = rounded.panic.take() {
            self.host.note_panic(panic);
        }
        let Some(at) = self.shards.find(rounded.shard) else {
            return Ok(());
        };
        let replica = &mut self.shards[at];
        let (model, shard) = replica.lend();
        let counts = rounded.counts;
        let Some(mut proposals) = model.round_ended(&shard, rounded)? else {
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
        replica.mark_dirty(&mut self.host);
        if let Some(left) = proposals.left {
            self.host.answer(left.write.waiter, Outcome::LeavesSlot);
        }
        self.run_queues(times)
    }
}
