//! A partial partition that outlasts all other faults. With one link cut for good, the cluster must still pass every
//! liveness check, by relaying through a third node.

use quorate_proto::Service;

use crate::cluster::LinkFailure;
use crate::violation::Violation;
use crate::world::World;

/// From the cut on, the cluster has this long to serve again. A silent connection is only given up after 3 s.
const AFTER_CUT_US: u64 = 4_000_000;
/// The time allowed from the end of the other faults, when nodes may still be down.
const AFTER_FAULTS_US: u64 = 2_500_000;
/// Virtual microseconds within which one round of commands must have succeeded through a node.
const SERVED_US: u64 = 10_000_000;

impl World {
    /// Cuts the link between a leader's node and another one for good, in a way that the seed chooses.
    pub(crate) fn cut_any_link_for_good(&mut self) {
        let (cluster, rng) = (&mut self.cluster, &mut self.faults.rng);
        let mut members = cluster.members();
        if members.len() < 3 {
            return;
        }
        let leader = cluster.leader_of(*rng.pick(cluster.shards()));
        let leader = leader.filter(|leader| members.contains(leader));
        let a = leader.unwrap_or(*rng.pick(&members));
        members.retain(|node| *node != a);
        let b = *rng.pick(&members);
        let (a, b) = if rng.one_in(2) { (a, b) } else { (b, a) };
        let how = *rng.pick(&[LinkFailure::Reset, LinkFailure::Silent, LinkFailure::OneWay]);
        cluster.network.sever(&mut cluster.sim, a, b, how);
    }

    /// Lets the time pass that the cluster is allowed for routing around a cut link.
    pub(super) fn outlast_cut(&mut self) -> Result<(), Violation> {
        let Some(cut) = self.cluster.network.severed() else {
            return Ok(());
        };
        let stays = |node: usize| {
            let node = &self.cluster.nodes[node];
            node.service == Some(Service::Active)
                && !self.operators.placement.is_removing(node.identity.store)
        };
        let has_third = (0..self.node_count()).any(|node| node != cut.from && node != cut.to && stays(node));
        // Without a third node to relay through, nothing is guaranteed.
        if !has_third {
            self.cluster.network.mend();
            return Ok(());
        }
        let counts = &mut self.cluster.sim.counts.links;
        counts.lasting_cuts += 1;
        counts.silent_cuts += u64::from(cut.how != LinkFailure::Reset);
        self.run_until((cut.at_us + AFTER_CUT_US).max(self.now_us() + AFTER_FAULTS_US))
    }

    /// Checks that cross-shard commands succeed through every node while a link is cut.
    pub(super) fn serve_across_cut(&mut self) -> Result<(), Violation> {
        if self.cluster.network.severed().is_none() || self.cluster.sim.plan.transactions.is_none() {
            return Ok(());
        }
        let lines = [
            "mset {a}cut 1 {b}cut 2",
            "get {a}cut",
            "get {b}cut",
            "dbsize",
            "del {a}cut {b}cut",
        ]
        .map(|line| Vec::from_iter(line.split(' ').map(String::from)));
        let is_right = |replies: &[String]| {
            replies[..3] == ["OK", "1", "2"] && replies[3].parse::<u64>().is_ok() && replies[4] == "2"
        };
        for node in self.cluster.members() {
            let mut connection = None;
            let property = "every node serves commands over shards while one link is cut";
            self.wait(property, self.now_us() + SERVED_US, 5_000, |world| {
                let replies = connection.map_or(Vec::new(), |connection| world.replies(connection));
                let has_ended = replies.len() == lines.len();
                if has_ended && is_right(&replies) || !world.cluster.nodes[node].is_member() {
                    return Ok(None);
                }
                // Schedulers still move shards and leaders, which may fail a round.
                if has_ended || connection.is_none() {
                    connection = world.connect(node);
                    if let Some(connection) = connection {
                        world.say(connection, &lines);
                    }
                }
                Ok(Some(format!("node {} replies {replies:?}", node + 1)))
            })?;
            self.cluster.sim.counts.links.nodes_served += 1;
        }
        Ok(())
    }
}
