//! The LSM engine's accounting of free disk space. Flushes take priority over compactions, which must leave a
//! reserve.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::disk;

/// Always kept free for manifests, which are written whenever a table is added or removed.
const KEPT_FREE: u64 = 8 << 20;
/// Compactions leave this much free for flushes and the Raft log, which must not stop.
const COMPACTIONS_LEAVE: u64 = 64 << 20;

/// Free space and related flags, shared by the engine's threads.
#[derive(Debug)]
pub(super) struct DiskSpace {
    path: PathBuf,
    /// Bytes that others will soon write to the disk.
    reserved: AtomicU64,
    /// The last flush failed for lack of space. The disk may still report free space, if a quota is exhausted.
    is_used_up: AtomicBool,
    /// The store is short of space, and accepts only writes that free some.
    is_short: AtomicBool,
    is_compacting: AtomicBool,
    is_closing: AtomicBool,
    /// A limit on the directory's size, for tests; 0 for none.
    #[cfg(test)]
    pub(super) capacity: AtomicU64,
}

impl DiskSpace {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            reserved: AtomicU64::new(0),
            is_used_up: AtomicBool::new(false),
            is_short: AtomicBool::new(false),
            is_compacting: AtomicBool::new(false),
            is_closing: AtomicBool::new(false),
            #[cfg(test)]
            capacity: AtomicU64::new(0),
        }
    }

    /// The bytes that the engine can still write, if known.
    pub(super) fn available(&self) -> Option<u64> {
        if self.is_used_up.load(Ordering::Relaxed) {
            return Some(0);
        }
        self.free()
    }

    /// The disk's free bytes, if the file system reports them.
    fn free(&self) -> Option<u64> {
        #[cfg(test)]
        if let capacity @ 1.. = self.capacity.load(Ordering::Relaxed) {
            return Some(capacity.saturating_sub(tests::bytes_in(&self.path)));
        }
        let stat = rustix::fs::statvfs(&self.path).ok()?;
        disk::available(&stat).ok()
    }

    /// The bytes of the disk that are used or can be, if the file system reports them. Blocks that are reserved for
    /// the superuser do not count.
    pub(super) fn size(&self) -> Option<u64> {
        let stat = rustix::fs::statvfs(&self.path).ok()?;
        let used = stat
            .f_blocks
            .saturating_sub(stat.f_bfree)
            .saturating_mul(stat.f_frsize);
        Some(used.saturating_add(disk::available(&stat).ok()?))
    }

    /// Whether this many bytes can be written.
    pub(super) fn has(&self, bytes: u64) -> bool {
        let needed = bytes.saturating_add(KEPT_FREE);
        self.free().is_none_or(|free| free >= needed)
    }

    /// Whether a compaction may write this many bytes without using the reserves.
    pub(super) fn has_for_compaction(&self, bytes: u64) -> bool {
        let others = COMPACTIONS_LEAVE.saturating_add(self.reserved());
        self.free()
            .is_none_or(|free| free >= bytes.saturating_add(others))
    }

    pub(super) fn path(&self) -> &std::path::Path {
        &self.path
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

    /// Marks a compaction as running until the guard is dropped.
    pub(super) fn compacting(&self) -> CompactionGuard<'_> {
        self.is_compacting.store(true, Ordering::Relaxed);
        CompactionGuard(self)
    }

    pub(super) fn is_compacting(&self) -> bool {
        self.is_compacting.load(Ordering::Relaxed)
    }

    /// Aborts compactions and ends all waiting for space.
    pub(super) fn close(&self) {
        self.is_closing.store(true, Ordering::Release);
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }
}

pub(super) struct CompactionGuard<'a>(&'a DiskSpace);

impl Drop for CompactionGuard<'_> {
    fn drop(&mut self) {
        self.0.is_compacting.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    /// The total size of all files under a directory. Files that are deleted meanwhile are skipped.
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
