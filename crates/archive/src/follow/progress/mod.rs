//! Turns the cluster's answers into the records of an archive, and decides which times these can restore.
//!
//! The archiver reads all shards' logs in *rounds*, and stores the records in numbered objects (*pieces*). A shard's
//! *cursor* is its last archived entry, and a *base* is a snapshot of it. A *break* is a gap in its entries. After a
//! break, restores need a new *checkpoint*: a base of every shard.
//!
//! Invariants: the state describes the archive as it is once the waiting records are appended. A shard's entries follow
//! its cursor without a gap, and are of one history (Y7). A round is complete only if every key had a shard that was
//! read in it (Y5).
//!
//! | file | what it does |
//! | --- | --- |
//! | `rounds` | decides when a round is complete |
//! | `shards` | begins to follow the shards that splits and new key spaces make |
//! | `entries` | takes the next entries of a log |
//! | `merges` | follows two shards to their ends, and then their merge |
//! | `checkpoints` | takes a base of every shard |
//!
//! Codes such as Y5 name rules in `docs/internals/rules.md`.

mod checkpoints;
mod entries;
mod merges;
mod rounds;
mod shards;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::{
    ArchiveCursor, ArchiveRecord, ArchiveState, Epoch, RECOVERY_STRIDE, decode_archive_state,
    encode_archive_record, encode_archive_state,
};
use quorate_storage::ShardId;
use quorate_store::FIRST;

use super::stamps::StampedEntry;
pub use rounds::Round;

/// How long entries that no leader has are looked for before they count as lost. Their store may be restarting.
const SEARCH_MS: u64 = 30_000;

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
    /// The shards whose next entries can only be on a store that does not answer, and since when.
    missing_since_ms: BTreeMap<ShardId, u64>,
    /// Each shard's last entry among those that were read since the archiver last checked the cluster's history.
    pub(super) new_entries: BTreeMap<ShardId, StampedEntry>,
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
            missing_since_ms: BTreeMap::new(),
            new_entries: BTreeMap::new(),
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

    /// The newest time that can be restored once the records are appended; 0 if this archiver has added none.
    pub(super) fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// When the last complete round ended.
    pub(super) fn ended_ms(&self) -> u64 {
        self.state.ended_ms
    }

    /// The time since which the records have no break. `None` while new bases are needed.
    pub(super) fn since_ms(&self) -> Option<u64> {
        self.state.since_ms
    }

    /// Whether the archive has a position in this shard's log.
    pub(super) fn follows(&self, shard: ShardId) -> bool {
        self.state.cursors.contains_key(&shard)
    }

    pub(super) fn follows_none(&self) -> bool {
        self.state.cursors.is_empty()
    }

    /// Lets the next rounds have earlier times than the last ones, whose clock was ahead. That needs a new checkpoint.
    pub(super) fn set_time_back(&mut self) {
        if let Some(&shard) = self.state.cursors.keys().next() {
            self.break_off(shard, "its newest times lie in the future");
        }
        (self.state.begun_ms, self.state.ended_ms, self.time_ms) = (0, 0, 0);
        self.state.checkpoint = None;
    }

    /// Gives up the positions in all logs, because the cluster may have another history. That needs a new checkpoint.
    pub(super) fn start_over(&mut self) {
        while let Some(&shard) = self.state.cursors.keys().next() {
            self.break_off(
                shard,
                "the cluster may have been rebuilt, or was told to forget this archive",
            );
        }
        self.state.checkpoint = None;
    }

    /// The records, state and time of the next piece.
    pub fn take_piece(&mut self) -> (Vec<Bytes>, Vec<u8>, u64) {
        let mut state = Vec::new();
        encode_archive_state(&mut state, &self.state);
        self.bytes = 0;
        (std::mem::take(&mut self.records), state, self.time_ms)
    }

    fn push(&mut self, record: &ArchiveRecord) {
        self.new_entries.extend(StampedEntry::last_in(record));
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
        self.missing_since_ms.clear();
        self.reading.take_if(|reading| *reading == shard);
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
