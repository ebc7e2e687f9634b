//! Reads a [group](crate::engine::lsm::group) of keys from a memtable.

use std::hint::black_box;
use std::sync::atomic::Ordering::Acquire;

use super::{Hash, Memtable};
use crate::engine::lsm::group::{GROUP_KEYS, Subset};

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
        for hash in candidates.map(|at| hashes[at]) {
            stripes.get(hash.stripe()).prefetch(hash.0 as u32);
        }
        let (mut records, mut guessed) = ([0; GROUP_KEYS], Subset::default());
        for at in candidates {
            if let Some(key) = stripes.get(hashes[at].stripe()).guess(hashes[at].0 as u32) {
                records[at] = key;
                guessed.insert(at);
            }
        }
        // Load the key's record, its newest version, and the version that a write would reuse.
        for _ in 0..3 {
            for at in guessed {
                records[at] = stripes.get(hashes[at].stripe()).follow(records[at]);
            }
        }
        black_box(&records);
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
