//! Feature gates for rolling upgrades. A node stops at a log entry that it cannot decode, so new kinds of entries, rows
//! and messages are written only after the whole cluster has switched to the version that introduced them.
//!
//! A few features only change messages between two stores. They are used as soon as both stores support them, even
//! before the switch.

use quorate_request::{KeySpace, OnDemand, Unsplittable};

/// The first cluster version.
pub const CLUSTER_VERSION_MIN: u16 = 1;

/// The newest cluster version that this build supports. It is also its newest peer protocol version, which is how other
/// nodes learn what it supports.
pub const CLUSTER_VERSION_MAX: u16 = 21;

/// A feature that requires a minimum cluster version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
    /// Entries carry their leader's wall clock, which decides whether keys have expired.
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
    /// Every leader validates `EXEC` against the changes since `WATCH`, and every node accepts the marks of
    /// `WATCHMARK`.
    Watches,
    /// An exactly-once write session belongs to the user who opened it.
    SessionOwners,
    /// The ordered key spaces, `raw` and `txn`.
    OrderedKeys,
    /// Leaders answer read index requests, so that followers can serve reads.
    FollowerReads,
    /// A new store can name the group that it wants to join.
    NamedGroups,
    /// Fields of hashes have deadlines.
    FieldDeadlines,
    /// Some commands have corrected behaviour (a bug fix that changes what an entry does). Entries say which behaviour
    /// applies.
    Corrections,
    /// Users can be restored from a backup, and keep the salt of the cluster that they come from.
    RestoredUsers,
    /// Nodes ask each other about their clients.
    ClientLists,
    /// A forwarded read can say how long its answer may be.
    LimitedReads,
    /// Stores answer probes, report changed keys, and link each published message to the previous one, so that losses
    /// are detected.
    Probes,
    /// Commands and options that Redis 7.0 lacks, such as `HGETDEL`.
    NewerCommands,
    /// Libraries of functions.
    Functions,
    /// Scripts report the keys that they read, for client-side caching.
    ScriptReads,
    /// Cross-shard transactions, and unsplittable key spaces.
    CrossShard,
    /// Large keys are stored in encodings whose cost per command does not grow with their size.
    LargeKeys,
    /// Idle shards hibernate: they stop their Raft heartbeats.
    Sleep,
    /// A forwarded read that panics is answered with an error of its own.
    InternalErrors,
    /// Each worker has its own connections to peers. Used between any two stores that support it.
    WorkerLinks,
    /// An unsafe recovery names the databases that have moved to dedicated shards. Used between any two stores that
    /// support it.
    RepairAfterChanges,
    /// A node can ask the others whether it may stop. Used between any two stores that support it.
    ReplicaHealth,
    /// Two stores connect through a third one while they cannot reach each other. Used among any three stores that
    /// support it.
    Relays,
    /// In a cross-shard transaction, the clock of each shard's leader decides the expiry of its keys.
    ShardClocks,
    /// Subscribers get messages in the order in which their commands took effect, whichever shards publish them.
    MessageOrder,
    /// Transactions on ordered keys have what today's clients of TiKV expect: readers push a lock's commit timestamp,
    /// a rollback needs no keys, writes carry assertions, and a graph of waits finds deadlocks.
    TikvTransactions,
    /// Commands behave as in Redis 8 where that differs from Redis 7.0, and have its newer options.
    Redis8Behavior,
    /// Nodes with a Sentinel port agree on a master, which any two stores that support it do before the switch. Rules of
    /// users can name `SENTINEL`.
    SentinelMaster,
    /// Pipelined commands that must keep their order travel as one request.
    GatheredPipelines,
    /// The requests that a node sends to a shard together share a message, and writes share a log entry.
    SharedEntries,
    /// A shard runs commands on keys of several slots by itself, if it has all of them.
    OneShardCommands,
    /// Read-only scripts are served as reads.
    ReadOnlyScripts,
    /// Shards filter the keys that a cross-shard transaction lists, and send what its commands are likely to read.
    FetchesAtShards,
    /// Shards keep their logs for an archive, and hand them out.
    Archives,
    /// Stores report to each other how fast their disks are.
    DiskHealth,
    /// Heartbeats report how busy shards are, how large disks are, and how far stores are from each other.
    UsageReports,
    /// The controller orders splits, and shards remember which of their borders were made automatically.
    ScheduledSplits,
    /// Neighboring shards can be merged.
    Merges,
    /// A database that has keys can move to a dedicated shard.
    MovableKeySpaces,
    /// Cross-shard transactions lock keys instead of slots, and have several coordinators.
    Coordinators,
    /// Published messages go only to the stores that have matching subscribers.
    DirectedMessages,
    /// A transaction on ordered keys of one shard commits in one log entry.
    OnePhaseCommit,
    /// The node that needs transaction timestamps confirms the oracle's leader itself.
    TimestampOffers,
    /// Shards report their blocked clients to cross-shard batches, whose transactions then yield to them.
    BlockedClientReports,
    /// The controller tracks each archive by itself, and stores keep the logs of ended replicas for them.
    ArchiveTracking,
    /// Nodes report their health to each other, and the controller lists the holds on the safe point.
    HealthReports,
    /// Sentinels report which client addresses they can reach, and fail over on request.
    SentinelProbes,
    /// A shard or coordinator that returns a request says why.
    RefusalReasons,
    /// Keys hold JSON documents and Bloom filters, the types of the modules RedisJSON and RedisBloom.
    ModuleTypes,
    /// Commands have the options that Valkey has added to them.
    ValkeyOptions,
    /// Heartbeats carry samples of the clients' commands, and the scheduler removes borders that they cross.
    TrafficReports,
    /// The effects of a script may have up to 256 MiB, and messages between nodes can hold them.
    LargeEffects,
    /// A blocked client has one wait for all its keys in a shard.
    WaitsByShard,
    /// Stores copy the rows of a large shard before a merge, while it serves.
    LargeMerges,
    /// A leader passes its watched keys on to its successor.
    WatchHandover,
    /// Forwarded requests name their client and how long it waits, and followers report how far they are behind. Used
    /// between any two stores that support it.
    Admission,
    /// Pops reply with an element however long it is, HSCAN, XREAD and XINFO STREAM have room for what they add to
    /// the longest value, and RESTORE refuses a field that is too long together with its value.
    LongElements,
    /// A session table that is too large drops oversized answers, before it forgets whole sessions.
    DroppedAnswers,
    /// A command with the flag `write` is served as a read if its arguments let it change nothing, as SORT without STORE.
    ReadOnlyForms,
    /// JSON paths, JSON.MSET, restored floats, sums of scores and random picks give the results of Redis 8.8, and
    /// scripts reach all databases on every layout.
    Redis88Results,
    /// Requests whose bytes only their data model understands.
    OpaqueCalls,
    /// etcd's key space.
    Etcd,
    /// Each write runs under a budget of memory and work, which its log entry carries.
    Budgets,
    /// A shard confirms that a border is gone, before a request to merge is answered as done.
    ConfirmedMerges,
    /// A store says which of its forwarded reads nobody waits for any more. Used between any two stores that support it.
    CancelledReads,
    /// A store that is still matching patterns against messages postpones its receipt. Used between any two stores that support it.
    PostponedReceipts,
    /// Users need a grant for etcd's and TiKV's keys, and the right to `FLUSHALL` to delete ranges or history of TiKV's.
    /// It changes no format, but lets an operator make the grants while an upgrade is held.
    Grants,
    /// A leader keeps the order of a connection's requests across all slots of its shard. It changes no format.
    OrderInShards,
    /// etcd's key spaces raise their revision after a forced recovery, and keep it short after a restore.
    RaisedRevisions,
    /// The quotas of etcd's key spaces count an overhead for each version.
    VersionOverhead,
}

impl Feature {
    /// The feature that introduced a key space.
    #[must_use]
    pub const fn of_key_space(space: OnDemand) -> Self {
        match space {
            OnDemand::Ordered(KeySpace::Etcd) => Self::Etcd,
            OnDemand::Ordered(_) => Self::OrderedKeys,
            OnDemand::Unsplittable(Unsplittable::FurtherCoordinator(_)) => Self::Coordinators,
            OnDemand::Unsplittable(_) => Self::CrossShard,
        }
    }

    /// The cluster version that introduced this feature.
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
            Feature::TikvTransactions | Feature::Redis8Behavior | Feature::SentinelMaster => 13,
            Feature::GatheredPipelines
            | Feature::SharedEntries
            | Feature::OneShardCommands
            | Feature::ReadOnlyScripts
            | Feature::FetchesAtShards => 14,
            Feature::Archives | Feature::DiskHealth => 15,
            Feature::UsageReports
            | Feature::ScheduledSplits
            | Feature::Merges
            | Feature::MovableKeySpaces
            | Feature::Coordinators
            | Feature::DirectedMessages
            | Feature::OnePhaseCommit
            | Feature::TimestampOffers => 16,
            Feature::BlockedClientReports
            | Feature::ArchiveTracking
            | Feature::HealthReports
            | Feature::SentinelProbes
            | Feature::ModuleTypes
            | Feature::ValkeyOptions
            | Feature::TrafficReports
            | Feature::LargeEffects
            | Feature::WaitsByShard
            | Feature::LargeMerges
            | Feature::WatchHandover
            | Feature::RefusalReasons => 17,
            Feature::Admission | Feature::LongElements | Feature::DroppedAnswers | Feature::ReadOnlyForms => {
                18
            }
            Feature::Redis88Results | Feature::OpaqueCalls | Feature::Etcd => 19,
            Feature::Budgets
            | Feature::ConfirmedMerges
            | Feature::PostponedReceipts
            | Feature::CancelledReads => 20,
            Feature::Grants
            | Feature::OrderInShards
            | Feature::RaisedRevisions
            | Feature::VersionOverhead => 21,
        }
    }
}

/// The Redis version reported to clients and scripts, which choose their commands by it: major, minor and patch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RedisVersion(pub u8, pub u8, pub u8);

impl RedisVersion {
    /// The Redis version whose commands this cluster version serves.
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
