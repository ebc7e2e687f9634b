//! A hash index of the latest change of each key in a list. It stores positions instead of keys, because cloning a `Bytes`
//! that was made from a vector allocates.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use quorate_storage::engine::Changes;
use xxhash_rust::xxh3::xxh3_64;

#[derive(Default)]
pub(super) struct Index {
    /// From a key's hash to the latest change with that hash.
    latest: HashMap<u64, u32, BuildHasherDefault<AlreadyHashed>>,
    /// For each indexed change, the previous one with the same hash, or [`NONE`].
    previous: Vec<u32>,
}

const NONE: u32 = u32::MAX;

impl Index {
    /// Whether the index is in use and knows every change.
    pub(super) fn is_current(&self, changes: &Changes) -> bool {
        !self.previous.is_empty() && self.previous.len() == changes.len()
    }

    pub(super) fn catch_up(&mut self, changes: &Changes) {
        let new = &changes[self.previous.len()..];
        self.latest.reserve(new.len());
        for (key, _) in new {
            self.push(hash_of(key));
        }
    }

    pub(super) fn push(&mut self, hash: u64) {
        let at = self.previous.len() as u32;
        assert!(at < NONE, "a turn has fewer than 2^32 changes");
        self.previous.push(self.latest.insert(hash, at).unwrap_or(NONE));
    }

    /// Removes the changes from position `from` on.
    pub(super) fn forget_from(&mut self, from: usize, changes: &Changes) {
        while self.previous.len() > from {
            let hash = hash_of(&changes[self.previous.len() - 1].0);
            match self.previous.pop() {
                Some(NONE) | None => self.latest.remove(&hash),
                Some(before) => self.latest.insert(hash, before),
            };
        }
    }

    pub(super) fn find(&self, changes: &Changes, hash: u64, key: &[u8]) -> Option<usize> {
        let mut at = self.latest.get(&hash).copied().unwrap_or(NONE);
        while at != NONE {
            if changes[at as usize].0 == key {
                return Some(at as usize);
            }
            at = self.previous[at as usize];
        }
        None
    }
}

/// Hashes a key with a fixed seed. The index is never iterated, so the hash only affects speed.
#[inline]
pub(super) fn hash_of(key: &[u8]) -> u64 {
    xxh3_64(key)
}

/// A hasher for keys that are hashes already.
#[derive(Default)]
struct AlreadyHashed(u64);

impl Hasher for AlreadyHashed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        // Only `u64` is ever hashed. This fallback is required by the trait.
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}
