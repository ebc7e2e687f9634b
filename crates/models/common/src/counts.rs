//! Key statistics for monitoring. They are not replicated state, so replicas need not agree on them.

use std::ops::AddAssign;

/// Hits, misses and expiries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KeyCounts {
    /// Keys that a read has found.
    pub hits: u64,
    /// Keys that a read has not found.
    pub misses: u64,
    /// Keys that were removed because their deadline had passed.
    pub expired: u64,
}

impl KeyCounts {
    /// Counts a hit or a miss.
    #[inline]
    pub fn look_up(&mut self, is_found: bool) {
        if is_found {
            self.hits += 1;
        } else {
            self.misses += 1;
        }
    }

    /// Whether nothing was counted.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.hits | self.misses | self.expired == 0
    }
}

impl AddAssign for KeyCounts {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
        self.expired += other.expired;
    }
}
