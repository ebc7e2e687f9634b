//! Finds a key of a memtable by its hash.
//!
//! A search in the tree misses the processor's cache about eight times, one after the other. This misses it three times if
//! the key is there, and once if not. A read of a key in the tables passes three or four memtables.

use std::hash::{BuildHasher as _, RandomState};

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::arena::{Arena, Place};

/// Kept with each place, so that the table grows without a look at the keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Hash(u32);

impl Hash {
    /// The table uses the lowest bits and the highest.
    fn wide(self) -> u64 {
        u64::from(self.0) << 32 | u64::from(self.0)
    }
}

pub(super) struct Index {
    /// Random, since clients choose the keys.
    seed: u64,
    places: HashTable<(Hash, Place)>,
}

impl Default for Index {
    fn default() -> Self {
        Self {
            seed: RandomState::new().hash_one(()),
            places: HashTable::new(),
        }
    }
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.places.allocation_size()
    }

    pub(super) fn hash(&self, key: &[u8]) -> Hash {
        Hash(xxh3_64_with_seed(key, self.seed) as u32)
    }

    pub(super) fn get(&self, hash: Hash, key: &[u8], arena: &Arena) -> Option<Place> {
        let is_it = |(other, place): &(Hash, Place)| *other == hash && arena.key(*place) == key;
        self.places.find(hash.wide(), is_it).map(|(_, place)| *place)
    }

    /// Adds a key that is not there.
    pub(super) fn add(&mut self, hash: Hash, place: Place) {
        self.places
            .insert_unique(hash.wide(), (hash, place), |(hash, _)| hash.wide());
    }

    /// The entry of a key has moved.
    pub(super) fn moved(&mut self, hash: Hash, from: Place, to: Place) {
        let found = self.places.find_mut(hash.wide(), |(_, place)| *place == from);
        found.expect("each key of the tree is in the index").1 = to;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_with_the_same_hash_are_told_apart() {
        let (mut index, mut arena) = (Index::default(), Arena::default());
        let [a, b, later_a] = [b"a", b"b", b"a"].map(|key| arena.push(key, None));
        index.add(Hash(7), b);
        index.add(Hash(7), a);
        index.moved(Hash(7), a, later_a);
        let found = [b"a", b"b", b"c"].map(|key| index.get(Hash(7), key, &arena));
        assert_eq!(found, [Some(later_a), Some(b), None]);
    }
}
