//! Counts shards that have fewer replicas than they should, or replicas that lag, for operators.
//!
//! A member is *pending* if its leader cannot count on it: it is unreachable, new, silent or far behind, or
//! gets a snapshot. The *controller* is the shard that manages the cluster. A *worker* is one of a node's
//! threads; it knows its own replicas, those of the other workers (*neighbors*), and the remaining shards
//! from their leaders' reports.

use quorate_proto::{OnDemand, ShardInfo};
use quorate_raft::ReplicaId;
use quorate_storage::{ShardId, StoreId};

use super::Store;
use crate::model::rsm::CONTROLLER;
use crate::records::descriptor::Descriptor;
use crate::replica::Replica;
use crate::replica::members::is_pending;
use crate::shards::router::ShardLocation;
use crate::start::first_placement::CONTROLLER_REPLICAS;
use crate::workers::division::FIRST_WORKER;

/// How many replicas a shard should have in a cluster whose shards have `replicas`. The controller's shard has at most
/// three, and no more than the others.
#[must_use]
pub fn replicas_wanted(shard: ShardId, replicas: u8) -> u8 {
    if shard == CONTROLLER {
        replicas.min(CONTROLLER_REPLICAS as u8)
    } else {
        replicas
    }
}

/// How many voters are on stores for which `counts` holds. In a joint configuration, the smaller number of its two
/// halves.
pub(crate) fn voters(descriptor: &Descriptor, counts: impl Fn(StoreId) -> bool) -> usize {
    let conf = &descriptor.conf_state;
    let half = |voters: &[ReplicaId]| {
        let stores = voters.iter().filter_map(|replica| descriptor.store_of(*replica));
        stores.filter(|store| counts(*store)).count()
    };
    let incoming = half(&conf.voters);
    if conf.voters_outgoing.is_empty() {
        incoming
    } else {
        incoming.min(half(&conf.voters_outgoing))
    }
}

/// Like `voters`, for a shard known only from reports. Reports do not say which members vote, so a joining member
/// counts too.
fn reported_voters(info: &ShardInfo, counts: impl Fn(StoreId) -> bool) -> usize {
    let of = &info.membership;
    let members = of.members.iter().filter(|member| of.wanted.contains(member));
    members.filter(|(_, store)| counts(*store)).count()
}

impl Store {
    /// How many replicas each shard should have; `None` until the controller has told this store.
    #[must_use]
    pub fn replicas(&self) -> Option<u8> {
        self.control
            .replicas()
            .or(self.host.team.others()[FIRST_WORKER].replicas)
    }

    /// How many shards have fewer replicas than they should, counting only those on this store and on
    /// connected ones, unless their disk hangs. In the shards that are led here, pending replicas do not
    /// count either. `None` until the controller has said how many there should be.
    #[must_use]
    pub fn under_replicated(&self) -> Option<u64> {
        let replicas = self.replicas()?;
        let is_there = |store: StoreId| self.host.is_reachable(store) && !self.host.is_disk_hung(store);
        let own = self.shards.iter().map(|replica| {
            let of = replica.descriptor();
            let lags = |store| of.replica_on(store).is_some_and(|id| is_pending(replica, id));
            let is_rebuilt = |store| store == self.id() && replica.is_being_rebuilt();
            (
                of,
                voters(of, |store| is_there(store) && !lags(store) && !is_rebuilt(store)),
            )
        });
        let of_other_workers = self.shards.neighbors().map(|neighbor| {
            let of = &neighbor.descriptor;
            (
                of,
                voters(of, |store| {
                    is_there(store) && !self.control.is_pending(of.shard, store)
                }),
            )
        });
        // A replica has no voters until it has the shard's state.
        let here = own
            .chain(of_other_workers)
            .filter(|(of, _)| !of.conf_state.voters.is_empty());
        let here = here.map(|(of, voters)| (of.shard, voters));
        let others = OnDemand::all().flat_map(|space| self.shards.runs_in(space));
        let elsewhere = self
            .shards
            .runs()
            .chain(others)
            .filter_map(|(_, place)| match place {
                ShardLocation::Here(_) => None,
                ShardLocation::Elsewhere(shard) => (!self.shards.is_in_store(shard)).then_some(shard),
            });
        let controller = (!self.shards.is_in_store(CONTROLLER)).then_some(CONTROLLER);
        let told = elsewhere
            .chain(controller)
            .filter_map(|shard| Some((shard, reported_voters(self.shards.reported(shard)?, is_there))));
        let lacks = |(shard, held): &(ShardId, usize)| *held < usize::from(replicas_wanted(*shard, replicas));
        Some(here.chain(told).filter(lacks).count() as u64)
    }

    /// In how many of the shards that this worker leads a voter is pending although its store is connected.
    #[must_use]
    pub fn shards_behind(&self) -> u64 {
        let has_one = |replica: &&Replica| {
            let mut voters = replica.other_voters();
            voters.any(|(id, store)| self.host.peers.is_up(store) && is_pending(replica, id))
        };
        self.shards.awake().filter(has_one).count() as u64
    }
}
