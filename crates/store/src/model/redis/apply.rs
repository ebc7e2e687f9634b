//! Applies writes to the keys, and tells watches, waits and subscribers of them.

use bytes::Bytes;
use quorate_keyspace::{self as kv, EntryTime, Generations, Keys};
use quorate_proto::{Answer, Command, EntryMark, Op, Published, Ran};
use quorate_raft::{Entry, Role};
use quorate_storage::engine::{EngineError, View};

use super::Redis;
use super::pubsub::{Link, Outbox};
use crate::model::context::{Applying, Changes, ShardState};
use crate::records::descriptor::Descriptor;

impl Redis {
    #[inline]
    pub(crate) fn apply(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        time: EntryTime,
        op: &Op,
    ) -> Result<Answer, EngineError> {
        if !self.watches.is_empty() {
            self.watches.applying(op);
        }
        let txn = &mut batch.txn;
        match op {
            Op::Sweep { due } => {
                self.expiry.is_sweeping = false;
                let is_ours = |due: &(u64, Bytes)| descriptor.has_slot(kv::slot_of(&due.1));
                if !due.iter().all(is_ours) {
                    // The keys were looked up before a split was applied.
                    let due = due.iter().filter(|due| is_ours(due)).cloned().collect();
                    return self.apply_to_keys(batch, descriptor, time, &Op::Sweep { due });
                }
            }
            Op::SweepElements { slot, .. } => {
                self.expiry.is_sweeping_elements = false;
                if !descriptor.has_slot(*slot) {
                    // The collection was looked up before a split was applied.
                    return Ok(Answer::Int(0));
                }
            }
            Op::SweepDatabases { .. } => self.expiry.is_sweeping_databases = false,
            Op::Load { slot, records } => {
                let mut keys = Keys::for_write(txn, descriptor.space, time, &mut self.generations, 0);
                return kv::backup::load(&mut keys, &(*slot..descriptor.span.slots().end), records);
            }
            Op::CountKeys => {
                kv::census::step(
                    txn,
                    descriptor.spaces(),
                    descriptor.span.slots(),
                    kv::census::STEP_ROWS,
                )?;
            }
            Op::Ran(ran) => return self.apply_effects(batch, descriptor, ran),
            _ => {}
        }
        self.apply_to_keys(batch, descriptor, time, op)
    }

    pub(super) fn apply_effects(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        ran: &Ran,
    ) -> Result<Answer, EngineError> {
        self.generations = Generations::new(descriptor.sessions);
        batch.outbox.publications.clone_from(&ran.publications);
        kv::scripts::apply(&mut batch.txn, descriptor.spaces(), ran)
    }

    #[inline]
    fn apply_to_keys(
        &mut self,
        batch: &mut Applying<'_>,
        descriptor: &Descriptor,
        time: EntryTime,
        op: &Op,
    ) -> Result<Answer, EngineError> {
        let mut keys = Keys::for_write(&mut batch.txn, descriptor.space, time, &mut self.generations, 0);
        keys.key_events = batch.outbox.key_events;
        let answer = kv::apply_to(&mut keys, op)?;
        batch.outbox.publications = keys.publications;
        if !keys.counts.is_empty() {
            batch.outbox.counts = Some(keys.counts);
        }
        Ok(answer)
    }

    #[inline]
    pub(crate) fn entry_applied(
        &mut self,
        outbox: &mut Outbox,
        shard: &ShardState<'_>,
        entry: &Entry,
        command: &Command,
    ) {
        if let Some((_, run)) = command.op.commands() {
            self.waits.applied(run.seed);
        }
        if let Some(counts) = outbox.counts.take()
            && shard.raft.role() == Role::Leader
            && entry.term == shard.raft.term()
        {
            outbox.led_counts += counts;
        }
        if !outbox.publications.is_empty() {
            let published = Published {
                shard: shard.descriptor.shard,
                term: entry.term,
                index: entry.index,
                wall_ms: command.wall_ms().unwrap_or(shard.applied.stamp_ms),
                is_late: entry.term != shard.raft.term(),
                publications: std::mem::take(&mut outbox.publications),
            };
            let mark = EntryMark {
                term: entry.term,
                index: entry.index,
                wall_ms: published.wall_ms,
            };
            let after = std::mem::replace(&mut self.last_published, mark);
            outbox
                .published
                .push((Link { after, published }, shard.raft.role() == Role::Leader));
        }
    }

    pub(crate) fn note_changes(
        &mut self,
        before: &impl View,
        descriptor: &Descriptor,
        changes: &Changes<'_>,
    ) -> Result<(), EngineError> {
        if changes.needs_sweep
            && let Some(known) = &mut self.expiry.no_keys_due
        {
            known.until_ms = known
                .until_ms
                .min(kv::earliest_deadline(changes.rows).unwrap_or(0));
        }
        self.expiry.frontiers.note(changes.rows);
        self.looks.note(changes);
        if !self.watches.is_empty() {
            self.watches.applied(before, descriptor.sessions, changes.rows)?;
        }
        if !self.waits.is_empty() {
            self.waits.note(changes.rows, changes.has_flushed);
        }
        Ok(())
    }
}
