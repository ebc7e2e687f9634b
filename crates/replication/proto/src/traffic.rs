//! What a store reports in its heartbeats about its own clients and processors. With that, the controller's schedulers
//! move leaders to the clients, and merge shards if many commands use keys on both sides of their border.

use crate::codec::{AtMost, Fixed, wire};

/// The most samples in one report.
pub const TRAFFIC_SAMPLES_MAX: usize = 64;

wire! {
    /// The Redis commands on keys that a store's clients have sent since its last report.
    #[derive(Clone, PartialEq, Eq, Default, Debug)]
    pub struct Traffic {
        /// Their estimated number.
        pub commands: u32,
        /// A uniform sample of them.
        pub samples: Vec<CommandSample> as AtMost<TRAFFIC_SAMPLES_MAX>,
        /// The use of processors in that time, if the system reports it.
        pub processors: Option<ProcessorUse>,
    }

    /// One command. It names no shard, so it stays valid through splits and merges.
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub struct CommandSample {
        /// Its database, by the cluster's own numbers.
        pub database: u8,
        /// The lowest slot that it or its transaction uses.
        pub first_slot: u16,
        /// The highest such slot.
        pub last_slot: u16,
        /// The number of its keys, up to 255.
        pub keys: u8,
        /// Whether it may write.
        pub is_write: bool,
        /// Whether it runs a script or function, which happens on a thread of its own.
        pub is_script: bool,
        /// Whether its client goes to whichever store leads, as cluster clients do.
        pub follows_leader: bool,
    }

    /// Processor time in microseconds per second, so that 1,000,000 is one core.
    #[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
    pub struct ProcessorUse {
        /// Equal for the stores that share a machine.
        pub machine: u64 as Fixed,
        /// What all threads of the store have used.
        pub used_us: u32,
        /// What nobody on the machine has used.
        pub idle_us: u32,
    }
}
