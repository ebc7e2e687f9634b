//! Detects lost pub/sub messages at the worker (a node's thread) that has the subscribers (E5).
//!
//! Messages are published by log entries, and each names its shard's previous publishing entry. If the worker has not seen
//! that entry, something is missing.
//!
//! Codes such as E5 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_proto::{EntryMark, SkippedEntries};
use quorate_raft::{Index, Term};
use quorate_storage::ShardId;
use quorate_store::FIRST;

/// For each shard, the entry up to which all messages have arrived or are known to be lost. Reset at the
/// first subscriber, because only a worker with subscribers keeps it current, by probing the other stores
/// (see `listening`).
#[derive(Debug, Default)]
pub(super) struct Gaps {
    known: BTreeMap<ShardId, (Term, Index)>,
    /// For each shard that a merge is to make, the first of its two parts whose last messages have arrived.
    frozen: BTreeMap<ShardId, ShardId>,
}

impl Gaps {
    /// Records that the leader has sent everything published after the entry `after`, up to `through`. Returns whether
    /// earlier messages are missing.
    pub(super) fn advance(&mut self, shard: ShardId, after: EntryMark, through: (Term, Index)) -> bool {
        let known = self.known.entry(shard).or_default();
        let is_missing = (after.term, after.index) > *known;
        *known = through.max(*known);
        is_missing
    }

    /// Records that all messages of a shard that is frozen for a merge have arrived, or are known to be lost. Once that
    /// holds for both shards, nothing before the first state of the merged one is missing.
    pub(super) fn freeze(&mut self, shard: ShardId, merged: ShardId) {
        if *self.frozen.entry(merged).or_insert(shard) != shard {
            self.frozen.remove(&merged);
            self.advance(merged, EntryMark::default(), (FIRST.1, FIRST.0));
        }
    }

    /// Records entries that had no subscriber here, if nothing before them is missing. Returns whether that is so.
    pub(super) fn bridge(&mut self, run: SkippedEntries) -> bool {
        let known = self.known.entry(run.shard).or_default();
        let follows = run.after <= *known;
        if follows {
            *known = run.through.max(*known);
        }
        follows
    }

    /// Records that a follower has seen no message after the entry `after`, up to `through`. This helps if the leader
    /// restarts and is elected again without that knowledge. It never reports a gap, since the leader's messages may
    /// still be in flight.
    pub(super) fn skip(&mut self, shard: ShardId, after: EntryMark, through: (Term, Index)) {
        if let Some(known) = self.known.get_mut(&shard)
            && (after.term, after.index) <= *known
        {
            *known = through.max(*known);
        }
    }
}
