//! Tests of algorithmic cost. They count the rows that commands and garbage collection touch, in an engine that never
//! compacts its tombstones.

mod budget;
mod churn;
mod collections;
mod engine;
mod fields;
mod limits;
mod listings;
mod module_types;
mod routes;
mod shard;
mod streams;
mod subjects;
mod sweeps;
mod table;
