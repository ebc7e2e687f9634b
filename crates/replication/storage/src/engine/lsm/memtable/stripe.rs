//! One hash partition of a memtable. Each key has a linked list of versions, newest first.
//!
//! ```text
//! key       | newest version u32 | length u16 | key |
//! version   | older version u32 | capacity u32 | length u32 | batch u64 | value, padded to the capacity |
//! ```
//!
//! A new version reuses the memory of one that no reader can see any more. So a hot key alternates between two records,
//! plus one for each snapshot.

use bytes::Bytes;

use super::arena::{Arena, NOWHERE, RecordOffset};
use super::hash_index::HashIndex;

const KEY_HEADER: usize = 6;
const VERSION_HEADER: usize = 20;
/// The length field of a tombstone.
const DELETED: u32 = u32::MAX;
/// In the length field, marks a shared value. The other bits are its index in `shared`.
const SHARED: u32 = 1 << 31;

#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Deleted,
    Inline(&'a [u8]),
    Shared(&'a Bytes),
}

impl<'a> Value<'a> {
    #[inline(always)]
    pub(super) fn as_slice(self) -> Option<&'a [u8]> {
        match self {
            Value::Deleted => None,
            Value::Inline(value) => Some(value),
            Value::Shared(value) => Some(value),
        }
    }

    #[inline(always)]
    pub(super) fn to_bytes(self) -> Option<Bytes> {
        match self {
            Value::Deleted => None,
            Value::Inline(value) => Some(Box::<[u8]>::from(value).into()),
            Value::Shared(value) => Some(value.clone()),
        }
    }
}

#[derive(Clone, Copy)]
struct Version {
    older: RecordOffset,
    capacity: u32,
    len: u32,
    batch: u64,
}

impl Version {
    #[inline]
    fn read(record: &[u8]) -> Self {
        let header = &record[..VERSION_HEADER];
        Self {
            older: link(header),
            capacity: u32::from_ne_bytes(field(header, 4)),
            len: u32::from_ne_bytes(field(header, 8)),
            batch: u64::from_ne_bytes(field(header, 12)),
        }
    }

    #[inline]
    fn header(self) -> [u8; VERSION_HEADER] {
        let mut header = [0; VERSION_HEADER];
        set_link(&mut header, self.older);
        header[4..8].copy_from_slice(&self.capacity.to_ne_bytes());
        header[8..12].copy_from_slice(&self.len.to_ne_bytes());
        header[12..].copy_from_slice(&self.batch.to_ne_bytes());
        header
    }
}

/// What a change has done to its key.
pub(super) enum Outcome {
    Added(RecordOffset),
    /// It was deleted, and has a value again.
    Revived,
    Replaced,
}

#[derive(Default)]
pub(super) struct Stripe {
    keys: HashIndex,
    arena: Arena,
    shared: Vec<Bytes>,
}

impl Stripe {
    /// The memory used by keys and versions.
    pub(super) fn bytes(&self) -> usize {
        self.arena.bytes()
    }

    /// Writes a version of a key. `pins` are the batches at which snapshots read, in ascending order.
    #[inline(always)]
    pub(super) fn put(
        &mut self,
        hash: u32,
        key: &[u8],
        value: Value<'_>,
        batch: u64,
        pins: &[u64],
    ) -> Outcome {
        let (len, value) = match value {
            Value::Deleted => (DELETED, &[][..]),
            Value::Inline(value) => (value.len() as u32, value),
            Value::Shared(value) => {
                self.shared.push(value.clone());
                (SHARED + self.shared.len() as u32 - 1, &[][..])
            }
        };
        let version = Version {
            older: NOWHERE,
            capacity: value.len() as u32,
            len,
            batch,
        };
        if let Some(place) = self.find(hash, key) {
            return self.add_version(place, version, value, pins);
        }
        // The key comes first, so that a read goes through the two records in ascending order of addresses.
        let mut header = [0; KEY_HEADER];
        header[4..].copy_from_slice(&(key.len() as u16).to_ne_bytes());
        let (place, chunk) = self.arena.allocate(KEY_HEADER + key.len());
        chunk.extend_from_slice(&header);
        chunk.extend_from_slice(key);
        let (first, chunk) = self.arena.allocate(VERSION_HEADER + value.len());
        chunk.extend_from_slice(&version.header());
        chunk.extend_from_slice(value);
        set_link(self.arena.at_mut(place), first);
        self.keys.insert(hash, place);
        Outcome::Added(place)
    }

    /// Adds a version to an existing key, and unlinks the versions that no reader can see.
    fn add_version(&mut self, key: RecordOffset, mut new: Version, value: &[u8], pins: &[u64]) -> Outcome {
        let (mut kept, mut replaced_in) = (key, new.batch);
        let (mut free, mut has_grown, mut last_len) = (None, false, None);
        let mut place = link(self.arena.at(key));
        while place != NOWHERE {
            let old = Version::read(self.arena.at(place));
            last_len.get_or_insert(old.len);
            // Reads without a snapshot are at the batch before this one.
            let first_pin = pins.get(pins.partition_point(|pin| *pin < old.batch));
            if (old.batch..replaced_in).contains(first_pin.unwrap_or(&(new.batch - 1))) {
                (kept, replaced_in) = (place, old.batch);
            } else {
                set_link(self.arena.at_mut(kept), old.older);
                if old.capacity >= new.capacity {
                    free = Some((place, old.capacity));
                }
            }
            has_grown |= old.capacity < new.capacity;
            place = old.older;
        }
        (place, new.capacity) = free.unwrap_or_else(|| {
            let capacity = new.capacity + if has_grown { new.capacity / 4 } else { 0 };
            let len = VERSION_HEADER + capacity as usize;
            let (place, chunk) = self.arena.allocate(len);
            chunk.resize(chunk.len() + len, 0);
            (place, capacity)
        });
        let key = self.arena.at_mut(key);
        new.older = link(key);
        set_link(key, place);
        let (header, rest) = self.arena.at_mut(place).split_at_mut(VERSION_HEADER);
        header.copy_from_slice(&new.header());
        rest[..value.len()].copy_from_slice(value);
        if last_len == Some(DELETED) && new.len != DELETED {
            Outcome::Revived
        } else {
            Outcome::Replaced
        }
    }

    #[inline(always)]
    fn find(&self, hash: u32, key: &[u8]) -> Option<RecordOffset> {
        self.keys.find(hash, |place| self.key(place) == key)
    }

    /// Loads what a lookup of this hash touches first into the CPU cache.
    #[inline(always)]
    pub(super) fn prefetch(&self, hash: u32) {
        self.keys.prefetch(hash);
    }

    /// The place of some key with this hash.
    #[inline(always)]
    pub(super) fn guess(&self, hash: u32) -> Option<RecordOffset> {
        self.keys.find(hash, |_| true)
    }

    /// The next version after a key or version record. The oldest version returns itself.
    #[inline(always)]
    pub(super) fn follow(&self, record: RecordOffset) -> RecordOffset {
        let next = link(self.arena.at(record));
        std::hint::select_unpredictable(next == NOWHERE, record, next)
    }

    #[inline(always)]
    pub(super) fn get(&self, hash: u32, key: &[u8], batch: u64) -> Option<Value<'_>> {
        self.value(self.find(hash, key)?, batch)
    }

    #[inline(always)]
    pub(super) fn key(&self, place: RecordOffset) -> &[u8] {
        let (header, rest) = self.arena.at(place).split_at(KEY_HEADER);
        &rest[..u16::from_ne_bytes(field(header, 4)).into()]
    }

    /// The key's value as of `batch`. `None` if the key was first written later.
    #[inline(always)]
    pub(super) fn value(&self, key: RecordOffset, batch: u64) -> Option<Value<'_>> {
        let mut place = link(self.arena.at(key));
        while place != NOWHERE {
            let record = self.arena.at(place);
            let version = Version::read(record);
            if version.batch <= batch {
                return Some(match version.len {
                    len @ ..SHARED => Value::Inline(&record[VERSION_HEADER..][..len as usize]),
                    DELETED => Value::Deleted,
                    at => Value::Shared(&self.shared[(at - SHARED) as usize]),
                });
            }
            place = version.older;
        }
        None
    }
}

#[inline]
fn field<const N: usize>(record: &[u8], at: usize) -> [u8; N] {
    *record[at..].first_chunk().expect("a whole record")
}

/// Both kinds of record begin with the place of the next version.
#[inline]
fn link(record: &[u8]) -> RecordOffset {
    RecordOffset::from_ne_bytes(field(record, 0))
}

#[inline]
fn set_link(record: &mut [u8], place: RecordOffset) {
    record[..4].copy_from_slice(&place.to_ne_bytes());
}
