//! A client that takes a lock over slots, and watches it expire. That must go by the clock of the leader of the lock's shard,
//! whatever the coordinator's clock and the other shards' show (T5).

use quorate_client_core::resp::Reply;
use quorate_proto::Feature;
use quorate_raft::Term;
use quorate_storage::ShardId;
use quorate_store::kv::slot_of;

use super::client::Client;
use super::commands::{TAGS, Words, text};
use super::desk::{Desk, Wish};
use crate::cluster::Cluster;
use crate::violation::Violation;

const BY_ITS_LEADER: &str = "a key lives until its deadline by its leader's clock";

/// How far a transaction's time may be ahead of that clock, with a millisecond for each rounding.
const AHEAD_MS_MAX: i64 = 12;

/// The second key has no deadline. It shows whether a flush or a delayed earlier attempt has replaced the lock.
const TAKE: &str = "redis.call('set', KEYS[1], 1, 'px', ARGV[1]) redis.call('set', KEYS[2], ARGV[2]) \
                    redis.call('exists', KEYS[3]) return redis.call('pexpiretime', KEYS[1])";
const LOOK: &str =
    "redis.call('exists', KEYS[3]) return {redis.call('exists', KEYS[1]), redis.call('get', KEYS[2])}";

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
    /// `None` unless the cluster's version has the rule, the running replicas agree on the slot's shard, one leads it in the
    /// latest term, and all clocks run.
    pub(super) fn read(cluster: &Cluster, slot: u16) -> Option<Self> {
        let (true_us, mut replicas) = (cluster.sim.now_us, Vec::new());
        for node in &cluster.nodes {
            for store in node.process.iter().flat_map(|process| process.stores()) {
                if !store.knows(Feature::ShardClocks) {
                    return None;
                }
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

    /// The latest time that a transaction between an earlier reading and this one can have had.
    fn latest_ms_since(self, earlier: Self) -> Option<i64> {
        let drift_ms = (self.true_us - earlier.true_us).cast_signed() * self.spread_ppm / 1_000_000_000;
        (self.period == earlier.period).then_some(self.wall_ms + AHEAD_MS_MAX + drift_ms)
    }
}

async fn read_clock(desk: &Desk, key: &str) -> Option<LeaderClock> {
    let slot = slot_of(key.as_bytes());
    desk.wait(Wish::ReadClock { slot }).await;
    desk.shared().leader_clock
}

pub(super) async fn lock_holder(desk: Desk) -> Result<(), Violation> {
    let (mut client, mut round) = (Client::new(&desk), 0);
    while desk.think(150_000).await {
        round += 1;
        let tag = desk.set().first_tag + desk.below(TAGS as u64) as usize;
        let keys = [
            format!("{{{tag}}}lock"),
            format!("{{{tag}}}owner"),
            format!("{{{}}}lock", tag + 1),
        ];
        let life_ms = 30 + desk.below(150).cast_signed();
        let eval = |script: &str| -> Words {
            let arguments = [life_ms.to_string(), round.to_string()];
            [&["eval".into(), script.into(), "3".into()][..], &keys, &arguments].concat()
        };
        let before = read_clock(&desk, &keys[0]).await;
        let (Some(before), Some(Reply::Int(deadline_ms))) = (before, client.ask(eval(TAKE)).await) else {
            continue;
        };
        // The time that the last transaction has at least had.
        let (mut reached_ms, mut is_gone) = (deadline_ms - life_ms, false);
        while let Some(now) = read_clock(&desk, &keys[0]).await
            && let Some(latest_ms) = now.latest_ms_since(before)
        {
            if reached_ms > latest_ms {
                let what = if is_gone { "is gone" } else { "was just taken" };
                let detail = format!(
                    "{} for {life_ms} ms until {deadline_ms} {what} at {now:?}",
                    keys[0]
                );
                return Err(Violation::new(BY_ITS_LEADER, detail));
            }
            desk.shared().counts.locks_expired += u64::from(is_gone);
            if is_gone || !desk.think(80_000).await {
                break;
            }
            match client.ask(eval(LOOK)).await.as_ref().map(text) {
                Some(seen) if seen == format!("[1 {round}]") => {}
                Some(seen) if seen == format!("[0 {round}]") => (reached_ms, is_gone) = (deadline_ms, true),
                _ => break,
            }
        }
    }
    Ok(())
}
