//! The kinds of faults. Most are injected at single moments, and some last through the whole safety phase.
//!
//! Codes such as H1 name rules in `docs/internals/rules.md`.

use std::fmt;
use std::str::FromStr;

/// Declares the kinds together with their names on the command line.
macro_rules! faults {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Fault {
            $($(#[$doc])* $kind,)*
        }

        impl Fault {
            /// All kinds.
            pub const ALL: &[Fault] = &[$(Fault::$kind,)*];

            /// The kind's name on the command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Fault::$kind => $name,)*
                }
            }
        }
    };
}

faults! {
    /// `kill -9`: what was written stays in the page cache.
    Kill = "kill",
    /// Power loss: what was not synced may be gone, whole or in part.
    PowerLoss = "power-loss",
    /// The process dies inside one of its next log operations. Also, the next node on which a log batch overtakes
    /// another loses power.
    DieInLog = "die-in-log",
    /// Every process dies at once.
    KillAll = "kill-all",
    /// Power fails everywhere at once.
    PowerLossAll = "power-loss-all",
    /// A node shuts down gracefully, transfers its leaderships, and is restarted.
    Shutdown = "shutdown",
    /// A process is paused for a while.
    Pause = "pause",
    /// A virtual machine is paused together with its clocks, so it cannot detect the pause. A lease that expired
    /// meanwhile still looks valid.
    PausedMachine = "paused-machine",
    /// A disk is slow for a while.
    SlowDisk = "slow-disk",
    /// A disk completes nothing for a while.
    StallDisk = "stall-disk",
    /// A disk has little or no free space for a while (H1).
    FullDisk = "full-disk",
    /// A write or sync of the log fails; the process must stop (P2).
    LogFault = "log-fault",
    /// The state engine fails; the process must stop.
    EngineFault = "engine-fault",
    /// Bits of synced log records flip, on a minority of the nodes at most (P3).
    Rot = "rot",
    /// The network is partitioned into two sides.
    Partition = "partition",
    /// A partition that comes and goes.
    Flapping = "flapping",
    /// All incoming or all outgoing links of one node are blocked.
    OneWay = "one-way",
    /// One link is cut.
    CutLink = "cut-link",
    /// A connection breaks and what is in flight is lost.
    BreakLink = "break-link",
    /// One link becomes slow.
    SlowLink = "slow-link",
    /// For a while, each leader of a shard is partitioned, delayed or killed soon after its election (Raft, figure 8).
    Succession = "succession",
    /// A node is cut off from a shard's leader, and the nodes that reach both restart, with damage if `Rot` is in use.
    Bridge = "bridge",
    /// A process dies while it receives a snapshot, or right after.
    DieInSnapshot = "die-in-snapshot",
    /// A wall clock jumps.
    WallJump = "wall-jump",
    /// A wall clock is wrong by up to a day, and right again a moment later.
    WallVisit = "wall-visit",
    /// A clock's rate changes, within the drift bound.
    Drift = "drift",
    /// A clock's rate exceeds the drift bound, or the monotonic clock jumps. Guarantees that depend on clocks are not
    /// checked.
    BadClock = "bad-clock",
    /// Not a fault: an operator changes a shard's members (rules M).
    Members = "members",
    /// Not a fault: an operator splits a shard.
    Split = "split",
    /// Not a fault: an operator adds, removes or changes groups, or moves a shard to another group.
    Place = "place",
    /// Not a fault: an operator drains, undrains or removes a store.
    Drain = "drain",
    /// Not a fault: a spare machine joins as a store.
    Birth = "birth",
    /// A node is killed or partitioned during a placement or membership change. Most often it is the controller's
    /// leader.
    MidChange = "mid-change",
    /// Continuous: messages are lost.
    Loss = "loss",
    /// Continuous: Raft messages are duplicated.
    Repetition = "repetition",
    /// Continuous: some messages take very long.
    Delay = "delay",
    /// Continuous: Raft messages are reordered.
    Reordering = "reordering",
    /// Continuous: processes die inside their first log operations.
    DieAtStart = "die-at-start",
    /// Continuous: some values are larger than a log segment, and links and disks have limited bandwidth.
    LargeValues = "large-values",
    /// Continuous: disks are so small that the nodes' own writes fill them.
    SmallDisk = "small-disk",
    /// Continuous: the cluster begins with an older release and goes through a rolling upgrade.
    Upgrade = "upgrade",
    /// One link is cut, and stays cut when all other faults end.
    LastingCut = "lasting-cut",
    /// A node is hit at a step of a cross-shard batch.
    MidBatch = "mid-batch",
    /// A node loses its log or its engine, or bits flip in its log. It then restarts a few times (P3).
    Damage = "damage",
    /// An operator merges two shards, and most often a node is hit at one of the steps (rules F).
    Merge = "merge",
    /// Not a fault: an operator moves a database to a dedicated shard (rules I).
    MoveDatabase = "move-database",
    /// Not a fault: an archiver follows the cluster, and now and then restarts after a pause (rules Y).
    Archiver = "archiver",
}

impl Fault {
    /// Whether this kind is, or depends on, an administrative operation that moves, splits or merges shards.
    pub(crate) fn moves(self) -> bool {
        matches!(
            self,
            Fault::Merge
                | Fault::Members
                | Fault::Split
                | Fault::Place
                | Fault::Drain
                | Fault::Birth
                | Fault::MidChange
                | Fault::MoveDatabase
        )
    }

    /// Whether this kind is injected at single moments, rather than lasting through the safety phase.
    #[must_use]
    pub fn strikes(self) -> bool {
        !matches!(
            self,
            Fault::Loss
                | Fault::Repetition
                | Fault::Delay
                | Fault::Reordering
                | Fault::DieAtStart
                | Fault::LargeValues
                | Fault::SmallDisk
                | Fault::Upgrade
                | Fault::LastingCut
                | Fault::Archiver
        )
    }
}

/// Whether `fault` is among the seed's `faults`, and also in `only` if that is given.
pub(super) fn is_used(faults: &[(Fault, u64)], only: Option<&Vec<Fault>>, fault: Fault) -> bool {
    faults.iter().any(|(used, _)| *used == fault) && only.is_none_or(|only| only.contains(&fault))
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Fault {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.iter().find(|fault| fault.name() == name);
        known.copied().ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|fault| fault.name()).collect();
            format!("{name}: no such fault; there are {}", names.join(", "))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back() {
        for fault in Fault::ALL {
            assert_eq!(fault.name().parse(), Ok(*fault));
        }
        assert!("flood".parse::<Fault>().is_err());
    }
}
