//! Scenarios of docs/internals/scenarios.md on real processes, disks and sockets, with a proxy on every link
//! (`support/proxy.rs`).
//!
//! Each scenario (*row*) has two forms. The short one runs with all tests: one round of a second and a half, with the
//! same kinds of faults. The full one has the numbers of the course that it is from, MIT 6.5840 or TinyKV:
//!
//! ```text
//! cargo test --release -p quorate --test nodes sockets:: -- --ignored --nocapture
//! QUORATE_SEED=7 cargo test --release -p quorate --test nodes k_11 -- --ignored --nocapture
//! ```
//!
//! Two of these numbers differ. A node keeps at least 64 KiB of log for each shard, and its log has no limit by count.
//! So the log is limited to 64 KiB (and may be eight times as long, as in the course). Where the course allows 10 or
//! 100 entries, the entries are so large that this many fit. The losses of NET-01 break connections; see the proxy. One
//! in ten of the pieces between clients and nodes is lost, but only one in two hundred between nodes, where a piece has
//! many messages and a connection takes a moment to come back.

mod cut_link;
mod generic;
mod groups;
mod keys;
mod kv;
mod net;
mod stores;
