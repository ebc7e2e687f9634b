//! The global allocator: mimalloc, with a fast path for ordinary alignments.
//!
//! The `mimalloc` crate always calls the aligned allocation function. That costs about 40 more instructions per
//! allocation, and a SET makes fourteen.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

/// For `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

// SAFETY: all blocks are mimalloc's, whose functions take each other's blocks. Every one is aligned to a word at least.
unsafe impl GlobalAlloc for Allocator {
    #[inline(always)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: `mi_malloc` takes any size, and the other call has the caller's contract.
        unsafe {
            if layout.align() <= align_of::<usize>() {
                libmimalloc_sys::mi_malloc(layout.size()).cast()
            } else {
                MiMalloc.alloc(layout)
            }
        }
    }

    #[inline(always)]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline(always)]
    unsafe fn dealloc(&self, block: *mut u8, _layout: Layout) {
        // SAFETY: the caller's contract.
        unsafe { libmimalloc_sys::mi_free(block.cast()) }
    }

    #[inline(always)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's contract.
        unsafe { MiMalloc.realloc(block, layout, size) }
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
