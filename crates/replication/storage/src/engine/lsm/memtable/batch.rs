//! Writes a batch of changes to a memtable. They are inserted in small [groups](crate::engine::lsm::group), so that their
//! CPU cache misses overlap, and readers never wait long for a lock. A *stripe* is one hash partition of the memtable.

use std::sync::atomic::Ordering::{Relaxed, Release};

use bytes::Bytes;

use super::order::Start;
use super::stripe::{Outcome, Value};
use super::{Hash, Memtable, Row, STRIPES, hash_index, order};
use crate::engine::lsm::group::{GROUP_KEYS, Subset};
use crate::engine::lsm::locks::{locked, read, write};

/// Longer values are copied outside the lock, and are reference-counted instead of copied for readers.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// A group ends once its values are this long, which bounds how long readers wait for a lock.
const GROUP_BYTES: usize = 32 << 10;
/// For fewer keys than this, prefetching costs more than it saves.
const PREFETCHED_MIN: usize = 4;

struct Change<'a> {
    hash: Hash,
    key: &'a [u8],
    /// `None` deletes.
    value: Option<&'a [u8]>,
    /// A copy of the value, if it is too long to be stored inline.
    shared: Option<Bytes>,
    /// Set when the change is written to its stripe.
    outcome: Outcome,
}

impl Memtable {
    /// Applies a batch, in which `None` deletes. The caller must exclude other writers.
    pub(in super::super) fn write<'a>(&self, changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) {
        let batch = self.visible.load(Relaxed) + 1;
        // A snapshot taken after this line reads the versions that are newest now, which are kept anyway.
        let pins = locked(&self.pins).clone();
        let mut group = Vec::with_capacity(changes.size_hint().0.min(GROUP_KEYS));
        let (mut bytes, mut group_bytes, mut longest) = (self.bytes(), 0, self.value_bytes_max());
        for (key, value) in changes {
            let len = value.map_or(0, <[u8]>::len);
            let shared = value.filter(|_| len > INLINE_BYTES_MAX);
            bytes += shared.map_or(0, <[u8]>::len);
            longest = longest.max(len);
            group_bytes += len;
            group.push(Change {
                hash: Hash::of(key),
                key,
                value,
                shared: shared.map(Bytes::copy_from_slice),
                outcome: Outcome::Replaced,
            });
            if group.len() == GROUP_KEYS || group_bytes >= GROUP_BYTES {
                bytes += self.write_group(&mut group, batch, &pins);
                group.clear();
                group_bytes = 0;
            }
        }
        bytes += self.write_group(&mut group, batch, &pins);
        self.bytes.store(bytes, Relaxed);
        self.value_bytes_max.store(longest, Relaxed);
        let before = self.visible.swap(batch, Release);
        assert_eq!(before + 1, batch, "two threads wrote to a memtable at once");
    }

    /// Returns the memory that the changes have added, without their shared values.
    fn write_group(&self, group: &mut [Change<'_>], batch: u64, pins: &[u64]) -> usize {
        if group.len() >= PREFETCHED_MIN {
            let stripes = self.read_stripes(group.iter().map(|change| change.hash.stripe()));
            stripes.prefetch(Subset::all(group.len()), |at| group[at].hash);
        }
        let (mut used, mut members) = (Subset::default(), [Subset::default(); STRIPES]);
        for (at, change) in group.iter().enumerate() {
            used.insert(change.hash.stripe());
            members[change.hash.stripe()].insert(at);
        }
        let (mut bytes, mut gains) = (0, Subset::default());
        // Changes of the same key are in the same stripe, and so keep their order.
        for number in used {
            let mut stripe = write(&self.stripes[number].0);
            let before = stripe.bytes();
            for at in members[number] {
                let change = &mut group[at];
                let value = match (&change.shared, change.value) {
                    (Some(shared), _) => Value::Shared(shared),
                    (None, Some(value)) => Value::Inline(value),
                    (None, None) => Value::Deleted,
                };
                change.outcome = stripe.put(change.hash.0 as u32, change.key, value, batch, pins);
                if !matches!(change.outcome, Outcome::Replaced) {
                    gains.insert(at);
                }
            }
            bytes += stripe.bytes() - before;
        }
        if !gains.is_empty() {
            let added = self.index_gains(group, gains, batch);
            self.len.store(self.len() + added, Relaxed);
            bytes += added * (order::KEY_BYTES + hash_index::KEY_BYTES);
        }
        bytes
    }

    /// Enters the added and the revived keys of a group into the Bloom filter and the B+-tree. Returns how many were
    /// added.
    fn index_gains(&self, group: &[Change<'_>], gains: Subset, batch: u64) -> usize {
        for at in gains {
            let (word, bits) = self.filter_bits(group[at].hash);
            word.store(word.load(Relaxed) | bits, Relaxed);
        }
        let starts = gains.map(|at| Start::of(group[at].key));
        // Ascending keys are mostly neighbors, and need no search.
        if gains.count() >= PREFETCHED_MIN && !starts.clone().is_sorted() {
            read(&self.order.0).prefetch(starts);
        }
        let mut order = write(&self.order.0);
        let (before, mut finger) = (order.len(), None);
        for change in gains.map(|at| &group[at]) {
            if let Outcome::Added(place) = change.outcome {
                let stripe = change.hash.stripe();
                order.insert(&mut finger, (change.key, Row { stripe, place }), batch, self);
            } else {
                order.note_gain(change.key, batch, self);
            }
        }
        order.len() - before
    }
}
