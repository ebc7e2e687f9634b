//! Addresses: the positions by which requests are routed to shards.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use crate::key_space::KeySpace;
use crate::slots::slot_of;

/// A position in a key space: that of a key, or a boundary of a [`Span`](crate::Span).
///
/// It is a Redis hash slot, the slot of an [`Unsplittable`](crate::Unsplittable) key space, or a position in an ordered
/// [`KeySpace`], and addresses sort in that order. Code that routes, splits and places shards only compares them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    slot: u16,
    ordered: Option<Arc<Ordered>>,
}

/// The slot of every address in an ordered key space, so that a span there contains no slots.
const NO_SLOT: u16 = u16::MAX;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Ordered {
    space: KeySpace,
    point: Point,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Point {
    Key(Bytes),
    End,
}

impl Address {
    /// The address of a slot. [`SLOTS`](crate::SLOTS) stands for the end of all slots.
    #[inline]
    #[must_use]
    pub const fn from_slot(slot: u16) -> Self {
        Self { slot, ordered: None }
    }

    /// The address of a key's slot.
    #[inline]
    #[must_use]
    pub fn hashed(key: &[u8]) -> Self {
        Self::from_slot(slot_of(key))
    }

    /// The slot, for formats and replies that name one. In an ordered key space it is above all slots.
    #[inline]
    #[must_use]
    pub const fn slot(&self) -> u16 {
        self.slot
    }
}

/// Ordered key spaces.
impl Address {
    fn ordered(space: KeySpace, point: Point) -> Self {
        Self {
            slot: NO_SLOT,
            ordered: Some(Arc::new(Ordered { space, point })),
        }
    }

    /// The address of a key. The key is copied, because a shard boundary outlives the message that it came in.
    #[must_use]
    pub fn from_key(space: KeySpace, key: &[u8]) -> Self {
        Self::ordered(space, Point::Key(Bytes::copy_from_slice(key)))
    }

    /// The address after all keys of a key space.
    #[must_use]
    pub fn end_of(space: KeySpace) -> Self {
        Self::ordered(space, Point::End)
    }

    /// Its ordered key space; `None` for a slot.
    #[inline]
    #[must_use]
    pub fn key_space(&self) -> Option<KeySpace> {
        self.ordered.as_ref().map(|ordered| ordered.space)
    }

    /// Its key; `None` for a slot, and for the end of a key space.
    #[must_use]
    pub fn key(&self) -> Option<&Bytes> {
        match &self.ordered.as_ref()?.point {
            Point::Key(key) => Some(key),
            Point::End => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.key_space(), self.key()) {
            (None, _) => write!(f, "slot {}", self.slot),
            (Some(space), Some(key)) => write!(f, "{space} key \"{}\"", key.escape_ascii()),
            (Some(space), None) => write!(f, "the end of {space}"),
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
