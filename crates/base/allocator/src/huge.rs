//! Blocks that are huge for the node, such as a value of 64 MiB on a node of 512 MiB.
//!
//! Such a value is copied several times on its way, and a few copies fill the node before the [purger](crate::Purger) wakes up.
//! So a huge block returns to the system as it is freed.
//!
//! Nor can every copy wait for memory: each leader may send an entry at the same moment. So once huge blocks take their share, or memory is short, a
//! further one is the mapping of an unnamed file. Near its limit the system writes those pages out, where it would otherwise kill
//! the process.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::Layout;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap, munmap};

/// No system has larger pages.
const PAGE_BYTES_MAX: usize = 64 << 10;
/// No system has smaller pages.
const PAGE_BYTES_MIN: usize = 4 << 10;
const MAPPINGS_MAX: usize = 512;

pub(crate) static HUGE: Huge = Huge::new();

/// Which blocks are huge, and where they go.
#[derive(Clone, Copy, Debug)]
pub struct HugeBlocks {
    /// The size of the smallest.
    pub from_bytes: usize,
    /// How much they may take together before further ones go to files.
    pub in_memory_bytes: usize,
    /// The disk space that the files leave free.
    pub free_disk_bytes: u64,
}

impl HugeBlocks {
    /// Treats huge blocks so from now on, with the files in `directory`. Only the first call of a process has an effect.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn install(self, directory: &Path) -> io::Result<()> {
        HUGE.install(self, directory)
    }
}

pub(crate) struct Huge {
    from_bytes: AtomicUsize,
    installed: OnceLock<(HugeBlocks, File)>,
    /// The size of the huge blocks in memory. Those from before the installation are missing, so it may be negative.
    in_memory_bytes: AtomicIsize,
    /// Whether the process is near its limit, so that huge blocks have no share.
    pub(crate) is_short: AtomicBool,
    /// The address and length of each block that is in a file, or zeros.
    mappings: Mutex<[(usize, usize); MAPPINGS_MAX]>,
}

impl Huge {
    const fn new() -> Self {
        Self {
            from_bytes: AtomicUsize::new(usize::MAX),
            installed: OnceLock::new(),
            in_memory_bytes: AtomicIsize::new(0),
            is_short: AtomicBool::new(false),
            mappings: Mutex::new([(0, 0); MAPPINGS_MAX]),
        }
    }

    fn install(&self, blocks: HugeBlocks, directory: &Path) -> io::Result<()> {
        if self.installed.set((blocks, File::open(directory)?)).is_ok() {
            self.from_bytes.store(blocks.from_bytes, Relaxed);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn includes(&self, bytes: usize) -> bool {
        bytes >= self.from_bytes.load(Relaxed)
    }

    /// A huge block of zeros in a file, if it belongs there and the disk has room. Otherwise counts it, and the caller allocates it.
    #[cold]
    pub(crate) fn take(&self, layout: Layout) -> Option<*mut u8> {
        let bytes = layout.size().cast_signed();
        let total = self
            .in_memory_bytes
            .fetch_add(bytes, Relaxed)
            .saturating_add(bytes);
        let (blocks, directory) = self.installed.get()?;
        let has_room = total <= blocks.in_memory_bytes.cast_signed() && !self.is_short.load(Relaxed);
        if has_room || layout.align() > PAGE_BYTES_MIN {
            return None;
        }
        let file = unnamed_file(directory, layout.size() as u64, blocks.free_disk_bytes)?;
        let mut mappings = self.mappings();
        let unused = mappings.iter_mut().find(|(address, _)| *address == 0)?;
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the system chooses the address, and nobody else can reach the file.
        let block = unsafe {
            mmap(
                std::ptr::null_mut(),
                layout.size(),
                access,
                MapFlags::SHARED,
                file,
                0,
            )
        }
        .ok()?;
        *unused = (block.addr(), layout.size());
        self.in_memory_bytes.fetch_sub(bytes, Relaxed);
        Some(block.cast())
    }

    /// Notes that a huge block, which stays in its place and huge, is `bytes` shorter from now on.
    #[cold]
    pub(crate) fn shrink(&self, block: *mut u8, bytes: usize) {
        if !self
            .mappings()
            .iter()
            .any(|(address, _)| *address == block.addr())
        {
            self.in_memory_bytes.fetch_sub(bytes.cast_signed(), Relaxed);
        }
    }

    /// Returns the pages of a huge block to the system. True if it was in a file; otherwise the caller still has to free it.
    ///
    /// # Safety
    ///
    /// The caller must own the block, and must not use it again.
    #[cold]
    pub(crate) unsafe fn give_back(&self, block: *mut u8, bytes: usize) -> bool {
        #[cfg(target_os = "linux")]
        const ADVICE: Advice = Advice::LinuxDontNeed;
        #[cfg(not(target_os = "linux"))]
        const ADVICE: Advice = Advice::DontNeed;
        let mapping = (self.mappings().iter_mut())
            .find(|(address, _)| *address == block.addr())
            .map(std::mem::take);
        if let Some((_, length)) = mapping {
            // SAFETY: it is the whole mapping.
            let _ = unsafe { munmap(block.cast(), length) };
            return true;
        }
        self.in_memory_bytes.fetch_sub(bytes.cast_signed(), Relaxed);
        let skipped = block.align_offset(PAGE_BYTES_MAX).min(bytes);
        let length = (bytes - skipped) / PAGE_BYTES_MAX * PAGE_BYTES_MAX;
        // SAFETY: the range lies within the block. If the call fails, the purger returns the pages later.
        let _ = unsafe { madvise(block.add(skipped).cast(), length, ADVICE) };
        false
    }

    fn mappings(&self) -> MutexGuard<'_, [(usize, usize); MAPPINGS_MAX]> {
        self.mappings.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Its space is reserved, because a write to a mapping has no way to report a full disk. Allocates no memory.
#[cfg(target_os = "linux")]
fn unnamed_file(directory: &File, bytes: u64, free_bytes: u64) -> Option<OwnedFd> {
    use rustix::fs::{FallocateFlags, Mode, OFlags, fallocate, fstatvfs, openat};
    let disk = fstatvfs(directory).ok()?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < bytes.saturating_add(free_bytes) {
        return None;
    }
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    let file = openat(directory, c".", flags, Mode::RUSR | Mode::WUSR).ok()?;
    fallocate(&file, FallocateFlags::empty(), 0, bytes).ok()?;
    Some(file)
}

/// macOS swaps instead of killing.
#[cfg(not(target_os = "linux"))]
fn unnamed_file(_: &File, _: u64, _: u64) -> Option<OwnedFd> {
    None
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use crate::purge::tests::is_resident;

    const MIB: usize = 1 << 20;

    fn huge(free_disk_bytes: u64) -> Huge {
        let blocks = HugeBlocks {
            from_bytes: MIB,
            in_memory_bytes: 2 * MIB,
            free_disk_bytes,
        };
        let huge = Huge::new();
        huge.install(blocks, &std::env::temp_dir()).unwrap();
        huge
    }

    fn mib(count: usize) -> Layout {
        Layout::from_size_align(count * MIB, 8).unwrap()
    }

    #[test]
    fn blocks_beyond_the_share_are_in_files() {
        let (huge, mut first) = (huge(0), vec![1u8; 2 * MIB]);
        assert!(huge.take(mib(2)).is_none());
        let block = huge.take(mib(3)).unwrap();
        // SAFETY: the mapping has that length until it is given back, and so has the vector.
        unsafe {
            let bytes = std::slice::from_raw_parts_mut(block, 3 * MIB);
            assert!(bytes.iter().all(|byte| *byte == 0));
            bytes.fill(7);
            // Anonymous memory would read as zeros afterwards.
            madvise(block.cast(), 3 * MIB, Advice::LinuxDontNeed).unwrap();
            assert!(bytes.iter().all(|byte| *byte == 7));
            huge.shrink(block, MIB);
            assert!(huge.give_back(block, 2 * MIB));
            huge.shrink(first.as_mut_ptr(), MIB);
            assert!(!huge.give_back(first.as_mut_ptr(), MIB));
        }
        assert_eq!(huge.in_memory_bytes.load(Relaxed), 0);
        assert!(huge.take(mib(2)).is_none());
    }

    #[test]
    fn all_blocks_are_in_files_while_memory_is_short() {
        let huge = huge(0);
        huge.is_short.store(true, Relaxed);
        // SAFETY: nothing uses the block.
        assert!(unsafe { huge.give_back(huge.take(mib(1)).unwrap(), MIB) });
    }

    #[test]
    fn files_do_not_fill_the_disk() {
        assert!(huge(u64::MAX).take(mib(3)).is_none());
    }

    #[test]
    fn only_the_pages_within_a_block_are_given_back() {
        let mut bytes = vec![1u8; MIB];
        let block = &mut bytes[1001..MIB - 1001];
        // SAFETY: the range is borrowed, and on Linux its pages read as zeros afterwards.
        unsafe { Huge::new().give_back(block.as_mut_ptr(), block.len()) };
        assert!(!is_resident(block[block.len() / 2..].as_ptr().addr()));
        assert!(bytes[..1001] == [1; 1001] && bytes.ends_with(&[1; 1001]));
    }
}
