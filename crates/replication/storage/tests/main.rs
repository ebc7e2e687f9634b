//! The tests of this crate's interface. They are one program, which is linked once and runs them side by side.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod engine_conformance;
mod engine_kill;
mod log_common;
mod log_errors;
mod log_gc;
mod log_losses;
mod log_power_loss;
mod log_real;
mod log_rows;
mod log_rules;
mod log_set;
mod log_sim_disk;
mod support;
