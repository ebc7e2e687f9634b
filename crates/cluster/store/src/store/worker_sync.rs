//! Keeps the other workers (threads) of the store up to date on this worker's state: its `Condition` (cluster
//! version, disk health and the like), its replicas, so that they can route requests to them, and the ACL
//! users. `Store::mail` calls this whenever the messages for other workers are collected. It remembers what
//! was sent last, and sends only changes.

use std::collections::BTreeMap;

use quorate_model_common::Space;
use quorate_proto::Epoch;
use quorate_raft::{ReplicaId, Term};
use quorate_storage::{ShardId, StoreId};

use crate::host::Host;
use crate::outage::Outage;
use crate::shards::Shards;
use crate::users::UserCopy;
use crate::workers::neighbors::{Change, Neighbor};
use crate::workers::notes::{Condition, Note, UserLease};

/// A shard's time (the wall-clock time in its newest applied entry) changes with every write, so it is sent
/// only once in this many ticks.
const TIME_TICKS: u64 = 20;

/// The part of a replica's state that is sent as soon as it changes. Members and slots change only with the
/// epoch. The last pair is the key prefix of the shard's data, and whether other shards may have keys under
/// that prefix.
type ReplicaSummary = (
    ReplicaId,
    Epoch,
    Term,
    Option<StoreId>,
    Option<Outage>,
    (Space, bool),
);

/// The state that was last sent to the other workers.
#[derive(Debug, Default)]
pub(crate) struct WorkerSync {
    condition: Condition,
    users: Option<UserLease>,
    /// Each replica, with its shard's time.
    replicas: BTreeMap<ShardId, (ReplicaSummary, u64)>,
    /// The routes' version and the tick at the last comparison.
    looked: Option<(u64, u64)>,
    /// The tick from which the shards' times are sent again.
    times_due: u64,
}

impl WorkerSync {
    pub(crate) fn condition(&mut self, host: &mut Host, condition: Condition) {
        if std::mem::replace(&mut self.condition, condition) != condition {
            host.team.tell_all(Note::Condition(condition));
        }
    }

    /// Sends the users if they have changed. Only the first worker calls this.
    pub(crate) fn users(&mut self, host: &mut Host, users: &UserCopy) {
        if !self.users.as_ref().is_some_and(|told| users.is_as(told)) {
            let lease = self.users.insert(users.lease());
            host.team.tell_all(Note::Users(Box::new(lease.clone())));
        }
    }

    /// Reports the replicas that have changed or gone. Hibernating (idle) ones are compared only a few at a
    /// time.
    pub(crate) fn replicas(&mut self, host: &mut Host, shards: &Shards) {
        let now = (host.routes_version(), host.ticks());
        if self.looked.replace(now) == Some(now) {
            return;
        }
        let tells_times = host.ticks() >= self.times_due;
        if tells_times {
            self.times_due = host.ticks() + TIME_TICKS;
        }
        let mut changes = Vec::new();
        for replica in shards.awake().chain(shards.visit_hibernating(host.ticks())) {
            let tells_times = tells_times || replica.is_asleep();
            let of = replica.descriptor();
            let (leader, outage, time_ms) = (
                replica.leader_for_requests(),
                replica.outage(),
                replica.session_ms(),
            );
            let summary = (
                of.replica,
                of.epoch,
                replica.raft.term(),
                leader,
                outage,
                (of.space, of.is_shared),
            );
            let is_known = |(told, told_ms): &(ReplicaSummary, u64)| {
                *told == summary && (*told_ms == time_ms || !tells_times)
            };
            if !self.replicas.get(&of.shard).is_some_and(is_known) {
                self.replicas.insert(of.shard, (summary, time_ms));
                changes.push(Change {
                    shard: of.shard,
                    now: Some(Neighbor {
                        descriptor: of.clone(),
                        leader,
                        outage,
                    }),
                    info: replica.info(),
                });
            }
        }
        if self.replicas.len() > shards.len() {
            self.replicas.retain(|&shard, _| {
                let is_there = shards.find(shard).is_some();
                if !is_there {
                    let info = shards.tombstone(shard).map(|left| left.info.clone());
                    changes.push(Change {
                        shard,
                        now: None,
                        info,
                    });
                }
                is_there
            });
        }
        if !changes.is_empty() {
            host.team.tell_all(Note::Replicas(changes.into()));
        }
    }
}
