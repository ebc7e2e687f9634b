//! The memory allocator of the executable: mimalloc, driven so that it returns free memory to the system.
//!
//! Threads that allocate for every request keep a [`BlockCache`] in front of it.
//!
//! For static binaries the crate also replaces musl's `memcpy` and `memcmp`: see `memory.c`.

mod cache;
mod global;
mod huge;
#[cfg(test)]
mod memory_tests;
mod purge;

pub use cache::BlockCache;
pub use global::Allocator;
pub use huge::HugeBlocks;
pub use purge::{Purger, tidy, tidy_if_due};
