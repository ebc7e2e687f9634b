//! Finds the etcd watches that may concern a changed key, without looking at all of them.
//!
//! All keys of a range begin with what its two ends have in common. So each watch is filed under that prefix, and a key is
//! looked up once for each length that the prefixes have. Nearly all watches are on one key or on one prefix, and then
//! hardly any candidate is wrong.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use quorate_model_etcd::Keys;

/// No prefix is longer, which bounds the lookups of a key.
const PREFIX_BYTES_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct Index {
    by_prefix: HashMap<Vec<u8>, BTreeSet<u64>>,
    /// How many watches have a prefix of each length.
    lengths: BTreeMap<usize, usize>,
}

fn prefix_of(keys: Keys<'_>) -> &[u8] {
    let prefix = match keys {
        Keys::One(key) => key,
        Keys::From(_) => &[],
        Keys::Between(start, end) => {
            let common = start
                .iter()
                .zip(end)
                .take_while(|(one, other)| one == other)
                .count();
            // If the end is the very next prefix, as "/a0" is for "/a/", the keys share one more byte.
            let is_next = end.len() == common + 1
                && start
                    .get(common)
                    .is_some_and(|byte| byte.checked_add(1) == end.last().copied());
            &start[..common + usize::from(is_next)]
        }
    };
    &prefix[..prefix.len().min(PREFIX_BYTES_MAX)]
}

impl Index {
    pub(crate) fn add(&mut self, keys: Keys<'_>, watch: u64) {
        let prefix = prefix_of(keys);
        self.by_prefix.entry(prefix.to_vec()).or_default().insert(watch);
        *self.lengths.entry(prefix.len()).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, keys: Keys<'_>, watch: u64) {
        let prefix = prefix_of(keys);
        let (Some(watches), Some(count)) = (
            self.by_prefix.get_mut(prefix),
            self.lengths.get_mut(&prefix.len()),
        ) else {
            unreachable!("a watch is removed as it was added");
        };
        watches.remove(&watch);
        *count -= 1;
        if watches.is_empty() {
            self.by_prefix.remove(prefix);
        }
        if *count == 0 {
            self.lengths.remove(&prefix.len());
        }
    }

    /// All watches that have the key, and perhaps others.
    pub(crate) fn candidates<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = u64> + 'a {
        let lengths = self.lengths.range(..=key.len());
        lengths
            .filter_map(|(length, _)| self.by_prefix.get(&key[..*length]))
            .flatten()
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_watch_that_has_a_key_is_a_candidate() {
        let bytes = [0u8, 1, 2, 255];
        let mut words = vec![Vec::new()];
        for at in 0..21 {
            words.extend(bytes.map(|byte| [&words[at][..], &[byte]].concat()));
        }
        let ranges = Vec::from_iter(
            words
                .iter()
                .flat_map(|key| words.iter().map(|end| Keys::of(key, end))),
        );
        let mut index = Index::default();
        (0..)
            .zip(&ranges)
            .for_each(|(watch, keys)| index.add(*keys, watch));
        for key in &words {
            let candidates = BTreeSet::from_iter(index.candidates(key));
            for (watch, keys) in (0..).zip(&ranges) {
                assert!(
                    !keys.contains(key) || candidates.contains(&watch),
                    "{key:?} in {keys:?}"
                );
            }
        }
        (0..)
            .zip(&ranges)
            .for_each(|(watch, keys)| index.remove(*keys, watch));
        assert!(index.by_prefix.is_empty() && index.lengths.is_empty());
    }
}
