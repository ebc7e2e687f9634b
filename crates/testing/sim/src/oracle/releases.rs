//! Oracle for rolling upgrades: no node receives a message or entry that its release cannot decode or starts on rows
//! that it cannot read, and the cluster only switches to a version that all its stores support. A real node would stop in
//! each case.
//!
//! All simulated nodes run the same code, so the oracle compares the version that each message needs with the release
//! assigned to its receiver.

use bytes::Bytes;
use quorate_model_redis::{self as kv, has_several_slots};
use quorate_proto::{
    BlockedClients, CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, Feature, ForwardBody, MergeBody, Op, Outcome,
    PeerMessage, PubSubMessage, Query, TimedLockedSlots, feature_of,
};
use quorate_raft::{MessageBody, Payload};

use crate::cluster::{Cluster, Turn, node_of};
use crate::violation::Violation;

const KNOWN: &str = "a node gets only what its release knows";

/// Checks the messages that an event-loop turn sent, and the sender's cluster version.
pub(super) fn check(cluster: &mut Cluster, node: usize, turn: &Turn) -> Result<(), Violation> {
    let Some(upgrade) = &cluster.sim.plan.upgrade else {
        return Ok(());
    };
    let (sender, coverage) = (&cluster.nodes[node], &mut cluster.sim.counts.coverage);
    for (to, message) in &turn.sends {
        // The transport refuses a removed store that is too old.
        let Some(receiver) = cluster
            .nodes
            .get(node_of(*to))
            .filter(|receiver| receiver.is_member())
        else {
            continue;
        };
        coverage.mixed_messages += u64::from(receiver.release != sender.release);
        // The sender may still be connected to the process before a rollback. Its successor gets nothing from that
        // connection.
        let connected = sender
            .process
            .as_ref()
            .and_then(|process| process.first().peer_version(*to));
        if version_of(message) > receiver.release.max(connected.unwrap_or_default()) {
            let detail = format!(
                "node {} sends store {to} of release {}: {message:?}",
                node + 1,
                receiver.release
            );
            return Violation::err(KNOWN, detail);
        }
    }
    let stores = sender.process.iter().flat_map(|process| process.stores());
    let version = stores
        .map(|store| store.version())
        .max()
        .unwrap_or(CLUSTER_VERSION_MIN);
    if let Some(old) = cluster
        .nodes
        .iter()
        .position(|other| other.is_member() && other.release < version)
    {
        let detail = format!(
            "node {} is at version {version}, which node {} does not know",
            node + 1,
            old + 1
        );
        return Violation::err(KNOWN, detail);
    }
    if version > upgrade.from && !cluster.sim.is_healing {
        coverage.upgrades_under_faults = 1;
    }
    Ok(())
}

/// Checks what a process finds in its engine when it starts. After a rollback, a newer release has written that.
pub(super) fn check_rows(cluster: &Cluster, node: usize) -> Result<(), Violation> {
    let state = &cluster.nodes[node];
    let Some(process) = state
        .process
        .as_ref()
        .filter(|_| state.release < CLUSTER_VERSION_MAX)
    else {
        return Ok(());
    };
    if cluster.sim.plan.upgrade.is_none() {
        return Ok(());
    }
    for pair in process.first().engine().scan(&[], &[]) {
        let (key, value) = pair.map_err(Violation::unreadable)?;
        if version_of_row(&key, &value) > state.release {
            let (node, release, key) = (node + 1, state.release, key.escape_ascii());
            let detail = format!("node {node} of release {release} has the row \"{key}\": {value:?}");
            return Violation::err("a node stores only what its release knows", detail);
        }
    }
    Ok(())
}

/// The oldest release that can read a row; see docs/internals/formats-engine.md. A kind, length of key or format that is
/// not listed here counts as new in the newest release.
fn version_of_row(key: &[u8], value: &Bytes) -> u16 {
    match (key, key.len()) {
        (b"vc" | [b'c', _, _, _, _, b'p'], _) => return Feature::Archives.since(),
        ([b'l', ..], 9) | ([b'c', _, _, _, _, b'q'], _) => return Feature::ArchiveTracking.since(),
        ([b'c', _, _, _, _, b'm'], _) => return Feature::TrafficReports.since(),
        ([b'p', ..], 14) => return Feature::Coordinators.since(),
        _ => {}
    }
    let is_listed = match (key, key.len()) {
        // A store's own rows.
        ([b'm', ..], 9) => value.first() <= Some(&4),
        ([b'a' | b't' | b'f' | b'q', ..], 9) | (b"f" | b"u" | b"v", _) => value.first() == Some(&1),
        // No release looks at the log's list of replicas unless it knows it.
        ([b'r', ..], 9) => true,
        ([b'b', ..], 9) | (b"k" | b"va", _) => true,
        // The controller's rows, and the coordinator's decisions.
        ([b'c', _, _, _, _, kind, ..], _) => b"\0abcdgikrstuv".contains(kind),
        // Other rows of shards.
        ([b'd' | b'e' | b'x' | b'o' | b'D' | b'E' | b'X', ..], _)
        | ([b'p' | b'B', ..], 5)
        | ([b'n', ..], 5 | 6)
        | ([b's', ..], 5 | 21)
        | ([b'w', ..], 33)
        | ([b'g', ..], 15)
        | ([b'G', ..], 13)
        | ([b'h', ..], 7 | 8)
        | ([b'H', ..], 5 | 6 | 15 | 16) => true,
        _ => false,
    };
    match is_listed {
        true => kv::feature_of_pair(key, value)
            .or_else(|| quorate_model_ordered::feature_of_pair(key, value))
            .map_or(CLUSTER_VERSION_MIN, Feature::since),
        false => CLUSTER_VERSION_MAX,
    }
}

/// The oldest release that can read a message. A kind that is not listed here counts as new in the newest release.
fn version_of(message: &PeerMessage) -> u16 {
    let feature = match message {
        PeerMessage::Raft(envelope) => {
            let MessageBody::Append { entries, .. } = &envelope.message.body else {
                return CLUSTER_VERSION_MIN;
            };
            let features = entries.iter().filter_map(|entry| match &entry.payload {
                Payload::Normal(data) => feature_of(data),
                Payload::ConfChange(_) => None,
            });
            features.max_by_key(|feature| feature.since())
        }
        PeerMessage::Request(request) | PeerMessage::LimitedRead { request, .. }
            if request.sender.is_some() =>
        {
            Some(Feature::Admission)
        }
        PeerMessage::Request(request) => match &request.body {
            ForwardBody::Write(Op::Run(run)) if has_several_slots(run) => Some(Feature::OneShardCommands),
            ForwardBody::Read(Query::Run(run)) if has_several_slots(run) => Some(Feature::OneShardCommands),
            ForwardBody::Read(Query::Wait(wait)) if has_several_slots(&wait.run) => {
                Some(Feature::WaitsByShard)
            }
            ForwardBody::Write(op) => op.feature(),
            ForwardBody::Read(query) => query.feature(),
            ForwardBody::Manage(_) => None,
        },
        PeerMessage::Response(response) => match response.outcome {
            Outcome::TooLong(_) => Some(Feature::LimitedReads),
            Outcome::NeedsCoordinator(_) | Outcome::Delayed(_) => Some(Feature::RefusalReasons),
            Outcome::LegacyNeedsCoordinator | Outcome::Late { .. } => Some(Feature::CrossShard),
            Outcome::Done(ref answer) => TimedLockedSlots::of(answer)
                .filter(|locked| locked.blocked != BlockedClients::default())
                .map(|_| Feature::BlockedClientReports),
            Outcome::Working(_) => Some(Feature::LargeKeys),
            _ => None,
        },
        PeerMessage::PubSub(message) => return version_of_pubsub(message),
        PeerMessage::Heartbeat(beat)
            if beat.store.usage.is_some() || beat.shards.iter().any(|shard| shard.usage.is_some()) =>
        {
            Some(Feature::UsageReports)
        }
        PeerMessage::Users(_) => Some(Feature::Users),
        PeerMessage::LimitedRead { .. } => Some(Feature::LimitedReads),
        PeerMessage::Clients(_) => Some(Feature::ClientLists),
        PeerMessage::FirstRegion(_) => Some(Feature::OrderedKeys),
        PeerMessage::Merge(message) => match message.body {
            MergeBody::Copy | MergeBody::Copying { .. } => Some(Feature::LargeMerges),
            MergeBody::Prepare | MergeBody::Ready { .. } | MergeBody::Refused => Some(Feature::Merges),
        },
        PeerMessage::Watches(_) => Some(Feature::WatchHandover),
        PeerMessage::Copies(_) => Some(Feature::Archives),
        PeerMessage::Atomic(_) => Some(Feature::CrossShard),
        PeerMessage::CoalescedHeartbeat(_) => Some(Feature::Sleep),
        PeerMessage::RecoverWithout { .. } => Some(Feature::RepairAfterChanges),
        PeerMessage::Sentinel(_) => Some(Feature::SentinelMaster),
        PeerMessage::SentinelReport(_) => Some(Feature::SentinelProbes),
        PeerMessage::Circuit(_) => Some(Feature::Relays),
        PeerMessage::DiskReport(_) => Some(Feature::DiskHealth),
        PeerMessage::Budgets(_) => Some(Feature::Budgets),
        PeerMessage::CatchingUp(_) => Some(Feature::Admission),
        PeerMessage::CancelReads(_) => Some(Feature::CancelledReads),
        other if is_of_first_release(other) => None,
        _ => return CLUSTER_VERSION_MAX,
    };
    feature.map_or(CLUSTER_VERSION_MIN, Feature::since)
}

fn is_of_first_release(message: &PeerMessage) -> bool {
    use PeerMessage as M;
    matches!(
        message,
        M::SnapshotChunk(_)
            | M::SnapshotAck(_)
            | M::SnapshotRequest(_)
            | M::SnapshotReport(_)
            | M::TermQuery(_)
            | M::TermAnswer(_)
            | M::StoreHealth(_)
            | M::ShardInfo(_)
            | M::ShardQuery { .. }
            | M::Heartbeat(_)
            | M::HeartbeatAnswer(_)
            | M::Survivors(_)
            | M::Recover(_)
    )
}

fn version_of_pubsub(message: &PubSubMessage) -> u16 {
    use PubSubMessage as M;
    if matches!(message, M::Published(_) | M::Subscribers { .. } | M::KeyEvents(_)) {
        Feature::Queues.since()
    } else if matches!(
        message,
        M::Chained { .. } | M::Probe(_) | M::Echo(_) | M::Handover(_) | M::Changed { .. }
    ) {
        Feature::Probes.since()
    } else if matches!(
        message,
        M::Ordered { .. } | M::ReceiptRequest(_) | M::Receipt(_) | M::EchoWithLease(_)
    ) {
        Feature::MessageOrder.since()
    } else if matches!(
        message,
        M::SubscribersListed | M::Skipped { .. } | M::ProbeWithPrefixes { .. }
    ) {
        Feature::DirectedMessages.since()
    } else if matches!(message, M::ReceiptPostponed(_)) {
        Feature::PostponedReceipts.since()
    } else {
        CLUSTER_VERSION_MAX
    }
}
