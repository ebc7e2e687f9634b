//! Continues the requests that a shard's data model has made wait at the leader, for example for a lock or behind a script.
//! When the model *releases* them, writes go on to the Raft log, and reads are confirmed and served.
//!
//! Codes such as E12 name rules in `docs/internals/rules.md`.

use quorate_proto::Op;

use super::Store;
use super::model_requests::Sender;
use super::worker_model::WorkerEvent;
use crate::error::StoreError;
use crate::membership::split_checker::propose_split;
use crate::model::{Awaits, Occasion, Released};
use crate::pending::waiters::{PendingRead, QueuedWrite};
use crate::replica::execute_ahead::LookAhead;
use crate::replica::reads::Follows;
use crate::time::Times;

/// A model runs no request while the log holds more unapplied work than this, counted in rows (key-value
/// pairs). That is about 128 MiB. Such requests are admitted before anybody knows how large their effects
/// are, and Raft refuses a leader that is too far ahead.
const LOG_ROWS_MAX: u64 = 2 << 20;

impl Store {
    /// Takes all requests that a replica's model lets go now. Returns whether it waits for [`Store::report_logged`].
    pub(super) fn release_waiting(&mut self, times: Times, replica_index: usize) -> Result<bool, StoreError> {
        let (host, replica) = (&mut self.host, &mut self.shards[replica_index]);
        if !replica.serves() {
            replica.interrupt(host, replica.not_leader());
            return Ok(false);
        }
        replica.let_model_work(host, times, Occasion::BeforeRelease)?;
        loop {
            let may_split = self.may_split(replica_index);
            match self.shards[replica_index].release(&mut self.host, times, may_split) {
                None => return Ok(false),
                Some(Released::Read(read, awaits)) => {
                    self.take_released_read(times, replica_index, read, awaits)?
                }
                Some(Released::Ask(request)) => {
                    let replica = &self.shards[replica_index];
                    let sender = Sender::Leader(replica.descriptor().shard, replica.raft.term());
                    self.ask_for_model(times, sender, request)?;
                }
                Some(Released::Write(queued)) => self.take_queued(times, replica_index, queued)?,
                Some(Released::Urgent(queued)) => {
                    self.take_queued(times, replica_index, queued)?;
                    self.shards[replica_index].propose_new(&mut self.host, times)?;
                }
                Some(Released::Moved(queued)) => {
                    let moved = self
                        .host
                        .models
                        .redis
                        .moved_address_of_op(self.shards[replica_index].descriptor(), &queued.op);
                    let outcome = self.shards.stale_epoch(replica_index, moved);
                    let write = queued.write;
                    self.host.answer(write.waiter.retrying(write.request), outcome);
                }
                Some(Released::OnceLogged) => return Ok(true),
                Some(Released::OnceComplete) => {
                    let shard = self.shards[replica_index].descriptor().shard;
                    self.tell_worker_model(times, WorkerEvent::Incomplete(shard))?;
                }
            }
        }
    }

    /// Whether none of the shard's Pub/Sub messages is in flight. A split or merge must wait for that,
    /// because the new shard would know nothing of them (E12).
    fn may_split(&self, replica_index: usize) -> bool {
        let replica = &self.shards[replica_index];
        !self.host.model_status.awaits_deliveries
            || replica.applied().index == replica.last_taken()
                && self.worker_model.has_delivered(replica.descriptor().shard)
    }

    /// Tells the worker's model (the part of Redis's model that spans shards, and starts scripts) that all
    /// writes taken so far are in the Raft log, after [`Released::OnceLogged`].
    pub(super) fn report_logged(&mut self, times: Times, replica_index: usize) -> Result<(), StoreError> {
        let replica = &mut self.shards[replica_index];
        if replica.log_rows() > LOG_ROWS_MAX {
            return Ok(());
        }
        let log = replica.raft.log();
        // A read that was served in this iteration of the event loop may have caused a write that is not in
        // the log yet.
        if !replica.serves() || log.base().0.0 + log.len() != replica.last_taken().0 {
            replica.mark_dirty(&mut self.host);
            return Ok(());
        }
        let logged = WorkerEvent::Logged {
            shard: replica.descriptor().shard,
            look_ahead: LookAhead::new(&self.host),
            is_out_of_space: replica.lacks_space(&self.host),
        };
        self.tell_worker_model(times, logged)
    }

    fn take_released_read(
        &mut self,
        times: Times,
        replica_index: usize,
        read: PendingRead,
        awaits: Awaits,
    ) -> Result<(), StoreError> {
        let left = match awaits {
            Awaits::EarlierTerms => self.shards[replica_index].take_unaffected_read(&mut self.host, read),
            Awaits::Committed | Awaits::All => Some(read),
        };
        let follows = Follows::log_if(awaits == Awaits::All);
        left.map_or(Ok(()), |read| self.lead_read(times, replica_index, follows, read))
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
}
