//! How much room the disk has, and who may take it.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::disk;

/// Stays free for the lists of tables, which are written whenever a table comes or goes.
const KEPT_FREE: u64 = 8 << 20;
/// Merges leave this to flushes and to the Raft log, which must go on.
const MERGES_LEAVE: u64 = 64 << 20;

/// Shared by all that write.
#[derive(Debug)]
pub(super) struct Room {
    path: PathBuf,
    /// What others will soon write to the disk.
    reserved: AtomicU64,
    /// The last flush failed for lack of room. The disk may say something else: a quota may be used up.
    is_used_up: AtomicBool,
    /// The store takes only what frees space.
    is_short: AtomicBool,
    is_merging: AtomicBool,
    is_closing: AtomicBool,
    /// All that the directory may take, for tests; 0 for no limit.
    #[cfg(test)]
    pub(super) capacity: AtomicU64,
}

impl Room {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            reserved: AtomicU64::new(0),
            is_used_up: AtomicBool::new(false),
            is_short: AtomicBool::new(false),
            is_merging: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            #[cfg(test)]
            capacity: AtomicU64::new(0),
        }
    }

    /// Bytes that are left to the engine, as far as is known.
    pub(super) fn available(&self) -> Option<u64> {
        if self.is_used_up.load(Ordering::Relaxed) {
            return Some(0);
        }
        self.free()
    }

    /// Bytes that the disk has left; none if it does not say.
    fn free(&self) -> Option<u64> {
        #[cfg(test)]
        if let capacity @ 1.. = self.capacity.load(Ordering::Relaxed) {
            return Some(capacity.saturating_sub(tests::bytes_in(&self.path)));
        }
        let stat = rustix::fs::statvfs(&self.path).ok()?;
        disk::available(&stat).ok()
    }

    /// Whether so many bytes can be written.
    pub(super) fn has(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(KEPT_FREE);
        self.free().is_none_or(|free| free >= needed)
    }

    /// The same for a merge, which can wait.
    pub(super) fn has_for_merge(&self, bytes: u64) -> bool {
        let others = MERGES_LEAVE.saturating_add(self.reserved());
        self.free()
            .is_none_or(|free| free >= bytes.saturating_add(others))
    }

    pub(super) fn reserve(&self, bytes: u64) {
        self.reserved.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }

    pub(super) fn set_used_up(&self, is_used_up: bool) {
        self.is_used_up.store(is_used_up, Ordering::Relaxed);
    }

    pub(super) fn set_short(&self, is_short: bool) {
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    pub(super) fn is_short(&self) -> bool {
        self.is_short.load(Ordering::Relaxed)
    }

    /// To be held by the thread that merges while it does.
    pub(super) fn merging(&self) -> Merging<'_> {
        self.is_merging.store(true, Ordering::Relaxed);
        Merging(self)
    }

    pub(super) fn is_merging(&self) -> bool {
        self.is_merging.load(Ordering::Relaxed)
    }

    /// Merges end, and nobody waits for room any more.
    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::Release);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }
}

pub(super) struct Merging<'a>(&'a Room);

impl Drop for Merging<'_> {
    fn drop(&mut self) {
        self.0.is_merging.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// Of all files below a directory. One that goes meanwhile is passed over.
    pub(super) fn bytes_in(path: &Path) -> u64 {
        let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
        let bytes = entries.map(|entry| match entry.metadata() {
            Ok(about) if about.is_dir() => bytes_in(&entry.path()),
            Ok(about) => about.len(),
            Err(_) => 0,
        });
        bytes.sum()
    }
}
