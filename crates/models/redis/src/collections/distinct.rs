//! Collects the members of a union: each once, in the order in which they first come.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// Hashes decide nearly all comparisons, so members are neither looked at nor cloned.
#[derive(Default)]
pub(crate) struct Distinct {
    pub(crate) members: Vec<Bytes>,
    /// The index of the first member with each hash.
    by_hash: BTreeMap<u64, usize>,
    /// The members whose hash an earlier one has too.
    colliding: BTreeSet<Bytes>,
}

impl Distinct {
    pub(crate) fn add(&mut self, member: Bytes) {
        self.add_hashed(xxh3_64(&member), member);
    }

    fn add_hashed(&mut self, hash: u64, member: Bytes) {
        let at = *self.by_hash.entry(hash).or_insert(self.members.len());
        let first = self.members.get(at);
        if first.is_none_or(|first| *first != member && self.colliding.insert(member.clone())) {
            self.members.push(member);
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_random::SplitMix64;

    use super::*;

    #[test]
    fn members_with_equal_hashes_are_kept_once_each() {
        let (mut dice, mut distinct, mut plain) = (SplitMix64::new(1), Distinct::default(), Vec::new());
        for _ in 0..1000 {
            let number = dice.below(400);
            let member = Bytes::from(number.to_string());
            distinct.add_hashed(number % 100, member.clone());
            if !plain.contains(&member) {
                plain.push(member);
            }
        }
        assert_eq!(distinct.members, plain);
    }
}
