//! Publish/subscribe: what entries publish, and what stores tell each other of it (rules E).

use bytes::Bytes;
use quorate_raft::{Index, Term};
use quorate_storage::{ShardId, StoreId};

use crate::codec::{Fixed, wire};
use crate::probes::{ChangedKeys, Echo, EntryMark, Probe, ShardProgress};

wire! {
    /// What an entry publishes when it is applied.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum Publication {
        /// A message of PUBLISH or SPUBLISH.
        Message {
            /// The channel.
            channel: Bytes,
            /// It came from SPUBLISH.
            is_sharded: bool,
            /// The message.
            payload: Bytes,
        } = 1,
        /// Something has happened to a key. The names of its channels depend on how a subscriber counts databases.
        KeyEvent {
            /// The key's database.
            database: u8,
            /// Redis's name of the event.
            event: Bytes,
            /// The key.
            key: Bytes,
        } = 2,
        /// A script of a client that tracks keys has read one that it does not declare.
        Read {
            /// The client's id, which is unique in the cluster.
            client: u64,
            /// The key.
            key: Bytes,
        } = 96,
        /// From here on the shard's leader may answer writes before this store has their messages (E10).
        Overdue(StoreId) = 180,
    }

    /// Asks all workers of a store whether they have got messages (E9).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ReceiptRequest {
        /// The worker that asks.
        pub worker: u8,
        /// Its monotonic clock. Each of its requests has a later time.
        pub sent_us: u64,
        /// The last entry of each shard that waits for the receipt.
        pub entries: Vec<(ShardId, (Term, Index))>,
    }

    /// One worker's answer to a [`ReceiptRequest`]. No message that it gets later will overtake those entries.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Receipt {
        /// The worker that has asked.
        pub asker: u8,
        /// The time in its request.
        pub sent_us: u64,
        /// The worker that answers.
        pub worker: u8,
        /// How many workers its store has.
        pub workers: u8,
    }

    /// All that one entry has published.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct Published {
        /// The entry's shard.
        pub shard: ShardId,
        /// Its term.
        pub term: Term,
        /// Its index.
        pub index: Index,
        /// Its leader's wall clock when it was proposed.
        pub wall_ms: u64 as Fixed,
        /// It is sent again, or by a later leader, so it may be older than a subscription.
        pub is_late: bool,
        /// In order.
        pub publications: Vec<Publication>,
    }

    /// The command with which a subscription was made.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum TopicKind {
        /// SUBSCRIBE
        Channel = 1,
        /// PSUBSCRIBE
        Pattern = 2,
        /// SSUBSCRIBE
        Sharded = 3,
    }

    /// What a client subscribes to.
    #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub struct Topic {
        /// How.
        pub kind: TopicKind,
        /// The channel or the pattern.
        pub name: Bytes,
    }

    /// A value of `notify-keyspace-events`. The greater of two is the newer one.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct KeyEventsSetting {
        /// The wall clock when it was set, or just behind that of the value before.
        pub set_ms: u64 as Fixed,
        /// A bit for each letter.
        pub flags: u16,
    }

    /// What stores tell each other of publish/subscribe.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum PubSubMessage {
        /// A leader has applied an entry that publishes.
        Published(Published) = 1,
        /// So many of the sender's clients subscribe to a topic now.
        Subscribers {
            /// The topic.
            topic: Topic,
            /// How many.
            count: u32,
        } = 2,
        /// The newest setting that the sender knows.
        KeyEvents(KeyEventsSetting) = 3,
        /// In place of `Published`, for a store that knows [`Feature::Probes`](crate::Feature::Probes).
        Chained {
            /// Nothing was published between that entry and this one.
            after: EntryMark,
            /// What this one has.
            published: Published,
        } = 4,
        /// A question to all workers.
        Probe(Probe) = 5,
        /// The answer of one.
        Echo(Echo) = 6,
        /// A leader hands its shard over.
        Handover(ShardProgress) = 7,
        /// Shards that a worker leads have changed keys.
        Changed {
            /// The worker.
            worker: u8,
            /// One more than that of its last report to this store, unless it has left changes out since.
            number: u64,
            /// None: any key may have changed.
            entries: Option<Vec<ChangedKeys>>,
        } = 8,
        /// In place of `Chained`, from [`Feature::MessageOrder`](crate::Feature::MessageOrder) on.
        Ordered {
            /// Nothing was published between that entry and this one.
            after: EntryMark,
            /// What this one has.
            published: Published,
            /// The sender's term.
            sent_in: Term,
            /// The sender knew of matching subscribers at the receiver, and has withheld its answers for their receipt.
            is_awaited: bool,
        } = 180,
        /// A question to all workers.
        ReceiptRequest(ReceiptRequest) = 181,
        /// The answer of one.
        Receipt(Receipt) = 182,
        /// In place of `Echo`. Its leaders will wait for the receipts of the asking store for at least an election timeout.
        EchoWithLease(Echo) = 183,
    }
}

impl Publication {
    /// About the memory that it takes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Message { channel, payload, .. } => channel.len() + payload.len(),
                Self::KeyEvent { event, key, .. } => event.len() + key.len(),
                Self::Read { key, .. } => key.len(),
                Self::Overdue(_) => 0,
            }
    }
}
