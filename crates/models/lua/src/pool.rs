//! A memory limit shared by the scripts that run concurrently on different threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that all running scripts may use together. Clones refer to the same pool.
#[derive(Clone, Debug)]
pub struct MemoryPool {
    bytes: usize,
    free: Arc<AtomicUsize>,
}

impl MemoryPool {
    /// Creates a pool of this size.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self {
            bytes,
            free: Arc::new(AtomicUsize::new(bytes)),
        }
    }

    /// The pool's total size.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The bytes that are taken.
    #[must_use]
    pub fn used(&self) -> usize {
        self.bytes - self.free.load(Ordering::Relaxed)
    }

    /// Takes `bytes` from the pool. Returns false, and takes nothing, if that much is not free.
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

/// A reservation of memory from a pool, returned when this is dropped.
#[derive(Debug)]
pub struct Share {
    pool: MemoryPool,
    bytes: usize,
}

impl Share {
    /// Creates an empty reservation.
    #[must_use]
    pub fn of(pool: &MemoryPool) -> Self {
        Self {
            pool: pool.clone(),
            bytes: 0,
        }
    }

    /// Whether nothing is reserved.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Grows the reservation to `bytes`, at most to the size of the pool. Returns false if not enough is free.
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
