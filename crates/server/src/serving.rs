//! Decides whether clients should use this node, for `/servez` and the Sentinel commands.
//!
//! They should as long as it reaches the leader of any shard. Requiring all shards, as `/readyz` does, would take every
//! node out of service when one shard is down.

use quorate_resp::{NodeView, StoreInfo};
use quorate_storage::StoreId;
use quorate_store::{ShardRoute, Standing};

use crate::config::Settings;

/// How many election timeouts a node may know no leader and keep serving: two slow elections. One node may have led all
/// shards, and its failure must not drive the clients off the others.
const GRACE_TIMEOUTS: u64 = 4;

/// What the node has observed of leaders and peers.
#[derive(Default)]
pub(crate) struct Serving {
    /// Whether the node reaches a leader, or did within the grace period.
    reaches_leader: bool,
    leaderless_since_us: Option<u64>,
    /// The stores that were seen connected, and have not been reported as lost since.
    connected: Vec<StoreInfo>,
}

/// Which Sentinel clients must switch to another node.
#[derive(Clone)]
pub(crate) struct Failovers {
    /// Stores that have just become unreachable. Their clients are told to reconnect to this node.
    pub(crate) lost: Vec<StoreInfo>,
    /// Whether this node has just become unable to serve. The clients that its Sentinel sent here must then be
    /// disconnected, so that they look for another node.
    pub(crate) must_leave: bool,
}

impl Serving {
    /// Tells the node's Sentinel whether it can serve. Returns the reason if it cannot, and what clients have to do.
    pub(crate) fn check(
        &mut self,
        node: &NodeView,
        settings: &Settings,
        now_us: u64,
    ) -> (Option<&'static str>, Option<Failovers>) {
        let timeout_us = u64::from(settings.election_ticks) * u64::from(settings.tick_ms) * 1000;
        let mut lost = self.observe(&node.routes, &node.stores, now_us, GRACE_TIMEOUTS * timeout_us);
        let obstacle = if !self.reaches_leader {
            Some("the node reaches no shard's leader")
        } else if should_avoid_for_disk(node) {
            Some("the node's disk hangs")
        } else if node.access.standing == Standing::CutOff {
            // Its copy of the ACL users may be stale, so the node refuses commands.
            Some("neither the controller nor half of the stores confirm the users")
        } else {
            None
        };
        if obstacle.is_some() {
            // The lost stores are announced later, once this node serves again.
            self.connected.append(&mut lost);
        }
        // True only at the moment when a node that has offered itself to clients stops serving.
        let must_leave = node.sentinel.set_can_serve(obstacle.is_none());
        let has_failovers = must_leave || !lost.is_empty();
        (obstacle, has_failovers.then_some(Failovers { lost, must_leave }))
    }

    /// Returns the stores that have just become unreachable. Returns none while no leader is reachable, because this
    /// node may be the one that is partitioned.
    fn observe(
        &mut self,
        routes: &[ShardRoute],
        stores: &[StoreInfo],
        now_us: u64,
        grace_us: u64,
    ) -> Vec<StoreInfo> {
        let connected = || stores.iter().filter(|store| store.up);
        let is_up = |id: StoreId| connected().any(|store| store.id == id);
        // The known leader may be out of date, so the replicas must be reachable too. Half is enough, since one may be
        // a learner.
        let is_led = |route: &ShardRoute| {
            route.leader.is_some_and(is_up)
                && 2 * route.stores.iter().filter(|id| is_up(**id)).count() >= route.stores.len()
        };
        if !routes.iter().any(is_led) {
            if now_us >= *self.leaderless_since_us.get_or_insert(now_us) + grace_us {
                self.reaches_leader = false;
            }
            return Vec::new();
        }
        (self.reaches_leader, self.leaderless_since_us) = (true, None);
        let mut lost = std::mem::replace(&mut self.connected, connected().cloned().collect());
        lost.retain(|store| !is_up(store.id));
        lost
    }
}

/// Whether this node's disk hangs, and another's does not. If all hang, clients stay, because leaders still serve reads.
fn should_avoid_for_disk(node: &NodeView) -> bool {
    let hangs = |store: StoreId| {
        node.disks
            .get(&store)
            .is_some_and(|disk| disk.hung_ms().is_some())
    };
    hangs(node.store) && node.stores.iter().any(|store| store.up && !hangs(store.id))
}

#[cfg(test)]
mod tests {
    use quorate_storage::ShardId;

    use super::*;

    /// The connected stores of three, the leaders of two shards (0: none), whether store 1 then serves, and
    /// which stores it reports as lost.
    type Step = (&'static [u64], [u64; 2], bool, &'static [u64]);

    /// The grace period is two steps.
    fn check(steps: &[Step]) {
        let mut serving = Serving::default();
        for (now_us, &(up, leaders, serves, lost)) in (0..).zip(steps) {
            let ids = [1, 2, 3].map(StoreId);
            let stores = ids.map(|id| StoreInfo {
                id,
                client_host: String::new(),
                client_port: 0,
                peer_port: 0,
                http_port: 0,
                up: up.contains(&id.0),
                is_relayed: false,
            });
            let routes = leaders.map(|leader| ShardRoute {
                shard: ShardId(1),
                span: quorate_request::Span::from_slots(0..1),
                leader: (leader != 0).then_some(StoreId(leader)),
                stores: ids.to_vec(),
            });
            let found = serving.observe(&routes, &stores, now_us, 2);
            let found: Vec<u64> = found.iter().map(|store| store.id.0).collect();
            assert_eq!(
                (serving.reaches_leader, &found[..]),
                (serves, lost),
                "step {now_us}"
            );
        }
    }

    #[test]
    fn an_election_is_waited_for_and_a_loss_is_reported_once() {
        check(&[
            (&[1, 2, 3], [0, 0], false, &[]),
            (&[1, 2, 3], [3, 3], true, &[]),
            (&[1, 2], [3, 3], true, &[]),
            (&[1, 2], [0, 0], true, &[]),
            (&[1, 2], [2, 0], true, &[3]),
            (&[1, 2], [2, 0], true, &[]),
        ]);
    }

    #[test]
    fn a_node_that_is_cut_off_announces_no_failover_until_it_is_back() {
        check(&[
            (&[1, 2, 3], [1, 2], true, &[]),
            (&[1], [1, 2], true, &[]),
            (&[1], [0, 2], true, &[]),
            (&[1], [0, 2], false, &[]),
            (&[1, 2], [2, 2], true, &[3]),
        ]);
    }
}
