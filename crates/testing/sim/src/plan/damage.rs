//! Chooses the simulator's seeds in which stored data is damaged while shards split and move. A `Plan` is the
//! parameters of one run, and a *profile* is the named set of faults and workloads that its seed chooses from.

use super::{Fault, Options, Plan, Profile};
use crate::rng::Rng;

impl Plan {
    /// Adds [`Fault::Damage`] to a third of the seeds of some profiles. Repair depends on a shard's history, so these
    /// seeds get frequent splits and moves, and a spare store to move to.
    ///
    /// Seeds with placement groups (sets of stores that shards are assigned to), which have `spares`, are left out. A
    /// group may shrink to two stores, and one damaged store out of two is not a minority.
    pub(super) fn add_damage(&mut self, seed: u64, profile: Profile, options: &Options) {
        let has_moves = matches!(profile, Profile::Everything | Profile::Moves | Profile::Splits);
        let is_drawn = Rng::new(seed ^ 0xDA3A_6ED0).one_in(3);
        if !(has_moves || profile == Profile::Disk) || self.spares > 0 || !is_drawn {
            return;
        }
        // A fault's weight is its relative frequency. Damage gets a third of that of all faults that strike at single
        // moments.
        let striking = self.faults.iter().filter(|(fault, _)| fault.strikes());
        let weight = striking.map(|(_, weight)| weight).sum::<u64>().div_ceil(3);
        self.faults.push((Fault::Damage, weight));
        if !has_moves {
            return;
        }
        self.nodes = options.nodes.unwrap_or(self.nodes.max(4));
        self.first = self.nodes;
        self.replicas = options.replicas.unwrap_or(3);
        self.fault_gap_us = self.fault_gap_us.min(self.fault_us / 20).max(50_000);
        self.faults.push((Fault::Members, 2 * weight));
        if profile != Profile::Moves {
            self.faults.push((Fault::Split, weight));
        }
    }
}
