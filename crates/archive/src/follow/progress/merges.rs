//! Continues an archive across a merge of two shards: takes the last log entries of both, and then follows the merged shard
//! from its first entry (F6). The archiver suspects a merge when the cluster no longer lists a shard.
//!
//! A *round* is one reading of all logs. A shard's *cursor* is its last archived entry, a *base* is its snapshot, and a
//! *break* is a gap in its archived entries.
//!
//! Codes such as F6 name rules in `docs/internals/rules.md`.

use quorate_proto::{ArchiveRecord, LogPage, Merge};
use quorate_storage::ShardId;

use super::{Progress, Round, first_cursor, recoveries};
use crate::follow::Error;

impl Progress {
    /// The next shard that a merge may have ended, because it is not listed. Its last entries are to be read before
    /// [`Progress::next_shards`] is called again.
    pub fn next_ended(&self, round: &mut Round, listed: &[ShardId]) -> Option<ShardId> {
        let children = self
            .state
            .children
            .iter()
            .filter(|(_, parent)| round.has_read(**parent));
        let mut known = self
            .state
            .cursors
            .keys()
            .chain(children.map(|(child, _)| child))
            .copied();
        let shard = known.find(|shard| !round.asked_ended.contains(shard) && !listed.contains(shard))?;
        round.asked_ended.insert(shard);
        Some(shard)
    }

    /// Takes entries of an unlisted shard from a replica that had moved away before the merge. Returns whether that
    /// replica has more. What follows them is left to the next round, since the shard may still exist and be written.
    pub fn take_unlisted(&mut self, round: &Round, shard: ShardId, page: LogPage) -> Result<bool, Error> {
        // In the round that finds a split, the parent may have answered for the child's keys too.
        let is_new = !self.state.cursors.contains_key(&shard) && !round.older_children.contains(&shard);
        if is_new || !self.follow_child(shard) {
            return Ok(false);
        }
        self.stuck_since_ms = None;
        let last = page.applied;
        Ok(self.take_entries(shard, page)? && self.position(shard).0 < last)
    }

    /// Takes entries of a shard that `merge` has ended. Returns whether more are to be read.
    pub fn take_ended(
        &mut self,
        round: &mut Round,
        shard: ShardId,
        page: LogPage,
        merge: &Merge,
    ) -> Result<bool, Error> {
        let has_base = self.state.checkpoint.is_none();
        if !self.follow_child(shard) {
            return Ok(false);
        }
        let (last, span) = (page.applied, page.span.clone());
        if self.position(shard).0 < last && !self.take_entries(shard, page)? {
            return Ok(false);
        }
        if self.position(shard).0 < last {
            return Ok(true);
        }
        round.ended.insert(shard, span);

        // After a break the merged shard needs a base in any case, and the other part may not be followed.
        let (parts, merged) = ([merge.left.shard, merge.right.shard], merge.merged);
        let is_unbroken = self.state.since_ms.is_some();
        if is_unbroken && !parts.iter().all(|part| round.ended.contains_key(part)) {
            return Ok(false);
        }
        self.push(&ArchiveRecord::Merge {
            ended: parts.into(),
            merged,
        });
        self.state.cursors.retain(|shard, _| !parts.contains(shard));
        self.reading.take_if(|reading| parts.contains(reading));
        for parent in self
            .state
            .children
            .values_mut()
            .filter(|parent| parts.contains(parent))
        {
            *parent = merged;
        }
        if is_unbroken {
            self.state
                .cursors
                .insert(merged, first_cursor(recoveries(merge.epoch()), has_base));
        }
        Ok(false)
    }
}
