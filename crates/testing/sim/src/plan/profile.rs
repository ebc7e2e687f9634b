//! The simulator's profiles: named sets of the faults and workloads that a seed may choose from, as in
//! `quorate sim --profile NAME`.
//!
//! The rules are listed in `docs/internals/rules.md`.

use std::fmt;
use std::str::FromStr;

use super::fault::Fault;

/// A set of faults and workloads that a seed may choose from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Profile {
    /// No faults; clocks drift and messages take their time.
    Calm,
    /// Messages are lost, duplicated, reordered and delayed, links break, the network is partitioned, and processes
    /// pause.
    Lossy,
    /// Processes die and power fails, at any instant.
    Crashy,
    /// Disks are slow, stall, fill up, fail and rot, and power loss shows what they kept.
    Disk,
    /// Clocks drift and jump, within the drift bound and beyond it.
    Clock,
    /// Shards move between stores during crashes and partitions (rules M).
    Moves,
    /// Shards split, merge and move during crashes and partitions.
    Splits,
    /// Groups and stores join and leave, and the schedulers move shards accordingly, during crashes and partitions.
    Placement,
    /// All faults, and in each seed a random mix of the workloads.
    Everything,
    /// Users are created, changed and deleted during crashes and partitions (rules U).
    Users,
    /// Scripts, blocking commands, streams and pub/sub under all faults, while shards split and move (rules X, W, E).
    Queues,
    /// Most reads may be served by followers, under all faults, while shards are split and move (rules R).
    Followers,
    /// Ordered keys under all faults, while clients die in transactions and old versions are collected.
    Ordered,
    /// Cross-shard transactions under all faults, including faults aimed at their steps.
    Transactions,
    /// Elements and replies around shrunk size limits, under all faults, while shards split and move.
    Limits,
    /// Clients send several times the work that the cluster finishes within their timeout (rules A6 to A11). Two thirds of the
    /// seeds have no faults, and there no command may fail.
    Overload,
    /// etcd's transactions, watches, leases and compaction under all faults.
    Etcd,
}

const NETWORK: &[Fault] = &[
    Fault::Partition,
    Fault::Flapping,
    Fault::OneWay,
    Fault::CutLink,
    Fault::BreakLink,
    Fault::SlowLink,
    Fault::Succession,
    Fault::Pause,
    Fault::Loss,
    Fault::Repetition,
    Fault::Delay,
    Fault::Reordering,
    Fault::LargeValues,
];

const DEATH: &[Fault] = &[
    Fault::Kill,
    Fault::PowerLoss,
    Fault::DieInLog,
    Fault::KillAll,
    Fault::PowerLossAll,
    Fault::Shutdown,
    Fault::Succession,
    Fault::Bridge,
    Fault::DieInSnapshot,
    Fault::DieAtStart,
];

const DISK: &[Fault] = &[
    Fault::PowerLoss,
    Fault::DieInLog,
    Fault::SlowDisk,
    Fault::StallDisk,
    Fault::FullDisk,
    Fault::LogFault,
    Fault::EngineFault,
    Fault::Rot,
    Fault::Bridge,
    Fault::LargeValues,
    Fault::SmallDisk,
];

const CLOCK: &[Fault] = &[
    Fault::WallJump,
    Fault::WallVisit,
    Fault::Drift,
    Fault::BadClock,
    Fault::Pause,
    Fault::PausedMachine,
    Fault::Kill,
    Fault::CutLink,
    Fault::Bridge,
];

const MOVES: &[Fault] = &[
    Fault::Members,
    Fault::Kill,
    Fault::PowerLoss,
    Fault::DieInLog,
    Fault::KillAll,
    Fault::Shutdown,
    Fault::Pause,
    Fault::Partition,
    Fault::CutLink,
    Fault::BreakLink,
    Fault::Loss,
    Fault::Repetition,
    Fault::Delay,
    Fault::Reordering,
    Fault::DieAtStart,
];

const SPLITS: &[Fault] = &[
    Fault::Split,
    Fault::Merge,
    Fault::Members,
    Fault::Kill,
    Fault::PowerLoss,
    Fault::DieInLog,
    Fault::KillAll,
    Fault::PowerLossAll,
    Fault::Shutdown,
    Fault::Pause,
    Fault::Partition,
    Fault::Flapping,
    Fault::OneWay,
    Fault::CutLink,
    Fault::BreakLink,
    Fault::Succession,
    Fault::DieInSnapshot,
    Fault::SlowDisk,
    Fault::StallDisk,
    Fault::WallJump,
    Fault::Drift,
    Fault::Loss,
    Fault::Repetition,
    Fault::Delay,
    Fault::Reordering,
    Fault::DieAtStart,
];

const PLACEMENT: &[Fault] = &[
    Fault::Merge,
    Fault::Place,
    Fault::Drain,
    Fault::Birth,
    Fault::MidChange,
    Fault::Members,
    Fault::Split,
    Fault::Kill,
    Fault::PowerLoss,
    Fault::DieInLog,
    Fault::KillAll,
    Fault::Shutdown,
    Fault::Pause,
    Fault::Partition,
    Fault::OneWay,
    Fault::CutLink,
    Fault::BreakLink,
    Fault::Succession,
    Fault::DieInSnapshot,
    Fault::StallDisk,
    Fault::WallJump,
    Fault::Drift,
    Fault::Loss,
    Fault::Repetition,
    Fault::Delay,
    Fault::Reordering,
    Fault::DieAtStart,
];

impl Profile {
    /// All profiles.
    pub const ALL: [Profile; 17] = [
        Profile::Calm,
        Profile::Lossy,
        Profile::Crashy,
        Profile::Disk,
        Profile::Clock,
        Profile::Moves,
        Profile::Splits,
        Profile::Placement,
        Profile::Everything,
        Profile::Users,
        Profile::Queues,
        Profile::Followers,
        Profile::Ordered,
        Profile::Transactions,
        Profile::Limits,
        Profile::Overload,
        Profile::Etcd,
    ];

    /// The profile's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Profile::Calm => "calm",
            Profile::Lossy => "lossy",
            Profile::Crashy => "crashy",
            Profile::Disk => "disk",
            Profile::Clock => "clock",
            Profile::Moves => "moves",
            Profile::Splits => "splits",
            Profile::Placement => "placement",
            Profile::Everything => "everything",
            Profile::Users => "users",
            Profile::Queues => "queues",
            Profile::Followers => "followers",
            Profile::Ordered => "ordered",
            Profile::Transactions => "transactions",
            Profile::Limits => "limits",
            Profile::Overload => "overload",
            Profile::Etcd => "etcd",
        }
    }

    /// The kinds of faults that a seed may use.
    #[must_use]
    pub fn faults(self) -> Vec<Fault> {
        match self {
            Profile::Calm => Vec::new(),
            Profile::Lossy => NETWORK.to_vec(),
            Profile::Crashy => DEATH.to_vec(),
            Profile::Disk => DISK.to_vec(),
            Profile::Clock => CLOCK.to_vec(),
            Profile::Moves => MOVES.to_vec(),
            Profile::Overload => [MOVES, &[Fault::Split, Fault::Merge]].concat(),
            Profile::Splits => SPLITS.to_vec(),
            Profile::Placement => PLACEMENT.to_vec(),
            Profile::Transactions => [Profile::Everything.faults(), vec![Fault::MidBatch]].concat(),
            Profile::Users => {
                let mut all = [NETWORK, DEATH, &[Fault::Members, Fault::Drift, Fault::StallDisk]].concat();
                all.sort_unstable();
                all.dedup();
                all
            }
            Profile::Everything
            | Profile::Queues
            | Profile::Followers
            | Profile::Ordered
            | Profile::Etcd
            | Profile::Limits => {
                let mut all = [
                    NETWORK,
                    DEATH,
                    DISK,
                    CLOCK,
                    MOVES,
                    SPLITS,
                    PLACEMENT,
                    &[Fault::MoveDatabase],
                ]
                .concat();
                all.sort_unstable();
                all.dedup();
                all
            }
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|profile| profile.name() == name);
        known.ok_or_else(|| {
            let names: Vec<_> = Self::ALL.iter().map(|profile| profile.name()).collect();
            format!("{name}: no such profile; there are {}", names.join(", "))
        })
    }
}
