//! The key range of a shard. Its space (row prefix) may also hold rows of neighbouring shards, because a split copies
//! no data, so every access is clipped to this range.

use bytes::Bytes;
use quorate_model_common::Space;
use quorate_proto::ordered::{KeyRange, OrderedError};

/// A shard of an ordered key space.
#[derive(Clone, Copy, Debug)]
pub struct Shard<'a> {
    /// The prefix under which the shard's data is stored.
    pub space: Space,
    /// Its first key.
    pub start: &'a [u8],
    /// The first key of the next shard; empty if it is the last.
    pub end: &'a [u8],
}

impl<'a> Shard<'a> {
    pub(crate) fn contains(self, key: &[u8]) -> bool {
        self.start <= key && (self.end.is_empty() || key < self.end)
    }

    pub(crate) fn check_keys<'k>(
        self,
        mut keys: impl Iterator<Item = &'k Bytes>,
    ) -> Result<(), OrderedError> {
        match keys.find(|key| !self.contains(key)) {
            None => Ok(()),
            Some(key) => Err(OrderedError::OutsideShard {
                key: key.clone(),
                shard: KeyRange::new(self.start.to_vec(), self.end.to_vec()),
            }),
        }
    }

    /// The intersection of the shard with a range.
    pub(crate) fn within(self, range: &'a KeyRange) -> Self {
        let ends = [self.end, &range.end].into_iter().filter(|end| !end.is_empty());
        Self {
            space: self.space,
            start: self.start.max(&range.start),
            end: ends.min().unwrap_or_default(),
        }
    }

    /// The part of a range that belongs to the following shards.
    pub(crate) fn rest_of(self, range: &KeyRange) -> Option<KeyRange> {
        match self.end {
            [] => None,
            end => range.starting_at(end),
        }
    }
}
