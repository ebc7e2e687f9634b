//! The additions to the set of commands, in the order of the cluster versions that brought them.
//!
//! Stored data depends on which addition a command or a correction belongs to: the mark of its revision in logs, the
//! fingerprint by which sessions recognize a retry, and the meaning of stored ACL rules. So that never changes.

/// Commands, options or corrections that were added together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Addition {
    /// What nodes answer themselves. No command on keys has it.
    First,
    /// Lists, sets, sorted sets, hashes and transactions.
    DataTypes,
    /// The databases 1 to 15, bitmaps, geospatial indexes and HyperLogLogs.
    Databases,
    /// Scripts, blocking commands, publish/subscribe and streams.
    Queues,
    /// The first corrections.
    Corrections,
    /// Deadlines for the fields of hashes.
    FieldDeadlines,
    /// Libraries of functions.
    Functions,
    /// Commands and options that Redis 7.0 lacks, such as `HGETDEL`.
    NewerCommands,
    /// The commands that only cross-shard transactions have.
    CrossShard,
    /// What Redis 8 does differently from Redis 7.0, and its newer options.
    Redis8Behavior,
    /// The marker between the commands of a gathered pipeline.
    GatheredPipelines,
    /// The lookups by which nodes cache scripts and functions.
    ReadOnlyScripts,
    /// JSON documents and Bloom filters.
    ModuleTypes,
    /// The options that Valkey has added.
    ValkeyOptions,
    /// Replies with room for the longest elements.
    LongElements,
    /// The results of Redis 8.8.
    Redis88Results,
    /// Search indexes.
    Search,
}

impl Addition {
    /// Whether a node of a cluster with this version may not know its commands.
    #[must_use]
    pub fn is_newer_than(self, cluster_version: u16) -> bool {
        self.version() > cluster_version.max(quorate_proto::CLUSTER_VERSION_MIN)
    }

    /// The cluster version that brought it.
    #[must_use]
    pub const fn version(self) -> u16 {
        match self {
            Self::First => 1,
            Self::DataTypes => 3,
            Self::Databases => 4,
            Self::Queues => 7,
            Self::Corrections | Self::FieldDeadlines | Self::Functions | Self::NewerCommands => 8,
            Self::CrossShard => 10,
            Self::Redis8Behavior => 13,
            Self::GatheredPipelines | Self::ReadOnlyScripts => 14,
            Self::ModuleTypes | Self::ValkeyOptions => 17,
            Self::LongElements => 18,
            Self::Redis88Results => 19,
            Self::Search => 23,
        }
    }
}
