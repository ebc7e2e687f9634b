//! Delays the answers of reads that have found no change, until their shard applies another entry.
//!
//! The answer was true at a moment after the read arrived, so it stays linearizable however late it is sent.
//! The wait therefore needs no leadership, and the replica does not know of it and may hibernate (stop its
//! ticks while it is idle). A `Reader` is the read, with the way back to its client.

use std::collections::BTreeMap;

use quorate_proto::{Answer, Outcome};
use quorate_raft::Index;
use quorate_storage::ShardId;

use super::read_context::ReadContext;
use super::reader::Reader;
use crate::pending::waiting::Timeouts;

#[derive(Default)]
pub(super) struct LongPolls(BTreeMap<ShardId, Vec<Poll>>);

struct Poll {
    reader: Reader,
    answer: Answer,
    /// The last entry that the read has seen.
    seen: Index,
}

impl LongPolls {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(super) fn has(&self, shard: ShardId) -> bool {
        self.0.contains_key(&shard)
    }

    pub(super) fn hold(
        &mut self,
        context: &mut ReadContext<'_>,
        reader: Reader,
        answer: Answer,
        seen: Index,
    ) {
        // A job may have read the rows before the latest entries.
        match reader.shard().filter(|shard| is_unchanged(context, *shard, seen)) {
            Some(shard) => {
                self.0
                    .entry(shard)
                    .or_default()
                    .push(Poll { reader, answer, seen });
                // A follower applies entries in batches unless something waits for them.
                context.shards.end_deferral(context.host, shard);
            }
            None => reader.answer(context, Outcome::Done(answer)),
        }
    }

    /// Answers the reads of a shard that has applied entries.
    pub(super) fn applied(&mut self, context: &mut ReadContext<'_>, shard: ShardId) {
        self.answer(context, shard, |_| false);
    }

    /// Answers the reads whose time is over, or whose replica has got a snapshot or is gone. A node that stops answers all.
    pub(super) fn tick(&mut self, context: &mut ReadContext<'_>, timeouts: Timeouts) {
        let is_stopping = context.host.is_stopping();
        for shard in Vec::from_iter(self.0.keys().copied()) {
            self.answer(context, shard, |reader| {
                is_stopping || reader.has_expired(timeouts)
            });
        }
    }

    pub(super) fn answer_all(&mut self, context: &mut ReadContext<'_>) {
        for shard in Vec::from_iter(self.0.keys().copied()) {
            self.answer(context, shard, |_| true);
        }
    }

    /// Answers a shard's reads that have not seen its last entry, and those that `is_due` selects.
    fn answer(&mut self, context: &mut ReadContext<'_>, shard: ShardId, is_due: impl Fn(&Reader) -> bool) {
        let Some(polls) = self.0.get_mut(&shard) else {
            return;
        };
        let ended = polls.extract_if(.., |poll| {
            !is_unchanged(context, shard, poll.seen) || is_due(&poll.reader)
        });
        for poll in Vec::from_iter(ended) {
            poll.reader.answer(context, Outcome::Done(poll.answer));
        }
        if polls.is_empty() {
            self.0.remove(&shard);
        }
    }
}

fn is_unchanged(context: &ReadContext<'_>, shard: ShardId, seen: Index) -> bool {
    context
        .shards
        .get(shard)
        .is_some_and(|replica| replica.applied().index == seen)
}
