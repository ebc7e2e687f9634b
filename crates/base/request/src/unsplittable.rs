//! Unsplittable key spaces, which always consist of one shard: those of the coordinators of cross-shard transactions,
//! and those of databases with a dedicated shard.

use std::fmt;

use crate::address::Address;
use crate::key_space::KeySpace;
use crate::span::Span;

/// How many databases there are. The first one is number 0.
pub const DATABASES: u8 = 16;

/// The slot of [`Unsplittable::Coordinator`].
pub const COORDINATOR_SLOT: u16 = 0x8000;

/// How many coordinators a cluster can have. The first one is number 0.
pub const COORDINATORS_MAX: u8 = 64;

/// The slot of a further coordinator is its number plus this.
const FURTHER_COORDINATORS: u16 = 0x8040;

/// A key space that is always one shard. It is modelled as a single slot above the hash slots, so it never splits, and
/// all code that works with slots works for it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Unsplittable {
    /// The commit decisions of the first coordinator of cross-shard transactions.
    Coordinator,
    /// One of the databases 1 to 15.
    Database(u8),
    /// The commit decisions of the coordinator with this number, from 1 on.
    FurtherCoordinator(u8),
}

impl Unsplittable {
    /// The slot whose shard holds the databases 1 to 15 until they get shards of their own.
    pub const HOME_SLOT: u16 = crate::DATABASES_SLOT;

    /// The key space with this slot, if it is a database. That begins inside the shard of [`Self::HOME_SLOT`], and a split can
    /// give it a dedicated shard.  
    #[must_use]
    #[inline]
    pub fn database_space_at(slot: u16) -> Option<Self> {
        Self::database_at(slot).map(Self::Database)
    }

    /// The number that tells databases apart, from 1 to 15. `None` if this is a coordinator.
    #[must_use]
    pub const fn database_number(self) -> Option<u8> {
        match self {
            Self::Database(number) => Some(number),
            Self::Coordinator | Self::FurtherCoordinator(_) => None,
        }
    }

    /// All that can exist, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        let further = (1..COORDINATORS_MAX).map(Self::FurtherCoordinator);
        (COORDINATOR_SLOT..).map_while(Self::at).chain(further)
    }

    /// The key space of the coordinator with this number.
    #[must_use]
    pub const fn coordinator(number: u8) -> Self {
        match number {
            0 => Self::Coordinator,
            _ => Self::FurtherCoordinator(number),
        }
    }

    /// The inverse of [`Self::coordinator`].
    #[inline]
    #[must_use]
    pub const fn coordinator_number(self) -> Option<u8> {
        match self {
            Self::Coordinator => Some(0),
            Self::FurtherCoordinator(number) => Some(number),
            Self::Database(_) => None,
        }
    }

    /// The key space that has this slot.
    #[inline]
    #[must_use]
    pub fn at(slot: u16) -> Option<Self> {
        match u8::try_from(slot.checked_sub(COORDINATOR_SLOT)?).ok()? {
            0 => Some(Self::Coordinator),
            database @ 1..DATABASES => Some(Self::Database(database)),
            _ => match u8::try_from(slot.checked_sub(FURTHER_COORDINATORS)?).ok()? {
                number @ 1..COORDINATORS_MAX => Some(Self::FurtherCoordinator(number)),
                _ => None,
            },
        }
    }

    /// The database that has this slot.
    #[inline]
    #[must_use]
    pub fn database_at(slot: u16) -> Option<u8> {
        match Self::at(slot)? {
            Self::Database(database) => Some(database),
            Self::Coordinator | Self::FurtherCoordinator(_) => None,
        }
    }

    /// Its only slot.
    #[inline]
    #[must_use]
    pub const fn slot(self) -> u16 {
        match self {
            Self::Coordinator => COORDINATOR_SLOT,
            Self::Database(database) => COORDINATOR_SLOT + database as u16,
            Self::FurtherCoordinator(number) => FURTHER_COORDINATORS + number as u16,
        }
    }

    /// Its only address.
    #[inline]
    #[must_use]
    pub const fn address(self) -> Address {
        Address::from_slot(self.slot())
    }

    /// The span of its shard.
    #[must_use]
    pub const fn span(self) -> Span {
        Span::from_slots(self.slot()..self.slot() + 1)
    }
}

impl fmt::Display for Unsplittable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Coordinator => f.write_str("coordinator"),
            Self::Database(database) => write!(f, "db{database}"),
            Self::FurtherCoordinator(number) => write!(f, "coordinator{number}"),
        }
    }
}

/// A set of [`Unsplittable`] key spaces. Bit `n` stands for database `n`. It never contains a further coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct UnsplittableSet(pub u16);

impl UnsplittableSet {
    /// The key spaces of its databases, in ascending order.
    pub fn database_spaces(self) -> impl Iterator<Item = Unsplittable> {
        self.databases().map(Unsplittable::Database)
    }

    /// The empty set.
    pub const NONE: Self = Self(0);

    /// The set with this key space added.
    #[must_use]
    pub fn with(self, unsplittable: Unsplittable) -> Self {
        Self(self.0 | Self::bit(unsplittable))
    }

    /// Whether the set contains this key space.
    #[must_use]
    pub fn contains(self, unsplittable: Unsplittable) -> bool {
        self.0 & Self::bit(unsplittable) != 0
    }

    /// The databases among them, in order.
    pub fn databases(self) -> impl Iterator<Item = u8> {
        (1..DATABASES).filter(move |database| self.contains(Unsplittable::Database(*database)))
    }

    fn bit(unsplittable: Unsplittable) -> u16 {
        1_u16.unbounded_shl((unsplittable.slot() - COORDINATOR_SLOT).into())
    }
}

/// A key space that is created on first use, rather than at bootstrap.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum OnDemand {
    /// A key space that stays one shard.
    Unsplittable(Unsplittable),
    /// A key space that splits into key ranges.
    Ordered(KeySpace),
}

impl OnDemand {
    /// All that can exist, in the order of their spans.
    pub fn all() -> impl Iterator<Item = Self> {
        Unsplittable::all()
            .map(Self::Unsplittable)
            .chain(KeySpace::ALL.map(Self::Ordered))
    }

    /// The key space in which a span begins; `None` for hash slots.
    #[must_use]
    pub fn of(span: &Span) -> Option<Self> {
        span.key_space()
            .map(Self::Ordered)
            .or(span.as_unsplittable().map(Self::Unsplittable))
    }

    /// The span of its first shard.
    #[must_use]
    pub fn span(self) -> Span {
        match self {
            Self::Unsplittable(unsplittable) => unsplittable.span(),
            Self::Ordered(space) => Span::whole(space),
        }
    }
}

impl From<Unsplittable> for OnDemand {
    fn from(unsplittable: Unsplittable) -> Self {
        Self::Unsplittable(unsplittable)
    }
}

impl From<KeySpace> for OnDemand {
    fn from(space: KeySpace) -> Self {
        Self::Ordered(space)
    }
}

impl fmt::Display for OnDemand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsplittable(unsplittable) => unsplittable.fmt(f),
            Self::Ordered(space) => space.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_spaces_lie_apart_and_whole_ones_cannot_be_split() {
        let mut before = Span::ALL_SLOTS;
        for space in OnDemand::all() {
            let span = space.span();
            assert!(
                span.is_valid() && !span.has_hash_slots() && before.end() <= span.start(),
                "{span}"
            );
            assert_eq!(OnDemand::of(&span), Some(space));
            assert_eq!(span.can_split(), matches!(space, OnDemand::Ordered(_)), "{span}");
            before = span;
        }
        assert!(!Span::from_slots(COORDINATOR_SLOT..COORDINATOR_SLOT + 2).is_valid());
        assert!(!Unsplittable::Database(DATABASES).span().is_valid());
    }
}
