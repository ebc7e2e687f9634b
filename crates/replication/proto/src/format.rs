//! The formats of log entries. Logs and archives hold entries of all releases, so this table only grows. A *cluster
//! version* is what all nodes have agreed to speak. Each format is named after what it made possible in an entry.

use quorate_request::{KeySpace, OnDemand, Unsplittable};

/// The first byte of a log entry: the cluster version that introduced its header or its operation, whichever is newer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(u8)]
pub enum Format {
    /// Strings, with deadlines by the shard's time.
    First = 1,
    /// The header has the leader's wall clock, which decides whether keys have expired.
    WallClock = 2,
    /// Commands that travel as their words.
    Commands = 3,
    /// The databases 1 to 15.
    Databases = 4,
    /// The table of users.
    Users = 5,
    /// Pages of a restore.
    Backups = 6,
    /// The effects of scripts, and restored streams.
    Scripts = 7,
    /// Restored hashes whose fields have deadlines.
    FieldDeadlines = 8,
    /// The key spaces `raw` and `txn`.
    OrderedKeys = 9,
    /// The steps of cross-shard transactions.
    CrossShard = 10,
    /// The conversion of large keys, the count of keys, and batches of `SET`s.
    LargeKeys = 11,
    /// Decisions that publish, and stores that are late with receipts.
    MessageOrder = 12,
    /// Assertions and pushed locks, and restored streams of Redis 8.
    TikvTransactions = 13,
    /// Several writes in one entry, and writes on several slots.
    SharedEntries = 14,
    /// How recent the archive and the last backup are.
    Archives = 15,
    /// Merges, automatic splits, moves of databases, further coordinators and one-phase commits.
    Merges = 16,
    /// Restored documents and Bloom filters, reports of each archive, and released borders.
    Modules = 17,
    /// Sessions that drop oversized answers.
    DroppedAnswers = 18,
    /// Calls that only their data model understands, as those of etcd.
    OpaqueCalls = 19,
    /// The budget in the header, and values that move between shards in pages.
    Budgets = 20,
    /// The conversion of lists and streams to rows of many elements.
    PackedElements = 22,
    /// The steps that fill and remove search indexes.
    Search = 23,
}

impl Format {
    /// The newest format that this build reads.
    pub const NEWEST: Self = Self::Search;

    /// The format of the entries that make a key space.
    #[must_use]
    pub const fn of_key_space(space: OnDemand) -> Self {
        match space {
            OnDemand::Ordered(KeySpace::Etcd) => Self::OpaqueCalls,
            OnDemand::Ordered(_) => Self::OrderedKeys,
            OnDemand::Unsplittable(Unsplittable::FurtherCoordinator(_)) => Self::Merges,
            OnDemand::Unsplittable(_) => Self::CrossShard,
        }
    }

    /// The cluster version that introduced this format.
    #[must_use]
    pub const fn version(self) -> u16 {
        self as u16
    }
}

/// The version in an encoded entry's first byte. That of the empty entry, which begins a term, is the first.
#[must_use]
pub fn version_of_entry(entry: &[u8]) -> u16 {
    entry
        .first()
        .map_or(Format::First.version(), |byte| u16::from(*byte))
}
