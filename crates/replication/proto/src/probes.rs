//! How a worker finds out whether it has missed messages or changes of keys (rules E).

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_request::Span;
use quorate_storage::ShardId;

use crate::codec::{Fixed, wire};

wire! {
    /// A question of one worker to all workers of a store. It comes behind all that the sender has told them before.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Probe {
        /// The worker that asks.
        pub worker: u8,
        /// Its monotonic clock. Each of its probes has a later time.
        pub sent_us: u64,
        /// The echo is to list shards.
        pub wants_shards: bool,
        /// Its store is to be sent changed keys for a while.
        pub wants_keys: bool,
    }

    /// One worker's answer to a [`Probe`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Echo {
        /// The question.
        pub probe: Probe,
        /// The worker that answers.
        pub worker: u8,
        /// How many workers its store has.
        pub workers: u8,
        /// The number of its last report of changed keys to the store that asks.
        pub reported: u64,
        /// Its replicas.
        pub shards: Vec<ShardProgress>,
    }

    /// How far a replica has come.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ShardProgress {
        /// Its shard.
        pub shard: ShardId,
        /// What that holds.
        pub span: Span,
        /// It leads, and has applied an entry of its term. So it has sent all messages that it keeps.
        pub leads: bool,
        /// The term of the last applied entry.
        pub term: Term,
        /// The index of that entry.
        pub applied: Index,
        /// No entry behind this one has published anything.
        pub published: EntryMark,
    }

    /// An entry that has published, or up to which a replica does not know what was published. All zero: there is none.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
    pub struct EntryMark {
        /// Its term.
        pub term: Term,
        /// Its index.
        pub index: Index,
        /// When it was proposed.
        pub wall_ms: u64 as Fixed,
    }

    /// The keys that one entry has changed, in any database.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ChangedKeys {
        /// The id of the request, if the receiver has forwarded the write.
        pub forward: Option<u64>,
        /// Their names.
        pub keys: Vec<Bytes>,
    }
}
