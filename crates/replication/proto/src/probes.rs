//! Loss detection for publish/subscribe and client-side caching (rules E).
//!
//! A worker whose clients subscribe or track keys periodically sends a [`Probe`] to all workers of the cluster. Each
//! replies with an [`Echo`] that says how far its replicas have applied and published. If the worker has missed
//! something, it disconnects its subscribers or invalidates its clients' caches.
//!
//! The rules are listed in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_request::Span;
use quorate_storage::ShardId;

use crate::codec::{Added, Fixed, wire};

wire! {
    /// A query from one worker to all workers of a store. It is ordered after all earlier publish/subscribe messages of
    /// the sender.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Probe {
        /// The worker that asks.
        pub worker: u8,
        /// The sender's monotonic clock, which increases with each of its probes.
        pub sent_us: u64,
        /// Whether the echo should list the receiver's replicas.
        pub wants_shards: bool,
        /// Asks the receiver to report changed keys to the sender's store for a while.
        pub wants_keys: bool,
    }

    /// One worker's answer to a [`Probe`].
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Echo {
        /// The probe that is answered.
        pub probe: Probe,
        /// The worker that answers.
        pub worker: u8,
        /// How many workers its store has.
        pub workers: u8,
        /// The sequence number of the worker's last report of changed keys to the asking store.
        pub reported: u64,
        /// The worker's replicas.
        pub shards: Vec<ShardProgress>,
    }

    /// How far a replica has applied and published.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ShardProgress {
        /// Its shard.
        pub shard: ShardId,
        /// The shard's key range.
        pub span: Span,
        /// The replica leads, and has applied an entry of its term. So it has resent all messages that it keeps.
        pub leads: bool,
        /// If the shard is frozen for a merge, the id of the new shard. Otherwise 0.
        pub merges_into: u64 as Added,
        /// The term of the last applied entry.
        pub term: Term,
        /// The index of that entry.
        pub applied: Index,
        /// No later entry has published anything.
        pub published: EntryMark,
    }

    /// A log entry that has published something, or up to which a replica does not know what was published. All zero
    /// means none.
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
        /// The keys.
        pub keys: Vec<Bytes>,
    }
}
