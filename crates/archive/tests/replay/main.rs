//! Restores from archives of generated histories.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod cuts;
mod databases;
mod holes;
mod mirror;
mod mishaps;
mod running;
mod workload;
mod world;
