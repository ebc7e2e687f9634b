//! Adds the next Raft log entries of a shard to the archive. If they do not continue the archived ones, it records a *break*,
//! after which the shard needs a new snapshot (Y7). A *round* is one reading of all shards' logs.
//!
//! Codes such as Y7 name rules in `docs/internals/rules.md`.

use quorate_proto::{ArchiveRecord, Command, LogPage, Op, UnsplittableSet, is_split};
use quorate_raft::{Entry, Index, Payload, Term};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::rounds::Answered;
use super::{Progress, Round, SEARCH_MS, recoveries};
use crate::follow::{Error, Older};

impl Progress {
    /// The last archived entry of a shard, or the position at which a new one begins.
    pub fn position(&self, shard: ShardId) -> (Index, Term) {
        self.state
            .cursors
            .get(&shard)
            .map_or(FIRST, |cursor| (cursor.index, cursor.term))
    }

    /// Takes the entries after a shard's position, or `None` if its log lacks that. Returns whether the round needs more.
    pub fn take_log(
        &mut self,
        round: &mut Round,
        shard: ShardId,
        page: Option<LogPage>,
    ) -> Result<bool, Error> {
        let Some(page) = page else {
            self.break_off(shard, "its log lacks the last archived entry");
            return Ok(false);
        };
        let answered = Answered {
            applied: page.applied,
            span: page.span.clone(),
            given_away: UnsplittableSet(page.given_away),
            is_read: false,
        };
        if !self.take_entries(shard, page)? {
            return Ok(false);
        }
        // The first answer sets the goal, or a round could never catch up with a busy shard.
        let answered = round.answers.entry(shard).or_insert(answered);
        answered.is_read = self.position(shard).0 >= answered.applied;
        Ok(!answered.is_read)
    }

    /// Takes what the stores have of the entries that a shard's leader lacks. Returns whether to ask the leader again.
    pub fn take_older(&mut self, round: &mut Round, shard: ShardId, older: Older) -> Result<bool, Error> {
        match older {
            Older::Found(page) => return self.take_entries(shard, page),
            Older::Unanswered if self.state.since_ms.is_some() => {
                let since_ms = *self.missing_since_ms.entry(shard).or_insert(round.begun_ms);
                if round.begun_ms.abs_diff(since_ms) < SEARCH_MS {
                    return Ok(false);
                }
            }
            Older::Unanswered | Older::Gone => {}
        }
        self.take_log(round, shard, None)
    }

    /// Takes the entries after a shard's position, from any replica. They do not show that the shard is read to its end.
    /// Returns whether it is still followed.
    pub(super) fn take_entries(&mut self, shard: ShardId, page: LogPage) -> Result<bool, Error> {
        let mut cursor = self.state.cursors[&shard];
        self.missing_since_ms.remove(&shard);
        // A forced recovery changes a shard outside its log, even if it loses no entry.
        if recoveries(page.epoch) != cursor.recoveries {
            self.break_off(shard, "it was recovered from a lost majority");
            return Ok(false);
        }
        let indexes = page.entries.iter().map(|entry| entry.index.0);
        let is_stuck = page.entries.is_empty() && page.applied != cursor.index;
        if is_stuck || !indexes.eq((cursor.index.0 + 1..).take(page.entries.len())) {
            let why = format!("shard {shard} sent entries that do not follow {}", cursor.index);
            return Err(Error::Refused(why));
        }
        if let Some(last) = page.entries.last() {
            (cursor.index, cursor.term) = (last.index, last.term);
            self.state.cursors.insert(shard, cursor);
            let children = page.entries.iter().filter_map(child_of);
            self.state.children.extend(children.map(|child| (child, shard)));
            let entries = page.entries;
            self.push(&ArchiveRecord::Entries { shard, entries });
        }
        Ok(true)
    }
}

/// The new shard that an entry names, if it is a split. It may have been refused when it was applied.
fn child_of(entry: &Entry) -> Option<ShardId> {
    match &entry.payload {
        Payload::Normal(data) if is_split(data) => match Command::decode(data).ok()?.op {
            Op::Split(split) => Some(split.child),
            _ => None,
        },
        _ => None,
    }
}
