//! Features that depend on the version of the cluster. A node stops at an entry that it cannot read, so new kinds of
//! entries, rows and messages are written only after the cluster has switched to the version that introduced them.

use quorate_request::OnDemand;

/// The first version of a cluster.
pub const CLUSTER_VERSION_MIN: u16 = 1;

/// The newest version of a cluster that this build supports. It is also the newest version of the peers' protocol
/// that this build speaks, which tells other nodes that it supports it.
pub const CLUSTER_VERSION_MAX: u16 = 12;

/// A feature that needs a version of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Entries carry their leader's wall clock, and deadlines are judged by it.
    WallClockDeadlines,
    /// Keys hold lists, sets, sorted sets and hashes, and commands run in transactions.
    DataTypes,
    /// Databases 1 to 15 hold keys.
    Databases,
    /// The cluster has users.
    Users,
    /// Shards can be read for a backup, and written by a restore.
    Backups,
    /// Scripts, blocking commands, publish/subscribe and streams.
    Queues,
    /// Every leader judges `EXEC` by the changes since `WATCH`, and every node takes the marks of `WATCHMARK`.
    Watches,
    /// A session belongs to the user who opened it.
    SessionOwners,
    /// The ordered key spaces, `raw` and `txn`.
    OrderedKeys,
    /// Leaders name read indexes, so that followers can serve reads.
    FollowerReads,
    /// A new store can name the group that it is for.
    NamedGroups,
    /// Fields of hashes have deadlines.
    FieldDeadlines,
    /// Some commands run in a corrected form.
    Corrections,
    /// Users can be restored from a backup, and keep the salt of the cluster that they come from.
    RestoredUsers,
    /// Nodes ask each other about their clients.
    ClientLists,
    /// A forwarded read can say how long its answer may be.
    LimitedReads,
    /// Stores answer probes, report changed keys, and chain their messages, so that a loss shows.
    Probes,
    /// Commands and options that Redis 7.0 lacks, such as `HGETDEL`.
    NewerCommands,
    /// Libraries of functions.
    Functions,
    /// Scripts tell which keys they have read for a client that tracks keys.
    ScriptReads,
    /// Transactions over shards, and key spaces that are one shard.
    CrossShard,
    /// Large keys are stored in forms whose cost does not grow with their size.
    LargeKeys,
    /// Idle shards stop their heartbeats.
    Sleep,
    /// A forwarded read that panics is answered with an error of its own.
    InternalErrors,
    /// Each worker has connections of its own. It holds between two stores that know it, also before the switch.
    WorkerLinks,
    /// A forced recovery names the databases that have left the shard. It holds between two stores that know it, also before
    /// the switch.
    RepairAfterChanges,
    /// A node can ask the others whether it may stop. It holds between two stores that know it, also before the switch.
    ReplicaHealth,
    /// Two stores connect through a third one while their link is cut. It holds among three that know it, also before the
    /// switch.
    Relays,
    /// In a transaction over shards, the clock of each shard's leader decides the deadlines of its keys.
    ShardClocks,
    /// Subscribers get messages in the order in which their commands took effect, whichever shards publish them.
    MessageOrder,
}

impl Feature {
    /// The one that introduced a key space.
    #[must_use]
    pub const fn of_key_space(space: OnDemand) -> Self {
        match space {
            OnDemand::Ordered(_) => Self::OrderedKeys,
            OnDemand::Unsplittable(_) => Self::CrossShard,
        }
    }

    /// The version that introduced it.
    #[must_use]
    pub const fn since(self) -> u16 {
        match self {
            Feature::WallClockDeadlines => 2,
            Feature::DataTypes => 3,
            Feature::Databases => 4,
            Feature::Users => 5,
            Feature::Backups => 6,
            Feature::Queues => 7,
            Feature::Watches
            | Feature::SessionOwners
            | Feature::FieldDeadlines
            | Feature::Corrections
            | Feature::RestoredUsers
            | Feature::NewerCommands
            | Feature::Functions
            | Feature::ClientLists
            | Feature::Probes
            | Feature::LimitedReads => 8,
            Feature::OrderedKeys | Feature::FollowerReads | Feature::NamedGroups | Feature::ScriptReads => 9,
            Feature::CrossShard => 10,
            Feature::LargeKeys | Feature::Sleep | Feature::WorkerLinks => 11,
            Feature::InternalErrors
            | Feature::RepairAfterChanges
            | Feature::ReplicaHealth
            | Feature::Relays
            | Feature::ShardClocks
            | Feature::MessageOrder => 12,
        }
    }
}

/// The version of Redis that clients and scripts are told: major, minor and patch. They choose their commands by it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RedisVersion(pub u8, pub u8, pub u8);

impl RedisVersion {
    /// The one whose commands are served in this version of the cluster.
    #[must_use]
    pub const fn of(cluster_version: u16) -> Self {
        if cluster_version >= Feature::NewerCommands.since() {
            Self(7, 4, 0)
        } else {
            Self(7, 0, 15)
        }
    }
}

impl std::fmt::Display for RedisVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}
