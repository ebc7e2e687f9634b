//! Draws a rolling upgrade for the safety phase.

use quorate_proto::{CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, Feature};

use super::{Plan, Profile, UpgradePlan};
use crate::rng::Rng;

impl UpgradePlan {
    /// A quarter of the seeds of profile everything have an upgrade.
    pub(super) fn is_drawn(seed: u64, profile: Profile) -> bool {
        profile == Profile::Everything && Rng::new(seed ^ 0x0B62_ADE0).one_in(4)
    }

    /// `None` for a cluster with one founder: only its peers keep a simulated node from switching to the newest version.
    pub(super) fn derive(seed: u64, plan: &Plan) -> Option<Self> {
        let mut rng = Rng::new(seed ^ 0x0B62_ADE1);
        // Start from the first version, or from one whose WATCH sees every change. The versions between guarantee less
        // than the checkers demand.
        let from = match rng.below(6) {
            0 => CLUSTER_VERSION_MIN,
            1 | 2 => rng.range(Feature::Watches.since().into(), (CLUSTER_VERSION_MAX - 1).into()) as u16,
            _ => CLUSTER_VERSION_MAX - 1,
        };
        let needed = plan
            .transactions
            .map_or(CLUSTER_VERSION_MIN, |_| Feature::CrossShard.since());
        let at_us = (0..plan.first).map(|_| rng.range(plan.fault_us / 5, plan.fault_us * 3 / 5));
        (plan.first > 1).then(|| Self {
            from: from.max(needed),
            at_us: at_us.collect(),
        })
    }
}
