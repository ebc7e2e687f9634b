//! Decides whether a *round*, in which the archiver reads the logs of all shards once, is complete: the shards that have
//! answered must cover all keys (Y5). Only complete rounds advance the time that the archive can restore. If a shard's
//! entries cannot be continued, a *break* is recorded, and a new *checkpoint* (a snapshot of every shard) is needed.
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::{ArchiveRecord, FirstRegion, Unsplittable, UnsplittableSet};
use quorate_raft::Index;
use quorate_request::Span;
use quorate_storage::ShardId;

use super::{Progress, SEARCH_MS};

/// What one round has read so far.
pub struct Round {
    pub(super) begun_ms: u64,
    pub(super) asked: BTreeSet<ShardId>,
    /// For each shard that has answered: what it had applied then, and the spans that it is responsible for.
    pub(super) answers: BTreeMap<ShardId, Answered>,
    /// The children of splits that earlier rounds have heard of.
    pub(super) older_children: Vec<ShardId>,
    /// The unlisted shards whose last entries were asked for, and those of them that are read to their ends, with
    /// their spans.
    pub(super) asked_ended: BTreeSet<ShardId>,
    pub(super) ended: BTreeMap<ShardId, Span>,
}

pub(super) struct Answered {
    pub(super) applied: Index,
    pub(super) span: Span,
    pub(super) given_away: UnsplittableSet,
    pub(super) is_read: bool,
}

impl Round {
    pub(super) fn has_read(&self, shard: ShardId) -> bool {
        self.ended.contains_key(&shard) || self.answers.get(&shard).is_some_and(|answered| answered.is_read)
    }

    /// Whether the shards that were read had all slots, dedicated databases and key spaces. A shard that is split after
    /// its answer has answered for the child too.
    fn covers(&self, key_spaces: &[FirstRegion]) -> bool {
        let read = self.answers.values().filter(|answered| answered.is_read);
        let databases = read.clone().flat_map(|answered| answered.given_away.databases());
        let mut wanted = (databases.map(|database| Unsplittable::Database(database).span()))
            .chain(key_spaces.iter().map(|first| first.space.span()))
            .chain([Span::ALL_SLOTS]);
        wanted.all(|span| span.gaps(read.clone().map(|answered| &answered.span)).is_empty())
    }
}

impl Progress {
    /// Begins a round. Its requests must be sent after `now_ms`.
    pub fn begin_round(&self, now_ms: u64) -> Round {
        Round {
            begun_ms: now_ms,
            asked: BTreeSet::new(),
            answers: BTreeMap::new(),
            asked_ended: BTreeSet::new(),
            ended: BTreeMap::new(),
            older_children: self.state.children.keys().copied().collect(),
        }
    }

    /// Records the round if it is complete. `key_spaces` must have been read after it began.
    pub fn end_round(&mut self, round: Round, listed: &[ShardId], key_spaces: &[FirstRegion], now_ms: u64) {
        // The times of rounds must rise, and a later time than the clock's would be false (Y8).
        if round.begun_ms < self.state.ended_ms {
            return;
        }
        let is_read = |shard: &ShardId| round.has_read(*shard) && !round.ended.contains_key(shard);
        let unread = Vec::from_iter(self.state.cursors.keys().copied().filter(|shard| !is_read(shard)));
        let stuck_since_ms = self.stuck_since_ms.take().unwrap_or(now_ms);
        // Some keys were not read. Usually a later round catches up. But a listed shard that is not followed needs a
        // break if nothing is left to read that could have made it, or if the entries before its merge stay missing for
        // `SEARCH_MS`.
        if !round.covers(key_spaces) {
            let unknown = listed
                .iter()
                .find(|shard| !self.state.cursors.contains_key(shard));
            let Some(&unknown) = unknown.filter(|_| self.state.since_ms.is_some()) else {
                return;
            };
            if unread.is_empty() && round.asked_ended.len() == round.ended.len() {
                self.break_off(unknown, "no archived split or merge has made it");
            } else if !unread.iter().any(|shard| listed.contains(shard)) {
                if now_ms < stuck_since_ms + SEARCH_MS {
                    self.stuck_since_ms = Some(stuck_since_ms);
                } else {
                    for shard in if unread.is_empty() { vec![unknown] } else { unread } {
                        self.break_off(shard, "no node has the last entries before a merge");
                    }
                    self.state.checkpoint = None;
                }
            }
            return;
        }
        for shard in unread {
            self.break_off(shard, "other shards have its keys");
            // A checkpoint that has begun with this shard would wait for its next base.
            self.state.checkpoint = None;
        }
        // These children of archived splits do not exist. Their splits were refused, or this round would have needed
        // them.
        for child in &round.older_children {
            self.state.children.remove(child);
        }
        let (begun_ms, ended_ms) = (round.begun_ms, now_ms.max(round.begun_ms + 1));
        self.push(&ArchiveRecord::Complete { begun_ms, ended_ms });
        // A restore needs a round that began at its time or later, and another one after that (Y2).
        if self
            .state
            .since_ms
            .is_some_and(|since_ms| self.state.begun_ms >= since_ms)
        {
            self.time_ms = self.state.begun_ms;
        }
        (self.state.begun_ms, self.state.ended_ms) = (begun_ms, ended_ms);
        if let Some(checkpoint) = &mut self.state.checkpoint
            && self.state.cursors.values().all(|cursor| cursor.has_base)
        {
            checkpoint.from_ms.get_or_insert(ended_ms);
            self.state.since_ms.get_or_insert(ended_ms);
        }
    }
}
