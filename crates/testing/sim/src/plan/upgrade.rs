//! Derives from a simulation's seed whether it has a rolling upgrade while faults are injected, and when each node is
//! upgraded or rolled back. The *founders* are the nodes with which the cluster begins.

use quorate_proto::CLUSTER_VERSION_MIN;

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
        let at_us = (0..plan.first).map(|_| rng.range(plan.fault_us / 5, plan.fault_us * 3 / 5));
        let mut upgrade = Self {
            at_us: at_us.collect(),
            has_old_data: seed.is_multiple_of(3),
            ..Self::from_version(CLUSTER_VERSION_MIN)
        };
        if rng.one_in(3) {
            upgrade.hold(&mut rng, plan);
        }
        (plan.first > 1).then_some(upgrade)
    }

    /// An upgrade in which nothing is scheduled, for scripted tests.
    #[must_use]
    pub fn from_version(from: u16) -> Self {
        Self {
            from,
            at_us: Vec::new(),
            holders: Vec::new(),
            rollbacks: Vec::new(),
            finish_us: None,
            has_old_data: false,
        }
    }

    /// Upgrades earlier, takes some founders back and forward again, and finishes. Any store may be removed meanwhile, so
    /// all hold the upgrade.
    fn hold(&mut self, rng: &mut Rng, plan: &Plan) {
        let tenth_us = plan.fault_us / 10;
        self.holders = (0..(plan.nodes + plan.spares) as usize).collect();
        self.at_us.iter_mut().for_each(|at_us| *at_us /= 2);
        for node in 0..plan.first as usize {
            let back = rng.range(4 * tenth_us, 5 * tenth_us)..rng.range(6 * tenth_us, 7 * tenth_us);
            self.rollbacks.extend((!rng.one_in(3)).then_some((node, back)));
        }
        self.finish_us = Some(7 * tenth_us + 1);
    }
}
