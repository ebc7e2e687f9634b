//! Group commit: before a worker syncs its Raft log, it polls briefly for further writes that can share the sync.
//!
//! A sync blocks the worker, while clients and peers on the same cores may be about to send their next writes. So the
//! worker yields its core to them before each poll. That can cost a whole time slice of the scheduler, so it is done only
//! if several writes are waiting already.

use std::time::Duration;

use quorate_raft::{Entry, Payload};
use quorate_storage::log::{LogBatch, LogOp};
use quorate_store::LogToken;
use quorate_worker::TimeSlice;

use super::Reactor;
use crate::clock;
use crate::mailboxes::MailboxState;
use crate::run::RunError;

/// The most polls before one sync.
const POLLS_MAX: usize = 4;
/// No further poll begins after this long. Other clients' long reads must not add up to a long delay.
const GATHER_US: u64 = 500;

impl Reactor {
    /// If several writes wait for the next sync, takes more input until none is ready.
    pub(super) fn gather(&mut self) -> Result<(), RunError> {
        if !has_several_writes(&self.store.effects().log) {
            return Ok(());
        }
        let mut slice = TimeSlice::default();
        for _ in 0..POLLS_MAX {
            if slice.has_lasted(GATHER_US, clock::mono_us()) {
                break;
            }
            self.poller.yield_core(self.times.mono_us);
            let events = self.poller.poll(Duration::ZERO)?;
            let came = !events.is_empty() || self.check_mailbox(false) == MailboxState::HasMessages;
            if came {
                self.take_events(&events)?;
            }
            self.poller.give_back(events);
            if !came {
                break;
            }
            quorate_worker::work(self)?;
        }
        Ok(())
    }
}

/// Whether the pending log batches have more than one write. One entry may have several, so entries are examined too.
fn has_several_writes(log: &[(LogToken, LogBatch)]) -> bool {
    let is_shared = |entry: &Entry| match &entry.payload {
        Payload::Normal(data) => quorate_proto::has_several_writes(data),
        Payload::ConfChange(_) => false,
    };
    let mut ops = log.iter().flat_map(|(_, batch)| &batch.ops);
    match (ops.next(), ops.next()) {
        (Some(LogOp::Append { entries, .. }), None) => entries.len() > 1 || entries.iter().any(is_shared),
        (_, second) => second.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::{BlindWrite, EntryWriter};
    use quorate_raft::{Index, Term};
    use quorate_storage::ShardId;

    use super::*;

    /// An append of entries with these numbers of SETs.
    fn append(counts: &[usize]) -> LogOp {
        let entry = |(index, count): (u64, &usize)| {
            let mut writer = EntryWriter::default();
            let (key, value, expiry) = (b"k", &[0; 1000], None);
            (0..*count).for_each(|_| writer.add_blind_write(0, BlindWrite { key, value, expiry }));
            Entry {
                index: Index(index),
                term: Term(1),
                payload: Payload::Normal(writer.finish(0, 0)),
            }
        };
        let (shard, entries) = (ShardId(2), (1..).zip(counts).map(entry).collect());
        LogOp::Append { shard, entries }
    }

    #[test]
    fn writes_are_counted_within_and_across_entries_and_appends() {
        let waits = |appends: &[&[usize]]| {
            let ops = appends.iter().map(|counts| append(counts)).collect();
            has_several_writes(&[(LogToken(1), LogBatch { ops, sync: true })])
        };
        assert!(!waits(&[]) && !waits(&[&[1]]));
        assert!(waits(&[&[2]]) && waits(&[&[1, 1]]) && waits(&[&[1], &[1]]));
    }
}
