//! Applies committed entries: one engine batch per turn unless they write much, then the answers.

use quorate_proto::{CLUSTER_VERSION_MIN, ForwardBody};
use quorate_raft::Entry;
use quorate_shard::sessions;
use quorate_storage::ShardId;
use quorate_storage::engine::Engine;

use super::Store;
use crate::error::StoreError;
use crate::membership::split::apply_split;
use crate::model::{self, Applying, Changes, garbage};
use crate::pending::routed::Routed;
use crate::pending::waiters::Waiter;
use crate::replica::apply::{Batch, DecidedWrite, Retry, apply_entry, apply_tracked, is_split, version_of};
use crate::time::Times;

impl<E: Engine> Store<E> {
    /// Ends a turn: applies committed entries, and answers the requests that waited for them.
    pub fn apply(&mut self, times: Times) -> Result<(), StoreError> {
        let work = std::mem::take(&mut self.to_apply);
        if !work.is_empty() {
            self.apply_entries(times, &work)?;
            for (at, entries) in work {
                let replica = &mut self.shards[at];
                if let Some(last) = entries.last() {
                    let shard = replica.descriptor().shard;
                    self.coordinator.applied(shard);
                    replica
                        .raft
                        .apply_done(last.index)
                        .map_err(StoreError::raft(shard))?;
                }
                self.buffers.reuse_entries(entries);
                self.collect_log(at);
                // Mostly nothing follows, and another round for the replica would be in vain.
                let replica = &mut self.shards[at];
                if replica.needs_turn()
                    || replica.model.holds_any()
                    || replica.model.has_adopted()
                    || replica.is_guarded()
                {
                    replica.mark_dirty(&mut self.host);
                }
                self.serve_applied(times, at)?;
            }
        }
        if self.follower_reads.has_waiting() {
            self.end_follower_reads(times)?;
        }
        self.run_queues(times)
    }

    fn apply_entries(&mut self, times: Times, work: &[(usize, Vec<Entry>)]) -> Result<(), StoreError> {
        let mut run: Vec<(usize, &[Entry])> = Vec::with_capacity(work.len());
        let mut room_bytes = self.host.options.answers_bytes_max;
        for (at, entries) in work {
            let mut rest = entries.as_slice();
            // A split reads the whole session table from the engine, so the entries before it are written first.
            while let Some(split) = rest.iter().position(is_split) {
                run.push((*at, &rest[..split]));
                self.apply_run(times, &mut run, &mut room_bytes)?;
                let ended = apply_split(&mut self.host, &mut self.shards, *at, &rest[split])?;
                ended.into_iter().for_each(|ended| self.end(ended));
                // Their keys may belong to the new shard. Those that do not, come back.
                for read in self.shards[*at].model.take_adopted() {
                    self.shards[*at].retry_read(&mut self.host, read);
                }
                rest = &rest[split + 1..];
            }
            run.push((*at, rest));
        }
        self.apply_run(times, &mut run, &mut room_bytes)
    }

    /// Applies all of `work`, and leaves it empty.
    fn apply_run(
        &mut self,
        times: Times,
        work: &mut Vec<(usize, &[Entry])>,
        room_bytes: &mut u64,
    ) -> Result<(), StoreError> {
        while !work.is_empty() {
            self.apply_batch(times, work, room_bytes)?;
            work.retain(|(_, entries)| !entries.is_empty());
        }
        Ok(())
    }

    /// Takes entries from the front until the batch is large. A short entry can write a long value.
    fn apply_batch(
        &mut self,
        times: Times,
        work: &mut [(usize, &[Entry])],
        room_bytes: &mut u64,
    ) -> Result<(), StoreError> {
        let host = &mut self.host;
        let mut changed: Vec<usize> = Vec::new();
        let mut newest = CLUSTER_VERSION_MIN;
        let mut batch = Batch {
            state: Applying::new(&host.engine, self.control.machine(), &self.services),
            spaces: &mut host.spaces,
            dropped: Vec::new(),
            ended: Vec::new(),
            room_bytes,
        };
        for (at, entries) in &mut *work {
            let replica = &mut self.shards[*at];
            let first_change = batch.state.txn.len();
            let sessions_before = replica.sessions();
            let conf_ver = replica.descriptor().epoch.conf_ver;
            let is_tracked = self.services.pubsub.listening.are_keys_wanted() && replica.is_leader();
            while batch.state.txn.bytes() as u64 <= host.options.durable_every_bytes
                && let Some(entry) = entries.split_off_first()
            {
                newest = newest.max(version_of(entry));
                if is_tracked {
                    apply_tracked(&mut batch, replica, entry)?;
                } else {
                    apply_entry(&mut batch, replica, entry)?;
                }
            }
            batch.state.settle(first_change, replica.descriptor())?;
            let changes = replica.descriptor().epoch.conf_ver - conf_ver;
            if changes > 0 {
                host.counters.memberships_changed += changes;
                changed.push(*at);
            }
            let (key, value) = replica.applied().record(replica.descriptor().shard);
            batch.state.txn.put(key, value);
            if replica.sessions() != sessions_before {
                sessions::put_totals(
                    &mut batch.state.txn,
                    replica.descriptor().sessions,
                    &replica.sessions(),
                );
            }
            if !entries.is_empty() {
                break;
            }
        }
        let (dropped, ended, outbox) = (batch.dropped, batch.ended, batch.state.outbox);
        let batch = batch.state.txn.into_batch();
        let changes = Changes::new(&batch.changes, !dropped.is_empty());
        for (at, _) in work.iter() {
            let (model, shard) = self.shards[*at].lend();
            model.note_changes(&host.engine, shard.descriptor, &changes)?;
        }
        // Before the entries themselves: if a power loss keeps any of them, the store still knows the version.
        host.note_version(newest)?;
        let seq = host.engine.write(batch)?;
        for spaces in dropped {
            host.drop_data(seq, ShardId(0), garbage::data_of(spaces));
        }
        self.services.written(host, times.mono_us, outbox);
        for ended in ended {
            self.end(ended);
        }
        for at in changed {
            self.shards.membership_changed(&mut self.host, at);
        }
        Ok(())
    }

    /// Answers a write whose outcome is known. One that certainly did not run (O1) is tried again: in the shard that
    /// has its slot now, or behind the entry that took its place.
    fn end(&mut self, ended: DecidedWrite) {
        let DecidedWrite {
            at,
            waiter,
            deadline_us,
            outcome,
            retry,
        } = ended;
        let (outcome, mut op) = match retry {
            None => return self.host.answer(waiter, outcome),
            Some(Retry::Moved(address, op)) => (self.shards.stale_epoch(at, Some(address)), op),
            Some(Retry::Superseded(op)) => (outcome, op),
        };
        match waiter {
            Waiter::Client(ticket) => {
                model::prepare_retry(&mut op);
                let routed = Routed::again(ticket, ForwardBody::Write(op), deadline_us);
                self.requests.attempt_ended_here(&mut self.host, routed, outcome);
            }
            waiter => self.host.answer(waiter, outcome),
        }
    }
}
