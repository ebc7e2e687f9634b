//! Deterministic simulation testing, in the style of FoundationDB and TigerBeetle's VOPR. A whole cluster runs in one
//! thread on virtual time, and one seed decides every random choice, so any failure can be replayed exactly.
//!
//! The simulator runs production code: [`quorate_store::Store`], the Raft core below it, the Redis sessions above it,
//! and the real Raft log. It replaces the clocks, the network, the disks, the state engine and the clients.
//!
//! A run has two phases. In the *safety phase*, workloads run while faults are injected. Oracles check invariants after
//! every step, and checkers validate the history that clients observe. In the *liveness phase*, the faults stop and the
//! cluster must recover within a bounded virtual time.
//!
//! ```
//! use quorate_sim::{Options, Profile, run};
//!
//! let report = run(7, Profile::Calm, &Options { fault_ms: Some(500), ..Options::short() }).unwrap();
//! assert!(report.outcomes.writes_done > 0);
//! ```
//!
//! | module | subject |
//! | --- | --- |
//! | `plan` | the parameters of a run, derived from its seed |
//! | `cluster` | simulated machines, processes, network and client connections |
//! | `workload`, `load` | the key-value workload: what clients send, and when |
//! | `checker` | checkers for that workload's history |
//! | `queues` | workload and checkers for scripts, blocking commands, streams and pub/sub |
//! | `ordered` | workload and checkers for ordered (TiKV) keys |
//! | `transactions` | workload and checkers for cross-shard transactions |
//! | `limits` | workload and checks for the size limits |
//! | `crowd` | workload and checks for overload |
//! | `archiver` | an archiver, and the checks of what it can restore |
//! | `operators` | administrative requests |
//! | `oracle` | invariants that are checked after every step |
//! | `faults` | fault injection in the safety phase |
//! | `heal` | the liveness phase |
//! | `world` | the event loop that connects all of these |
//! | [`script`] | the API for tests that control a cluster step by step |
//! | `run`, `trace`, `panics` | running one seed, its trace, and catching panics |
//! | `batch`, `shrink` | running many seeds, and shrinking a failing run |
//! | `prices`, `throughput` | what work costs in processor time, and measuring a cluster's throughput at those prices |

mod archiver;
mod batch;
mod checker;
mod cluster;
mod counts;
mod crowd;
mod faults;
mod heal;
mod limits;
mod load;
mod operators;
mod oracle;
mod ordered;
mod panics;
mod plan;
mod prices;
mod queues;
mod run;
pub mod script;
mod shrink;
mod throughput;
mod trace;
mod transactions;
mod violation;
mod workload;
mod world;

use quorate_linearizability as linearizability;
use quorate_random as rng;

pub use batch::{Batch, Summary};
pub use cluster::Traffic;
pub use counts::{
    ArchiveCounts, Counts, Coverage, DamageCounts, GroupCounts, LimitCounts, LinkCounts, OrderedCounts,
    PlacementCounts, QueueCounts, TransactionCounts,
};
pub use heal::Recovery;
pub use plan::{
    BulkPlan, ClientNetPlan, CrowdPlan, Delays, DiskPlan, Fault, Heavy, LoadPlan, NetPlan, Options,
    OrderedPlan, Plan, Profile, QueuePlan, Size, TransactionPlan, UpgradePlan,
};
pub use prices::{Item, Prices, real_prices};
pub use run::{Failure, Report, run, run_recorded};
pub use script::{Call, Ended, Retry, SECOND, Setup};
pub use shrink::shrink;
pub use throughput::{Benchmark, BenchmarkLoad, Throughput};
pub use trace::Sink;
pub use violation::Violation;
pub use workload::Outcomes;
pub use world::World;
