//! The memory allocator of the executable: mimalloc, compiled and driven so that it returns free memory to the system.

mod global;
mod purge;

pub use global::Allocator;
pub use purge::{Purger, tidy};
