//! Oracle for rolling upgrades: no node receives a message or entry that its release cannot decode or starts on rows
//! that it cannot read, and the cluster only switches to a version that all its stores support. A real node would stop in
//! each case.
//!
//! All simulated nodes run the same code, so the oracle compares the version that each message needs with the release
//! assigned to its receiver.

use bytes::Bytes;
use quorate_model_redis::{Kind, Stored};
use quorate_proto::{
    CLUSTER_VERSION_MAX, CLUSTER_VERSION_MIN, Feature, Format, ForwardBody, PeerMessage, PubSubMessage,
    Query, version_of_entry,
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
        if !is_known_row(&key, &value) {
            let (node, release, key) = (node + 1, state.release, key.escape_ascii());
            let detail = format!("node {node} of release {release} has the row \"{key}\": {value:?}");
            return Violation::err("a node stores only what its release knows", detail);
        }
    }
    Ok(())
}

/// Whether the previous release can read a row; see docs/internals/formats-engine.md. A kind, length of key or format that is
/// not listed here counts as new.
fn is_known_row(key: &[u8], value: &Bytes) -> bool {
    match (key, key.len()) {
        // A store's own rows.
        ([b'm', ..], 9) => value.first() <= Some(&4),
        ([b'a' | b't' | b'f' | b'q', ..], 9) | (b"f" | b"u" | b"v", _) => value.first() == Some(&1),
        // No release looks at the log's list of replicas unless it knows it.
        ([b'r', ..], 9) => true,
        ([b'b' | b'l', ..], 9) | (b"k" | b"va" | b"vc", _) => true,
        // The controller's rows, and the coordinator's decisions.
        ([b'c', _, _, _, _, kind, ..], _) => b"\0abcdgikmpqrstuv".contains(kind),
        // Collections have packed elements from version 22 on, as has the shard that creates them.
        ([b'd' | b'D', ..], _) if is_packed(value) => false,
        ([b'n', .., b'f'], 6) => value.get(8).is_some_and(|flags| *flags < 4),
        // Other rows of shards.
        ([b'd' | b'e' | b'x' | b'o' | b'D' | b'E' | b'X', ..], _)
        | ([b'p', ..], 5 | 14)
        | ([b'B', ..], 5)
        | ([b'n', ..], 5 | 6)
        | ([b's', ..], 5 | 21)
        | ([b'w', ..], 33)
        | ([b'g', ..], 15)
        | ([b'G', ..], 13)
        | ([b'h', ..], 7 | 8)
        | ([b'H', ..], 5 | 6 | 15 | 16) => true,
        _ => false,
    }
}

/// Whether a key's row has a large collection with the flag for packed elements, which is the top bit of a number.
fn is_packed(row: &Bytes) -> bool {
    Stored::decode(row).is_ok_and(|Stored { kind, payload, .. }| {
        let nth = if kind == Kind::List { 3 } else { 4 };
        !matches!(kind, Kind::String | Kind::Json | Kind::Bloom)
            && payload[0] == 1
            && payload[8 * nth] >= 0x80
    })
}

/// The oldest cluster version whose release can read a message.
fn version_of(message: &PeerMessage) -> u16 {
    use PeerMessage as M;
    match message {
        M::Raft(envelope) => {
            let MessageBody::Append { entries, .. } = &envelope.message.body else {
                return CLUSTER_VERSION_MIN;
            };
            let versions = entries.iter().filter_map(|entry| match &entry.payload {
                Payload::Normal(data) => Some(version_of_entry(data)),
                Payload::ConfChange(_) => None,
            });
            versions.fold(CLUSTER_VERSION_MIN, u16::max)
        }
        M::Request(request) | M::LimitedRead { request, .. } => match &request.body {
            ForwardBody::Write(op) => op.format().map_or(CLUSTER_VERSION_MIN, Format::version),
            ForwardBody::Read(Query::ConfirmMerge(_)) => Feature::ConfirmedMerges.since(),
            ForwardBody::Read(_) | ForwardBody::Manage(_) => CLUSTER_VERSION_MIN,
        },
        M::PubSub(message) => version_of_pubsub(message),
        M::Budgets(_) => Feature::Budgets.since(),
        M::CancelReads(_) => Feature::CancelledReads.since(),
        M::Atomic(_)
        | M::CatchingUp(_)
        | M::Circuit(_)
        | M::Clients(_)
        | M::CoalescedHeartbeat(_)
        | M::Copies(_)
        | M::DiskReport(_)
        | M::FirstRegion(_)
        | M::Heartbeat(_)
        | M::HeartbeatAnswer(_)
        | M::Merge(_)
        | M::Recover(_)
        | M::RecoverWithout { .. }
        | M::Response(_)
        | M::SentinelReport(_)
        | M::ShardInfo(_)
        | M::ShardQuery { .. }
        | M::SnapshotAck(_)
        | M::SnapshotChunk(_)
        | M::SnapshotReport(_)
        | M::SnapshotRequest(_)
        | M::StoreHealth(_)
        | M::Survivors(_)
        | M::TermAnswer(_)
        | M::TermQuery(_)
        | M::Users(_)
        | M::Watches(_) => CLUSTER_VERSION_MIN,
    }
}

fn version_of_pubsub(message: &PubSubMessage) -> u16 {
    use PubSubMessage as M;
    match message {
        M::ReceiptPostponed(_) => Feature::PostponedReceipts.since(),
        M::Changed { .. }
        | M::Echo(_)
        | M::EchoWithLease(_)
        | M::Handover(_)
        | M::KeyEvents(_)
        | M::Ordered { .. }
        | M::Probe(_)
        | M::ProbeWithPrefixes { .. }
        | M::Receipt(_)
        | M::ReceiptRequest(_)
        | M::Skipped { .. }
        | M::Subscribers { .. }
        | M::SubscribersListed => CLUSTER_VERSION_MIN,
    }
}
