//! Tools for the tests of several crates: free ports, a limit on parallel tests, a real Redis, a reader of RESP replies,
//! the rules for comparing them, and shared test data.
//!
//! A test that needs more than Rust is marked `#[ignore = "needs …"]`, and `.ci/run outside` runs it. It fails if a
//! program is missing. Only other projects' test data is optional: see [`shared_or_skip`].

pub mod parity;
pub mod ports;
mod redis;
pub mod resp;
pub mod turn;
pub mod uniform;

use std::io::Write as _;
use std::path::{Path, PathBuf};

pub use redis::RedisServer;

/// A path in the shared data: other projects' test files, in `$QUORATE_SHARED` or else in `shared` next to the
/// repository.
#[must_use]
pub fn shared(path: &str) -> PathBuf {
    std::env::var_os("QUORATE_SHARED")
        .map_or_else(default_shared, PathBuf::from)
        .join(path)
}

fn default_shared() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../shared")
}

/// Like [`shared`]. If the path is missing, this says so and returns `None`, and the test should return.
///
/// # Panics
/// If the path is missing although `CI` is set and `shared` is next to the repository. Such a machine is meant to have
/// all the data, and must not skip a test unnoticed.
#[must_use]
pub fn shared_or_skip(path: &str) -> Option<PathBuf> {
    let is_required =
        default_shared().is_dir() && std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    let path = shared(path);
    if path.exists() {
        return Some(path);
    }
    let reason = format!("{} is missing; set QUORATE_SHARED", path.display());
    assert!(!is_required, "{reason}");
    // The test harness would hide the output of `eprintln!`, since the test passes.
    let _ = writeln!(std::io::stderr(), "SKIPPED: {reason}");
    None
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
