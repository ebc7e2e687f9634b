//! What the tests of several crates need from the machine: ports, a share of its cores, a Redis, and shared data.
//!
//! Nothing here lets a test pass when something is missing. A test that needs more than Rust is marked
//! `#[ignore = "needs …"]`, and `.ci/run outside` runs it.

pub mod ports;
mod redis;
pub mod turn;

use std::path::{Path, PathBuf};

pub use redis::RedisServer;

/// A path in the shared data, which is in `$QUORATE_SHARED`, or else in `shared` beside the repository.
///
/// # Panics
/// If it is not there.
#[must_use]
pub fn shared(path: &str) -> PathBuf {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../shared");
    let root = std::env::var_os("QUORATE_SHARED").map_or_else(beside, PathBuf::from);
    let path = root.join(path);
    assert!(path.exists(), "{} is missing; set QUORATE_SHARED", path.display());
    path
}
