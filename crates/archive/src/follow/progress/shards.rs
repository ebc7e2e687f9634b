//! Chooses the shards whose logs the archiver reads in a *round* (one reading of all logs). The child of a split and the
//! first shard of a new key space are followed from their first entries, so they need no snapshot (*base*).

use quorate_proto::{ArchiveRecord, Base, Epoch, FirstRegion, Membership};
use quorate_raft::{ConfState, SnapshotMeta};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::{Progress, Round, first_cursor, last_rows};

impl Progress {
    /// The listed shards whose logs are to be read next. Call it again when they are read, until it returns none: a new
    /// shard is followed only once its parent's log has shown the split.
    pub fn next_shards(
        &mut self,
        round: &mut Round,
        listed: &[ShardId],
        key_spaces: Option<&[FirstRegion]>,
    ) -> Vec<ShardId> {
        for &shard in listed {
            if self.state.cursors.contains_key(&shard) || round.asked.contains(&shard) {
                continue;
            }
            // The parent must be read up to now, since an earlier split that names the same child may have been refused.
            let parent = self
                .state
                .children
                .get(&shard)
                .filter(|parent| round.has_read(**parent));
            if parent.is_some() {
                self.follow_child(shard);
            }
        }
        if listed.iter().any(|shard| !self.state.cursors.contains_key(shard)) {
            self.follow_new_key_spaces(round, key_spaces.unwrap_or_default());
        }
        let followed = listed
            .iter()
            .filter(|shard| self.state.cursors.contains_key(shard));
        followed
            .copied()
            .filter(|shard| round.asked.insert(*shard))
            .collect()
    }

    /// Begins to follow a shard that an archived split has made. Returns whether the shard is followed.
    pub(super) fn follow_child(&mut self, shard: ShardId) -> bool {
        let parent = self.state.children.remove(&shard);
        if let Some(parent) = parent.and_then(|parent| self.state.cursors.get(&parent)) {
            // While a checkpoint (a base of every shard) is under way, the child needs a base of its own, because the
            // parent's may be taken after the split.
            let cursor = first_cursor(parent.recoveries, self.state.checkpoint.is_none());
            self.state.cursors.entry(shard).or_insert(cursor);
        }
        self.state.cursors.contains_key(&shard)
    }

    /// Begins to follow the first shard of each key space in which no followed shard lies. The list of shards cannot tell
    /// which those are, because a first shard may have been merged away, before or after it was archived.
    fn follow_new_key_spaces(&mut self, round: &Round, key_spaces: &[FirstRegion]) {
        if self.state.since_ms.is_none() || !self.state.cursors.keys().all(|shard| round.has_read(*shard)) {
            return;
        }
        for base in key_spaces.iter().filter_map(empty_base) {
            let mut spans = round
                .answers
                .values()
                .map(|answered| &answered.span)
                .chain(round.ended.values());
            if !spans.any(|span| span.overlaps(&base.span)) {
                let shard = base.shard;
                self.push(&ArchiveRecord::Base(Box::new(base)));
                self.push(&last_rows(shard));
                self.state.cursors.insert(shard, first_cursor(0, true));
            }
        }
    }
}

/// The state with which a key space began. `None` if the controller has not made it, but only heard of it.
fn empty_base(first: &FirstRegion) -> Option<Base> {
    let (members, (index, term)) = (&first.members, FIRST);
    let conf_state = ConfState {
        voters: members.iter().map(|(replica, _)| *replica).collect(),
        ..ConfState::default()
    };
    Some(Base {
        shard: first.shard,
        meta: SnapshotMeta {
            index,
            term,
            conf_state,
        },
        epoch: Epoch {
            conf_ver: 1,
            version: 1,
        },
        span: first.space.span(),
        membership: Membership {
            last_replica: members.last()?.0,
            members: members.clone(),
            wanted: members.clone(),
            before: members.clone(),
        },
        stamp_ms: 0,
        wall_ms: 0,
    })
}
