//! What commands and sweeps cost, in rows of an engine that passes over all that was ever removed.

mod budget;
mod churn;
mod collections;
mod engine;
mod fields;
mod limits;
mod listings;
mod routes;
mod shard;
mod streams;
mod subjects;
mod sweeps;
mod table;
