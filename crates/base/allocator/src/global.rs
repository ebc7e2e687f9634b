//! The global allocator: mimalloc, behind the thread's [cache](crate::cache) and with a fast path for ordinary alignments.
//!
//! The `mimalloc` crate always calls the aligned allocation function. That costs about 40 more instructions per
//! allocation, and a SET makes fourteen.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::{GlobalAlloc, Layout};

use mimalloc::MiMalloc;

use crate::cache;
use crate::huge::HUGE;

/// For `#[global_allocator]`.
#[derive(Debug)]
pub struct Allocator;

// The frequent methods are not inlined, because they would be optimized for size with the executable's own crate.
//
// SAFETY: huge blocks that are in files never reach mimalloc. All others are its own, and its functions take each other's
// blocks. Every one is aligned to a word at least.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract.
        cache::take(layout).unwrap_or_else(|| unsafe { alloc_uncached(layout) })
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's contract.
        in_file(layout).unwrap_or_else(|| unsafe { MiMalloc.alloc_zeroed(layout) })
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's contract.
        unsafe {
            if !cache::keep(block, layout) {
                dealloc_uncached(block, layout);
            }
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        if HUGE.includes(size) && (layout.size() / 2..=layout.size()).contains(&size) {
            HUGE.shrink(block, layout.size() - size);
            return block;
        }
        // SAFETY: the caller's contract, which also makes the layout valid. The new block is another one, and has room for `size` bytes.
        unsafe {
            let resized = Layout::from_size_align_unchecked(size, layout.align());
            let new = match cache::take(resized) {
                Some(new) => new,
                None if HUGE.includes(size.max(layout.size())) => self.alloc(resized),
                None => return MiMalloc.realloc(block, layout, size),
            };
            if !new.is_null() {
                new.copy_from_nonoverlapping(block, layout.size().min(size));
                self.dealloc(block, layout);
            }
            new
        }
    }
}

/// A function of its own, so that a cached block needs no saved registers. Has the contract of [`GlobalAlloc::alloc`].
#[inline(never)]
unsafe fn alloc_uncached(layout: Layout) -> *mut u8 {
    // SAFETY: `mi_malloc` takes any size, and the other call has the caller's contract.
    in_file(layout).unwrap_or_else(|| unsafe {
        if layout.align() <= align_of::<usize>() {
            libmimalloc_sys::mi_malloc(layout.size()).cast()
        } else {
            MiMalloc.alloc(layout)
        }
    })
}

/// Likewise for [`GlobalAlloc::dealloc`].
#[inline(never)]
unsafe fn dealloc_uncached(block: *mut u8, layout: Layout) {
    // SAFETY: the caller's contract.
    unsafe {
        if !(HUGE.includes(layout.size()) && HUGE.give_back(block, layout.size())) {
            libmimalloc_sys::mi_free(block.cast());
        }
    }
}

#[inline]
fn in_file(layout: Layout) -> Option<*mut u8> {
    HUGE.includes(layout.size()).then(|| HUGE.take(layout))?
}

#[cfg(test)]
mod tests {
    /// If blocks of 84 to 512 KiB shared pages of 4 MiB, one block that stays would keep its whole page in memory. This size
    /// would then be rounded up to a size class of 320 KiB. The call allocates nothing.
    #[test]
    fn medium_blocks_do_not_share_large_pages() {
        // SAFETY: it computes a number.
        assert_eq!(unsafe { libmimalloc_sys::mi_good_size(272 << 10) }, 272 << 10);
    }
}
