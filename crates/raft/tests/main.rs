//! The tests of this crate's interface. They are one program, which is linked once and runs them side by side.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]
#![allow(clippy::disallowed_methods, reason = "the search runs on all cores")]

mod behaviour;
mod bench_harness;
mod conformance;
mod rng;
mod safety;
mod storage_suite;
