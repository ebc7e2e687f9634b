//! The global allocator: mimalloc, behind the thread's [cache](crate::cache) and with a fast path for ordinary alignments.
//!
//! The `mimalloc` crate always calls the aligned allocation function. That costs about 40 more instructions per
//! allocation, and a SET makes fourteen.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

use crate::{cache, purge};

/// For `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

// The frequent methods are not inlined, because they would be optimized for size with the executable's own crate.
//
// SAFETY: all blocks are mimalloc's, whose functions take each other's blocks. Every one is aligned to a word at least.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(block) = cache::take(layout) {
            return block;
        }
        // SAFETY: `mi_malloc` takes any size, and the other call has the caller's contract.
        unsafe {
            if layout.align() <= align_of::<usize>() {
                libmimalloc_sys::mi_malloc(layout.size()).cast()
            } else {
                MiMalloc.alloc(layout)
            }
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract.
        unsafe {
            if !cache::keep(block, layout) {
                if purge::is_huge(layout.size()) {
                    purge::discard(block, layout.size());
                }
                libmimalloc_sys::mi_free(block.cast());
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let resized = Layout::from_size_align(size, layout.align()).ok();
        // SAFETY: the caller's contract. The new block is another one, and has room for `size` bytes.
        unsafe {
            let new = match resized.filter(|_| size > layout.size() && purge::is_huge(layout.size())) {
                Some(resized) => Some(self.alloc(resized)).filter(|new| !new.is_null()),
                None => resized.and_then(cache::take),
            };
            let Some(new) = new else {
                return MiMalloc.realloc(block, layout, size);
            };
            new.copy_from_nonoverlapping(block, layout.size().min(size));
            self.dealloc(block, layout);
            new
        }
    }
}

#[cfg(test)]
mod tests {
    /// With large pages, this size would be rounded up to a size class of 320 KiB. The call allocates nothing.
    #[test]
    fn the_copy_without_large_pages_is_linked() {
        // SAFETY: it computes a number.
        assert_eq!(unsafe { libmimalloc_sys::mi_good_size(272 << 10) }, 272 << 10);
    }
}
