//! Publish/subscribe across the cluster (rules E).
//!
//! Messages and keyspace events are side effects of applying a log entry. The shard's leader then sends them to the
//! stores with matching subscribers. It withholds the write's answer until each of these has sent a [`Receipt`], so
//! subscribers see messages in the order in which the writes took effect.
//!
//! Codes such as E8 name rules in `docs/internals/rules.md`.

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
            /// Whether the message came from SPUBLISH.
            is_sharded: bool,
            /// The message.
            payload: Bytes,
        } = 1,
        /// A keyspace notification. The subscriber's node builds the channel names, which depend on how it numbers
        /// databases.
        KeyEvent {
            /// The key's database.
            database: u8,
            /// Redis's name of the event.
            event: Bytes,
            /// The key.
            key: Bytes,
        } = 2,
        /// A script has read a key that it did not declare, for a client that tracks keys. That client's node starts
        /// tracking the key (E8).
        Read {
            /// The client's id, which is unique in the cluster.
            client: u64,
            /// The key.
            key: Bytes,
        } = 96,
        /// The store is too slow to send receipts. From this entry on, the shard's leader may answer writes without
        /// waiting for them (E10).
        Overdue(StoreId) = 180,
        /// A keyspace notification that names fields of a hash.
        FieldEvent {
            /// The key's database.
            database: u8,
            /// Redis's name of the event.
            event: Bytes,
            /// The key.
            key: Bytes,
            /// The fields that the event concerns.
            fields: Vec<Bytes>,
        } = 3,
    }

    /// A worker that leads shards asks all workers of a store to confirm that they have received its messages (E9).
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ReceiptRequest {
        /// The worker that asks.
        pub worker: u8,
        /// The sender's monotonic clock, which increases with each of its requests.
        pub sent_us: u64,
        /// For each shard, the last entry that is waiting for the receipt.
        pub entries: Vec<(ShardId, (Term, Index))>,
    }

    /// One worker's answer to a [`ReceiptRequest`]. No message that it gets later will overtake those entries.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Receipt {
        /// The worker that sent the request.
        pub asker: u8,
        /// The request's `sent_us`.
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
        /// The entry is being resent, or sent by a later leader, so it may predate a subscription.
        pub is_late: bool,
        /// The messages and events, in order.
        pub publications: Vec<Publication>,
    }

    /// Consecutive publishing entries of a shard that were not sent to a receiver, because it had no subscriber for them.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct SkippedEntries {
        /// The shard.
        pub shard: ShardId,
        /// The last publishing entry before them.
        pub after: (Term, Index),
        /// The last of them.
        pub through: (Term, Index),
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
        /// The kind of subscription.
        pub kind: TopicKind,
        /// The channel or the pattern.
        pub name: Bytes,
    }

    /// A value of `notify-keyspace-events`, replicated among the stores by last-writer-wins: the greater value is the
    /// newer.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
    pub struct KeyEventsSetting {
        /// The wall clock when it was set, or just after the previous value's time if that is later.
        pub set_ms: u64 as Fixed,
        /// A bit for each letter.
        pub flags: u16,
    }

    /// A publish/subscribe message between stores.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub enum PubSubMessage {
        /// A store's number of subscribers to a topic. Sent to all stores when it changes, and to a store that
        /// connects.
        Subscribers {
            /// The topic.
            topic: Topic,
            /// The number of subscribers.
            count: u32,
        } = 2,
        /// Spreads the newest value of `notify-keyspace-events` that the sender knows.
        KeyEvents(KeyEventsSetting) = 3,
        /// A worker with subscribers or tracking clients checks whether it has missed anything.
        Probe(Probe) = 5,
        /// One worker's answer to a `Probe`.
        Echo(Echo) = 6,
        /// A leader that is transferring its leadership tells all stores how far it has published, so that they see no
        /// gap.
        Handover(ShardProgress) = 7,
        /// A leader's report of changed keys, for client-side caching. Sent to the stores whose probes have asked for
        /// it (E6).
        Changed {
            /// The sending worker.
            worker: u8,
            /// A sequence number per worker and receiving store. It skips a number if changes were left out.
            number: u64,
            /// The keys that each entry has changed. `None`: any key may have changed.
            entries: Option<Vec<ChangedKeys>>,
        } = 8,
        /// A leader has applied an entry that publishes (E1). The message links to the previous such entry, so the receiver
/// can detect a gap (E5).
        Ordered {
            /// Nothing was published between that entry and this one.
            after: EntryMark,
            /// What this entry publishes.
            published: Published,
            /// The sender's term.
            sent_in: Term,
            /// The sender knew of matching subscribers at the receiver, and has withheld its answers for their receipt.
            is_awaited: bool,
        } = 180,
        /// A leader asks for receipts before it answers writes.
        ReceiptRequest(ReceiptRequest) = 181,
        /// One worker's answer to a `ReceiptRequest`.
        Receipt(Receipt) = 182,
        /// Replaces `Echo`, and grants a delivery lease: the sender's leaders will wait for the asking store's receipts
        /// for at least an election timeout (E10).
        EchoWithLease(Echo) = 183,
        /// The sender has reported all its subscribers on this connection. From now on it needs only the entries that
        /// match them (E13).
        SubscribersListed = 242,
        /// Takes the place of entries in their shards' chains, so that the receiver sees no gap (E13).
        Skipped {
            /// The worker that has left the entries out.
            worker: u8,
            /// At most one item for each shard.
            entries: Vec<SkippedEntries>,
        } = 243,
        /// Replaces `Probe` for a worker whose tracking clients only want the keys with certain prefixes (E6).
        ProbeWithPrefixes {
            /// The probe, which asks for changed keys.
            probe: Probe,
            /// The prefixes.
            prefixes: Vec<Bytes>,
        } = 244,
        /// The worker has the entries, and is still matching patterns against them. This `Receipt` follows when it has
        /// delivered them (E15).
        ReceiptPostponed(Receipt) = 230,
    }
}

impl Publication {
    /// The approximate memory that it uses.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Message { channel, payload, .. } => channel.len() + payload.len(),
                Self::KeyEvent { event, key, .. } => event.len() + key.len(),
                Self::FieldEvent {
                    event, key, fields, ..
                } => {
                    let names = fields.iter().map(|field| size_of_val(field) + field.len());
                    event.len() + key.len() + names.sum::<usize>()
                }
                Self::Read { key, .. } => key.len(),
                Self::Overdue(_) => 0,
            }
    }
}
