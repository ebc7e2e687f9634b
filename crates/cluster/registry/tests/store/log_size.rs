//! How much a shard's log takes, and how much it keeps.

use quorate_proto::{Answer, Outcome};
use quorate_store::StoreOptions;

use crate::cluster::{Cluster, SHARD, put};

const OK: Outcome = Outcome::Done(Answer::Ok);

/// Three stores, and the indexes of the leader and of the followers.
fn started() -> (Cluster, [usize; 3]) {
    let options = StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::new(3, &options);
    let leader = cluster.wait_leader();
    (cluster, [leader, (leader + 1) % 3, (leader + 2) % 3])
}

fn stall(cluster: &mut Cluster, stalls: bool) {
    cluster.nodes.iter_mut().for_each(|node| node.log_stalls = stalls);
}

fn entries(cluster: &Cluster, node: usize) -> u64 {
    let (base, last) = cluster.nodes[node].store.log_range(SHARD).unwrap();
    last.0 - base.0
}

#[test]
fn a_write_behind_the_largest_value_is_taken() {
    let (mut cluster, [leader, other, _]) = started();
    stall(&mut cluster, true);
    cluster.send(other, leader, put("large", &"x".repeat(64 << 20)), |_| {});
    cluster.send(other, leader, put("small", "x"), |_| {});
    stall(&mut cluster, false);
    cluster.wait("two answers", |cluster| cluster.nodes[other].answers.len() == 2);
    assert_eq!(cluster.nodes[other].answers, [OK, OK]);
}

#[test]
fn an_idle_shard_keeps_its_log_only_while_a_member_is_away() {
    let (mut cluster, [leader, other, away]) = started();
    cluster.cut(away);
    for _ in 0..100 {
        cluster.put(other, leader, "key", &"x".repeat(10_000));
    }
    cluster.tick(1_000);
    cluster.rejoin(away);
    cluster.tick(300);
    // The one that was away has the entries too, so it needed no snapshot.
    assert!((0..3).all(|node| entries(&cluster, node) >= 100));
    cluster.tick(200);
    assert!((0..3).all(|node| entries(&cluster, node) < 10));
    cluster.put(other, leader, "key", "more");
}
