//! A map from members to values: the storage that hashes, sets and sorted sets share.
//!
//! In a large collection, a member's row name begins with a hash of the member, its *position*. So the cursor
//! of HSCAN, SSCAN and ZSCAN can be a plain number, and a random number finds a random member:
//!
//! ```text
//! hash:6  0  member  ->  value
//! hash:6  1          ->  members too long for a key, each with its value
//! hash:6  2          ->  a bucket: all members of a range of hashes, each with its value
//! ```
//!
//! A [`Rehash`] puts a prefix in front of these names. `scan` reads members in order, and `random` picks them.

mod random;
mod scan;

use std::collections::BTreeMap;

use bytes::{Buf as _, Bytes};
use quorate_proto::decode_pairs;
use quorate_storage::engine::EngineError;
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;

use super::buckets::{Bucket, Buckets};
use super::common::{SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX, begin_small, flattened, to_copy};
use super::packed::Packed;
use super::rehash::{POSITIONS, Rehash, after_position};
use super::{Rows, split_encoding};
use crate::keys::Keys;
use crate::layout::malformed;

pub(super) use super::packed::Member;
pub(super) use super::rehash::POSITION_BYTES;

/// The longest member that is part of its row's key.
pub(super) const IN_KEY_BYTES_MAX: usize = 512;
/// Must never change: row names depend on it.
const HASH_KEY: [u8; 16] = *b"quorate/member/1";

const IN_KEY: u8 = 0;
const IN_VALUE: u8 = 1;

/// The bit in the stored count of members that says that there are buckets.
const HAS_BUCKETS: u64 = 1 << 63;

/// The members of a collection.
#[derive(Clone, Debug)]
pub(crate) enum Members {
    /// Stored inline in the key's value, in insertion order.
    Small(Packed),
    /// Stored as one row per member, except for those in buckets.
    Large {
        rows: Rows,
        count: u64,
        rehash: Rehash,
        buckets: Buckets,
    },
}

impl Default for Members {
    fn default() -> Self {
        Self::Small(Packed::default())
    }
}

/// An iterator over positions, each with its members.
pub(super) type Positions<'k> =
    Box<dyn Iterator<Item = Result<(u64, SmallVec<Member, 1>), EngineError>> + 'k>;

impl Members {
    pub(crate) fn decode(payload: &Bytes, slot: u16) -> Result<Self, EngineError> {
        let (members, rest) = Self::decode_front(payload, slot)?;
        rest.is_empty()
            .then_some(members)
            .ok_or_else(|| malformed("count of members"))
    }

    /// Like [`Self::decode`], but also returns the bytes that follow the header of a large collection.
    pub(crate) fn decode_front(payload: &Bytes, slot: u16) -> Result<(Self, Bytes), EngineError> {
        let (is_large, rest) = split_encoding(payload)?;
        if !is_large {
            return Ok((Self::Small(Packed::decode(rest)?), Bytes::new()));
        }
        let (rows, mut rest) = Rows::decode(&rest, slot)?;
        let count = rest.try_get_u64_le().map_err(|_| malformed("count of members"))?;
        let rehash = match rows.is_extended {
            true => Rehash::decode(&mut rest)?,
            false => Rehash::default(),
        };
        let buckets = match count & HAS_BUCKETS {
            0 => Buckets::default(),
            _ => Buckets::decode(&mut rest)?,
        };
        let count = count & !HAS_BUCKETS;
        Ok((
            Self::Large {
                rows,
                count,
                rehash,
                buckets,
            },
            rest,
        ))
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Small(members) => {
                begin_small(out);
                out.extend_from_slice(members.encoded());
            }
            Self::Large {
                rows,
                count,
                rehash,
                buckets,
            } => {
                rows.encode(out);
                let flag = if buckets.count > 0 { HAS_BUCKETS } else { 0 };
                out.extend_from_slice(&(count | flag).to_le_bytes());
                if rows.is_extended {
                    rehash.encode(out);
                }
                if buckets.count > 0 {
                    buckets.encode(out);
                }
            }
        }
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Small(members) => members.len() as u64,
            Self::Large { count, .. } => *count,
        }
    }

    pub(crate) fn rows(&self) -> Option<&Rows> {
        match self {
            Self::Small(_) => None,
            Self::Large { rows, .. } => Some(rows),
        }
    }

    pub(crate) fn rows_mut(&mut self) -> Option<&mut Rows> {
        match self {
            Self::Small(_) => None,
            Self::Large { rows, .. } => Some(rows),
        }
    }

    /// An empty collection in these rows.
    pub(super) fn in_rows(rows: Rows) -> Self {
        let (rehash, buckets) = Default::default();
        Self::Large {
            rows,
            count: 0,
            rehash,
            buckets,
        }
    }

    /// Whether it is large, and most members have a row of their own.
    pub(crate) fn is_unpacked(&self) -> bool {
        matches!(self, Self::Large { buckets, .. } if !buckets.prevail())
    }

    /// Whether it has lost too few members to have begun rehashing.
    pub(crate) fn has_few_tombstones(&self) -> bool {
        self.rehash().is_none()
    }

    fn has_buckets(&self) -> bool {
        matches!(self, Self::Large { buckets, .. } if buckets.count > 0)
    }

    /// The bucket that has a member, or would have it.
    #[inline]
    fn bucket_of(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<Option<Bucket>, EngineError> {
        match self {
            Self::Large {
                rows,
                rehash,
                buckets,
                ..
            } if buckets.count > 0 => {
                buckets.find((rows, rehash), keys, position(member), || name_of(rehash, member))
            }
            _ => Ok(None),
        }
    }

    /// Writes a bucket back that has had `before` members.
    fn store_bucket(&mut self, keys: &mut Keys<'_, '_>, bucket: Bucket, before: usize) {
        if let Self::Large {
            rows, count, buckets, ..
        } = self
        {
            *count = *count + bucket.members.len() as u64 - before as u64;
            buckets.store(rows, keys, bucket);
        }
    }

    /// Gives each member of a bucket a row of its own.
    fn unpack(&mut self, keys: &mut Keys<'_, '_>, bucket: &Bucket) {
        if let Self::Large {
            rows,
            rehash,
            buckets,
            ..
        } = self
        {
            for (member, value) in bucket.members.iter() {
                rows.put(keys, &name_of(rehash, &member), value);
            }
            buckets.dissolve(rows, keys, bucket);
        }
    }

    /// The members that one row of a large collection holds.
    pub(crate) fn in_row(name: &Bytes, row: Bytes) -> Result<Vec<Bytes>, EngineError> {
        Ok(match after_position(name) {
            None => Vec::new(),
            Some([IN_KEY, member @ ..]) => vec![name.slice_ref(member)],
            Some(_) => members_of(row)?.into_iter().map(|(member, _)| member).collect(),
        })
    }

    /// The value of a member.
    pub(crate) fn get(&self, keys: &Keys<'_, '_>, member: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let start = keys.txn.mark();
        if let Some(bucket) = self.bucket_of(keys, member)? {
            let value = bucket.members.get(member);
            if let Some(value) = value.as_ref().filter(|value| !value.is_empty()) {
                keys.txn.keep_part(start, value.len())?;
            }
            return Ok(value.map(|value| Bytes::copy_from_slice(&value)));
        }
        match self {
            Self::Small(members) => Ok(members.get(member)),
            Self::Large { rows, rehash, .. } => {
                let Some(row) = rows.get(keys, &name_of(rehash, member))? else {
                    return Ok(None);
                };
                if is_in_key(member) {
                    return Ok(Some(row));
                }
                Ok(Packed::decode(row)?.get(member))
            }
        }
    }

    /// [`Self::get`] for a group of members whose values are short.
    pub(super) fn get_all<'m>(
        &self,
        keys: &Keys<'_, '_>,
        members: impl Iterator<Item = &'m [u8]> + Clone,
    ) -> Result<Vec<Option<Bytes>>, EngineError> {
        match self {
            Self::Large { rows, rehash, .. } if !self.has_buckets() && members.clone().all(is_in_key) => {
                rows.get_all(keys, members.map(|member| name_of(rehash, member)))
            }
            _ => members.map(|member| self.get(keys, member)).collect(),
        }
    }

    /// Adds a member or replaces its value. Returns the old value. `slot` is the key's slot.
    pub(crate) fn insert(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        member: &Bytes,
        value: Bytes,
    ) -> Result<Option<Bytes>, EngineError> {
        if let Some(mut bucket) = self.bucket_of(keys, member)? {
            if bucket.has_room(member, &value) {
                let (count, before) = (bucket.members.len(), bucket.members.insert(member, &value));
                self.store_bucket(keys, bucket, count);
                return Ok(before);
            }
            self.unpack(keys, &bucket);
        }
        Ok(match self {
            Self::Small(members) if members.has_room(member, &value) => members.insert(member, &value),
            Self::Small(members) => {
                let mut all = Vec::from_iter(members.iter());
                let before = insert(&mut all, member, value);
                *self = Self::of(keys, slot, all)?;
                before
            }
            Self::Large {
                rows, count, rehash, ..
            } => {
                let name = name_of(rehash, member);
                let row = rows.get(keys, &name)?;
                let before = if is_in_key(member) {
                    rows.put(keys, &name, value);
                    row
                } else {
                    let mut there = row.map_or(Ok(Vec::new()), members_of)?;
                    let before = insert(&mut there, member, value);
                    rows.put(keys, &name, row_of(&there));
                    before
                };
                *count += u64::from(before.is_none());
                before
            }
        })
    }

    /// Adds a member that is known to be absent, which saves a read.
    pub(crate) fn insert_new(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        member: &Bytes,
        value: Bytes,
    ) -> Result<(), EngineError> {
        self.put(keys, slot, (member, value), true)
    }

    /// Like [`Self::insert`], for a caller that knows whether the member is new.
    pub(super) fn put(
        &mut self,
        keys: &mut Keys<'_, '_>,
        slot: u16,
        (member, value): (&Bytes, Bytes),
        is_new: bool,
    ) -> Result<(), EngineError> {
        match self {
            Self::Large {
                rows,
                count,
                rehash,
                buckets,
            } if buckets.count == 0 && is_in_key(member) => {
                rows.put(keys, &name_of(rehash, member), value);
                *count += u64::from(is_new);
                Ok(())
            }
            _ => self.insert(keys, slot, member, value).map(drop),
        }
    }

    /// Removes a member. Returns its value.
    pub(crate) fn remove(
        &mut self,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let before = self.rehash().unwrap_or_default();
        let value = self.take(keys, member)?;
        let (start, held) = (keys.txn.mark(), keys.txn.set_holds_reads(false));
        if value.is_some()
            && let Some(slot) = self.take_rebuild_due().or_else(|| self.has_shrunk(&before))
            && let Some(all) = to_copy(self.iter(keys), |(member, value)| member.len() + value.len())?
        {
            for (member, _) in &all {
                self.take_row(keys, member)?;
            }
            *self = Self::of(keys, slot, all)?;
        }
        keys.txn.set_holds_reads(held);
        keys.txn.waive(start);
        Ok(value)
    }

    /// Returns the key's slot if the collection has so many tombstones that it should be rebuilt now.
    pub(super) fn take_rebuild_due(&mut self) -> Option<u16> {
        let Self::Large { rows, count, .. } = self else {
            return None;
        };
        rows.take_rebuild_due(*count).then(|| rows.slot())
    }

    /// Returns the key's slot if a rehash has just finished and moved so little that the collection may fit
    /// inline again.
    fn has_shrunk(&self, before: &Rehash) -> Option<u16> {
        let is_little = self
            .rehash()?
            .has_moved_all_since(before, self.len(), SMALL_BYTES_MAX);
        is_little.then_some(self.rows()?.slot())
    }

    /// `None` until the collection has had enough removals to start rehashing.
    fn rehash(&self) -> Option<Rehash> {
        match self {
            Self::Large { rows, rehash, .. } if rows.is_extended => Some(*rehash),
            _ => None,
        }
    }

    /// Whether the collection accumulated tombstones under the old encoding, and still needs its first
    /// rehash.
    pub(crate) fn is_old(&self) -> bool {
        matches!(self, Self::Large { rows, rehash, .. } if rehash.is_old(rows))
    }

    /// Does one bounded step of the conversion from the [old encoding](Self::is_old).
    pub(crate) fn convert(&mut self, keys: &mut Keys<'_, '_>) -> Result<(), EngineError> {
        match self {
            Self::Large {
                rows, count, rehash, ..
            } if rehash.is_old(rows) => rehash.convert(rows, *count, keys),
            _ => Ok(()),
        }
    }

    /// Removes a member without ever rebuilding the collection, so its generation (the number in the keys of its rows)
    /// stays the same.
    pub(super) fn take(
        &mut self,
        keys: &mut Keys<'_, '_>,
        member: &[u8],
    ) -> Result<Option<Bytes>, EngineError> {
        let (start, held) = (keys.txn.mark(), keys.txn.set_holds_reads(false));
        let value = self.take_row(keys, member)?;
        if let (
            Some(value),
            Self::Large {
                rows, count, rehash, ..
            },
        ) = (&value, self)
        {
            rehash.after_removal(rows, *count, keys, member.len() + value.len())?;
        }
        keys.txn.set_holds_reads(held);
        keys.txn.waive(start);
        Ok(value)
    }

    fn take_row(&mut self, keys: &mut Keys<'_, '_>, member: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(mut bucket) = self.bucket_of(keys, member)? {
            let (count, value) = (bucket.members.len(), bucket.members.remove(member));
            if value.is_some() {
                self.store_bucket(keys, bucket, count);
            }
            return Ok(value);
        }
        match self {
            Self::Small(members) => Ok(members.remove(member)),
            Self::Large {
                rows, count, rehash, ..
            } => {
                let name = name_of(rehash, member);
                let Some(row) = rows.get(keys, &name)? else {
                    return Ok(None);
                };
                if is_in_key(member) {
                    rows.delete(keys, &name);
                    *count -= 1;
                    return Ok(Some(row));
                }
                let mut there = members_of(row)?;
                let Some(at) = there.iter().position(|(known, _)| known == member) else {
                    return Ok(None);
                };
                let (_, value) = there.swap_remove(at);
                *count -= 1;
                if there.is_empty() {
                    rows.delete(keys, &name);
                } else {
                    rows.put(keys, &name, row_of(&there));
                }
                Ok(Some(value))
            }
        }
    }

    /// A collection of these distinct members, small if they fit.
    fn of(keys: &mut Keys<'_, '_>, slot: u16, members: Vec<Member>) -> Result<Self, EngineError> {
        let bytes = |(member, value): &Member| member.len() + value.len();
        if members.len() <= SMALL_ELEMENTS_MAX && members.iter().map(bytes).sum::<usize>() <= SMALL_BYTES_MAX
        {
            return Ok(Self::Small(Packed::of(&members)));
        }
        let mut rows = Rows::new(keys, slot)?;
        let (count, rehash) = (members.len() as u64, Rehash::default());
        let mut long: BTreeMap<Vec<u8>, Vec<Member>> = BTreeMap::new();
        for (member, value) in members {
            if is_in_key(&member) {
                rows.put(keys, &name_of(&rehash, &member), value);
            } else {
                long.entry(name_of(&rehash, &member))
                    .or_default()
                    .push((member, value));
            }
        }
        for (name, members) in long {
            rows.put(keys, &name, row_of(&members));
        }
        Ok(Self::Large {
            rows,
            count,
            rehash,
            buckets: Buckets::default(),
        })
    }
}

pub(super) fn one_by_one(positions: Positions<'_>) -> impl Iterator<Item = Result<Member, EngineError>> {
    positions.flat_map(|found| flattened(found.map(|(_, members)| members.into_iter().map(Ok))))
}

pub(super) fn is_in_key(member: &[u8]) -> bool {
    member.len() <= IN_KEY_BYTES_MAX
}

/// A member's position in scan order.
pub(super) fn position(member: &[u8]) -> u64 {
    1 + SipHasher13::new_with_key(&HASH_KEY).hash(member) % (POSITIONS - 1)
}

/// A member's [`position`], encoded for a row name.
pub(super) fn position_of(member: &[u8]) -> [u8; POSITION_BYTES] {
    let [_, _, bytes @ ..] = position(member).to_be_bytes();
    bytes
}

/// The name of a member's row.
fn name_of(rehash: &Rehash, member: &[u8]) -> Vec<u8> {
    match is_in_key(member) {
        true => rehash.name(position(member), [&[IN_KEY], member]),
        false => rehash.name(position(member), [&[IN_VALUE], &[]]),
    }
}

fn insert(members: &mut Vec<Member>, member: &Bytes, value: Bytes) -> Option<Bytes> {
    match members.iter_mut().find(|(known, _)| known == member) {
        Some((_, old)) => Some(std::mem::replace(old, value)),
        None => {
            members.push((member.clone(), value));
            None
        }
    }
}

fn members_of(row: Bytes) -> Result<Vec<Member>, EngineError> {
    let members: Result<Vec<_>, _> = decode_pairs(row).collect();
    members.map_err(|_| malformed("members"))
}

fn row_of(members: &[Member]) -> Bytes {
    Packed::of(members).encoded().clone()
}
