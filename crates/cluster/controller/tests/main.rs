//! The tests of this crate's interface. They are one program, which is linked once and runs them side by side.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod commands;
mod configs;
mod heartbeats;
mod key_spaces;
mod operators;
mod orders;
mod plans;
mod recoveries;
mod schedule;
mod stores;
mod support;
mod timestamps;
mod usage;
mod zones;
