//! Batched point lookups (multi-get) that overlap their cache misses.
//!
//! A lookup is a chain of about five cache misses, and taking a lock waits for all earlier loads. So all locks are
//! taken first, and then each step of the lookup is done for all keys before the next.

use std::hint::black_box;
use std::sync::atomic::Ordering::Acquire;

use super::stripe::Value;
use super::{Hash, Memtable, STRIPES};
use crate::engine::Changes;
use crate::engine::lsm::locks::read;

/// Keys per group. This bounds how long the writer waits for the locks.
const KEYS_MAX: usize = 32;

impl Memtable {
    /// See [`View::peek`](crate::engine::View::peek).
    pub(in super::super) fn peek(&self, changes: &Changes, seen: &mut dyn FnMut(usize, &[u8])) {
        for (nth, some) in changes.chunks(KEYS_MAX).enumerate() {
            self.peek_some(some, |at, value| seen(nth * KEYS_MAX + at, value));
        }
    }

    fn peek_some(&self, changes: &Changes, mut seen: impl FnMut(usize, &[u8])) {
        let hashes = &mut [Hash(0); KEYS_MAX][..changes.len()];
        let mut needed = 0u32;
        for (hash, (key, _)) in hashes.iter_mut().zip(changes) {
            *hash = Hash::of(key);
            needed |= 1 << hash.stripe();
        }
        // Stripes are locked in ascending order, to avoid deadlock.
        let mut stripes = [const { None }; STRIPES];
        while needed != 0 {
            let at = needed.trailing_zeros() as usize;
            stripes[at] = Some(read(&self.stripes[at].0));
            needed &= needed - 1;
        }
        let found = &mut [None; KEYS_MAX][..changes.len()];
        for (found, hash) in found.iter_mut().zip(hashes) {
            let stripe = stripes[hash.stripe()].as_deref().expect("it is locked");
            *found = stripe.guess(hash.0 as u32).map(|key| (stripe, key, key));
        }
        // Prefetch the key's record, its newest version, and the version that the coming write will reuse.
        for _ in 0..3 {
            for (stripe, _, record) in found.iter_mut().flatten() {
                *record = stripe.follow(*record);
            }
        }
        let batch = self.visible.load(Acquire);
        for (at, (found, (key, _))) in black_box(found).iter().zip(changes).enumerate() {
            if let Some((stripe, place, _)) = *found
                && stripe.key(place) == &key[..]
                && let Some(Value::Inline(value)) = stripe.value(place, batch)
            {
                seen(at, value);
            }
        }
    }
}
