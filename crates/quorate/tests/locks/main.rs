//! Locked clusters of real processes.

#![allow(clippy::unwrap_used, reason = "a test; helpers included")]

#[path = "../support/mod.rs"]
mod support;

mod fuzz;
mod keys;
mod peers;
mod tls;
mod users;
