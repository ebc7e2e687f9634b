//! Newtypes for member ids, terms and log indexes, so that one cannot be passed as another.
//!
//! Codes such as M3 name rules in `docs/internals/rules.md`.

use core::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
        pub struct $name(pub u64);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id! {
    /// The id of a member of a Raft group. Must not be zero, and must not be reused after the member is removed (M3).
    ReplicaId
}
id! {
    /// A term, counted from 1; zero is "before any election".
    Term
}
id! {
    /// A log position, counted from 1; zero is "before the first entry".
    Index
}

impl Index {
    /// An upper bound that no real log reaches. Snapshots at or above it are dropped, so index arithmetic cannot
    /// overflow.
    pub(crate) const LIMIT: Index = Index(1 << 63);

    /// The next index. Saturates at `u64::MAX`, which only an invalid message can contain.
    #[must_use]
    pub const fn next(self) -> Index {
        Index(self.0.saturating_add(1))
    }
    /// The previous index. Saturates at zero.
    #[must_use]
    pub const fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl Term {
    /// An upper bound that no real term reaches: one election per nanosecond would take three centuries. Messages at or
    /// above it are dropped, so the term cannot overflow.
    pub(crate) const LIMIT: Term = Term(1 << 63);

    /// The next term. Saturates at `u64::MAX`.
    #[must_use]
    pub const fn next(self) -> Term {
        Term(self.0.saturating_add(1))
    }
}
