//! What a removed replica leaves, and what a snapshot contains (PS-02 and PS-07 in `docs/internals/scenarios.md`).

use std::cell::RefCell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{
    Answer, ForwardBody, Manage, Outcome, PeerMessage, Session, SnapshotChunk, decode_pairs,
};
use quorate_request::session_id;
use quorate_storage::StoreId;
use quorate_storage::log::LogOp;
use quorate_store::StoreOptions;

use crate::cluster::{Cluster, Node, SHARD, put};

const KEYS: usize = 60;
const CHUNK_BYTES: usize = 1_500;

/// The log keeps few entries, so that a store that was away gets a snapshot, in several chunks.
fn options() -> StoreOptions {
    StoreOptions {
        log_retention_entries: 10,
        durable_every_bytes: 500,
        snapshot_chunk_bytes: CHUNK_BYTES,
        low_space_bytes: 0,
        ..StoreOptions::default()
    }
}

/// The number of records that belong to the data shard's replica: descriptor, applied position, data, sessions,
/// answers.
fn records(node: &Node) -> usize {
    let of_shard = |prefix: u8| {
        let mut key = vec![prefix];
        key.extend_from_slice(&SHARD.0.to_be_bytes());
        node.keys(&key).len()
    };
    let space = |encoded: Vec<u8>| node.keys(&encoded[..5]).len();
    // Shard 1 begins in space 2, and no other shard has session rows or data.
    let all = [
        kv::data_range(kv::Space(0)).0,
        kv::session_range(kv::Space(0)).0,
        kv::answer_range(kv::Space(0)).0,
    ];
    let rows: usize = all.iter().map(|start| node.keys(&start[..1]).len()).sum();
    of_shard(b'm') + of_shard(b'a') + rows + space(kv::expiry_range(kv::Space(2)).0)
}

#[test]
fn ps_02_nothing_of_a_replica_is_left_but_its_tombstone() {
    // Version 1, so the cluster does not switch, and the controller's shard has no sessions.
    let mut cluster = Cluster::with_versions(&[quorate_proto::CLUSTER_VERSION_MIN; 3], &options());
    let leader = cluster.wait_leader();
    let (other, gone) = ((leader + 1) % 3, (leader + 2) % 3);
    let client = session_id(cluster.times.wall_ms, 7);
    let session = Session {
        client,
        seq: 1,
        lowest: 1,
        position: 0,
    };
    let done = cluster.forward(other, leader, put("k1", "v1"), |request| {
        request.session = Some(session)
    });
    assert_eq!(done, Outcome::Done(Answer::Ok));
    cluster.put(other, leader, "k2", "v2");
    cluster.tick(10);
    let before = records(&cluster.nodes[gone]);
    assert!(
        before >= 6,
        "two records, two keys, a session and its answer: {before}"
    );

    let removed = StoreId(gone as u64 + 1);
    let request = ForwardBody::Manage(Manage::Change {
        add: vec![],
        remove: vec![removed],
    });
    assert_eq!(
        cluster.forward(other, leader, request, |_| {}),
        Outcome::Done(Answer::Ok)
    );
    cluster.wait("the replica is removed", |cluster| !cluster.nodes[gone].holds());
    cluster.tick(20);
    let node = &cluster.nodes[gone];
    assert_eq!(records(node), 0, "of {before}");
    assert_eq!(node.keys(b"t").len(), 1, "one tombstone");
    let last = node.log.iter().rfind(|op| match op {
        LogOp::Append { shard, .. }
        | LogOp::HardState { shard, .. }
        | LogOp::Compact { shard, .. }
        | LogOp::Reset { shard, .. }
        | LogOp::Tombstone { shard, .. } => *shard == SHARD,
    });
    assert!(matches!(last, Some(LogOp::Tombstone { .. })), "{last:?}");
    assert!(records(&cluster.nodes[other]) >= before, "the others keep theirs");
}

/// Returns the places of the leader, and of a store that is away and will need a snapshot.
fn leader_and_store_that_needs_a_snapshot() -> (Cluster, [usize; 2]) {
    let mut cluster = Cluster::new(3, &options());
    let leader = cluster.wait_leader();
    let (other, away) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.put(other, leader, "gone", "before the snapshot");
    cluster.put(other, leader, "k1", "old");
    cluster.tick(5);
    cluster.cut(away);
    for n in 0..KEYS {
        cluster.put(other, leader, &format!("k{n}"), &format!("value {n:090}"));
    }
    let delete = quorate_proto::Op::Delete {
        key: Bytes::from_static(b"gone"),
    };
    let deleted = cluster.forward(other, leader, ForwardBody::Write(delete), |_| {});
    assert_eq!(deleted, Outcome::Done(Answer::Int(1)));
    cluster.tick(20);
    (cluster, [leader, away])
}

fn wait_installed(cluster: &mut Cluster, [leader, away]: [usize; 2]) {
    cluster.wait("the snapshot is installed and confirmed", |cluster| {
        let counters = |node: usize| cluster.nodes[node].store.counters();
        counters(away).snapshots_installed == 1 && counters(leader).snapshots_sent == 1
    });
    cluster.tick(50);
}

/// A store that was away gets a snapshot. `tap` gets each chunk and may change it. Returns the chunks as they arrived,
/// and the places of the leader and of the store.
fn send_snapshot(
    mut tap: impl FnMut(&mut SnapshotChunk) + 'static,
) -> (Cluster, Vec<SnapshotChunk>, [usize; 2]) {
    let (mut cluster, [leader, away]) = leader_and_store_that_needs_a_snapshot();
    let seen = Rc::new(RefCell::new(Vec::new()));
    let chunks = seen.clone();
    cluster.tap = Box::new(move |message| {
        if let PeerMessage::SnapshotChunk(chunk) = message {
            tap(chunk);
            chunks.borrow_mut().push(chunk.clone());
        }
    });
    cluster.rejoin(away);
    wait_installed(&mut cluster, [leader, away]);
    cluster.tap = Box::new(|_| {});
    let chunks = seen.take();
    (cluster, chunks, [leader, away])
}

/// Checks that the store has the same state as the leader, and that neither staged nor old data is left.
fn check_installed(cluster: &Cluster, [leader, away]: [usize; 2]) {
    let digest = |node: usize| cluster.nodes[node].store.digest(SHARD).unwrap().unwrap();
    assert_eq!(digest(away).1, digest(leader).1);
    assert_eq!(digest(away).0.index, digest(leader).0.index);
    for node in &cluster.nodes {
        assert_eq!(
            node.data_pairs(),
            KEYS,
            "store {}: one pair a key",
            node.store.id()
        );
    }
}

#[test]
fn ps_07_a_snapshot_has_its_sizes_and_checksums_and_leaves_nothing_behind() {
    let (cluster, chunks, places) = send_snapshot(|_| {});
    check_installed(&cluster, places);
    let first = &chunks[0];
    assert!(chunks.len() > 3, "{} chunks", chunks.len());
    let mut keys = 0;
    for (seq, chunk) in (0..).zip(&chunks) {
        assert_eq!((chunk.seq, chunk.id), (seq, first.id), "in order, once each");
        assert_eq!(chunk.header, first.header);
        assert_eq!(chunk.last, seq as usize + 1 == chunks.len());
        assert_eq!(crc32c::crc32c(&chunk.pairs), chunk.crc);
        let pairs: Vec<_> = decode_pairs(chunk.pairs.clone()).map(Result::unwrap).collect();
        let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert!(bytes <= CHUNK_BYTES, "chunk {seq} has {bytes} bytes");
        keys += pairs.iter().filter(|(key, _)| key[0] == b'd').count();
    }
    assert_eq!(keys, KEYS);
    let [leader, _] = places;
    let header = &first.header;
    let source = cluster.nodes[leader].store.descriptor(SHARD).unwrap();
    assert_eq!(header.span, source.span);
    assert_eq!(
        (header.epoch, &header.membership),
        (source.epoch, &source.membership)
    );
    assert_eq!(header.meta.conf_state, source.conf_state);
}

/// Reading chunks blocks the store's thread, so it sends two at first, and two more for each acknowledgement.
#[test]
fn a_snapshot_begins_with_two_chunks_and_each_acknowledgement_sends_two() {
    let (mut cluster, places) = leader_and_store_that_needs_a_snapshot();
    let on_their_way = Rc::new(RefCell::new(vec![0]));
    let counts = on_their_way.clone();
    cluster.tap = Box::new(move |message| {
        let mut counts = counts.borrow_mut();
        let now = counts[counts.len() - 1];
        match message {
            PeerMessage::SnapshotChunk(_) => counts.push(now + 1),
            PeerMessage::SnapshotAck(ack) if !ack.done => counts.push(now - 1),
            _ => {}
        }
    });
    cluster.rejoin(places[1]);
    wait_installed(&mut cluster, places);
    let counts = on_their_way.take();
    assert_eq!(counts[..4], [0, 1, 2, 1], "{counts:?}");
    assert!(counts.iter().any(|count| *count > 2), "{counts:?}");
}

/// One byte of the third chunk is damaged when it is first sent.
#[test]
fn ps_07_a_damaged_chunk_is_never_installed() {
    let mut damaged = false;
    let (cluster, chunks, places) = send_snapshot(move |chunk| {
        if chunk.seq == 2 && !std::mem::replace(&mut damaged, true) {
            let mut bytes = chunk.pairs.to_vec();
            *bytes.last_mut().unwrap() ^= 1;
            chunk.pairs = bytes.into();
        }
    });
    check_installed(&cluster, places);
    let bad: Vec<_> = chunks
        .iter()
        .filter(|chunk| crc32c::crc32c(&chunk.pairs) != chunk.crc)
        .collect();
    assert_eq!(bad.len(), 1);
    let last = chunks.iter().rfind(|chunk| chunk.last).unwrap();
    assert_ne!((last.from, last.id), (bad[0].from, bad[0].id), "it was sent anew");
    let begun = |node: usize| cluster.nodes[node].store.counters().snapshots_begun;
    assert_eq!((0..cluster.nodes.len()).map(begun).sum::<u64>(), 2);
}

/// The disk does not keep up for a few seconds. Meanwhile the store takes no chunks, and then the same snapshot
/// continues.
#[test]
fn ps_07_a_store_whose_disk_does_not_keep_up_puts_chunks_off() {
    let (mut cluster, places) = leader_and_store_that_needs_a_snapshot();
    let [_, away] = places;
    cluster.nodes[away].disk.set_behind(true);
    let before = cluster.nodes[away].data_pairs();
    cluster.rejoin(away);
    cluster.tick(100);
    let counters = cluster.nodes[away].store.counters();
    assert!(counters.snapshot_chunks_put_off > 0, "{counters:?}");
    assert_eq!(
        (counters.snapshots_installed, cluster.nodes[away].data_pairs()),
        (0, before)
    );
    cluster.nodes[away].disk.set_behind(false);
    wait_installed(&mut cluster, places);
    check_installed(&cluster, places);
    let begun = |node: usize| cluster.nodes[node].store.counters().snapshots_begun;
    assert_eq!((0..cluster.nodes.len()).map(begun).sum::<u64>(), 1, "it went on");
}

/// Seed 7001707 of `everything`: a new replica's snapshot was durable in the engine sooner than its first records in the
/// log. The power failed between the two, and the next start took the missing records for damage.
#[test]
fn p4_a_new_replica_installs_no_snapshot_before_the_log_knows_it() {
    let mut cluster = Cluster::new(3, &options());
    let leader = cluster.wait_leader();
    let (other, new) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.put(other, leader, "key", "value");
    let store = StoreId(new as u64 + 1);
    let change = |cluster: &mut Cluster, add, remove| {
        let request = ForwardBody::Manage(Manage::Change { add, remove });
        let outcome = cluster.forward(other, leader, request, |_| {});
        assert_eq!(outcome, Outcome::Done(Answer::Ok));
    };
    change(&mut cluster, vec![], vec![store]);
    cluster.wait("the replica is removed", |cluster| !cluster.nodes[new].holds());
    cluster.tick(20);

    cluster.nodes[new].log_stalls = true;
    change(&mut cluster, vec![store], vec![]);
    cluster.wait("the replica is created", |cluster| cluster.nodes[new].holds());
    cluster.tick(10);
    assert_eq!(cluster.nodes[new].data_pairs(), 0);
    assert!(cluster.nodes[new].store.counters().snapshot_chunks_put_off > 0);
    cluster.nodes[new].log_stalls = false;
    cluster.wait("the snapshot is installed", |cluster| {
        cluster.nodes[new].data_pairs() == 1
    });
}
