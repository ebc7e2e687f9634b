//! Message filters, with which a scripted test drops, delays or duplicates single messages between nodes.

use quorate_proto::{PeerMessage, PubSubMessage};
use quorate_raft::MessageBody;
use quorate_storage::ShardId;

/// A message between nodes, as a filter sees it.
#[derive(Clone, Copy, Debug)]
pub struct Passing<'a> {
    /// Virtual time.
    pub now_us: u64,
    /// The sending node.
    pub from: usize,
    /// The receiving node.
    pub to: usize,
    /// The message.
    pub message: &'a PeerMessage,
}

impl Passing<'_> {
    /// The message's kind.
    #[must_use]
    pub fn kind(&self) -> MessageKind {
        MessageKind::of(self.message)
    }

    /// The shard that the message concerns, if it names one.
    #[must_use]
    pub fn shard(&self) -> Option<ShardId> {
        match self.message {
            PeerMessage::Raft(envelope) => Some(envelope.shard),
            PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } => Some(request.shard),
            PeerMessage::SnapshotChunk(chunk) => Some(chunk.shard),
            PeerMessage::SnapshotAck(ack) => Some(ack.shard),
            PeerMessage::SnapshotRequest(request) => Some(request.shard),
            PeerMessage::SnapshotReport(report) => Some(report.shard),
            PeerMessage::TermQuery(query) => Some(query.shard),
            PeerMessage::TermAnswer(answer) => Some(answer.shard),
            PeerMessage::ShardInfo(info) => Some(info.shard),
            PeerMessage::ShardQuery { shard } => Some(*shard),
            PeerMessage::CatchingUp(report) => Some(report.shard),
            PeerMessage::Response(_)
            | PeerMessage::CancelReads(_)
            | PeerMessage::StoreHealth(_)
            | PeerMessage::DiskReport(_)
            | PeerMessage::Budgets(_)
            | PeerMessage::Heartbeat(_)
            | PeerMessage::HeartbeatAnswer(_)
            | PeerMessage::Clients(_)
            | PeerMessage::SentinelReport(_)
            | PeerMessage::Users(_)
            | PeerMessage::Atomic(_)
            | PeerMessage::Copies(_)
            | PeerMessage::CoalescedHeartbeat(_)
            | PeerMessage::Circuit(_)
            | PeerMessage::Survivors(_) => None,
            PeerMessage::FirstRegion(first) => Some(first.shard),
            PeerMessage::Merge(message) => Some(message.to),
            PeerMessage::Watches(table) => Some(table.shard),
            PeerMessage::Recover(recovery) | PeerMessage::RecoverWithout { recovery, .. } => {
                Some(recovery.shard)
            }
            PeerMessage::PubSub(message) => match &**message {
                PubSubMessage::Ordered { published, .. } => Some(published.shard),
                PubSubMessage::Handover(progress) => Some(progress.shard),
                PubSubMessage::Subscribers { .. }
                | PubSubMessage::SubscribersListed
                | PubSubMessage::Skipped { .. }
                | PubSubMessage::Probe(_)
                | PubSubMessage::ProbeWithPrefixes { .. }
                | PubSubMessage::Echo(_)
                | PubSubMessage::EchoWithLease(_)
                | PubSubMessage::ReceiptRequest(_)
                | PubSubMessage::Receipt(_)
                | PubSubMessage::ReceiptPostponed(_)
                | PubSubMessage::Changed { .. }
                | PubSubMessage::KeyEvents(_) => None,
            },
        }
    }
}

/// Kinds of messages between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MessageKind {
    /// Raft's AppendEntries, with entries or as a probe.
    Append,
    /// The response to `Append`.
    AppendResponse,
    /// A Raft heartbeat.
    Heartbeat,
    /// The response to `Heartbeat`.
    HeartbeatResponse,
    /// Raft's RequestVote.
    Vote,
    /// The response to `Vote`.
    VoteResponse,
    /// A pre-vote request.
    PreVote,
    /// The response to `PreVote`.
    PreVoteResponse,
    /// Tells the target of a leadership transfer to campaign at once.
    TimeoutNow,
    /// Any other message of the consensus core.
    OtherRaft,
    /// A client request that is forwarded to the leader.
    Request,
    /// The response to `Request`.
    Response,
    /// A part of a snapshot.
    SnapshotChunk,
    /// The acknowledgement of a `SnapshotChunk`.
    SnapshotAck,
    /// A leader asks a follower to send a snapshot to another replica.
    SnapshotRequest,
    /// The follower's progress report for a `SnapshotRequest`.
    SnapshotReport,
    /// A replica that is being rebuilt asks for the highest term.
    TermQuery,
    /// The response to `TermQuery`.
    TermAnswer,
    /// A store's health report.
    StoreHealth,
    /// A store announces a shard's members.
    ShardInfo,
    /// A replica asks for its shard's members.
    ShardQuery,
    /// A store's heartbeat to the controller's leader.
    StoreHeartbeat,
    /// The response to `StoreHeartbeat`.
    StoreHeartbeatAnswer,
    /// A report of replicas that have no leader.
    Survivors,
    /// An order for the unsafe recovery of a shard that lost its majority.
    Recover,
    /// Creates the first region of an ordered key space.
    FirstRegion,
    /// Coordinates the merge of two shards.
    Merge,
    /// The watched keys that a leader passes on.
    Watches,
    /// The setting that makes multi-slot writes atomic.
    Atomic,
    /// The age of the archive and of the last backup.
    Copies,
    /// A message about users and their permissions.
    Users,
    /// Pub/sub messages and subscriptions.
    PubSub,
    /// Replaces the heartbeats of hibernating shards.
    CoalescedHeartbeat,
    /// A message of a connection that is relayed through a third node.
    Circuit,
    /// A follower's report that it is behind in storing or applying entries.
    CatchingUp,
}

impl MessageKind {
    /// The kind of a message.
    #[must_use]
    pub fn of(message: &PeerMessage) -> Self {
        match message {
            PeerMessage::Raft(envelope) => match envelope.message.body {
                MessageBody::Append { .. } => MessageKind::Append,
                MessageBody::AppendResponse { .. } => MessageKind::AppendResponse,
                MessageBody::Heartbeat { .. } => MessageKind::Heartbeat,
                MessageBody::HeartbeatResponse { .. } => MessageKind::HeartbeatResponse,
                MessageBody::Vote { .. } => MessageKind::Vote,
                MessageBody::VoteResponse { .. } => MessageKind::VoteResponse,
                MessageBody::PreVote { .. } => MessageKind::PreVote,
                MessageBody::PreVoteResponse { .. } => MessageKind::PreVoteResponse,
                MessageBody::TimeoutNow => MessageKind::TimeoutNow,
                MessageBody::Snapshot(_)
                | MessageBody::TransferLeader { .. }
                | MessageBody::ReadIndex { .. }
                | MessageBody::ReadIndexResponse { .. }
                | MessageBody::Propose { .. } => MessageKind::OtherRaft,
            },
            PeerMessage::Request(_)
            | PeerMessage::CancelReads(_)
            | PeerMessage::Clients(_)
            | PeerMessage::SentinelReport(_)
            | PeerMessage::LimitedRead { .. } => MessageKind::Request,
            PeerMessage::Response(_) => MessageKind::Response,
            PeerMessage::SnapshotChunk(_) => MessageKind::SnapshotChunk,
            PeerMessage::SnapshotAck(_) => MessageKind::SnapshotAck,
            PeerMessage::SnapshotRequest(_) => MessageKind::SnapshotRequest,
            PeerMessage::SnapshotReport(_) => MessageKind::SnapshotReport,
            PeerMessage::TermQuery(_) => MessageKind::TermQuery,
            PeerMessage::ShardInfo(_) => MessageKind::ShardInfo,
            PeerMessage::ShardQuery { .. } => MessageKind::ShardQuery,
            PeerMessage::TermAnswer(_) => MessageKind::TermAnswer,
            PeerMessage::StoreHealth(_) | PeerMessage::DiskReport(_) | PeerMessage::Budgets(_) => {
                MessageKind::StoreHealth
            }
            PeerMessage::Heartbeat(_) => MessageKind::StoreHeartbeat,
            PeerMessage::HeartbeatAnswer(_) => MessageKind::StoreHeartbeatAnswer,
            PeerMessage::Survivors(_) => MessageKind::Survivors,
            PeerMessage::Copies(_) => MessageKind::Copies,
            PeerMessage::Atomic(_) => MessageKind::Atomic,
            PeerMessage::CoalescedHeartbeat(_) => MessageKind::CoalescedHeartbeat,
            PeerMessage::Circuit(_) => MessageKind::Circuit,
            PeerMessage::CatchingUp(_) => MessageKind::CatchingUp,
            PeerMessage::FirstRegion(_) => MessageKind::FirstRegion,
            PeerMessage::Merge(_) => MessageKind::Merge,
            PeerMessage::Watches(_) => MessageKind::Watches,
            PeerMessage::Recover(_) | PeerMessage::RecoverWithout { .. } => MessageKind::Recover,
            PeerMessage::Users(_) => MessageKind::Users,
            PeerMessage::PubSub(_) => MessageKind::PubSub,
        }
    }
}

/// A filter's decision about a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// Leave the message to the network's random behaviour.
    Pass,
    /// Drop the message.
    Drop,
    /// Delay the message by this many additional microseconds.
    Delay(u64),
    /// Deliver the message, and a duplicate this many microseconds later.
    Repeat(u64),
}

/// Identifies a filter, so that it can be removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FilterId(u64);

type Filter = Box<dyn FnMut(&Passing<'_>) -> Fate>;

/// All filters, in the order in which they were added.
#[derive(Default)]
pub(crate) struct Filters {
    filters: Vec<(FilterId, Filter)>,
    next_id: u64,
}

impl Filters {
    /// Adds a filter after the existing ones.
    pub(crate) fn add(&mut self, filter: impl FnMut(&Passing<'_>) -> Fate + 'static) -> FilterId {
        self.next_id += 1;
        let id = FilterId(self.next_id);
        self.filters.push((id, Box::new(filter)));
        id
    }

    pub(crate) fn remove(&mut self, id: FilterId) {
        self.filters.retain(|(other, _)| *other != id);
    }

    /// The first verdict other than `Pass`, if any.
    pub(crate) fn verdict(&mut self, passing: &Passing<'_>) -> Fate {
        for (_, filter) in &mut self.filters {
            let verdict = filter(passing);
            if verdict != Fate::Pass {
                return verdict;
            }
        }
        Fate::Pass
    }
}
