//! The members of a small collection or of a bucket, in their stored encoding. Most commands use one of them, so they are searched and
//! changed in place: decoding all would cost two reference counts for each.

use std::ops::Range;

use bytes::Bytes;
use quorate_proto::{encode_pair, pair_at};
use quorate_storage::engine::EngineError;

use super::common::{SMALL_BYTES_MAX, SMALL_ELEMENTS_MAX};
use crate::layout::malformed;

/// A member and its value.
pub(crate) type Member = (Bytes, Bytes);

/// Members and their values, in insertion order.
#[derive(Clone, Default, Debug)]
pub(crate) struct Packed {
    /// Whole pairs, as [`encode_pair`] writes them.
    encoded: Bytes,
    count: usize,
    /// The length of all members and values.
    bytes: usize,
}

/// Where a pair lies in the encoding. It ends with its value.
struct PairOffsets {
    start: usize,
    member: Range<usize>,
    value: Range<usize>,
}

impl Packed {
    pub(super) fn decode(encoded: Bytes) -> Result<Self, EngineError> {
        let (mut count, mut bytes, mut end) = (0, 0, 0);
        for PairOffsets { member, value, .. } in places(&encoded) {
            (count, bytes, end) = (count + 1, bytes + member.len() + value.len(), value.end);
        }
        if end < encoded.len() {
            return Err(malformed("members"));
        }
        Ok(Self {
            encoded,
            count,
            bytes,
        })
    }

    pub(super) fn of(members: &[Member]) -> Self {
        let (mut encoded, mut bytes) = (Vec::new(), 0);
        for (member, value) in members {
            encode_pair(&mut encoded, member, value);
            bytes += member.len() + value.len();
        }
        Self {
            encoded: encoded.into(),
            count: members.len(),
            bytes,
        }
    }

    pub(super) fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// The length of all members and values.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Member> {
        places(&self.encoded).map(|place| (self.encoded.slice(place.member), self.encoded.slice(place.value)))
    }

    /// Lends the members and their values to `visitor`, for as long as it returns true. Returns whether it always has.
    pub(super) fn visit(
        &self,
        mut visitor: impl FnMut(&[u8], &[u8]) -> Result<bool, EngineError>,
    ) -> Result<bool, EngineError> {
        for PairOffsets { member, value, .. } in places(&self.encoded) {
            if !visitor(&self.encoded[member], &self.encoded[value])? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The position of each member, and where it and its value lie in the encoding, in the order of the positions.
    pub(super) fn by_position(&self, position: fn(&[u8]) -> u64) -> Vec<(u64, [Range<usize>; 2])> {
        let mut all = Vec::with_capacity(self.count);
        let with_position =
            |PairOffsets { member, value, .. }| (position(&self.encoded[member.clone()]), [member, value]);
        all.extend(places(&self.encoded).map(with_position));
        all.sort_by_key(|(position, _)| *position);
        all
    }

    pub(super) fn get(&self, member: &[u8]) -> Option<Bytes> {
        self.find(member).map(|place| self.encoded.slice(place.value))
    }

    /// Whether the collection is certainly small with this member and value too.
    pub(super) fn has_room(&self, member: &[u8], value: &[u8]) -> bool {
        self.count < SMALL_ELEMENTS_MAX && self.bytes + member.len() + value.len() <= SMALL_BYTES_MAX
    }

    /// Adds a member at the end, or replaces its value. Returns the old value.
    pub(super) fn insert(&mut self, member: &[u8], value: &[u8]) -> Option<Bytes> {
        let place = self.find(member);
        self.replace(place, Some((member, value)))
    }

    /// Removes a member. Returns its value.
    pub(super) fn remove(&mut self, member: &[u8]) -> Option<Bytes> {
        let place = self.find(member)?;
        self.replace(Some(place), None)
    }

    fn find(&self, member: &[u8]) -> Option<PairOffsets> {
        places(&self.encoded).find(|place| self.encoded[place.member.clone()] == *member)
    }

    /// Replaces a pair, or else the empty range at the end. Returns the old value.
    fn replace(&mut self, old: Option<PairOffsets>, new: Option<(&[u8], &[u8])>) -> Option<Bytes> {
        /// Two lengths of a small collection, as varints.
        const LENGTHS_BYTES_MAX: usize = 4;
        let (length, new_bytes) = (
            self.encoded.len(),
            new.map_or(0, |(member, value)| member.len() + value.len()),
        );
        let gap = old
            .as_ref()
            .map_or(length..length, |place| place.start..place.value.end);
        let mut encoded = Vec::with_capacity(length - gap.len() + LENGTHS_BYTES_MAX + new_bytes);
        encoded.extend_from_slice(&self.encoded[..gap.start]);
        if let Some((member, value)) = new {
            encode_pair(&mut encoded, member, value);
            (self.count, self.bytes) = (self.count + 1, self.bytes + new_bytes);
        }
        encoded.extend_from_slice(&self.encoded[gap.end..]);
        let before = std::mem::replace(&mut self.encoded, encoded.into());
        let PairOffsets { member, value, .. } = old?;
        (self.count, self.bytes) = (self.count - 1, self.bytes - member.len() - value.len());
        // Copied, or each value that a command collects would keep a version of the whole collection.
        Some(Bytes::copy_from_slice(&before[value]))
    }
}

fn places(encoded: &Bytes) -> impl Iterator<Item = PairOffsets> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let [member, value] = (next < encoded.len()).then(|| pair_at(encoded, next))??;
        let start = std::mem::replace(&mut next, value.end);
        Some(PairOffsets { start, member, value })
    })
}
