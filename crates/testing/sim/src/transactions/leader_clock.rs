//! Reads the simulated wall clock of a slot's leader. Keys must expire by that clock, also in a cross-shard
//! transaction (T5). The client in `locks` reads it to check when its keys expire.
//!
//! Codes such as T5 name rules in `docs/internals/rules.md`.

use quorate_raft::Term;
use quorate_storage::ShardId;

use crate::cluster::Cluster;

/// How far a transaction's time may be ahead of the leader's clock: the 10 ms of T5, and two for roundings.
const AHEAD_MS_MAX: i64 = 12;

/// The wall clock of a slot's leader at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaderClock {
    /// While this stays the same, the slot has had one leader, and no node's clock was set or changed its rate.
    period: (ShardId, Term, u64),
    wall_ms: i64,
    true_us: u64,
    /// How much faster the fastest clock of the cluster runs than the slowest.
    spread_ppm: i64,
}

impl LeaderClock {
    /// `None` unless the running replicas agree on the slot's shard, it has a leader
    /// in the latest term, and no clock is frozen.
    pub(super) fn read(cluster: &Cluster, slot: u16) -> Option<Self> {
        let (true_us, mut replicas) = (cluster.sim.now_us, Vec::new());
        for node in &cluster.nodes {
            for store in node.process.iter().flat_map(|process| process.stores()) {
                let shards = store.routes().into_iter().map(|route| route.shard);
                let has_slot = |shard: &ShardId| store.descriptor(*shard).is_some_and(|of| of.has_slot(slot));
                for shard in shards.filter(has_slot) {
                    replicas.push((store.vote(shard)?.0, store.leads_in(shard).is_some(), shard, node));
                }
            }
        }
        let &(term, leads, shard, leader) =
            replicas.iter().max_by_key(|(term, leads, ..)| (*term, *leads))?;
        let paces = cluster.nodes.iter().map(|node| node.clock.pace(true_us));
        let (changes, rates): (Vec<u64>, Vec<i64>) = paces.collect::<Option<_>>()?;
        (leads && replicas.iter().all(|replica| replica.2 == shard)).then_some(Self {
            period: (shard, term, changes.iter().sum()),
            wall_ms: leader.clock.times(true_us).wall_ms.cast_signed(),
            true_us,
            spread_ppm: rates.iter().max()? - rates.iter().min()?,
        })
    }

    /// The latest timestamp that a transaction between an earlier reading and this one can have had. `None` if the
    /// leader or a clock changed in between.
    pub(super) fn latest_ms_since(self, earlier: Self) -> Option<i64> {
        let drift_ms = (self.true_us - earlier.true_us).cast_signed() * self.spread_ppm / 1_000_000_000;
        (self.period == earlier.period).then_some(self.wall_ms + AHEAD_MS_MAX + drift_ms)
    }
}
