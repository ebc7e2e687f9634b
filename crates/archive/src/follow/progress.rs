//! Turns the cluster's answers into the records of an archive, and decides which times these can restore.
//!
//! Invariants: the state describes the archive as it is once the waiting records are appended. A shard's entries follow
//! its cursor without a gap, and are of one history (Y7). A round is complete only if every key had a shard that was
//! read in it (Y5).
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::{
    ArchiveCursor, ArchiveRecord, ArchiveState, Base, Command, Epoch, FirstRegion, LogPage, Membership,
    Merge, NextCheckpoint, Op, RECOVERY_STRIDE, Unsplittable, UnsplittableSet, decode_archive_state,
    encode_archive_record, encode_archive_state, is_split,
};
use quorate_raft::{ConfState, Entry, Index, Payload, SnapshotMeta, Term};
use quorate_request::Span;
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::Error;

/// How long the last entries of a merged shard are looked for before they count as lost.
const ENDED_WAIT_MS: u64 = 30_000;

/// An archiver's state, and the records that wait for its next piece.
pub struct Progress {
    state: ArchiveState,
    /// The encoded records for the next piece, and their size.
    records: Vec<Bytes>,
    bytes: usize,
    /// The newest time that can be restored with them; 0 if they do not advance it.
    time_ms: u64,
    /// The shard whose base is being read.
    reading: Option<ShardId>,
    /// Since when the rounds have lacked only the last entries of shards that no longer exist.
    stuck_since_ms: Option<u64>,
}

/// What one round has read so far.
pub struct Round {
    begun_ms: u64,
    asked: BTreeSet<ShardId>,
    /// For each shard that has answered: what it had applied then, and the spans that it is responsible for.
    answers: BTreeMap<ShardId, Answered>,
    /// The children that earlier rounds have heard of.
    older_children: Vec<ShardId>,
    /// The unlisted shards whose last entries were asked for, and those of them that are read to their ends.
    asked_ended: BTreeSet<ShardId>,
    ended: BTreeSet<ShardId>,
}

struct Answered {
    applied: Index,
    span: Span,
    given_away: UnsplittableSet,
    is_read: bool,
}

impl Round {
    fn has_read(&self, shard: ShardId) -> bool {
        self.ended.contains(&shard) || self.answers.get(&shard).is_some_and(|answered| answered.is_read)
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
    /// Continues from the state of an archive's last piece. Without one, `next_piece` begins a checkpoint.
    pub fn resume(state: Option<Bytes>, next_piece: u64) -> Self {
        let state = state.and_then(|state| {
            decode_archive_state(&state)
                .inspect_err(
                    |error| tracing::warn!(%error, "cannot read where the last archiver has stopped"),
                )
                .ok()
        });
        let mut progress = Self {
            state: state.unwrap_or_default(),
            records: Vec::new(),
            bytes: 0,
            time_ms: 0,
            reading: None,
            stuck_since_ms: None,
        };
        if progress.needs_checkpoint() {
            progress.begin_checkpoint(next_piece);
        }
        progress
    }

    /// The size of the records that wait for a piece.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The records, state and time of the next piece.
    pub fn take_piece(&mut self) -> (Vec<Bytes>, Vec<u8>, u64) {
        let mut state = Vec::new();
        encode_archive_state(&mut state, &self.state);
        self.bytes = 0;
        (std::mem::take(&mut self.records), state, self.time_ms)
    }

    fn push(&mut self, record: &ArchiveRecord) {
        let mut bytes = Vec::new();
        encode_archive_record(&mut bytes, record);
        self.bytes += bytes.len();
        self.records.push(bytes.into());
    }

    /// Takes a dump of the users.
    pub fn take_users(&mut self, wall_ms: u64, dump: Bytes) {
        self.push(&ArchiveRecord::Users { wall_ms, dump });
    }

    /// Records that a shard's entries do not continue. No later time counts until all shards have new bases.
    fn break_off(&mut self, shard: ShardId, cause: &str) {
        tracing::warn!(%shard, cause, "the archive has a gap: the times until new bases are taken cannot be restored");
        self.push(&ArchiveRecord::Break { shard });
        self.state.cursors.remove(&shard);
        self.state.children.retain(|_, parent| *parent != shard);
        self.state.since_ms = None;
        self.reading.take_if(|reading| *reading == shard);
    }
}

/// Rounds.
impl Progress {
    /// Begins a round. Its requests must be sent after `now_ms`.
    pub fn begin_round(&self, now_ms: u64) -> Round {
        Round {
            begun_ms: now_ms.max(self.state.ended_ms),
            asked: BTreeSet::new(),
            answers: BTreeMap::new(),
            asked_ended: BTreeSet::new(),
            ended: BTreeSet::new(),
            older_children: self.state.children.keys().copied().collect(),
        }
    }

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
            let first = key_spaces
                .into_iter()
                .flatten()
                .find(|first| first.shard == shard);
            if let Some(parent) = parent.and_then(|parent| self.state.cursors.get(parent)) {
                // The parent's base for a checkpoint that is under way may be of after the split.
                let cursor = first_cursor(parent.recoveries, self.state.checkpoint.is_none());
                self.state.cursors.insert(shard, cursor);
                self.state.children.remove(&shard);
            } else if let Some(base) = first
                .filter(|_| self.state.since_ms.is_some())
                .and_then(empty_base)
            {
                self.push(&ArchiveRecord::Base(Box::new(base)));
                self.push(&last_rows(shard));
                self.state.cursors.insert(shard, first_cursor(0, true));
            }
        }
        let followed = listed
            .iter()
            .filter(|shard| self.state.cursors.contains_key(shard));
        followed
            .copied()
            .filter(|shard| round.asked.insert(*shard))
            .collect()
    }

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

    /// Takes the entries after a shard's position, from any replica. They do not show that the shard is read to its end.
    /// Returns whether it is still followed.
    pub fn take_entries(&mut self, shard: ShardId, page: LogPage) -> Result<bool, Error> {
        let mut cursor = self.state.cursors[&shard];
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

    /// Records the round if it is complete. `key_spaces` must have been read after it began.
    pub fn end_round(&mut self, round: Round, listed: &[ShardId], key_spaces: &[FirstRegion], now_ms: u64) {
        let is_read = |shard: &ShardId| round.has_read(*shard) && !round.ended.contains(shard);
        let unread = Vec::from_iter(self.state.cursors.keys().copied().filter(|shard| !is_read(shard)));
        let stuck_since_ms = self.stuck_since_ms.take().unwrap_or(now_ms);
        if !round.covers(key_spaces) {
            let unknown = listed
                .iter()
                .find(|shard| !self.state.cursors.contains_key(shard));
            if let Some(&shard) = unknown.filter(|_| unread.is_empty() && self.state.since_ms.is_some()) {
                self.break_off(shard, "no archived split or merge has made it");
            } else if unknown.is_some()
                && self.state.since_ms.is_some()
                && !unread.iter().any(|shard| listed.contains(shard))
            {
                if now_ms < stuck_since_ms + ENDED_WAIT_MS {
                    self.stuck_since_ms = Some(stuck_since_ms);
                } else {
                    for shard in unread {
                        self.break_off(shard, "it was merged, and no node has its last entries");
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
        // Their splits were refused, or this round would have needed them.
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

/// Merges (F6).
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

    /// Takes entries of a shard that `merge` has ended. Returns whether more are to be read.
    pub fn take_ended(
        &mut self,
        round: &mut Round,
        shard: ShardId,
        page: LogPage,
        merge: &Merge,
    ) -> Result<bool, Error> {
        let has_base = self.state.checkpoint.is_none();
        self.state.children.remove(&shard);
        let first = first_cursor(recoveries(page.epoch), has_base);
        self.state.cursors.entry(shard).or_insert(first);
        let last = page.applied;
        if self.position(shard).0 < last && !self.take_entries(shard, page)? {
            return Ok(false);
        }
        if self.position(shard).0 < last {
            return Ok(true);
        }
        round.ended.insert(shard);

        // After a break the merged shard needs a base in any case, and the other part may not be followed.
        let (parts, merged) = ([merge.left.shard, merge.right.shard], merge.merged);
        let is_unbroken = self.state.since_ms.is_some();
        if is_unbroken && !parts.iter().all(|part| round.ended.contains(part)) {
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

/// Checkpoints and their bases.
impl Progress {
    /// Whether no further time can be restored without a checkpoint, and none is under way.
    pub fn needs_checkpoint(&self) -> bool {
        self.state.since_ms.is_none() && self.state.checkpoint.is_none()
    }

    /// Begins a checkpoint with the next piece, whose number is `first`. Returns false if one is under way.
    pub fn begin_checkpoint(&mut self, first: u64) -> bool {
        if self.state.checkpoint.is_some() {
            return false;
        }
        self.state.checkpoint = Some(NextCheckpoint { first, from_ms: None });
        self.reading = None;
        for cursor in self.state.cursors.values_mut() {
            cursor.has_base = false;
        }
        true
    }

    /// The first piece and the first time of a checkpoint that the records make whole. They must be appended, and the
    /// checkpoint recorded and ended, before anything else is read.
    pub fn whole_checkpoint(&self) -> Option<(u64, u64)> {
        let checkpoint = self.state.checkpoint?;
        Some((checkpoint.first, checkpoint.from_ms?))
    }

    /// Takes note that the catalog has the whole checkpoint.
    pub fn end_checkpoint(&mut self) {
        self.state.checkpoint = None;
    }

    /// Whether the checkpoint that is under way needs a base of this shard. While the archive has no break, a shard
    /// must be followed from its beginning first, or the older checkpoint would have a gap.
    pub fn lacks_base(&self, shard: ShardId) -> bool {
        let cursor = self.state.cursors.get(&shard);
        self.state.checkpoint.is_some()
            && cursor.map_or(self.state.since_ms.is_none(), |cursor| !cursor.has_base)
    }

    /// Whether this shard's base is begun, and still of use.
    pub fn is_reading_base(&self, shard: ShardId) -> bool {
        self.reading == Some(shard)
    }

    /// Begins a base. One that is not ended is abandoned.
    pub fn begin_base(&mut self, base: Base) {
        let (shard, recoveries) = (base.shard, recoveries(base.epoch));
        if self
            .state
            .cursors
            .get(&shard)
            .is_some_and(|cursor| cursor.recoveries != recoveries)
        {
            self.break_off(shard, "it was recovered from a lost majority");
        }
        // A cursor stays where it is: the older checkpoint needs the entries up to this base too.
        self.state.cursors.entry(shard).or_insert(ArchiveCursor {
            index: base.meta.index,
            term: base.meta.term,
            recoveries,
            has_base: false,
        });
        self.reading = Some(shard);
        self.push(&ArchiveRecord::Base(Box::new(base)));
    }

    /// Takes a page of the base that is being read.
    pub fn take_rows(&mut self, pairs: Bytes) {
        let shard = self.reading.expect("rows follow their base");
        let is_last = false;
        self.push(&ArchiveRecord::Rows {
            shard,
            pairs,
            is_last,
        });
    }

    /// Ends the base that is being read.
    pub fn end_base(&mut self) {
        let shard = self.reading.take().expect("a base ends after it has begun");
        self.push(&last_rows(shard));
        self.state
            .cursors
            .entry(shard)
            .and_modify(|cursor| cursor.has_base = true);
    }
}

/// How many forced recoveries a shard has been through. Each raises its epoch by more than all other changes together.
fn recoveries(epoch: Epoch) -> u64 {
    epoch.conf_ver / RECOVERY_STRIDE
}

fn first_cursor(recoveries: u64, has_base: bool) -> ArchiveCursor {
    let (index, term) = FIRST;
    ArchiveCursor {
        index,
        term,
        recoveries,
        has_base,
    }
}

fn last_rows(shard: ShardId) -> ArchiveRecord {
    ArchiveRecord::Rows {
        shard,
        pairs: Bytes::new(),
        is_last: true,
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
