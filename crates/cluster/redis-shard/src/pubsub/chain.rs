//! Collects the pub/sub messages that a replica's applied log entries publish, until they are sent to the subscribers'
//! nodes.
//!
//! The messages of one entry are a `Link`, which names the shard's previous publishing entry. So the links form a chain, in
//! which a receiver can detect a lost one (E5).
//!
//! Codes such as E5 name rules in `docs/internals/rules.md`.

use bytes::Bytes;
use quorate_member::Member;
use quorate_model_redis::KeyCounts;
use quorate_proto::{EntryMark, PubSubMessage, Publication, Published};
use quorate_raft::{Role, Term};
use quorate_storage::{ShardId, StoreId};
use quorate_store::redis_hooks::{PendingRead, Waiter};
use quorate_store::{Applied, Descriptor, FIRST};

use super::key_feed::Report;
use super::sending::send;
use crate::pubsub::worker_io::WorkerIo;

/// A link in a shard's chain of messages: what one entry published, and the previous entry that published anything.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(super) after: EntryMark,
    pub(super) published: Published,
    /// The local replica's term when it applied the entry, or when it was last elected.
    pub(super) sent_in: Term,
    /// The stores whose receipts (acknowledgements of these messages) the replica has waited for in that term.
    pub(super) awaited: Vec<StoreId>,
}

impl Link {
    /// The message for the store `to`, which may be this one.
    pub(super) fn message_for(self, to: StoreId) -> PubSubMessage {
        PubSubMessage::Ordered {
            after: self.after,
            published: self.published,
            sent_in: self.sent_in,
            is_awaited: self.awaited.contains(&to),
        }
    }

    pub(super) fn send(self, io: &mut impl WorkerIo, to: StoreId) {
        send(io, to, self.message_for(to));
    }
}

/// The role of the replica that has applied an entry, which determines whether it sends the entry's messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SenderRole {
    Leader,
    /// The replica does not lead any more, but proposed this entry or a later one and still owes the answer.
    FormerLeader,
    Follower,
}

/// What entries that are applied together publish. It is sent once their rows are written to the engine.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The messages of each entry.
    pub(crate) published: Vec<(Link, SenderRole)>,
    /// The term of the newest write that waits for its entry, at the replica whose notes are being taken.
    pub(crate) proposed_in: Term,
    /// The keys that leaders have changed, while any client tracks keys.
    pub(crate) changed: Option<Box<Report>>,
    /// Keyspace hits, misses and the like, for the entries that were proposed here.
    pub(crate) led_counts: KeyCounts,
}

impl Outbox {
    /// Adds what an entry publishes. `last` is the shard's previous publishing entry, and is set to this one.
    pub(crate) fn add(
        &mut self,
        shard: ShardId,
        raft: &Member<PendingRead>,
        last: &mut EntryMark,
        entry: EntryMark,
        publications: Vec<Publication>,
    ) {
        let role = match raft.role() {
            Role::Leader => SenderRole::Leader,
            _ if entry.term <= self.proposed_in => SenderRole::FormerLeader,
            _ => SenderRole::Follower,
        };
        let link = Link {
            after: std::mem::replace(last, entry),
            published: Published {
                shard,
                term: entry.term,
                index: entry.index,
                wall_ms: entry.wall_ms,
                is_late: entry.term != raft.term(),
                publications,
            },
            sent_in: raft.term(),
            awaited: Vec::new(),
        };
        self.published.push((link, role));
    }

    /// Adds the keys that a command has changed; `None` stands for all.
    pub(crate) fn note_changed(&mut self, keys: Option<Vec<Bytes>>, writer: Option<&Waiter>) {
        self.changed.get_or_insert_default().add(keys, writer);
    }
}

/// The last publishing entry to assume after a restart or a snapshot. The true one is unknown, so it is the last
/// applied entry (E5). The first state of a merged shard stands for all that its two parts have published.
pub(crate) fn unknown_through(descriptor: &Descriptor, applied: Applied) -> EntryMark {
    if applied.index <= FIRST.0 && !descriptor.merge_state.is_merged {
        return EntryMark::default();
    }
    EntryMark {
        term: applied.term,
        index: applied.index,
        wall_ms: applied.stamp_ms,
    }
}

pub(super) fn bytes_of(link: &Link) -> usize {
    size_of::<Link>()
        + link
            .published
            .publications
            .iter()
            .map(Publication::bytes)
            .sum::<usize>()
}
