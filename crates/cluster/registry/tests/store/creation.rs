//! Which Raft messages make a store create a replica that it does not have (PS-09 in `docs/internals/scenarios.md`).

use quorate_proto::{PeerMessage, RaftEnvelope};
use quorate_raft::{Index, Message, MessageBody, ReadContext, ReplicaId, Snapshot, SnapshotMeta, Term};
use quorate_storage::ShardId;
use quorate_store::StoreOptions;

use crate::cluster::Cluster;

/// A shard that no store knows.
const UNKNOWN: ShardId = ShardId(77);

/// What a message to an unknown replica creates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Creates {
    /// A replica: the message is from a leader, so the replica was added.
    Replica,
    /// A replica, if it is repeated for a while: the candidate's shard may come from a split that this store has not
    /// applied.
    ReplicaLater,
    Nothing,
}

/// Lists every kind, so that a new one must be added.
fn creates(body: &MessageBody) -> Creates {
    match body {
        MessageBody::Append { .. } | MessageBody::Heartbeat { .. } => Creates::Replica,
        MessageBody::Vote { .. } | MessageBody::PreVote { .. } => Creates::ReplicaLater,
        MessageBody::AppendResponse { .. }
        | MessageBody::HeartbeatResponse { .. }
        | MessageBody::VoteResponse { .. }
        | MessageBody::PreVoteResponse { .. }
        | MessageBody::Snapshot(_)
        | MessageBody::TimeoutNow
        | MessageBody::TransferLeader { .. }
        | MessageBody::ReadIndex { .. }
        | MessageBody::ReadIndexResponse { .. }
        | MessageBody::Propose { .. } => Creates::Nothing,
    }
}

fn bodies() -> Vec<MessageBody> {
    let (index, term, context) = (Index(5), Term(2), ReadContext(9));
    let meta = SnapshotMeta {
        index,
        term,
        ..SnapshotMeta::default()
    };
    vec![
        MessageBody::Append {
            prev_index: index,
            prev_term: term,
            commit: index,
            entries: vec![],
        },
        MessageBody::AppendResponse { index, reject: None },
        MessageBody::Heartbeat {
            commit: Index(0),
            context: None,
        },
        MessageBody::HeartbeatResponse { context: None },
        MessageBody::Vote {
            last_index: index,
            last_term: term,
            transfer: false,
        },
        MessageBody::VoteResponse { reject: false },
        MessageBody::PreVote {
            last_index: index,
            last_term: term,
            transfer: false,
        },
        MessageBody::PreVoteResponse { reject: false },
        MessageBody::Snapshot(Box::new(Snapshot {
            meta,
            data: bytes::Bytes::new(),
        })),
        MessageBody::TimeoutNow,
        MessageBody::TransferLeader {
            target: ReplicaId(51),
        },
        MessageBody::ReadIndex { context },
        MessageBody::ReadIndexResponse { index, context },
        MessageBody::Propose { payloads: vec![] },
    ]
}

fn envelope(shard: ShardId, to: u64, body: MessageBody) -> PeerMessage {
    let message = Message {
        from: ReplicaId(50),
        to: ReplicaId(to),
        term: Term(3),
        body,
    };
    PeerMessage::Raft(RaftEnvelope {
        shard,
        sent_at_us: 0,
        message,
    })
}

#[test]
fn ps_09_only_a_leader_or_a_candidate_that_repeats_itself_creates_a_replica() {
    let bodies = bodies();
    for (at, body) in bodies.iter().enumerate() {
        let first = bodies
            .iter()
            .position(|other| std::mem::discriminant(other) == std::mem::discriminant(body));
        assert_eq!(first, Some(at), "each kind once");
        let options = StoreOptions::default();
        let mut cluster = Cluster::new(3, &options);
        let is_there = |cluster: &Cluster| cluster.nodes[0].store.descriptor(UNKNOWN).is_some();
        cluster.peer(0, 2, envelope(UNKNOWN, 51, body.clone()));
        assert_eq!(
            is_there(&cluster),
            creates(body) == Creates::Replica,
            "{body:?}, sent once"
        );
        // Sent at every tick, for a little more than an election timeout.
        for _ in 0..options.election_ticks + 2 {
            cluster.tick(1);
            cluster.peer(0, 2, envelope(UNKNOWN, 51, body.clone()));
        }
        assert_eq!(
            is_there(&cluster),
            creates(body) != Creates::Nothing,
            "{body:?}, sent for long"
        );
    }
    let seen = bodies.iter().map(creates);
    for kind in [Creates::Replica, Creates::ReplicaLater, Creates::Nothing] {
        assert!(seen.clone().any(|created| created == kind), "{kind:?}");
    }
}
