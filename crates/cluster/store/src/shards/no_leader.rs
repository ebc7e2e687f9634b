//! Detects that a shard has no reachable leader, and whether that is for lack of a majority. `outage.rs` decides how
//! long requests wait in each case.
//!
//! An *outage* is such a period. It is tracked at each tick for the replicas of this worker (one of the
//! node's threads), and for shards that only other stores hold. A *neighbor* is a replica of another worker
//! of this store.

use quorate_storage::{ShardId, StoreId};

use crate::api::Refusal;
use crate::host::Host;
use crate::outage::Outage;
use crate::shards::Shards;
use crate::time::Times;

impl Shards {
    /// Checks whether the leader of a replica's shard can be reached.
    pub(crate) fn outage_tick(&mut self, host: &Host, times: Times, replica_index: usize) {
        let replica = &self[replica_index];
        let is_led = match replica.leader_for_requests() {
            // A leader without a majority notices that only after an election timeout.
            Some(leader) if leader == host.id() => self.reaches_majority(host, replica_index),
            Some(leader) => host.peers.is_up(leader),
            None => false,
        };
        let outage = (!is_led).then(|| {
            Outage::update(
                replica.outage(),
                self.reaches_majority(host, replica_index),
                times.mono_us,
            )
            .follow(replica.election_progress_us())
        });
        self[replica_index].note_outage(outage);
    }

    fn reaches_majority(&self, host: &Host, replica_index: usize) -> bool {
        let replica = &self[replica_index];
        let store_of = |id| replica.descriptor().store_of(id);
        replica
            .raft
            .is_quorum(&|id| store_of(id).is_some_and(|store| host.is_reachable(store)))
    }

    /// Follows the outages of shards that only other stores hold. One begins only when its shard is `awaited`, because until
    /// then the members that this store knows may be long out of date.
    pub(crate) fn follow_outages_elsewhere(&mut self, host: &Host, times: Times, awaited: Vec<ShardId>) {
        let mut outages = std::mem::take(&mut self.outages_elsewhere);
        for shard in awaited {
            (outages.entry(shard)).or_insert_with(|| Outage::update(None, false, times.mono_us));
        }
        outages.retain(|shard, _| {
            let is_led = self
                .leader_of(*shard)
                .is_some_and(|leader| host.is_reachable(leader));
            let reach = self.reach_elsewhere(host, *shard);
            !self.is_in_store(*shard) && !is_led && reach.is_some_and(|(reachable, of)| 2 * reachable <= of)
        });
        self.outages_elsewhere = outages;
    }

    /// The outage of a shard that only other stores hold, if it lacks a majority.
    pub(crate) fn outage_elsewhere(&self, shard: ShardId) -> Option<Outage> {
        self.outages_elsewhere.get(&shard).copied()
    }

    /// How many members of a shard that only other stores hold can be reached, and how many it has.
    pub(crate) fn reach_elsewhere(&self, host: &Host, shard: ShardId) -> Option<(u32, u32)> {
        let members = &self.reported(shard)?.membership.members;
        let reachable = members.iter().filter(|(_, store)| host.is_reachable(*store));
        Some((reachable.count() as u32, members.len() as u32))
    }

    /// The refusal for a request whose shard has no leader.
    pub(crate) fn why_no_leader(&self, host: &Host, shard: ShardId) -> Refusal {
        let descriptor = match (self.find(shard), self.neighbor(shard)) {
            (Some(replica_index), _) if !self.reaches_majority(host, replica_index) => {
                self[replica_index].descriptor()
            }
            (_, Some(neighbor)) if neighbor.outage.is_some_and(|outage| !outage.has_majority()) => {
                &neighbor.descriptor
            }
            (None, None) => {
                return match self.reach_elsewhere(host, shard) {
                    Some((reachable, of)) if 2 * reachable <= of => Refusal::NoMajority { reachable, of },
                    _ => Refusal::NoLeader(shard),
                };
            }
            _ => return Refusal::NoLeader(shard),
        };
        let voters = descriptor.conf_state.voters.iter();
        let stores: Vec<StoreId> = voters.filter_map(|id| descriptor.store_of(*id)).collect();
        let reachable = stores.iter().filter(|store| host.is_reachable(**store)).count();
        Refusal::NoMajority {
            reachable: reachable as u32,
            of: stores.len() as u32,
        }
    }
}
