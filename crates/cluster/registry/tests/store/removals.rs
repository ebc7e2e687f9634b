//! A leader that is removed answers the writes that it has taken.

use quorate_proto::{Answer, ForwardBody, Manage, Outcome};
use quorate_storage::StoreId;
use quorate_store::StoreOptions;

use crate::cluster::{Cluster, SHARD, put};

const OK: Outcome = Outcome::Done(Answer::Ok);

/// A leader takes a write while its log is stalled and it is being removed. Returns its index, and that of the store
/// that waits for the answer.
fn removed_with_a_write() -> (Cluster, usize, usize) {
    let options = StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::new(3, &options);
    let leader = cluster.wait_leader();
    let other = (leader + 1) % 3;
    let change = Manage::Change {
        add: vec![],
        remove: vec![StoreId(leader as u64 + 1)],
    };
    let outcome = cluster.forward(other, leader, ForwardBody::Manage(change), |_| {});
    assert_eq!(outcome, OK);
    cluster.wait("a joint configuration", |cluster| {
        let descriptor = cluster.nodes[leader].store.descriptor(SHARD).unwrap();
        !descriptor.conf_state.voters_outgoing.is_empty()
    });
    cluster.nodes[leader].log_stalls = true;
    cluster.send(other, leader, put("k", "v"), |request| {
        request.timeout_ms = 60_000
    });
    (cluster, leader, other)
}

#[test]
fn a_slow_leader_that_is_removed_answers_its_writes_first() {
    let (mut cluster, leader, other) = removed_with_a_write();
    cluster.tick(60);
    assert_ne!(cluster.leader(), Some(leader));
    cluster.nodes[leader].log_stalls = false;
    cluster.wait("the removal", |cluster| !cluster.nodes[leader].holds());
    assert_eq!(cluster.nodes[other].answers, [OK]);
}

#[test]
fn a_leader_whose_log_stands_still_is_removed_all_the_same() {
    let (mut cluster, leader, other) = removed_with_a_write();
    cluster.wait("the removal", |cluster| {
        let descriptor = cluster.nodes[other].store.descriptor(SHARD).unwrap();
        descriptor.replica_on(StoreId(leader as u64 + 1)).is_none()
    });
}
