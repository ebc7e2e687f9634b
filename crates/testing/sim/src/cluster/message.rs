//! The simulated network's helpers for messages between nodes: the channel within which a message keeps its order,
//! its text and digest in traces, and a round trip through the wire encoding.

use quorate_proto::{CircuitBody, ForwardBody, Outcome, PeerMessage, PubSubMessage, ShardHeartbeat};
use quorate_raft::{Message, MessageBody};

/// The ordering domain of a message. Different channels may overtake each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Channel {
    Consensus,
    Requests,
    Bulk,
    PubSub,
    /// Messages that open and close circuits (relayed connections). A circuit's later messages do not overtake them.
    Circuits,
}

impl Channel {
    pub(crate) fn of(message: &PeerMessage) -> Self {
        match message {
            PeerMessage::Request(_) | PeerMessage::LimitedRead { .. } | PeerMessage::Response(_) => {
                Channel::Requests
            }
            PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck(_) => Channel::Bulk,
            PeerMessage::PubSub(_) => Channel::PubSub,
            PeerMessage::Circuit(_) => Channel::Circuits,
            _ => Channel::Consensus,
        }
    }
}

/// The inner message of a relayed message, if any.
pub(crate) fn carried(message: &PeerMessage) -> Option<PeerMessage> {
    match message {
        PeerMessage::Circuit(circuit) => match &circuit.body {
            CircuitBody::Data { message, .. } => PeerMessage::decode(message.clone()).ok(),
            _ => None,
        },
        _ => None,
    }
}

/// A number that tells messages apart well enough for the hash of a run, which tests of determinism compare. The high
/// bits stand for the type of message. The constants are arbitrary, and collisions are harmless.
pub(crate) fn kind(message: &PeerMessage) -> u64 {
    match message {
        PeerMessage::Raft(envelope) => {
            let message = &envelope.message;
            let position = match &message.body {
                MessageBody::Append {
                    prev_index,
                    entries,
                    commit,
                    ..
                } => prev_index.0 << 20 ^ commit.0 << 4 ^ entries.len() as u64,
                MessageBody::AppendResponse { index, .. } => index.0,
                _ => 0,
            };
            message.from.0 << 48 ^ message.term.0 << 40 ^ position
        }
        PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } => 1 << 60 ^ request.id,
        PeerMessage::Response(response) => 2 << 60 ^ response.id,
        PeerMessage::CancelReads(ids) => 2 << 60 ^ 1 << 58 ^ ids.len() as u64,
        PeerMessage::SnapshotChunk(chunk) => 3 << 60 ^ u64::from(chunk.seq),
        PeerMessage::SnapshotAck(ack) => 4 << 60 ^ ack.id,
        PeerMessage::TermQuery(query) => 5 << 60 ^ query.shard.0,
        PeerMessage::TermAnswer(answer) => 6 << 60 ^ answer.term.0,
        PeerMessage::StoreHealth(health) => 7 << 60 ^ u64::from(health.is_full),
        PeerMessage::DiskReport(report) => 7 << 60 ^ 1 << 59 ^ report.sync_us,
        PeerMessage::Budgets(budgets) => 7 << 60 ^ 1 << 57 ^ budgets.len() as u64,
        PeerMessage::CatchingUp(report) => 7 << 60 ^ 1 << 58 ^ report.shard.0 << 32 ^ report.applied.0,
        PeerMessage::ShardInfo(info) => 8 << 60 ^ info.shard.0 << 20 ^ info.epoch.conf_ver,
        PeerMessage::ShardQuery { shard } => 9 << 60 ^ shard.0,
        PeerMessage::Heartbeat(beat) => 10 << 60 ^ beat.seq << 20 ^ beat.shards.len() as u64,
        PeerMessage::HeartbeatAnswer(answer) => 11 << 60 ^ answer.seq << 20 ^ answer.term.0,
        PeerMessage::Users(_) | PeerMessage::Clients(_) | PeerMessage::SentinelReport(_) => 31 << 59,
        PeerMessage::PubSub(message) => match &**message {
            PubSubMessage::Ordered { published, .. } => {
                29 << 59 ^ published.shard.0 << 20 ^ published.index.0
            }
            PubSubMessage::Subscribers { count, .. } => 27 << 59 ^ u64::from(*count),
            PubSubMessage::KeyEvents(setting) => 25 << 59 ^ setting.set_ms,
            PubSubMessage::SubscribersListed => 11 << 59,
            PubSubMessage::Skipped { entries, .. } => 9 << 59 ^ entries.len() as u64,
            PubSubMessage::Probe(probe) | PubSubMessage::ProbeWithPrefixes { probe, .. } => {
                23 << 59 ^ probe.sent_us
            }
            PubSubMessage::Echo(echo) | PubSubMessage::EchoWithLease(echo) => 21 << 59 ^ echo.probe.sent_us,
            PubSubMessage::ReceiptRequest(request) => 15 << 59 ^ request.sent_us,
            PubSubMessage::Receipt(receipt) | PubSubMessage::ReceiptPostponed(receipt) => {
                13 << 59 ^ receipt.sent_us
            }
            PubSubMessage::Handover(progress) => 19 << 59 ^ progress.applied.0,
            PubSubMessage::Changed { number, .. } => 17 << 59 ^ number,
        },
        PeerMessage::Survivors(survivors) => 14 << 60 ^ survivors.len() as u64,
        PeerMessage::Copies(copies) => {
            15 << 60 ^ 1 << 57 ^ copies.archive.map_or(0, |archive| archive.time_ms)
        }
        PeerMessage::Atomic(is_on) => 15 << 60 ^ 1 << 58 ^ u64::from(*is_on),
        PeerMessage::CoalescedHeartbeat(coalesced_heartbeat) => {
            15 << 60 ^ 1 << 57 ^ coalesced_heartbeat.number << 20 ^ coalesced_heartbeat.news.len() as u64
        }
        PeerMessage::FirstRegion(first) => 15 << 60 ^ 1 << 59 ^ first.shard.0,
        PeerMessage::Merge(message) => 15 << 60 ^ 1 << 56 ^ message.merge.merged.0 << 20 ^ message.to.0,
        PeerMessage::Watches(table) => 15 << 60 ^ 1 << 55 ^ table.index.0 << 20 ^ table.shard.0,
        PeerMessage::Circuit(circuit) => circuit.circuit,
        PeerMessage::Recover(recovery) | PeerMessage::RecoverWithout { recovery, .. } => {
            15 << 60 ^ recovery.shard.0
        }
        PeerMessage::SnapshotRequest(request) => 12 << 60 ^ request.id,
        PeerMessage::SnapshotReport(report) => 13 << 60 ^ report.id << 4 ^ report.state as u64,
    }
}

/// Whether the message is a response to another one.
pub(crate) fn is_answer(message: &PeerMessage) -> bool {
    match message {
        PeerMessage::Raft(envelope) => envelope.message.body.is_response(),
        PeerMessage::Response(_)
        | PeerMessage::SnapshotAck(_)
        | PeerMessage::TermAnswer(_)
        | PeerMessage::SnapshotReport(_)
        | PeerMessage::HeartbeatAnswer(_) => true,
        _ => false,
    }
}

/// The message's line in a trace.
pub(crate) fn text(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Raft(envelope) => format!("s{} {}", envelope.shard, raft_text(&envelope.message)),
        PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. } => {
            let body = match &request.body {
                ForwardBody::Write(op) => format!("{op:?}"),
                ForwardBody::Read(query) => format!("{query:?}"),
                ForwardBody::Manage(wish) => format!("{wish:?}"),
            };
            format!("s{} request {}: {body}", request.shard, request.id)
        }
        PeerMessage::Response(response) => match &response.outcome {
            Outcome::Done(answer) => format!("response {}: {answer:?}", response.id),
            other => format!("response {}: {other:?}", response.id),
        },
        PeerMessage::SnapshotChunk(chunk) => format!(
            "s{} snapshot {} at {}@{} chunk {}{} ({} bytes)",
            chunk.shard,
            chunk.id,
            chunk.header.meta.index,
            chunk.header.meta.term,
            chunk.seq,
            if chunk.last { " (last)" } else { "" },
            chunk.pairs.len()
        ),
        PeerMessage::SnapshotRequest(request) => format!("s{} {request:?}", request.shard),
        PeerMessage::SnapshotReport(report) => format!("s{} {report:?}", report.shard),
        PeerMessage::TermQuery(query) => format!("s{} {query:?}", query.shard),
        PeerMessage::TermAnswer(answer) => format!("s{} {answer:?}", answer.shard),
        PeerMessage::ShardInfo(info) => format!(
            "s{} conf_ver={} members={:?} leader={:?}",
            info.shard, info.epoch.conf_ver, info.membership.members, info.leader
        ),
        PeerMessage::ShardQuery { shard } => format!("s{shard} who holds it?"),
        PeerMessage::StoreHealth(health) => format!("{health:?}"),
        PeerMessage::DiskReport(report) => format!("{report:?}"),
        PeerMessage::Budgets(budgets) => format!("budgets {budgets:?}"),
        PeerMessage::CatchingUp(report) => format!("{report:?}"),
        PeerMessage::CancelReads(ids) => format!("cancel reads {ids:?}"),
        PeerMessage::Heartbeat(beat) => {
            let shard = |told: &ShardHeartbeat| {
                let ShardHeartbeat {
                    shard, epoch, term, ..
                } = told;
                format!("s{shard} {}.{}@{term}", epoch.version, epoch.conf_ver)
            };
            let shards: Vec<String> = beat.shards.iter().map(shard).collect();
            format!("controller heartbeat {}: {}", beat.seq, shards.join(" "))
        }
        PeerMessage::HeartbeatAnswer(answer) => format!("{answer:?}"),
        PeerMessage::Clients(message) => format!("{message:?}"),
        PeerMessage::SentinelReport(report) => format!("{report:?}"),
        PeerMessage::Users(message) => format!("{message:?}"),
        PeerMessage::PubSub(message) => format!("{message:?}"),
        PeerMessage::Survivors(survivors) => format!("{survivors:?}"),
        PeerMessage::Copies(copies) => format!("{copies:?}"),
        PeerMessage::Atomic(is_on) => format!("atomic: {is_on}"),
        PeerMessage::CoalescedHeartbeat(coalesced_heartbeat) => format!("{coalesced_heartbeat:?}"),
        PeerMessage::FirstRegion(first) => format!("{first:?}"),
        PeerMessage::Watches(table) => format!(
            "{} watches of s{} at {}",
            table.watches.len(),
            table.shard,
            table.index
        ),
        PeerMessage::Merge(message) => format!(
            "merge into s{}, for s{}: {:?}",
            message.merge.merged, message.to, message.body
        ),
        PeerMessage::Circuit(circuit) => {
            let body =
                carried(message).map_or_else(|| format!("{:?}", circuit.body), |carried| text(&carried));
            format!("circuit n{} to n{}: {body}", circuit.from, circuit.to)
        }
        PeerMessage::Recover(recovery) | PeerMessage::RecoverWithout { recovery, .. } => {
            format!("{recovery:?}")
        }
        PeerMessage::SnapshotAck(ack) => {
            format!(
                "s{} snapshot {} ack next={:?} done={}",
                ack.shard, ack.id, ack.next, ack.done
            )
        }
    }
}

fn raft_text(message: &Message) -> String {
    let body = match &message.body {
        MessageBody::Append {
            prev_index,
            prev_term,
            commit,
            entries,
        } => {
            let list: Vec<String> = entries
                .iter()
                .map(|entry| format!("{}@{}", entry.index, entry.term))
                .collect();
            format!(
                "Append base={prev_index}@{prev_term} commit={commit} [{}]",
                list.join(" ")
            )
        }
        other => format!("{other:?}"),
    };
    format!("{}@{} -> {} {body}", message.from, message.term, message.to)
}

/// Bytes on the wire, without the frame.
pub(crate) fn encoded_len(message: &PeerMessage) -> u64 {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    bytes.len() as u64
}

/// Encodes and decodes a message, and asserts that it is unchanged.
pub(crate) fn through_wire(message: &PeerMessage) -> PeerMessage {
    let mut bytes = Vec::new();
    message.encode(&mut bytes);
    match PeerMessage::decode(bytes.into()) {
        Ok(read) => {
            assert_eq!(&read, message, "a message comes off the wire as it went on");
            read
        }
        Err(error) => unreachable!("a message that was encoded cannot be decoded: {error}: {message:?}"),
    }
}
