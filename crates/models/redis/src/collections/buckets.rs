//! *Buckets*: rows that hold a few dozen short members of a set, sorted set or hash.
//!
//! A command that makes a whole collection, such as COPY or SUNIONSTORE, writes buckets, and so a twentieth of the rows. A
//! collection that grows member by member has none: the engine's filters cannot tell that a bucket lacks a member, so adding
//! one would have to read the disk (docs/adr/0070).
//!
//! The members' *positions* (their hashes) are divided into ranges of one width. Either a range has a bucket, which then holds
//! all its members, or each of them has a row. A bucket is named like a member at the range's first position, so scans meet it
//! in order, and a rehash moves it like any row. A bucket that gets too large, or a long member, is *unpacked* for good.

use bytes::{Buf as _, Bytes};
use quorate_storage::engine::EngineError;

use super::Rows;
use super::packed::{Member, Packed};
use super::rehash::{POSITIONS, Rehash};
use crate::keys::Keys;
use crate::keys::misses::is_missed_element;
use crate::layout::malformed;

/// What follows the position in a bucket's name.
pub(super) const BUCKET: u8 = 2;

/// The most bytes that a member and its value may have together in a bucket.
const SHORT_BYTES_MAX: usize = 128;
/// A member counts as this much longer towards the size of its bucket, which bounds their number.
const MEMBER_BYTES: usize = 8;
/// The ranges are so wide that the average bucket has between half of this size and all of it.
const USUAL_BYTES: usize = 1024;
const BYTES_MAX: usize = 2 * USUAL_BYTES;

/// What a collection's header says about its buckets.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Buckets {
    /// The logarithm of the width of a range.
    width_bits: u8,
    /// How many buckets there are. Without any, the width means nothing.
    pub(super) count: u64,
}

/// A bucket that was read.
pub(super) struct Bucket {
    name: Vec<u8>,
    pub(super) members: Packed,
}

impl Buckets {
    /// The ranges for `count` members that are about as long as those in `sample`. `None` if they are too long on average.
    pub(super) fn for_members<'m>(
        count: u64,
        sample: impl ExactSizeIterator<Item = &'m Member>,
    ) -> Option<Self> {
        let (sampled, bytes) = (
            sample.len(),
            sample.map(|(member, value)| member.len() + value.len()),
        );
        let average =
            (bytes.sum::<usize>().checked_div(sampled)).filter(|average| *average <= SHORT_BYTES_MAX)?;
        let ranges = (count * (average + MEMBER_BYTES) as u64)
            .div_ceil(USUAL_BYTES as u64)
            .next_power_of_two();
        let width_bits = POSITIONS.ilog2().saturating_sub(ranges.ilog2()) as u8;
        Some(Self { width_bits, count: 0 })
    }

    /// Reads what [`Buckets::encode`] writes.
    pub(super) fn decode(from: &mut Bytes) -> Result<Self, EngineError> {
        let width_bits = from
            .try_get_u8()
            .ok()
            .filter(|bits| u32::from(*bits) <= POSITIONS.ilog2());
        let found = width_bits.zip(from.try_get_u64_le().ok());
        (found.map(|(width_bits, count)| Self { width_bits, count }))
            .ok_or_else(|| malformed("count of buckets"))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.width_bits);
        out.extend_from_slice(&self.count.to_le_bytes());
    }

    /// The first position of the range that has this one.
    pub(super) fn start_of(&self, position: u64) -> u64 {
        position >> self.width_bits << self.width_bits
    }

    /// Where a scan must begin to find all members from a position on.
    pub(super) fn scan_start(&self, position: u64) -> u64 {
        if self.count == 0 {
            position
        } else {
            self.start_of(position)
        }
    }

    /// Whether most ranges have a bucket.
    pub(super) fn prevail(&self) -> bool {
        self.count > POSITIONS >> self.width_bits >> 1
    }

    pub(super) fn name_of(&self, rehash: &Rehash, position: u64) -> Vec<u8> {
        rehash.name(self.start_of(position), [&[BUCKET], &[]])
    }

    /// The bucket for a position, if it has one. `own_row` names the row that a member there would have otherwise.
    pub(super) fn find(
        &self,
        (rows, rehash): (&Rows, &Rehash),
        keys: &Keys<'_, '_>,
        position: u64,
        own_row: impl FnOnce() -> Vec<u8>,
    ) -> Result<Option<Bucket>, EngineError> {
        let (name, start) = (self.name_of(rehash, position), keys.txn.mark());
        let row = rows.get(keys, &name).inspect_err(|error| {
            // A cross-shard coordinator then fetches both in one round trip.
            if is_missed_element(error) {
                drop(rows.get(keys, &own_row()));
            }
        })?;
        let Some(row) = row else { return Ok(None) };
        // No caller keeps the bucket.
        keys.txn.keep_part(start, 0)?;
        Ok(Some(Bucket {
            name,
            members: Packed::decode(row)?,
        }))
    }

    /// Writes a changed bucket back, or removes it if it is empty.
    pub(super) fn store(&mut self, rows: &mut Rows, keys: &mut Keys<'_, '_>, bucket: Bucket) {
        if bucket.members.len() > 0 {
            return rows.put(keys, &bucket.name, bucket.members.encoded().clone());
        }
        rows.delete(keys, &bucket.name);
        self.count -= 1;
    }

    /// Removes a bucket whose members get rows of their own. Beside those its tombstone does not count.
    pub(super) fn dissolve(&mut self, rows: &mut Rows, keys: &mut Keys<'_, '_>, bucket: &Bucket) {
        rows.change_unmetered(keys, &bucket.name, None);
        self.count -= 1;
    }
}

impl Bucket {
    /// Whether it may hold a member with this value too.
    pub(super) fn has_room(&self, member: &[u8], value: &[u8]) -> bool {
        let size = self.members.bytes() + self.members.len() * MEMBER_BYTES;
        fits(size + size_of_member(member, value), member, value)
    }
}

/// What a member adds to the size of a bucket.
pub(super) fn size_of_member(member: &[u8], value: &[u8]) -> usize {
    member.len() + value.len() + MEMBER_BYTES
}

/// Whether a bucket may have this member, if it then has `size`.
pub(super) fn fits(size: usize, member: &[u8], value: &[u8]) -> bool {
    size <= BYTES_MAX && member.len() + value.len() <= SHORT_BYTES_MAX
}
