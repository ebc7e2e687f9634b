//! The memtable: recent changes in memory, with one writer and any number of concurrent readers.
//!
//! Keys are spread over `stripe`s by hash, and each stripe has a hash table for point reads. A B+-tree (`order`) keeps
//! the keys sorted for scans. Each of these has a lock, which is held for up to 64 rows and never for a whole batch.
//! Batches are still atomic, through MVCC: every value carries its batch number, and a read skips the versions of later
//! batches. So a snapshot is just a batch number.

mod arena;
mod batch;
mod cursor;
mod hash_index;
mod order;
mod peek;
mod stripe;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, LazyLock, Mutex, RwLock, RwLockReadGuard};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::arena::RecordOffset;
pub(super) use self::cursor::MemtableCursor;
use self::order::Order;
use self::stripe::Stripe;
use super::group::Subset;
use super::locks::{Padded, locked, read};
use super::tombstone_ranges::{TombstoneRanges, successor};
use crate::engine::spill::Spilled;

const STRIPES: usize = 16;
/// Reading at this batch number sees all complete batches.
pub(super) const NEWEST: u64 = u64::MAX;

/// The hash of a key, the same in all memtables.
#[derive(Clone, Copy, Default)]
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
    place: RecordOffset,
}

/// Read locks on some stripes of a memtable.
struct Stripes<'a>([Option<RwLockReadGuard<'a, Stripe>>; STRIPES]);

impl Stripes<'_> {
    #[inline(always)]
    fn get(&self, stripe: usize) -> &Stripe {
        self.0[stripe].as_deref().expect("it is locked")
    }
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
    /// Changes on disk that precede those in memory. The methods of this type leave them out.
    pub(super) spilled: Option<Arc<Spilled>>,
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
            spilled: None,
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
        if !self.may_have(hash) {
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

    #[inline(always)]
    fn may_have(&self, hash: Hash) -> bool {
        let (word, bits) = self.filter_bits(hash);
        word.load(Relaxed) & bits == bits
    }

    #[inline]
    fn filter_bits(&self, Hash(hash): Hash) -> (&AtomicU64, u64) {
        let bits = 1 << (hash >> 58) | 1 << (hash >> 52 & 63) | 1 << (hash >> 46 & 63);
        (&self.filter[hash as usize & (self.filter.len() - 1)], bits)
    }

    #[inline(always)]
    fn read_stripes(&self, needed: impl Iterator<Item = usize>) -> Stripes<'_> {
        let mut ascending = Subset::default();
        needed.for_each(|stripe| ascending.insert(stripe));
        // All threads lock in the same order, to avoid deadlock.
        let mut stripes = Stripes([const { None }; STRIPES]);
        ascending.for_each(|stripe| stripes.0[stripe] = Some(read(&self.stripes[stripe].0)));
        stripes
    }

    fn compare(&self, row: Row, key: &[u8]) -> Ordering {
        read(&self.stripes[row.stripe].0).key(row.place).cmp(key)
    }
}
