//! Reads are deferred when their answers exceed what the client can buffer.

use quorate_proto::{Answer, CLUSTER_VERSION_MAX, ForwardBody, PeerMessage, Query};
use quorate_store::{
    BULK_ANSWER_BYTES_MIN, ClientOutcome, ClientRequest, ReadFrom, Refusal, RequestId, RouteMode, Target,
};

use crate::cluster::{Cluster, SHARD, cluster_of, put};

const OK: ClientOutcome = ClientOutcome::Done(Answer::Ok);

fn value(text: &'static str) -> ClientOutcome {
    ClientOutcome::Done(Answer::Bulk(text.into()))
}

fn read_both(cluster: &mut Cluster, node: usize, bytes_max: u32) {
    for (id, key) in [(1001, "long"), (1002, "short")] {
        let request = ClientRequest {
            id: RequestId(id),
            stream: 1,
            target: Target::Shard(SHARD),
            body: ForwardBody::Read(Query::Get { key: key.into() }),
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: 5_000,
            limit_ms: None,
            client: None,
        };
        cluster.nodes[node]
            .store
            .read_within(cluster.times, request, bytes_max)
            .unwrap();
    }
}

/// A client at the leader, or so many places from it, writes, reads twice with room for three bytes, and writes again.
fn pipeline(from_leader: usize) -> (Cluster, usize) {
    let mut cluster = cluster_of(CLUSTER_VERSION_MAX);
    let node = (cluster.wait_leader() + from_leader) % 3;
    cluster.ask(node, 1, put("long", "too long"));
    cluster.ask(node, 1, put("short", "s"));
    read_both(&mut cluster, node, 3);
    cluster.ask(node, 1, put("long", "later"));
    cluster.tick(2);
    (cluster, node)
}

#[test]
fn a_deferred_read_keeps_its_place_for_as_long_as_its_client_needs() {
    for from_leader in [0, 1] {
        let (mut cluster, node) = pipeline(from_leader);
        // Twice the time that the requests have.
        for _ in 0..200 {
            cluster.nodes[node].store.keep_deferred(cluster.times, |_| true);
            cluster.tick(1);
        }
        assert_eq!(cluster.nodes[node].replies, [OK, OK]);
        let store = &mut cluster.nodes[node].store;
        let deferred = std::mem::take(&mut store.effects().deferred);
        assert_eq!((deferred.len(), deferred[0].bytes), (2, 8));
        deferred.into_iter().for_each(|read| store.resume(read, 8));
        cluster.tick(2);
        assert_eq!(
            cluster.nodes[node].replies,
            [OK, OK, value("too long"), value("s"), OK]
        );
    }
}

#[test]
fn the_writes_of_a_client_that_is_gone_do_not_wait_for_its_reads() {
    const LEFT: ClientOutcome = ClientOutcome::NotApplied(Refusal::Behind);
    let (mut cluster, node) = pipeline(0);
    cluster.nodes[node].store.keep_deferred(cluster.times, |_| false);
    cluster.tick(2);
    assert_eq!(cluster.nodes[node].replies, [OK, OK, LEFT, LEFT, OK]);
}

#[test]
fn a_long_answer_does_not_overtake_a_read_that_is_deferred() {
    let mut cluster = cluster_of(CLUSTER_VERSION_MAX);
    let leader = cluster.wait_leader();
    let node = (leader + 1) % 3;
    cluster.ask(leader, 1, put("long", &"v".repeat(BULK_ANSWER_BYTES_MIN + 1)));
    cluster.ask(leader, 1, put("short", &"v".repeat(BULK_ANSWER_BYTES_MIN)));
    cluster.tick(2);
    let (caught, responses) = std::sync::mpsc::channel();
    cluster.tap = Box::new(move |message| {
        if let PeerMessage::Response(response) = message {
            caught.send(PeerMessage::Response(response.clone())).unwrap();
            // So it is ignored for now.
            response.id = !response.id;
        }
    });
    read_both(&mut cluster, node, BULK_ANSWER_BYTES_MIN as u32);
    cluster.tick(2);
    let mut sent: Vec<_> = responses.try_iter().collect();
    while let Some(last) = sent.pop() {
        cluster.peer(node, leader as u64 + 1, last);
    }
    assert!(cluster.nodes[node].replies.is_empty());
    assert_eq!(cluster.nodes[node].store.effects().deferred.len(), 2);
}
