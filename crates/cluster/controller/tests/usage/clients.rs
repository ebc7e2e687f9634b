//! The Redis clients of the modelled cluster in `model.rs`, and the traffic statistics that its stores report to
//! the controller.

use quorate_proto::{CommandSample, ProcessorUse, SAMPLED_ONE_IN, TRAFFIC_SAMPLES_MAX, Traffic};
use quorate_random::SplitMix64;
use quorate_request::SLOTS;

/// The processor time that one core has in a second.
const CORE_US: u64 = 1_000_000;

/// Clients that use all slots evenly.
#[derive(Default)]
pub(crate) struct Clients {
    /// The stores over which they are spread.
    pub(crate) at: Vec<u64>,
    /// The part of their commands that has two keys.
    pub(crate) crossing_percent: u64,
    pub(crate) follow_leaders: bool,
    pub(crate) send_scripts: bool,
    /// The cores of the machine that runs all stores. With `None`, each has a machine with eight.
    pub(crate) shared_cores: Option<u64>,
}

impl Clients {
    /// The report of a store that has `work_us` of the work `all_us`, while all clients together send `commands`.
    pub(crate) fn report(
        &self,
        rng: &mut SplitMix64,
        store: u64,
        commands: u64,
        (work_us, all_us): (u64, u64),
    ) -> Traffic {
        let commands = if self.at.contains(&store) {
            commands / self.at.len() as u64
        } else {
            0
        };
        let sample = |_| {
            let keys = 1 + u8::from(rng.below(100) < self.crossing_percent);
            let mut slots = Vec::from_iter((0..keys).map(|_| rng.below(SLOTS.into()) as u16));
            slots.sort_unstable();
            CommandSample {
                first_slot: slots[0],
                last_slot: slots[slots.len() - 1],
                keys,
                is_script: self.send_scripts,
                follows_leader: self.follow_leaders,
                ..CommandSample::default()
            }
        };
        let (machine, capacity_us, wanted_us) = match self.shared_cores {
            Some(cores) => (u64::MAX, cores * CORE_US, all_us),
            None => (store, 8 * CORE_US, work_us),
        };
        Traffic {
            commands: commands as u32,
            samples: (0..commands / SAMPLED_ONE_IN)
                .take(TRAFFIC_SAMPLES_MAX)
                .map(sample)
                .collect(),
            processors: Some(ProcessorUse {
                machine,
                used_us: (work_us * capacity_us / wanted_us.max(capacity_us)) as u32,
                idle_us: capacity_us.saturating_sub(wanted_us) as u32,
            }),
        }
    }
}
