//! The encodings of the `quorate-raft` types, for messages and for storage.

use bytes::Bytes;
use quorate_raft::{
    ConfChange, ConfChangeForm, ConfChangeKind, ConfChangeSingle, ConfChangeTransition, ConfState, Entry,
    Index, Message, MessageBody, Payload, ReadContext, RejectHint, ReplicaId, Snapshot, SnapshotMeta, Term,
};

use super::wire;

wire! {
    extern:

    struct Entry { term: Term, index: Index, payload: Payload }

    enum Payload {
        Normal(Bytes) = 0,
        ConfChange(Box<ConfChange>) = 1,
    }

    struct ConfChange {
        form: ConfChangeForm,
        transition: ConfChangeTransition,
        changes: Vec<ConfChangeSingle>,
        context: Bytes,
    }

    enum ConfChangeForm { V1 = 1, V2 = 2 }

    enum ConfChangeTransition { Auto = 0, Implicit = 1, Explicit = 2 }

    struct ConfChangeSingle { kind: ConfChangeKind, replica: ReplicaId }

    enum ConfChangeKind { AddVoter = 1, AddLearner = 2, Remove = 3, Update = 4 }

    struct ConfState {
        voters: Vec<ReplicaId>,
        learners: Vec<ReplicaId>,
        voters_outgoing: Vec<ReplicaId>,
        learners_next: Vec<ReplicaId>,
        auto_leave: bool,
    }

    struct SnapshotMeta { index: Index, term: Term, conf_state: ConfState }

    struct Message { from: ReplicaId, to: ReplicaId, term: Term, body: MessageBody }

    enum MessageBody {
        Append { prev_index: Index, prev_term: Term, commit: Index, entries: Vec<Entry> } = 1,
        AppendResponse { index: Index, reject: Option<RejectHint> } = 2,
        Heartbeat { commit: Index, context: Option<ReadContext> } = 3,
        HeartbeatResponse { context: Option<ReadContext> } = 4,
        Vote { last_index: Index, last_term: Term, transfer: bool } = 5,
        VoteResponse { reject: bool } = 6,
        PreVote { last_index: Index, last_term: Term, transfer: bool } = 7,
        PreVoteResponse { reject: bool } = 8,
        Snapshot(Box<Snapshot>) = 9,
        TimeoutNow = 10,
        TransferLeader { target: ReplicaId } = 11,
        ReadIndex { context: ReadContext } = 12,
        ReadIndexResponse { index: Index, context: ReadContext } = 13,
        Propose { payloads: Vec<Payload> } = 14,
    }

    struct RejectHint { index: Index, term: Term }

    struct Snapshot { meta: SnapshotMeta, data: Bytes }
}
