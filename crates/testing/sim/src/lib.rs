//! The deterministic simulator: a whole cluster in one thread on virtual time, all of it decided by one seed.
//!
//! The code that is simulated is the code that runs in production: [`quorate_store::Store`], the consensus core
//! under it, the sessions of Redis clients above it, and the real Raft log on a simulated disk. Clocks, network, disks, the state engine and the clients
//! are the simulator's, and hostile. After every step the properties of `oracle` are checked, every answer is
//! judged by `judge`, and after a phase with faults the cluster must recover.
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
//! | `plan` | what a seed stands for |
//! | `cluster` | machines, the processes on them, the network between them and the clients' connections, on virtual time |
//! | `workload`, `load` | clients: what they ask, and when |
//! | `judge` | what clients may see |
//! | `queues` | clients with scripts, waits, streams and messages, and what they may see |
//! | `ordered` | clients of ordered keys, and what they may see |
//! | `transactions` | clients with transactions over shards, and what they may see |
//! | `operators` | requests that are no client's |
//! | `oracle` | what must hold after every step |
//! | `faults` | the first phase: what strikes |
//! | `heal` | the second phase: the cluster must recover |
//! | `world` | takes each event to the parts that it concerns |
//! | [`script`] | worlds in which a test decides what happens |
//! | `run`, `trace`, `panics` | one seed from start to end, its record, and what stopped it |
//! | `batch`, `shrink` | many seeds; a failing one made smaller |

mod batch;
mod cluster;
mod counts;
mod faults;
mod heal;
mod judge;
mod load;
mod operators;
mod oracle;
mod ordered;
mod panics;
mod plan;
mod queues;
mod run;
pub mod script;
mod shrink;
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
    Counts, Coverage, DamageCounts, GroupCounts, LinkCounts, OrderedCounts, PlacementCounts, QueueCounts,
    TransactionCounts,
};
pub use heal::Recovery;
pub use plan::{
    BulkPlan, ClientNetPlan, Delays, DiskPlan, Fault, LoadPlan, NetPlan, Options, OrderedPlan, Plan, Profile,
    QueuePlan, Size, TransactionPlan, UpgradePlan,
};
pub use run::{Failure, Report, run, run_recorded};
pub use script::{Call, Ended, Retry, SECOND, Setup};
pub use shrink::shrink;
pub use trace::Sink;
pub use violation::Violation;
pub use workload::Outcomes;
pub use world::World;
