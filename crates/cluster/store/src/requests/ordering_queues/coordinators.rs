//! Tracks which coordinators of cross-shard transactions can be reached, and whether they compete for keys (C20).
//!
//! A transaction goes to a coordinator by its keys, so those with the same keys meet in one *batch*: a set of transactions
//! that lock and commit together. Coordinators are numbered from 0, which is the first. If another coordinator's batch has
//! locked one of them, the transaction comes back and goes to the first coordinator. Batches that compete for a key take
//! turns, each with a few transactions, where one batch could have run all. So while many transactions come back, a worker
//! sends all of them to the first coordinator.
//!
//! Codes such as C20 name rules in `docs/internals/rules.md`.

use crate::host::Host;
use crate::shards::Shards;

/// Contention is high if more than one in so many transactions comes back.
const CONFLICT_WEIGHT: u32 = 8;
/// That must have gone on for about so many conflicts.
const CONFLICTS_MIN: u32 = 8;
/// For so long all transactions then go to the first coordinator.
const CONTENDED_US: u64 = 5_000_000;

/// What a worker knows about the coordinators.
#[derive(Debug, Default)]
pub(super) struct Coordinators {
    /// The numbers of those whose leaders could be reached in the tick `listed_in`.
    reachable: Vec<u8>,
    listed_in: Option<u64>,
    /// Rises with each conflict, and falls with each transaction.
    contention: u32,
    /// Until this tick, all transactions go to the first coordinator.
    contended_until_tick: u64,
}

impl Coordinators {
    pub(super) fn note_transaction(&mut self) {
        self.contention = self.contention.saturating_sub(1);
    }

    pub(super) fn note_conflict(&mut self, host: &Host) {
        self.contention += CONFLICT_WEIGHT;
        if self.contention > CONFLICT_WEIGHT * CONFLICTS_MIN {
            (self.contention, self.contended_until_tick) =
                (0, host.ticks() + CONTENDED_US / host.options.tick_us);
        }
    }

    /// Brings `reachable` up to date, once in a tick.
    pub(super) fn list(&mut self, host: &Host, shards: &Shards) {
        if self.listed_in.replace(host.ticks()) != Some(host.ticks()) {
            let is_led = |shard| {
                shards.outage_of(shard).is_none()
                    && shards
                        .leader_of(shard)
                        .is_some_and(|store| host.is_reachable(store))
            };
            let reachable = shards.coordinators().filter(|(_, shard)| is_led(*shard));
            self.reachable = reachable.map(|(number, _)| number).collect();
        }
    }

    pub(super) fn is_contended(&self, host: &Host) -> bool {
        host.ticks() < self.contended_until_tick && self.reachable.first() == Some(&0)
    }

    pub(super) fn reachable(&self) -> &[u8] {
        &self.reachable
    }
}
