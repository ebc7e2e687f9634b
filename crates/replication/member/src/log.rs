//! The Raft log in memory, which the consensus core reads.
//!
//! It holds all entries that the host has not compacted, so the core never waits for the disk. The log on disk may lag
//! behind: it lacks entries that are still being written, and has some that were compacted here.
//!
//! Codes such as P5 name rules in `docs/internals/rules.md`.

use std::collections::VecDeque;

use quorate_raft::{ConfState, Entry, HardState, Index, Snapshot, SnapshotMeta, Storage, StorageError, Term};

/// Compaction keeps capacity for at least this many entries.
const ENTRIES_KEPT: usize = 64;

/// Bytes that an entry takes in memory in addition to its payload.
const ENTRY_OVERHEAD: u64 = 64;

/// Bytes that an entry counts in [`Log::bytes`].
#[must_use]
pub fn entry_bytes(entry: &Entry) -> u64 {
    ENTRY_OVERHEAD + entry.payload.len() as u64
}

/// The in-memory log: the entries after a position called the *base*.
#[derive(Debug, Default)]
pub struct Log {
    /// The state that the core starts from.
    initial: (HardState, ConfState),
    base: (Index, Term),
    entries: VecDeque<Entry>,
    payload_bytes: u64,
    pub(crate) snapshot: SnapshotMeta,
}

impl Log {
    /// A log as it was recovered. `base` is the position before the first entry. `snapshot` describes the snapshot that
    /// followers get, with the configuration in effect there.
    #[must_use]
    pub fn new(
        hard_state: HardState,
        snapshot: SnapshotMeta,
        base: (Index, Term),
        entries: Vec<Entry>,
    ) -> Self {
        Self {
            initial: (hard_state, snapshot.conf_state.clone()),
            base,
            payload_bytes: entries.iter().map(|entry| entry.payload.len() as u64).sum(),
            entries: entries.into(),
            snapshot,
        }
    }

    /// Keeps the entries, but replaces the state that a restarted core begins with.
    pub(crate) fn restarted(self, hard_state: HardState, snapshot: SnapshotMeta) -> Self {
        Self {
            initial: (hard_state, snapshot.conf_state.clone()),
            snapshot,
            ..self
        }
    }

    pub(crate) fn initial(&self) -> &HardState {
        &self.initial.0
    }

    /// The position before the first entry, and its term.
    #[must_use]
    pub fn base(&self) -> (Index, Term) {
        self.base
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// Whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Bytes that the entries take in memory.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.payload_bytes + ENTRY_OVERHEAD * self.len()
    }

    /// Bytes of the entries' payloads.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.payload_bytes
    }

    /// The entries, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.entries.iter()
    }

    /// The position up to which entries can be compacted so that at most `bytes` and `count` are left.
    #[must_use]
    pub fn excess(&self, bytes: u64, count: u64) -> Index {
        self.excess_up_to(bytes, count, self.last())
    }

    /// Like [`Log::excess`], but neither examines nor includes the entries after `last`.
    #[must_use]
    pub fn excess_up_to(&self, bytes: u64, count: u64, last: Index) -> Index {
        let (mut left_bytes, mut left_count, mut index) = (self.bytes(), self.len(), self.base.0);
        for entry in &self.entries {
            if left_bytes <= bytes && left_count <= count || entry.index > last {
                break;
            }
            left_bytes -= entry_bytes(entry);
            left_count -= 1;
            index = entry.index;
        }
        index
    }

    /// Describes the snapshot that a follower gets when the log no longer has the entries that it needs.
    #[must_use]
    pub fn snapshot_meta(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Appends entries, first truncating the log at the first one's index. Returns the replaced entries, newest first.
    pub(crate) fn append(&mut self, entries: &[Entry]) -> Vec<Entry> {
        let mut replaced = Vec::new();
        let Some(first) = entries.first() else {
            return replaced;
        };
        assert!(
            first.index > self.base.0 && first.index <= self.last().next(),
            "append at {} does not continue the log ({}, {}]",
            first.index,
            self.base.0,
            self.last()
        );
        let keep = self.position(first.index);
        while self.entries.len() > keep
            && let Some(cut) = self.entries.pop_back()
        {
            self.payload_bytes -= cut.payload.len() as u64;
            replaced.push(cut);
        }
        for entry in entries {
            assert_eq!(entry.index, self.last().next(), "appended entries are contiguous");
            self.payload_bytes += entry.payload.len() as u64;
            self.entries.push_back(entry.clone());
        }
        replaced
    }

    /// Removes entries up to and including `index`. Returns the new base.
    pub fn compact(&mut self, index: Index) -> (Index, Term) {
        while self.base.0 < index
            && let Some(entry) = self.entries.pop_front()
        {
            self.payload_bytes -= entry.payload.len() as u64;
            self.base = (entry.index, entry.term);
        }
        // Otherwise each group would keep its peak capacity for ever.
        if self.entries.capacity() > ENTRIES_KEPT.max(8 * self.entries.len()) {
            self.entries.shrink_to(ENTRIES_KEPT.max(2 * self.entries.len()));
        }
        self.base
    }

    /// Removes all entries; the log continues after the snapshot (P5).
    pub(crate) fn reset(&mut self, snapshot: SnapshotMeta) {
        self.entries.clear();
        self.payload_bytes = 0;
        self.base = (snapshot.index, snapshot.term);
        self.snapshot = snapshot;
    }

    fn last(&self) -> Index {
        Index(self.base.0.0 + self.entries.len() as u64)
    }

    fn position(&self, index: Index) -> usize {
        (index.0 - self.base.0.0 - 1) as usize
    }

    fn compacted(&self, asked: Index) -> StorageError {
        StorageError::Compacted {
            first: self.base.0.next(),
            asked,
        }
    }

    fn unavailable(&self, asked: Index) -> StorageError {
        StorageError::Unavailable {
            last: self.last(),
            asked,
        }
    }
}

impl Storage for Log {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        Ok(self.initial.clone())
    }

    fn entries(
        &self,
        low: Index,
        end: Index,
        max_bytes: u64,
        found: &mut Vec<Entry>,
    ) -> Result<(), StorageError> {
        if low <= self.base.0 {
            return Err(self.compacted(low));
        }
        if end > self.last().next() {
            return Err(self.unavailable(end.prev()));
        }
        let before = found.len();
        let mut size = 0u64;
        for entry in self.entries.range(self.position(low)..self.position(end)) {
            size = size.saturating_add(entry.payload.len() as u64);
            if found.len() > before && size > max_bytes {
                break;
            }
            found.push(entry.clone());
        }
        Ok(())
    }

    fn term(&self, index: Index) -> Result<Term, StorageError> {
        if index == self.base.0 {
            return Ok(self.base.1);
        }
        if index < self.base.0 {
            return Err(self.compacted(index));
        }
        let entry = self.entries.get(self.position(index));
        entry.map(|entry| entry.term).ok_or(self.unavailable(index))
    }

    fn first_index(&self) -> Result<Index, StorageError> {
        Ok(self.base.0.next())
    }

    fn last_index(&self) -> Result<Index, StorageError> {
        Ok(self.last())
    }

    /// Describes the snapshot only. The host sends the data in messages of its own.
    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        Ok(Snapshot {
            meta: self.snapshot.clone(),
            ..Snapshot::default()
        })
    }
}

#[cfg(test)]
mod tests;
