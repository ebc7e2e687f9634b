//! Tools for the tests of several crates: free ports, a limit on parallel tests, a real Redis, a reader of RESP replies,
//! the rules for comparing them, and shared test data.
//!
//! Nothing here lets a test pass when something is missing. A test that needs more than Rust is marked
//! `#[ignore = "needs …"]`, and `.ci/run outside` runs it.

pub mod parity;
pub mod ports;
mod redis;
pub mod resp;
pub mod turn;

use std::path::{Path, PathBuf};

pub use redis::RedisServer;

/// A path in the shared data, which is in `$QUORATE_SHARED`, or else in `shared` next to the repository.
///
/// # Panics
/// If it is not there.
#[must_use]
pub fn shared(path: &str) -> PathBuf {
    let default = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../shared");
    let root = std::env::var_os("QUORATE_SHARED").map_or_else(default, PathBuf::from);
    let path = root.join(path);
    assert!(path.exists(), "{} is missing; set QUORATE_SHARED", path.display());
    path
}

/// The number in an environment variable, such as a seed, or `default` if the variable is not set.
///
/// # Panics
/// If the variable holds no number.
#[must_use]
pub fn setting(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}

/// How many seeds or rounds a heavy test runs: `short` by default, and `long` if `QUORATE_LONG` is set, as in `.ci/full`.
#[must_use]
pub fn effort(short: u64, long: u64) -> u64 {
    std::env::var_os("QUORATE_LONG").map_or(short, |_| long)
}
