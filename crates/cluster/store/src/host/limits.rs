//! The memory limits for applying a write. Its [budget](super::budgets) is what the smallest store can afford, and is logged
//! in its entry (A13). Beyond a certain size, its rows and answers *spill* to temporary files (A14).
//!
//! Codes such as A13 name rules in `docs/internals/rules.md`.

use quorate_model_common::txn::Spilling;
use quorate_proto::{Feature, PeerMessage, limits};
use quorate_storage::StoreId;

use super::Host;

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
