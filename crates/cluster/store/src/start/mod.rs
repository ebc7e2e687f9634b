//! Bootstrapping a new cluster: its initial state, and the initial placement of its shards.

pub(crate) mod bootstrap;
pub(crate) mod first_placement;
