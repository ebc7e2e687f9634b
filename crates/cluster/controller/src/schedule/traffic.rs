//! The controller's recent samples of clients' commands, and its averages of the stores' processor use. Stores report both
//! in their heartbeats. The schedulers learn from them where commands arrive, which of them use several shards, and whether
//! cores are idle. A *load window* is the time over which loads are averaged.

use std::collections::{BTreeMap, VecDeque};

use quorate_proto::{CommandSample, Traffic};
use quorate_storage::StoreId;

use super::averages::Average;
use super::view::ClusterView;
use crate::shard_map::ShardMap;

/// Samples are dropped after one load window, except for this many, without which a light load would show nothing.
const SAMPLES_KEPT: usize = 256;
/// No sample is kept for more than this many load windows.
const WINDOWS_MAX: u64 = 4;
/// Bounds the memory while the schedulers do not run, and the time of a run in a large cluster.
const SAMPLES_MAX: usize = 16_384;

/// A sampled command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Sample {
    pub(super) heard_us: u64,
    /// The store to which its client is connected.
    pub(super) store: StoreId,
    /// The number of commands that it stands for.
    pub(super) count: u64,
    pub(super) command: CommandSample,
}

impl Sample {
    /// The work of the commands that the sample stands for. The unit is one read of one key.
    pub(super) fn weight(&self) -> u64 {
        let factor = |is_dear| if is_dear { 3 } else { 1 };
        let command = self.command;
        self.count * u64::from(command.keys) * factor(command.is_write) * factor(command.is_script)
    }

    /// Whether the command has keys on both sides of the border before this slot.
    pub(super) fn crosses(&self, border: u16) -> bool {
        self.command.first_slot < border && border <= self.command.last_slot
    }
}

/// The averages of a store's [`ProcessorUse`](quorate_proto::ProcessorUse).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Processors {
    pub(super) machine: u64,
    pub(super) used_us: Average,
    pub(super) idle_us: Average,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct TrafficLog {
    /// The oldest first.
    pub(super) samples: VecDeque<Sample>,
    pub(super) processors: BTreeMap<StoreId, Processors>,
    /// For all shards with Redis keys together: the requests per second, the work that only their leaders have, and the
    /// work of each replica.
    pub(super) rates: [Average; 3],
    /// When the cluster last had a lasting load.
    busy_us: Option<u64>,
}

impl TrafficLog {
    pub(crate) fn hear(&mut self, now_us: u64, store: StoreId, traffic: &Traffic) {
        let count = u64::from(traffic.commands) / traffic.samples.len().max(1) as u64;
        self.samples.extend(traffic.samples.iter().map(|command| Sample {
            heard_us: now_us,
            store,
            count,
            command: *command,
        }));
        self.samples
            .drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        if let Some(reported) = traffic.processors {
            let known = self.processors.entry(store).or_default();
            let is_first = std::mem::replace(&mut known.machine, reported.machine) != reported.machine;
            let reports = if is_first { 1 } else { 4 };
            known.used_us.take(reported.used_us.into(), 1, reports);
            known.idle_us.take(reported.idle_us.into(), 1, reports);
        }
    }

    /// Forgets old samples, and updates the rates. Called before each run of the schedulers.
    pub(super) fn update(&mut self, now_us: u64, view: &ClusterView, map: &ShardMap) {
        let window_us = view.policy.load_window_us;
        while let Some(oldest) = self.samples.front() {
            let windows = if self.samples.len() > SAMPLES_KEPT {
                1
            } else {
                WINDOWS_MAX
            };
            if now_us < oldest.heard_us + windows * window_us {
                break;
            }
            self.samples.pop_front();
        }
        let recent = self
            .busy_us
            .filter(|busy_us| now_us < busy_us + WINDOWS_MAX * window_us);
        self.busy_us = view.is_busy.then_some(now_us).or(recent);

        let mut sums = [0; 3];
        for last in map.all().map(|known| &known.last) {
            let has_redis_keys = last.span.has_hash_slots() || last.span.database().is_some();
            if let Some((work, requests)) = last.work().zip(last.load).filter(|_| has_redis_keys) {
                for (sum, rate) in sums.iter_mut().zip([requests, work.leader_us, work.replica_us]) {
                    *sum += i128::from(rate);
                }
            }
        }
        for (average, sum) in self.rates.iter_mut().zip(sums).filter(|_| sums[0] > 0) {
            average.take(sum, view.policy.round_us, window_us);
        }
    }

    /// Whether the cluster has a lasting load, or had one so recently that it may only be pausing.
    pub(super) fn was_busy(&self) -> bool {
        self.busy_us.is_some()
    }

    /// The fraction of all work that the chosen commands cause.
    pub(super) fn share(&self, is_chosen: impl Fn(&Sample) -> bool) -> f64 {
        let (mut chosen, mut all) = (0, 1);
        for sample in &self.samples {
            chosen += if is_chosen(sample) { sample.weight() } else { 0 };
            all += sample.weight();
        }
        chosen as f64 / all as f64
    }
}
