//! The first state of a cluster, and the first stores of its shards.

pub(crate) mod bootstrap;
pub(crate) mod first_placement;
