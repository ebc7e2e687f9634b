//! A thread's cache of the small blocks that it has freed last, like glibc's tcache.
//!
//! mimalloc hands out all free blocks of a page before it reuses one, and finds each through a link in the one before. So
//! nearly every allocation of a worker misses the processor's cache, which costs up to a fifth of its time outside the kernel.
//! Here the last block in is the first out, and taking it reads nothing from the block.

#![allow(unsafe_code, reason = "an allocator cannot be written without")]

use std::alloc::Layout;
use std::cell::RefCell;
use std::marker::PhantomData;
use std::mem::ManuallyDrop;

use libmimalloc_sys::mi_free;

/// The sizes of mimalloc's blocks are multiples of a word. So a block fits every size that has as many words.
const WORD: usize = size_of::<usize>();
/// Larger blocks are not cached.
const BLOCK_BYTES_MAX: usize = 512;
/// How much is cached of each size. With a quarter of this, pipelines of 16 from 50 clients are 5 % slower.
const STACK_BYTES: usize = 128 << 10;

thread_local! {
    /// The free blocks of one word, two words and so on. Without a [`BlockCache`] there are no stacks.
    ///
    /// It has no destructor, because registering one may allocate.
    static STACKS: RefCell<ManuallyDrop<Vec<Vec<*mut u8>>>> = const { RefCell::new(ManuallyDrop::new(Vec::new())) };
}

/// While this exists, the thread that made it caches up to 8 MiB of the blocks that it frees.
///
/// A cached block keeps its whole page in memory, so the thread must call [`tidy`](crate::tidy) from time to time.
#[derive(Debug)]
pub struct BlockCache {
    _stays_on_its_thread: PhantomData<*mut u8>,
}

impl BlockCache {
    /// Gives the calling thread an empty cache.
    #[must_use]
    pub fn for_this_thread() -> Self {
        let sizes = (WORD..=BLOCK_BYTES_MAX).step_by(WORD);
        replace_stacks(sizes.map(|size| Vec::with_capacity(STACK_BYTES / size)).collect());
        Self {
            _stays_on_its_thread: PhantomData,
        }
    }
}

impl Drop for BlockCache {
    fn drop(&mut self) {
        replace_stacks(Vec::new());
    }
}

fn replace_stacks(stacks: Vec<Vec<*mut u8>>) {
    empty();
    drop(ManuallyDrop::into_inner(
        STACKS.replace(ManuallyDrop::new(stacks)),
    ));
}

/// Returns the calling thread's cached blocks to mimalloc.
pub(crate) fn empty() {
    STACKS.with_borrow_mut(|stacks| {
        for block in stacks.iter_mut().flat_map(|stack| stack.drain(..)) {
            // SAFETY: the caller of `keep` has given the block up, and it has not been taken since.
            unsafe { mi_free(block.cast()) }
        }
    });
}

/// Takes a block for this layout, if one is cached.
#[inline]
pub(crate) fn take(layout: Layout) -> Option<*mut u8> {
    with_stack(layout, Vec::pop)
}

/// Caches a block if there is room, and returns whether there was.
///
/// # Safety
///
/// mimalloc must have allocated the block for at least this size. If it is cached, the caller must not use it again.
#[inline]
pub(crate) unsafe fn keep(block: *mut u8, layout: Layout) -> bool {
    // A stack never grows, because that would call the allocator from within.
    with_stack(layout, |stack| {
        (stack.len() < stack.capacity()).then(|| stack.push(block))
    })
    .is_some()
}

#[inline]
fn with_stack<T>(layout: Layout, work: impl FnOnce(&mut Vec<*mut u8>) -> Option<T>) -> Option<T> {
    if layout.align() > WORD {
        return None;
    }
    let at = layout.size().wrapping_sub(1) / WORD;
    STACKS.with(|stacks| work(stacks.try_borrow_mut().ok()?.get_mut(at)?))
}
