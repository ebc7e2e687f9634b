//! Feature gates for rolling upgrades. A node stops at a log entry that it cannot decode, so new kinds of entries, rows
//! and messages are written only after the whole cluster has switched to the version that introduced them.
//!
//! A release serves beside the one before it, so only what is newer than that one has a gate. What older releases have
//! stored stays readable; see [`Format`](crate::Format).
//!
//! A few features only change messages between two stores. They are used as soon as both stores support them, even
//! before the switch.

/// The version in the state of a controller that has applied no switch.
pub const CLUSTER_VERSION_FIRST: u16 = 1;

/// The oldest cluster version in which this build serves: that of the previous release. It is also its oldest peer protocol
/// version.
pub const CLUSTER_VERSION_MIN: u16 = 19;

/// The newest cluster version that this build supports. It is also its newest peer protocol version, which is how other
/// nodes learn what it supports.
pub const CLUSTER_VERSION_MAX: u16 = 24;

/// A feature that requires a cluster version above [`CLUSTER_VERSION_MIN`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Feature {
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
    /// A store need not be told that `MSET`, `DEL` and flushes over several slots are atomic. Used between any two stores
    /// that support it.
    AlwaysAtomic,
    /// Large lists and streams have many elements in each row, as have the sets, sorted sets and hashes that one command makes.
    PackedElements,
    /// Search indexes: their rows, the steps that fill them, their queries, and ACL rules that name their commands.
    Search,
    /// Automatic compaction of etcd's key spaces, reads of a view that compaction cannot disturb, etcd's roles, and imports
    /// of a prefix.
    EtcdAdministration,
}

impl Feature {
    /// The cluster version that introduced this feature.
    #[must_use]
    pub const fn since(self) -> u16 {
        match self {
            Self::Budgets | Self::ConfirmedMerges | Self::PostponedReceipts | Self::CancelledReads => 20,
            Self::Grants
            | Self::OrderInShards
            | Self::RaisedRevisions
            | Self::VersionOverhead
            | Self::AlwaysAtomic => 21,
            Self::PackedElements => 22,
            Self::Search => 23,
            Self::EtcdAdministration => 24,
        }
    }
}
