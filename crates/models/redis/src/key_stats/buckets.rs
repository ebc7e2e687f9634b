//! A bitmap of the buckets that have keys. A bucket is a slot in database 0, and a range of hashes in the
//! other databases.
//!
//! An empty bucket may be full of tombstones, and the row of its count is a tombstone too. The bitmap lets a
//! scan skip such buckets. It is stored in pages that are found by point lookups.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::ScanPosition;
use quorate_request::SLOTS;
use quorate_storage::engine::{EngineError, View};

use super::rows::{Change, row_of};
use crate::layout::{DATA, DATABASES_SLOT, HEADER_BYTES, Location, Space, malformed};

pub(super) const PAGE_BUCKETS: u16 = 1024;
const PAGE_BYTES: usize = PAGE_BUCKETS as usize / 8;
/// The bits in which the hashes of a bucket differ.
const HASH_BITS: u32 = u32::BITS - SLOTS.ilog2();

/// The database and the bucket of a key's row.
pub(super) fn place_of(row: &[u8]) -> (Location, u16) {
    fn at<const N: usize>(row: &[u8], start: usize) -> [u8; N] {
        *row[start..].first_chunk().expect("a key's row has its position")
    }
    let space = Space(u32::from_be_bytes(at(row, 1)));
    if row[0] == DATA {
        return (
            Location::Sharded(space),
            u16::from_be_bytes(at(row, HEADER_BYTES)),
        );
    }
    let location = Location::Unsharded(space, u64::from_be_bytes(at(row, HEADER_BYTES)));
    let hash = u32::from_be_bytes(at(row, HEADER_BYTES + size_of::<u64>()));
    (location, (hash >> HASH_BITS) as u16)
}

/// The buckets that a scan from a position up to a slot covers.
pub(super) fn between(location: Location, from: ScanPosition, end_slot: u16) -> Range<u16> {
    match location {
        Location::Sharded(_) => from.slot..end_slot,
        Location::Unsharded(..) if from.slot > DATABASES_SLOT => SLOTS..SLOTS,
        Location::Unsharded(..) => (from.hash >> HASH_BITS) as u16..SLOTS,
    }
}

/// Where a bucket begins, and the one before it ends.
pub(super) fn start_of(location: Location, bucket: u16) -> ScanPosition {
    let (slot, hash) = match location {
        Location::Unsharded(..) if bucket < SLOTS => (DATABASES_SLOT, u32::from(bucket) << HASH_BITS),
        _ => (bucket, 0),
    };
    ScanPosition { slot, hash }
}

/// A page of the bitmap. If a shard boundary falls within a page, each shard has a row with its part.
pub(super) struct Page {
    row: Bytes,
    bits: [u8; PAGE_BYTES],
    is_changed: bool,
}

impl Page {
    /// Loads the page that has a bucket's bit, in the shard whose buckets begin at `first`.
    pub(super) fn load(
        view: &dyn View,
        location: Location,
        first: u16,
        bucket: u16,
    ) -> Result<Self, EngineError> {
        let row = row_of(location, first.max(bucket - bucket % PAGE_BUCKETS), &[1]);
        let bits = match view.get(&row)? {
            Some(value) => value[..].try_into().map_err(|_| malformed("page of buckets"))?,
            None => [0; PAGE_BYTES],
        };
        Ok(Self {
            row,
            bits,
            is_changed: false,
        })
    }

    pub(super) fn has(&self, bucket: u16) -> bool {
        self.bits[usize::from(bucket / 8) % PAGE_BYTES] & (1 << (bucket % 8)) != 0
    }

    pub(super) fn flip(&mut self, bucket: u16) {
        self.bits[usize::from(bucket / 8) % PAGE_BYTES] ^= 1 << (bucket % 8);
        self.is_changed = true;
    }

    pub(super) fn into_change(self) -> Option<Change> {
        let value = || (self.bits != [0; PAGE_BYTES]).then(|| self.bits.to_vec().into());
        self.is_changed.then(|| (self.row, value()))
    }
}

/// Splits a range of buckets at page boundaries.
pub(super) fn by_page(Range { start, end }: Range<u16>) -> impl Iterator<Item = Range<u16>> {
    let firsts = (start - start % PAGE_BUCKETS..end).step_by(PAGE_BUCKETS.into());
    firsts.map(move |first| first.max(start)..end.min(first + PAGE_BUCKETS))
}
