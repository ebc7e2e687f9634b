//! The simulator's integration tests. They form one program, so that they are linked once and run in parallel.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

#[macro_use]
mod seeded_scenes;

mod admission;
mod bad_disks;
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
mod sizes;
mod slow_links;
mod snapshots;
mod throughput;
mod timing;
mod workers;
