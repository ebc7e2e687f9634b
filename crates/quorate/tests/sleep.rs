//! Idle shards hibernate: they stop their Raft heartbeats (section Z of `docs/internals/rules.md`).

use crate::support::{Cluster, SHARDS, ask, bulk, metric, ok, until};

#[test]
fn idle_shards_sleep_and_outlive_their_leader() {
    let mut cluster = Cluster::start(3, &["--sleep-after-ticks", "6"]);
    let await_sleep = |cluster: &Cluster| {
        until("all replicas but the controller's sleep", || {
            cluster
                .nodes
                .iter()
                .all(|node| metric(node, "store_replicas_asleep") as u64 == u64::from(SHARDS))
        });
    };
    await_sleep(&cluster);
    // In slot 3300.
    until("a write is done", || {
        ask(&mut cluster.client(0), "SET b 1") == ok()
    });
    until("it has woken its shard", || {
        metric(&cluster.nodes[0], "store_wakes_total") > 0.0
    });
    await_sleep(&cluster);
    cluster.wait_ready();

    let leader = cluster.wait_leader_of(3300);
    cluster.nodes[leader].kill();
    until("another node leads", || {
        ask(&mut cluster.client((leader + 1) % 3), "GET b") == bulk("1")
    });
    cluster.nodes[leader].start();
    cluster.wait_ready();
    await_sleep(&cluster);
}
