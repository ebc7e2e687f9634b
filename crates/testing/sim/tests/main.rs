//! The tests of this crate's interface. They are one program, which is linked once and runs them side by side.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod batches;
mod damage;
mod determinism;
mod health;
mod lab;
mod paused;
mod queues;
mod scenarios;
mod script;
mod seeds;
mod snapshots;
mod timing;
mod workers;
