//! A simulated operator that requests membership changes and splits through any node. Faults and scripted tests also
//! send other requests through it. It never retries, and keeps each outcome for `ended`.

use std::collections::BTreeMap;

use quorate_proto::{ForwardBody, Manage, Session, SplitIds};
use quorate_raft::ReplicaId;
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, ClientRequest, Input, ReadFrom, RequestId, RouteMode, Target};

use crate::cluster::Cluster;

/// The first request id. Each kind of simulated client has its own range of ids, by which answers find their way
/// back.
pub(super) const FIRST: u64 = 3 << 61;
/// How long a request may look for the shard's leader, in milliseconds.
const TIMEOUT_MS: u32 = 2_000;
/// The first shard id and replica id for splits. The controller never allocates ids this high.
const FIRST_CHILD: u64 = 1 << 40;
const FIRST_REPLICA: u64 = 1 << 41;

/// The operator's requests and their outcomes.
#[derive(Default)]
pub(crate) struct Shards {
    requests: u64,
    splits: u64,
    ended: BTreeMap<RequestId, ClientOutcome>,
    /// The shards whose members the operator has changed since the event loop last passed this list to the invariant
    /// checks, which exempt such changes.
    pub(crate) changed: Vec<ShardId>,
}

impl Shards {
    /// Asks a node for a change of a shard. Does nothing if the node is down.
    pub(crate) fn ask(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        shard: u64,
        change: Manage,
    ) -> RequestId {
        if matches!(change, Manage::Change { .. } | Manage::Abort) {
            self.changed.push(ShardId(shard));
        }
        let id = RequestId(FIRST + self.requests);

        cluster.sim.record(&[14, node as u64, shard, id.0], || {
            format!("operator asks n{} for shard {shard}: {change:?}", node + 1)
        });
        self.send(
            cluster,
            node,
            Target::Shard(ShardId(shard)),
            ForwardBody::Manage(change),
            None,
        )
    }

    /// Sends any request through a node.
    pub(crate) fn send(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
        target: Target,
        body: ForwardBody,
        session: Option<Session>,
    ) -> RequestId {
        self.send_to(cluster, (node, ReadFrom::Leader), target, body, session)
    }

    /// Like [`Self::send`], and says which replica may answer a read.
    pub(crate) fn send_to(
        &mut self,
        cluster: &mut Cluster,
        (node, read_from): (usize, ReadFrom),
        target: Target,
        body: ForwardBody,
        session: Option<Session>,
    ) -> RequestId {
        let id = self.next_id();
        let request = ClientRequest {
            id,
            stream: id.0,
            target,
            body,
            session,
            mode: RouteMode::Proxy,
            read_from,
            timeout_ms: TIMEOUT_MS,
            limit_ms: None,
            // As with the calls of one connection of gRPC, they keep no order, but take turns together.
            client: Some(FIRST),
        };
        cluster.input(node, Input::Client(request));
        id
    }

    /// An id for a request whose outcome is to be kept.
    pub(crate) fn next_id(&mut self) -> RequestId {
        self.requests += 1;
        RequestId(FIRST + self.requests - 1)
    }

    /// A split at a slot, with fresh ids for `replicas` replicas.
    pub(crate) fn split(&mut self, slot: u16, replicas: u64) -> Manage {
        self.splits += 1;
        let first = FIRST_REPLICA + 16 * self.splits;
        let ids = SplitIds {
            child: ShardId(FIRST_CHILD + self.splits),
            replicas: (first..first + replicas).map(ReplicaId).collect(),
        };
        Manage::Split {
            slot: Some(slot),
            ids: Some(ids),
        }
    }

    pub(super) fn answered(&mut self, id: RequestId, outcome: &ClientOutcome) {
        self.ended.insert(id, outcome.clone());
    }

    /// How a request ended, once it has.
    pub(crate) fn ended(&self, id: RequestId) -> Option<&ClientOutcome> {
        self.ended.get(&id)
    }
}
