//! Looks up several keys in a memtable together, as a [group](crate::engine::lsm::group), so that their CPU cache misses
//! overlap. A *stripe* is one hash partition of the memtable.

use std::hint::black_box;
use std::sync::atomic::Ordering::Acquire;

use super::{Hash, Memtable, Stripes};
use crate::engine::lsm::group::{GROUP_KEYS, Subset};

impl Stripes<'_> {
    /// Loads into the CPU cache what reading or writing some keys of a group will touch. Returns those whose hash is in the
    /// memtable.
    #[inline(always)]
    pub(super) fn prefetch(&self, keys: Subset, hash_of: impl Fn(usize) -> Hash) -> Subset {
        for hash in keys.map(&hash_of) {
            self.get(hash.stripe()).prefetch(hash.0 as u32);
        }
        let (mut records, mut guessed) = ([0; GROUP_KEYS], Subset::default());
        for at in keys {
            let hash = hash_of(at);
            if let Some(key) = self.get(hash.stripe()).guess(hash.0 as u32) {
                records[at] = key;
                guessed.insert(at);
            }
        }
        // Load the key's record, its newest version, and the version that a write would reuse.
        for _ in 0..3 {
            for at in guessed {
                records[at] = self.get(hash_of(at).stripe()).follow(records[at]);
            }
        }
        black_box(&records);
        guessed
    }
}

impl Memtable {
    /// Looks up the keys in `wanted` at a pinned batch or at `NEWEST`, and passes those that it finds to `seen`, with
    /// `None` for a tombstone. Returns the others.
    pub(in super::super) fn peek(
        &self,
        keys: &[&[u8]],
        hashes: &[Hash],
        mut wanted: Subset,
        batch: u64,
        mut seen: impl FnMut(usize, Option<&[u8]>),
    ) -> Subset {
        let candidates = wanted.those(|at| self.may_have(hashes[at]));
        if candidates.is_empty() {
            return wanted;
        }
        let stripes = self.read_stripes(candidates.map(|at| hashes[at].stripe()));
        let guessed = stripes.prefetch(candidates, |at| hashes[at]);
        // Loaded under the locks, as in `get`.
        let batch = batch.min(self.visible.load(Acquire));
        for at in guessed {
            let hash = hashes[at];
            if let Some(value) = stripes.get(hash.stripe()).get(hash.0 as u32, keys[at], batch) {
                seen(at, value.as_slice());
                wanted.remove(at);
            }
        }
        wanted
    }
}
