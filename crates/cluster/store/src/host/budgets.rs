//! Tracks each other store's *budget*: the memory that it can afford for applying one write. A leader logs the least of
//! them with a write, so that all replicas refuse the same oversized writes (A13).
//!
//! Each store tells its peers what it can afford when they connect. It passes on what it has heard of others, so that a store
//! that restarts while another is down does not have to assume the worst of that one.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_storage::StoreId;

/// What the other stores can afford, as far as this one has heard since its start.
#[derive(Debug, Default)]
pub(crate) struct Budgets(pub(super) BTreeMap<StoreId, u64>);

impl Budgets {
    /// Takes a peer's message. What a store has said of itself outweighs what others remember.
    pub(crate) fn heard(&mut self, from: StoreId, budgets: Vec<(StoreId, u64)>) {
        for (store, bytes) in budgets {
            let known = self.0.entry(store).or_insert(bytes);
            if store == from {
                *known = bytes;
            }
        }
    }
}
