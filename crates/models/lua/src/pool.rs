//! Memory that the scripts of several threads share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that all scripts which run at one time may take together. Clones are handles of the same pool.
#[derive(Clone, Debug)]
pub struct MemoryPool {
    bytes: usize,
    free: Arc<AtomicUsize>,
}

impl MemoryPool {
    /// A pool of this size.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self {
            bytes,
            free: Arc::new(AtomicUsize::new(bytes)),
        }
    }

    /// Its size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes nothing unless so much is free.
    pub(crate) fn take(&self, bytes: usize) -> bool {
        let mut free = self.free.load(Ordering::Relaxed);
        while let Some(left) = free.checked_sub(bytes) {
            match self
                .free
                .compare_exchange(free, left, Ordering::Relaxed, Ordering::Relaxed)
            {
                Ok(_) => return true,
                Err(now) => free = now,
            }
        }
        false
    }

    pub(crate) fn give_back(&self, bytes: usize) {
        let free = self.free.fetch_add(bytes, Ordering::Relaxed);
        assert!(bytes <= self.bytes - free, "more comes back than was taken");
    }
}

/// A part of a pool. It goes back when this is dropped.
#[derive(Debug)]
pub struct Share {
    pool: MemoryPool,
    bytes: usize,
}

impl Share {
    /// An empty one.
    #[must_use]
    pub fn of(pool: &MemoryPool) -> Self {
        Self {
            pool: pool.clone(),
            bytes: 0,
        }
    }

    /// Whether it has taken nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Grows to this size, or to that of the whole pool. Returns false if others have taken too much for that.
    #[must_use]
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let more = bytes.min(self.pool.bytes).saturating_sub(self.bytes);
        let has_grown = more == 0 || self.pool.take(more);
        if has_grown {
            self.bytes += more;
        }
        has_grown
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.pool.give_back(self.bytes);
    }
}
