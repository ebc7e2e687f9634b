//! Finds the memory budget that a leader writes into its entries (A13): the least that any store can afford.
//!
//! Each store tells its peers what it can afford when they connect. It passes on what it has heard of others, so that a store
//! that restarts while another is down does not have to assume the worst of that one.
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use std::collections::BTreeMap;

use quorate_model_common::txn::Spilling;
use quorate_proto::{Feature, PeerMessage, limits};
use quorate_storage::StoreId;

use super::Host;

/// What the other stores can afford, as far as this one has heard since its start.
#[derive(Debug, Default)]
pub(crate) struct Budgets(BTreeMap<StoreId, u64>);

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

impl Host {
    pub(crate) fn tell_budgets_to(&mut self, peer: StoreId) {
        if self.peers.version(peer) >= Some(Feature::Budgets.since()) {
            let others = self.budgets.0.iter().filter(|(store, _)| **store != self.id());
            let own = (self.id(), self.options.budget_bytes);
            let budgets = others
                .map(|(store, bytes)| (*store, *bytes))
                .chain([own])
                .collect();
            self.send((peer, PeerMessage::Budgets(budgets)));
        }
    }

    /// The budget of a shard with these members. Connected stores count too, because any of them may get a replica, and then has
    /// to apply entries that were proposed before.
    pub(crate) fn budget_bytes(&self, members: impl IntoIterator<Item = StoreId>) -> u64 {
        let least = limits::current().budget_min as u64;
        let of_members = (members.into_iter().filter(|store| *store != self.id()))
            .map(|store| self.budgets.0.get(&store).copied().unwrap_or(least));
        let of_peers = self
            .peers
            .all_up()
            .filter_map(|store| self.budgets.0.get(&store).copied());
        of_members
            .chain(of_peers)
            .fold(self.options.budget_bytes, u64::min)
    }

    /// Where a job may put rows and answers that are too many for memory.
    pub(crate) fn spilling(&self) -> Option<Spilling> {
        Some(Spilling {
            temporaries: self.engine.temporaries()?,
            from_bytes: self.options.spill_from_bytes,
        })
    }
}
