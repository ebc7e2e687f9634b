//! Overrides for what a seed would choose. Every step of the shrinker can be expressed here and on the command line, so
//! that a shrunk failure can be replayed.

use super::fault::Fault;
use crate::trace::Sink;

/// How much of a seed is simulated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Size {
    /// At least a minute of virtual time, 2,000 operations and 5 faults. Seeds with cross-shard transactions or ordered
    /// keys, and the profile `followers`, are dense runs of 8 to 12 seconds.
    #[default]
    Full,
    /// A few seconds, for tests that run all the time.
    Short,
}

/// Overrides for what a seed would choose.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// How much is simulated.
    pub size: Size,
    /// Stores.
    pub nodes: Option<u64>,
    /// Data shards.
    pub shards: Option<u16>,
    /// Replicas of each data shard.
    pub replicas: Option<u8>,
    /// Workers of each node.
    pub workers: Option<u8>,
    /// Limits the seed's clients to this many.
    pub clients: Option<u64>,
    /// Limits the seed's fault kinds to these.
    pub faults: Option<Vec<Fault>>,
    /// The sequence numbers of faults to skip. The other faults are unchanged.
    pub skip_faults: Vec<u64>,
    /// The length of the safety phase, in virtual milliseconds.
    pub fault_ms: Option<u64>,
    /// Stop at this virtual time, whatever has happened by then.
    pub until_us: Option<u64>,
    /// Receives a line for each event.
    pub trace: Option<Sink>,
}

impl Options {
    /// Options for a run of a few virtual seconds.
    #[must_use]
    pub fn short() -> Self {
        Self {
            size: Size::Short,
            ..Self::default()
        }
    }

    /// Whether nothing restricts the run, so that the minimum numbers of operations and faults apply.
    pub(crate) fn is_whole(&self) -> bool {
        self.nodes.is_none()
            && self.shards.is_none()
            && self.replicas.is_none()
            && self.clients.is_none()
            && self.faults.is_none()
            && self.skip_faults.is_empty()
            && self.fault_ms.is_none()
            && self.until_us.is_none()
    }

    /// The options as command line flags, each with a leading space. The trace is left out.
    #[must_use]
    pub fn flags(&self) -> String {
        let mut flags = String::new();
        if self.size == Size::Short {
            flags += " --short";
        }
        let numbers = [
            ("nodes", self.nodes),
            ("shards", self.shards.map(u64::from)),
            ("replicas", self.replicas.map(u64::from)),
            ("workers", self.workers.map(u64::from)),
            ("clients", self.clients),
            ("fault-ms", self.fault_ms),
        ];
        for (name, value) in numbers {
            if let Some(value) = value {
                flags += &format!(" --{name} {value}");
            }
        }
        if let Some(faults) = &self.faults {
            let names: Vec<_> = faults.iter().map(|fault| fault.name()).collect();
            let names = if names.is_empty() {
                "none".into()
            } else {
                names.join(",")
            };
            flags += &format!(" --faults {names}");
        }
        if !self.skip_faults.is_empty() {
            let numbers: Vec<_> = self.skip_faults.iter().map(u64::to_string).collect();
            flags += &format!(" --skip-faults {}", numbers.join(","));
        }
        if let Some(until_us) = self.until_us {
            flags += &format!(" --until {}.{:06}", until_us / 1_000_000, until_us % 1_000_000);
        }
        flags
    }
}
