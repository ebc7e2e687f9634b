//! A connection's requests keep their order when a leader sends some back to be retried.

use bytes::Bytes;
use quorate_proto::{Answer, ForwardBody, Manage, PeerMessage, Query};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{ClientOutcome, Input, Refusal, StoreOptions};

use crate::cluster::{Cluster, put};

const OK: ClientOutcome = ClientOutcome::Done(Answer::Ok);
const NEW: ClientOutcome = ClientOutcome::Done(Answer::Bulk(Bytes::from_static(b"new")));

/// Three stores, and the index of the leader.
fn cluster() -> (Cluster, usize) {
    let mut cluster = Cluster::new(3, &StoreOptions::default());
    cluster.delivers_responses = true;
    let leader = cluster.wait_leader();
    (cluster, leader)
}

fn write_and_read(cluster: &mut Cluster, node: usize) {
    cluster.ask(node, 1, put("k", "new"));
    cluster.ask(node, 1, ForwardBody::Read(Query::Get { key: "k".into() }));
}

#[test]
fn a_forwarded_read_does_not_overtake_a_write_that_came_back() {
    let (mut cluster, leader) = cluster();
    let other = (leader + 1) % 3;
    let mut is_first = true;
    cluster.tap = Box::new(move |message| {
        if let PeerMessage::Request(request) = message
            && matches!(request.body, ForwardBody::Write(_))
            && std::mem::take(&mut is_first)
        {
            // The leader sends it back, as it does during a transfer.
            request.shard = ShardId(99);
        }
    });
    write_and_read(&mut cluster, other);
    cluster.tick(20);
    assert_eq!(cluster.nodes[other].replies, [OK, NEW]);
}

/// The write is not proposed, because a transfer begins in the same turn. That is given up, and the read, which has
/// stayed with the leader, is woken by another connection's write.
#[test]
fn a_read_at_the_leader_does_not_overtake_a_write_that_came_back() {
    let (mut cluster, leader) = cluster();
    let target = (leader + 1) % 3;
    cluster.nodes[target].log_stalls = true;
    write_and_read(&mut cluster, leader);
    let to = StoreId(target as u64 + 1);
    cluster.ask(leader, 2, ForwardBody::Manage(Manage::Transfer { to }));
    cluster.cut(target);
    cluster.ask(leader, 2, put("other", "x"));
    cluster.tick(80);
    assert_eq!(cluster.nodes[leader].replies, [OK, OK, OK, NEW]);
}

/// The write is lost with the connection, so the store that forwarded it cannot know that it did not run.
#[test]
fn a_write_that_is_sent_again_learns_that_the_disks_are_full() {
    let (mut cluster, leader) = cluster();
    let other = (leader + 1) % 3;
    for node in &mut cluster.nodes {
        let full = Input::DiskSpace {
            available_bytes: 0,
            capacity_bytes: None,
        };
        node.store.handle(cluster.times, full).unwrap();
    }
    cluster.ask(other, 1, put("k", "new"));
    cluster.cut(other);
    cluster.rejoin(other);
    cluster.tick(20);
    let refused = ClientOutcome::NotApplied(Refusal::DiskFull);
    assert_eq!(cluster.nodes[other].replies, [refused]);
}
