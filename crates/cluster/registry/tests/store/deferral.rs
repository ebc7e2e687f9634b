//! Followers defer committed entries to apply them in batches, and that delays no request (A16 in
//! `docs/internals/rules.md`). No time passes in these tests unless they tick.

use std::cell::Cell;
use std::rc::Rc;

use quorate_proto::{Answer, ForwardBody, Manage, PeerMessage, SnapshotRequest};
use quorate_storage::ShardId;
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientRequest, Input, ReadFrom, ReplicaStatus, RequestId, RouteMode, Target};

use super::scene::{Named, OK, SHARD, Scene, get, incr, put, scenes, split, value};

scenes! {
    a_batch_writes_each_row_once
    a_full_batch_is_applied_after_the_acknowledgement
    a_tick_ends_the_deferral_so_no_follower_counts_as_behind
    an_idle_follower_is_current_after_a_heartbeat
    a_transfer_waits_for_no_tick
    a_follower_is_current_long_before_a_failover
    reads_at_a_follower_see_deferred_entries
    a_change_of_members_is_not_deferred
    a_delegated_snapshot_waits_for_no_tick
    a_split_is_not_deferred
    a_step_of_a_merge_is_not_deferred
    the_controller_defers_nothing
    a_follower_that_is_short_of_memory_defers_nothing
}

fn status(scene: &Scene, node: usize, shard: ShardId) -> ReplicaStatus {
    let all = scene.cluster.nodes[node].store.status(scene.cluster.times);
    all.into_iter().find(|status| status.shard == shard).unwrap()
}

/// The entries that a node knows to be committed, and has not applied.
fn deferred(scene: &Scene, node: usize) -> u64 {
    let status = status(scene, node, SHARD);
    status.commit.0 - status.applied.0
}

/// Increments `n` in one entry after the other. Each tells the followers that the one before it is committed.
fn increment(scene: &mut Scene, times: usize) {
    (0..times).for_each(|_| assert_eq!(scene.ask([incr("n")]).len(), 1));
}

/// Makes `n` 5, and returns a follower that has deferred the first four increments.
fn defer(scene: &mut Scene) -> usize {
    scene.cluster.tick(4);
    increment(scene, 5);
    let [follower, _] = scene.followers();
    assert_eq!(deferred(scene, follower), 4);
    follower
}

fn a_batch_writes_each_row_once(scene: &mut Scene) {
    let follower = defer(scene);
    let written = |scene: &Scene| scene.cluster.nodes[follower].store.counters().rows_written;
    let before = written(scene);
    increment(scene, 50);
    assert_eq!(written(scene), before);
    scene.digest();
    assert!(written(scene) - before < 20);
}

fn a_full_batch_is_applied_after_the_acknowledgement(scene: &mut Scene) {
    let follower = defer(scene);
    let long = "v".repeat(20_000);
    assert_eq!(scene.ask([put("k", &long)]), [OK]);
    scene.cluster.nodes[follower].log_stalls = true;
    increment(scene, 1);
    assert_eq!(deferred(scene, follower), 6);
    scene.cluster.nodes[follower].log_stalls = false;
    scene.cluster.run();
    assert_eq!(deferred(scene, follower), 0);
}

/// A leader admits fewer writes while followers report that they are behind (A9).
fn a_tick_ends_the_deferral_so_no_follower_counts_as_behind(scene: &mut Scene) {
    let follower = defer(scene);
    let reports = Rc::new(Cell::new(0));
    let counted = Rc::clone(&reports);
    scene.cluster.tap = Box::new(move |message| {
        counted.update(|count| count + u32::from(matches!(message, PeerMessage::CatchingUp(_))))
    });
    for _ in 0..40 {
        increment(scene, 3);
        scene.cluster.tick(1);
        assert_eq!(deferred(scene, follower), 0);
    }
    assert_eq!(reports.get(), 0);
}

fn an_idle_follower_is_current_after_a_heartbeat(scene: &mut Scene) {
    let follower = defer(scene);
    // Only the leader ticks.
    (0..2).for_each(|_| scene.input(Input::Tick));
    scene.cluster.run();
    assert_eq!(
        status(scene, follower, SHARD).applied,
        status(scene, scene.leader, SHARD).last
    );
}

fn a_transfer_waits_for_no_tick(scene: &mut Scene) {
    let follower = defer(scene);
    scene.begin_transfer(follower);
    scene.cluster.run();
    assert_eq!(scene.cluster.leader(), Some(follower));
    scene.leader = follower;
    assert_eq!(scene.ask([incr("n")]), [Answer::Int(6)]);
}

fn a_follower_is_current_long_before_a_failover(scene: &mut Scene) {
    defer(scene);
    let (old, followers) = (scene.leader, scene.followers());
    scene.cluster.cut(old);
    scene.cluster.tick(1);
    assert_eq!(followers.map(|node| deferred(scene, node)), [0, 0]);
    scene.leader = scene.cluster.wait_leader();
    assert_eq!(scene.ask([get("n")]), [value("5")]);
}

fn reads_at_a_follower_see_deferred_entries(scene: &mut Scene) {
    let follower = defer(scene);
    scene.cluster.ask_from(ReadFrom::Stale, follower, 1, get("n"));
    assert_eq!(scene.answers_at(follower), [value("4")]);
    increment(scene, 3);
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("n"));
    assert_eq!(scene.answers_at(follower), [value("8")]);
    assert_eq!(
        scene.cluster.nodes[follower]
            .store
            .counters()
            .reads_left_to_leader,
        0
    );
}

/// Checks that a follower applies the entry of this request as soon as an append says that it is committed.
fn is_not_deferred(scene: &mut Scene, request: impl FnOnce(&Scene) -> ForwardBody) {
    let follower = defer(scene);
    let before = status(scene, scene.leader, SHARD).last;
    let request = request(scene);
    assert_eq!(scene.ask([request]), [OK]);
    assert_eq!(scene.ask([put("b", "3")]), [OK]);
    assert!(status(scene, follower, SHARD).applied > before);
}

fn a_change_of_members_is_not_deferred(scene: &mut Scene) {
    is_not_deferred(scene, |scene| {
        ForwardBody::Manage(Manage::Change {
            add: Vec::new(),
            remove: vec![scene.cluster.nodes[scene.followers()[1]].store.id()],
        })
    });
}

fn a_split_is_not_deferred(scene: &mut Scene) {
    is_not_deferred(scene, |_| split());
}

fn a_step_of_a_merge_is_not_deferred(scene: &mut Scene) {
    is_not_deferred(scene, |_| ForwardBody::Manage(Manage::ReleaseStart));
}

fn a_delegated_snapshot_waits_for_no_tick(scene: &mut Scene) {
    let follower = defer(scene);
    let [own, other] = scene.followers().map(|node| status(scene, node, SHARD));
    let request = SnapshotRequest {
        shard: SHARD,
        id: 1,
        term: own.term,
        from: status(scene, scene.leader, SHARD).replica,
        to: own.replica,
        target: other.replica,
        index: own.commit,
    };
    let leader = scene.store().id().0;
    scene
        .cluster
        .peer(follower, leader, PeerMessage::SnapshotRequest(request));
    assert_eq!(scene.cluster.nodes[follower].store.counters().snapshots_begun, 1);
}

/// Its log has the changes of users, and the cluster's version.
fn the_controller_defers_nothing(scene: &mut Scene) {
    scene.cluster.tick(4);
    for id in 1..5 {
        scene.input(Input::Client(ClientRequest {
            id: RequestId(id),
            stream: id,
            target: Target::Shard(CONTROLLER),
            body: put("k", "v"),
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: 5_000,
            limit_ms: None,
            client: None,
        }));
        assert_eq!(scene.ask([]), [OK]);
    }
    for node in 0..3 {
        let status = status(scene, node, CONTROLLER);
        assert_eq!(status.applied, status.commit);
    }
}

/// Such a follower ignores appends while it has entries to apply (A15).
fn a_follower_that_is_short_of_memory_defers_nothing(scene: &mut Scene) {
    let follower = defer(scene);
    for node in scene.followers() {
        scene.cluster.nodes[node].store.set_short_of_memory(true);
    }
    increment(scene, 3);
    assert_eq!(deferred(scene, follower), 0);
}
