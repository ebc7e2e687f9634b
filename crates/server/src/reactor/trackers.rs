//! The tracking table for client-side caching: which connections of a worker have read which keys.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

/// The most pairs of a key and a connection that has read it.
const READS_MAX: usize = 250_000;

/// Keys are stored as hashes, so long names cost no more. The hash is keyed, so clients cannot provoke collisions.
///
/// Invariant: `readers` and `reads` hold the same pairs.
#[derive(Default)]
pub(super) struct Trackers {
    /// The keys that each connection has read. Every tracking connection has an entry.
    reads: BTreeMap<u32, BTreeSet<u64>>,
    readers: BTreeSet<(u64, u32)>,
    /// The connections in BCAST mode, which are offered all changed keys.
    broadcast: BTreeSet<u32>,
    hasher: RandomState,
}

impl Trackers {
    pub(super) fn len(&self) -> usize {
        self.reads.len()
    }

    pub(super) fn all(&self) -> Vec<u32> {
        self.reads.keys().copied().collect()
    }

    pub(super) fn broadcast(&self) -> Vec<u32> {
        self.broadcast.iter().copied().collect()
    }

    pub(super) fn add(&mut self, connection: u32, wants_all: bool) {
        self.reads.entry(connection).or_default();
        if wants_all {
            self.broadcast.insert(connection);
        } else {
            self.broadcast.remove(&connection);
        }
    }

    pub(super) fn remove(&mut self, connection: u32) {
        self.forget_reads(connection);
        self.reads.remove(&connection);
        self.broadcast.remove(&connection);
    }

    /// Records a read. If the table is then full, forgets the reads of the connection that has the most, and returns
    /// that connection so that its whole cache can be invalidated.
    #[must_use]
    pub(super) fn read(&mut self, connection: u32, key: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash_one(key);
        self.reads.get_mut(&connection)?.insert(hash);
        self.readers.insert((hash, connection));
        if self.readers.len() <= READS_MAX {
            return None;
        }
        let (&largest, _) = self.reads.iter().max_by_key(|(_, reads)| reads.len())?;
        self.forget_reads(largest);
        Some(largest)
    }

    /// Removes and returns the connections that have read a key, apart from `except`.
    pub(super) fn take_readers(&mut self, key: &[u8], except: Option<u32>) -> Vec<u32> {
        let hash = self.hasher.hash_one(key);
        let readers = self
            .readers
            .range((hash, 0)..=(hash, u32::MAX))
            .map(|(_, reader)| *reader);
        let readers: Vec<u32> = readers.filter(|reader| Some(*reader) != except).collect();
        for reader in &readers {
            self.readers.remove(&(hash, *reader));
            let was_there = self
                .reads
                .get_mut(reader)
                .is_some_and(|reads| reads.remove(&hash));
            assert!(
                was_there,
                "connection {reader} is a reader of a key that it has not read"
            );
        }
        readers
    }

    fn forget_reads(&mut self, connection: u32) {
        for hash in self
            .reads
            .get_mut(&connection)
            .map(std::mem::take)
            .unwrap_or_default()
        {
            self.readers.remove(&(hash, connection));
        }
    }
}
