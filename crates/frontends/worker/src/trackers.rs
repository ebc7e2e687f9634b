//! The tracking table for client-side caching (CLIENT TRACKING): which connections of a worker (one of a
//! node's event loops) have read which keys, or follow which prefixes in BCAST mode. `tracking` looks changed
//! keys up here. A connection is known by its `u32` id, and a key by its `u64` hash.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

/// The most pairs of a key and a connection that has read it.
const READS_MAX: usize = 250_000;
/// With more prefixes than this, or more bytes of them, the worker asks the cluster for all changed keys.
const PREFIXES_MAX: usize = 64;
const PREFIX_BYTES_MAX: usize = 4 << 10;

/// Keys are stored as hashes, so long names cost no more. The hash is keyed, so clients cannot provoke collisions.
///
/// Invariant: `readers` and `reads` hold the same pairs.
#[derive(Default)]
pub(crate) struct Trackers {
    /// The keys that each connection has read. Every tracking connection has an entry.
    reads: BTreeMap<u32, BTreeSet<u64>>,
    readers: BTreeSet<(u64, u32)>,
    /// The connections in BCAST mode, with their prefixes.
    broadcast: BTreeMap<u32, Vec<Bytes>>,
    /// Those of these connections that have each prefix. No set is empty.
    prefixes: BTreeMap<Bytes, BTreeSet<u32>>,
    hasher: SipHasher13,
}

impl Trackers {
    /// `secret` is the key of the hash.
    pub(crate) fn new(secret: u128) -> Self {
        Self {
            hasher: SipHasher13::new_with_key(&secret.to_le_bytes()),
            ..Self::default()
        }
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.reads.len()
    }

    pub(crate) fn all(&self) -> Vec<u32> {
        self.reads.keys().copied().collect()
    }

    /// The connections in BCAST mode that have a prefix of one of these keys, each with those keys.
    pub(crate) fn broadcast(&self, keys: &[Bytes]) -> BTreeMap<u32, Vec<Bytes>> {
        let mut found = BTreeMap::<u32, Vec<Bytes>>::new();
        for key in keys {
            for connection in self.with_prefix_of(key).flatten() {
                let own = found.entry(*connection).or_default();
                // A connection may have the empty prefix and another one.
                if own.last() != Some(key) {
                    own.push(key.clone());
                }
            }
        }
        found
    }

    /// The connections of each prefix that a key has, from the longest to the shortest.
    ///
    /// A prefix of the key that sorts before another string is no longer than what that string and the key have in common. So
    /// each lookup shortens the key, and there are at most as many as it has bytes.
    fn with_prefix_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a BTreeSet<u32>> {
        let mut end = Bound::Included(key);
        std::iter::from_fn(move || {
            loop {
                let (prefix, connections) = self
                    .prefixes
                    .range::<[u8], _>((Bound::Unbounded, end))
                    .next_back()?;
                let common = prefix
                    .iter()
                    .zip(key)
                    .take_while(|(one, other)| one == other)
                    .count();
                if common == prefix.len() {
                    end = Bound::Excluded(&key[..common]);
                    return Some(connections);
                }
                end = Bound::Included(&key[..common]);
            }
        })
    }

    /// Prefixes that cover the keys of all connections. One that is not in BCAST mode may read any key.
    pub(crate) fn prefixes(&self) -> Vec<Bytes> {
        let are_few = self.prefixes.len() <= PREFIXES_MAX
            && self.prefixes.keys().map(Bytes::len).sum::<usize>() <= PREFIX_BYTES_MAX;
        if are_few && self.broadcast.len() == self.reads.len() {
            self.prefixes.keys().cloned().collect()
        } else {
            vec![Bytes::new()]
        }
    }

    /// Adds a connection, or changes its mode. With `prefixes` that is BCAST.
    pub(crate) fn add(&mut self, connection: u32, prefixes: Vec<Bytes>) {
        self.reads.entry(connection).or_default();
        self.end_broadcast(connection);
        for prefix in &prefixes {
            self.prefixes
                .entry(prefix.clone())
                .or_default()
                .insert(connection);
        }
        if !prefixes.is_empty() {
            self.broadcast.insert(connection, prefixes);
        }
    }

    fn end_broadcast(&mut self, connection: u32) {
        for prefix in self.broadcast.remove(&connection).unwrap_or_default() {
            match self.prefixes.get_mut(&prefix) {
                Some(connections) if connections.len() > 1 => _ = connections.remove(&connection),
                _ => _ = self.prefixes.remove(&prefix),
            }
        }
    }

    pub(crate) fn remove(&mut self, connection: u32) {
        self.forget_reads(connection);
        self.reads.remove(&connection);
        self.end_broadcast(connection);
    }

    /// Records a read. If the table is then full, forgets the reads of the connection that has the most, and returns
    /// that connection so that its whole cache can be invalidated.
    #[must_use]
    pub(crate) fn read(&mut self, connection: u32, key: &[u8]) -> Option<u32> {
        let hash = self.hasher.hash(key);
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
    pub(crate) fn take_readers(&mut self, key: &[u8], except: Option<u32>) -> Vec<u32> {
        let hash = self.hasher.hash(key);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_key_goes_only_to_the_connections_with_one_of_its_prefixes() {
        let mut words = vec![Bytes::new()];
        for at in 0..40 {
            words.extend([b"a", b"b", b"c"].map(|letter| [&words[at][..], letter].concat().into()));
        }
        for step in 1..8 {
            let mut trackers = Trackers::default();
            let prefixes = Vec::from_iter((0..).zip(words.iter().skip(step - 1).step_by(step)));
            for (connection, prefix) in &prefixes {
                trackers.add(*connection, vec![(*prefix).clone()]);
            }
            for key in &words {
                let expected = prefixes.iter().filter(|(_, prefix)| key.starts_with(prefix));
                let expected = expected.map(|(connection, _)| (*connection, vec![key.clone()]));
                assert_eq!(trackers.broadcast(std::slice::from_ref(key)), expected.collect());
            }
        }
        let mut trackers = Trackers::default();
        trackers.add(1, vec!["".into(), "a".into()]);
        assert_eq!(trackers.broadcast(&["ab".into(), "b".into()])[&1], ["ab", "b"]);
    }

    #[test]
    fn the_prefixes_cover_what_any_connection_may_need() {
        let mut trackers = Trackers::default();
        trackers.add(1, vec!["a".into(), "b".into()]);
        trackers.add(2, vec!["b".into()]);
        assert_eq!(trackers.prefixes(), ["a", "b"]);
        let many = (0..=PREFIXES_MAX).map(|n| format!("{n}:").into()).collect();
        for prefixes in [Vec::new(), many, vec!["x".repeat(PREFIX_BYTES_MAX).into()]] {
            trackers.add(3, prefixes);
            assert_eq!(trackers.prefixes(), [""]);
        }
        trackers.remove(3);
        trackers.remove(1);
        assert_eq!(trackers.prefixes(), ["b"]);
        trackers.remove(2);
        assert!(trackers.prefixes().is_empty());
    }
}
