//! The memtable: recent changes in memory, with one writer and any number of concurrent readers.
//!
//! Keys are spread over `stripe`s by hash, and each stripe has a hash table for point reads. A B+-tree (`order`) keeps
//! the keys sorted for scans. Each of these has a lock, which is held for a few rows and never for a whole batch.
//! Batches are still atomic, through MVCC: every value carries its batch number, and a read skips the versions of later
//! batches. So a snapshot is just a batch number.

mod arena;
mod cursor;
mod order;
mod peek;
mod stripe;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{LazyLock, Mutex, RwLock};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::arena::Place;
pub(super) use self::cursor::MemtableCursor;
use self::order::Order;
use self::stripe::{Outcome, Stripe, Value};
use super::locks::{Padded, locked, read, write};
use super::tombstone_ranges::{TombstoneRanges, successor};

const STRIPES: usize = 16;
/// Longer values are copied outside the lock, and are reference-counted instead of copied for readers.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// Reading at this batch number sees all complete batches.
pub(super) const NEWEST: u64 = u64::MAX;

/// The hash of a key, the same in all memtables.
#[derive(Clone, Copy)]
pub(super) struct Hash(u64);

impl Hash {
    #[inline]
    pub(super) fn of(key: &[u8]) -> Self {
        /// Random, against hash flooding by clients. No read result depends on it.
        static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(()));
        Self(xxh3_64_with_seed(key, *SEED))
    }

    fn stripe(self) -> usize {
        (self.0 >> 32) as usize % STRIPES
    }
}

/// The location of a key's record.
#[derive(Clone, Copy, Default)]
struct Row {
    stripe: usize,
    place: Place,
}

pub(super) struct Memtable {
    /// A Bloom filter with three bits in one word. Most reads of absent keys end here, without a lock.
    filter: Box<[AtomicU64]>,
    stripes: [Padded<RwLock<Stripe>>; STRIPES],
    /// Lock order: this lock before any stripe's.
    order: Padded<RwLock<Order>>,
    /// The last complete batch.
    visible: AtomicU64,
    /// The batches at which snapshots read, in ascending order.
    pins: Mutex<Vec<u64>>,
    len: AtomicUsize,
    bytes: AtomicUsize,
    value_bytes_max: AtomicUsize,
    /// The tombstone ranges that scans found while this was the active memtable.
    pub(super) tombstone_ranges: RwLock<TombstoneRanges>,
}

impl Memtable {
    /// Creates a memtable whose Bloom filter is sized for this many keys. With more, reads of absent keys get slower.
    pub(super) fn for_keys(keys: usize) -> Self {
        let words = (keys / 8).next_power_of_two();
        Self {
            filter: (0..words).map(|_| AtomicU64::new(0)).collect(),
            stripes: Default::default(),
            order: Padded::default(),
            visible: 0.into(),
            pins: Mutex::default(),
            len: 0.into(),
            bytes: 0.into(),
            value_bytes_max: 0.into(),
            tombstone_ranges: RwLock::default(),
        }
    }

    /// The number of keys, including deleted ones.
    pub(super) fn len(&self) -> usize {
        self.len.load(Relaxed)
    }

    /// The memory used, including overwritten values.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// The length of the longest value ever written.
    pub(super) fn value_bytes_max(&self) -> usize {
        self.value_bytes_max.load(Relaxed)
    }

    /// Applies a batch, in which `None` deletes. The caller must exclude other writers.
    pub(super) fn write<'a>(&self, changes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) {
        let batch = self.visible.load(Relaxed) + 1;
        // A snapshot taken after this line reads the versions that are newest now, which are kept anyway.
        let pins = locked(&self.pins).clone();
        let (mut len, mut bytes, mut longest) = (self.len(), self.bytes(), self.value_bytes_max());
        for (key, value) in changes {
            longest = longest.max(value.map_or(0, <[u8]>::len));
            let shared;
            let value = match value {
                None => Value::Deleted,
                Some(value) if value.len() <= INLINE_BYTES_MAX => Value::Inline(value),
                Some(value) => {
                    bytes += value.len();
                    shared = Bytes::copy_from_slice(value);
                    Value::Shared(&shared)
                }
            };
            let hash = Hash::of(key);
            let mut stripe = write(&self.stripes[hash.stripe()].0);
            let before = stripe.bytes();
            let outcome = stripe.put(hash.0 as u32, key, value, batch, &pins);
            bytes += stripe.bytes() - before;
            drop(stripe);
            if let Outcome::Added(place) = outcome {
                let (word, bits) = self.filter_bits(hash);
                word.store(word.load(Relaxed) | bits, Relaxed);
                let row = Row {
                    stripe: hash.stripe(),
                    place,
                };
                write(&self.order.0).insert(key, row, batch, self);
                len += 1;
                bytes += order::KEY_BYTES + stripe::KEY_BYTES;
            } else if let Outcome::Revived = outcome {
                write(&self.order.0).note_gain(key, batch, self);
            }
        }
        self.len.store(len, Relaxed);
        self.bytes.store(bytes, Relaxed);
        self.value_bytes_max.store(longest, Relaxed);
        let before = self.visible.swap(batch, Release);
        assert_eq!(before + 1, batch, "two threads wrote to a memtable at once");
    }

    /// Returns the last complete batch, and keeps its values until [`Self::unpin`].
    pub(super) fn pin(&self) -> u64 {
        let mut pins = locked(&self.pins);
        let batch = self.visible.load(Acquire);
        pins.push(batch);
        batch
    }

    pub(super) fn unpin(&self, batch: u64) {
        let mut pins = locked(&self.pins);
        let at = pins.binary_search(&batch).expect("it was pinned");
        pins.remove(at);
    }

    /// A key's value at a pinned batch, or at [`NEWEST`]. `Some(None)` if it was deleted here.
    #[inline(always)]
    pub(super) fn get(&self, hash: Hash, key: &[u8], batch: u64) -> Option<Option<Bytes>> {
        let (word, bits) = self.filter_bits(hash);
        if word.load(Relaxed) & bits != bits {
            return None;
        }
        let stripe = read(&self.stripes[hash.stripe()].0);
        // Loaded under the lock. Otherwise two more batches could reuse the memory of this batch's version.
        let batch = batch.min(self.visible.load(Acquire));
        Some(stripe.get(hash.0 as u32, key, batch)?.to_bytes())
    }

    /// Scanning from `key`, a bound before which no key was added or undeleted after batch `since`. `None` if no key
    /// was, up to the end.
    pub(super) fn next_gain(&self, key: &[u8], since: u64, is_reverse: bool) -> Option<Vec<u8>> {
        let row = read(&self.order.0).next_gain(key, since, is_reverse, self)?;
        let stripe = read(&self.stripes[row.stripe].0);
        let key = stripe.key(row.place);
        Some(if is_reverse { successor(key) } else { key.to_vec() })
    }

    #[inline]
    fn filter_bits(&self, Hash(hash): Hash) -> (&AtomicU64, u64) {
        let bits = 1 << (hash >> 58) | 1 << (hash >> 52 & 63) | 1 << (hash >> 46 & 63);
        (&self.filter[hash as usize & (self.filter.len() - 1)], bits)
    }

    fn compare(&self, row: Row, key: &[u8]) -> Ordering {
        read(&self.stripes[row.stripe].0).key(row.place).cmp(key)
    }
}
