//! Tests of whole stores in one thread, without the simulator's faults. They include the scenarios PS of
//! docs/internals/scenarios.md. `cluster` is the harness, and `scene` a fixture of three stores on top of it.

#![allow(clippy::unwrap_used, reason = "an error is a failed test, in helpers too")]

mod applies;
mod archives;
mod arrival_order;
mod backlog;
mod backups;
mod clocks;
mod cluster;
mod compaction;
mod converting;
mod creation;
mod deadlines;
mod deferral;
mod deferred;
mod early_answers;
mod epochs;
mod fast_path;
mod followers;
mod full_disk;
mod health;
mod holds;
mod jobs;
mod log_size;
mod memory;
mod order;
mod panics;
mod removals;
mod scene;
mod snapshots;
mod sweeps;
mod versions;
mod waiting;
