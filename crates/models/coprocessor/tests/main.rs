//! The tests of the coprocessor, through its public interface.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod bad_input;
mod fuzz;
mod harness;
mod queries;
mod recorded;
mod statistics;
