//! The reports by which stores compare the speed of their disks (H2).
//!
//! Codes such as H2 name rules in `docs/internals/rules.md`.

use crate::codec::wire;

wire! {
    /// How fast a store's disk is. A store whose disk is not [`DiskState::Healthy`] sends this to all peers twice a
    /// second, and they answer with theirs. While all disks are healthy, none is sent.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct DiskReport {
        /// What the store concludes about its disk.
        pub state: DiskState,
        /// Microseconds that syncs of its log have taken in the last second, or for which one has been pending.
        pub sync_us: u64,
        /// The median `sync_us` of its peers, while it compares itself with them.
        pub peers_sync_us: Option<u64>,
    }

    /// What a store concludes about its disk.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub enum DiskState {
        /// Syncs are too quick to be worth a comparison.
        Healthy = 1,
        /// Syncs take long enough that the store compares itself with its peers. Nothing else follows from that.
        Suspect = 2,
        /// Syncs take much longer than on most peers, so the store leads nothing.
        Slow = 3,
        /// The disk was slow. The store leads nothing until it has been healthy for this many more milliseconds.
        Recovering(u64) = 4,
        /// The disk has completed nothing for this many milliseconds, so the store counts as down (H4).
        Hung(u64) = 5,
    }
}

impl Default for DiskReport {
    fn default() -> Self {
        Self {
            state: DiskState::Healthy,
            sync_us: 0,
            peers_sync_us: None,
        }
    }
}

impl DiskReport {
    /// Whether the sender wants its peers' reports.
    #[must_use]
    pub fn compares(&self) -> bool {
        self.state != DiskState::Healthy
    }

    /// Whether the sender is to lead nothing because of its disk's speed.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        !matches!(self.state, DiskState::Healthy | DiskState::Suspect)
    }

    /// For how many milliseconds the disk has hung, if it does.
    #[must_use]
    pub fn hung_ms(&self) -> Option<u64> {
        match self.state {
            DiskState::Hung(ms) => Some(ms),
            _ => None,
        }
    }

    /// After how many more healthy milliseconds the store may lead again, if its disk is recovering.
    #[must_use]
    pub fn recovers_in_ms(&self) -> Option<u64> {
        match self.state {
            DiskState::Recovering(ms) => Some(ms),
            _ => None,
        }
    }
}
