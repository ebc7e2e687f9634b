//! Has the allocator give back memory that is free.
//!
//! mimalloc keeps a heap for each thread, and tidies it only while that thread allocates. So a node at rest would keep what
//! its threads needed in their busiest moment: a quarter of its memory after `scripts/ordinary-life`.

/// For the calling thread. Empty pages go at once; unless it is forced, mimalloc keeps them for up to 16 more calls.
#[allow(unsafe_code, reason = "mimalloc's crate has no safe function for it")]
pub(crate) fn tidy() {
    // SAFETY: it takes no pointer and touches no block that is in use. Any thread may call it, also in a program with
    // another allocator.
    unsafe { libmimalloc_sys::mi_collect(true) }
}
