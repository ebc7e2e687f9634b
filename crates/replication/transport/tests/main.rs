//! The tests of this crate's interface. They are one program, which is linked once and runs them side by side.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod backlog;
mod circuits;
mod common;
mod exchange;
mod pieces;
mod refusals;
