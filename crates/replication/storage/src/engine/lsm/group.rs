//! Group prefetching: keys are looked up and inserted in groups, so that their CPU cache misses overlap.
//!
//! A lookup is a chain of dependent loads, most of which miss the cache, and taking a lock waits for all earlier loads.
//! One key after another, the processor therefore waits for each miss in turn. A group takes its locks first, and then
//! does each step for all of its keys before the next step, without branching on what it has loaded.

/// The most keys in a group.
pub(super) const GROUP_KEYS: usize = u64::BITS as usize;

/// A set of indexes into a group. It iterates in ascending order.
#[derive(Clone, Copy, Default)]
pub(super) struct Subset(u64);

impl Subset {
    /// The indexes below `len`.
    pub(super) fn all(len: usize) -> Self {
        Self(!u64::MAX.unbounded_shl(len as u32))
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn insert(&mut self, at: usize) {
        self.0 |= 1 << at;
    }

    pub(super) fn remove(&mut self, at: usize) {
        self.0 &= !(1 << at);
    }

    /// The members for which `keep` is true. It does not branch on the results, so the loads of all calls overlap.
    #[inline(always)]
    pub(super) fn those(self, mut keep: impl FnMut(usize) -> bool) -> Self {
        Self(self.fold(0, |kept, at| kept | u64::from(keep(at)) << at))
    }
}

impl Iterator for Subset {
    type Item = usize;

    #[inline(always)]
    fn next(&mut self) -> Option<usize> {
        let at = (self.0 != 0).then(|| self.0.trailing_zeros() as usize)?;
        self.0 &= self.0 - 1;
        Some(at)
    }
}
