//! Which followers a leader reports as caught up, behind or missing, and whether a node may stop without
//! costing a shard its majority.

use std::collections::BTreeMap;

use quorate_proto::{MemberRole, PeerMessage, ShardHeartbeat, ShardMember, StopReport};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::{ShardId, StoreId};
use quorate_store::{Input, ReplicaStatus, obstacles_to_stop};

use super::scene::{Named, OK, SHARD, Scene, put, scenes};

scenes! {
    a_follower_that_waits_for_a_snapshot_is_missing
    a_silent_follower_of_an_idle_shard_is_missing
    a_follower_is_behind_only_after_a_long_delay
    an_election_makes_no_follower_missing
    asking_wakes_no_shard_and_a_loss_counts_at_once
    only_voters_that_their_own_stores_confirm_count
    both_halves_of_a_joint_configuration_need_a_majority
    the_voters_that_stay_must_reach_each_other
    the_report_of_a_deposed_leader_does_not_count
}

type Reports = BTreeMap<StoreId, StopReport>;

fn store(node: usize) -> StoreId {
    StoreId(node as u64 + 1)
}

/// What all stores report to a node that asks.
fn reports(scene: &Scene, asker: usize) -> Reports {
    let reports = scene.cluster.nodes.iter().map(|node| {
        let mut report = StopReport::default();
        node.store.report_for_stop(store(asker), &mut report);
        (node.store.id(), report)
    });
    reports.collect()
}

/// Why the data shard cannot do without a node.
fn obstacle(scene: &Scene, node: usize) -> Option<String> {
    obstacles_to_stop(store(node), &reports(scene, node)).remove(&SHARD)
}

fn not_caught_up(node: usize) -> Option<String> {
    Some(format!("store {} has not caught up", store(node)))
}

/// The data shard in the report of its leader.
fn led<'a>(scene: &Scene, reports: &'a mut Reports) -> &'a mut ShardHeartbeat {
    let led = &mut reports.get_mut(&store(scene.leader)).unwrap().led;
    led.iter_mut().find(|shard| shard.shard == SHARD).unwrap()
}

fn status(scene: &Scene, node: usize) -> ReplicaStatus {
    let replicas = scene.cluster.nodes[node].store.status(scene.cluster.times);
    replicas
        .into_iter()
        .find(|replica| replica.shard == SHARD)
        .unwrap()
}

fn shards_behind(scene: &Scene) -> u64 {
    scene
        .cluster
        .nodes
        .iter()
        .map(|node| node.store.shards_behind())
        .sum()
}

/// Loses the messages that match, by turning them into one that has no effect.
fn lose(scene: &mut Scene, matches: impl Fn(&PeerMessage) -> bool + 'static) {
    scene.cluster.tap = Box::new(move |message| {
        if matches(message) {
            *message = PeerMessage::ShardQuery { shard: ShardId(99) };
        }
    });
}

fn write_for(scene: &mut Scene, ticks: usize, mut after_each: impl FnMut(&Scene)) {
    for _ in 0..ticks {
        assert_eq!(scene.ask([put("a", &"x".repeat(200))]), [OK]);
        scene.cluster.tick(1);
        after_each(scene);
    }
}

fn wait_until_all_may_stop(scene: &mut Scene) {
    for _ in 0..2_000 {
        if (0..3).all(|node| obstacle(scene, node).is_none() && !status(scene, node).catching_up) {
            return assert_eq!(shards_behind(scene), 0);
        }
        scene.cluster.tick(1);
    }
    panic!("the replicas never count as current");
}

fn a_follower_that_waits_for_a_snapshot_is_missing(scene: &mut Scene) {
    let [late, other] = scene.followers();
    scene.cluster.cut(late);
    write_for(scene, 60, |_| {});
    // The first chunk arrives, and the snapshot is never complete.
    scene.cluster.tap = Box::new(|message| {
        if let PeerMessage::SnapshotChunk(chunk) = message {
            chunk.last = false;
        }
    });
    scene.cluster.rejoin(late);
    scene.cluster.tick(10);
    let replica = status(scene, late);
    assert!(replica.leader.is_some() && replica.catching_up, "{replica:?}");
    assert_eq!(shards_behind(scene), 1);
    assert_eq!(obstacle(scene, other), not_caught_up(late));
    assert_eq!(obstacle(scene, late), None, "the two others are a majority");
    lose(scene, |_| false);
    wait_until_all_may_stop(scene);
}

/// A replica whose log was damaged is silent like this, while its leader remembers that it had the whole log.
fn a_silent_follower_of_an_idle_shard_is_missing(scene: &mut Scene) {
    let [silent, other] = scene.followers();
    let replica = status(scene, silent).replica;
    lose(
        scene,
        move |message| matches!(message, PeerMessage::Raft(envelope) if envelope.message.to == replica),
    );
    scene.cluster.tick(80);
    assert_eq!(shards_behind(scene), 1);
    assert_eq!(obstacle(scene, other), not_caught_up(silent));
    lose(scene, |_| false);
    wait_until_all_may_stop(scene);
}

fn a_follower_is_behind_only_after_a_long_delay(scene: &mut Scene) {
    let [slow, other] = scene.followers();
    let replica = status(scene, slow).replica;
    let is_append = move |message: &PeerMessage| {
        matches!(message, PeerMessage::Raft(envelope) if envelope.message.to == replica
            && matches!(envelope.message.body, quorate_raft::MessageBody::Append { .. }))
    };
    lose(scene, is_append);
    assert_eq!(scene.ask([put("a", "3")]), [OK]);
    scene.cluster.tick(40);
    assert_eq!(shards_behind(scene), 0, "two seconds are no reason for an alarm");
    assert_eq!(obstacle(scene, other), not_caught_up(slow), "but for waiting");
    scene.cluster.tick(40);
    assert_eq!(shards_behind(scene), 1);
    lose(scene, |_| false);
    wait_until_all_may_stop(scene);
    write_for(scene, 100, |scene| {
        assert_eq!((shards_behind(scene), obstacle(scene, other)), (0, None));
    });
}

fn an_election_makes_no_follower_missing(scene: &mut Scene) {
    let old = scene.leader;
    // The followers' disks take a few ticks for the new leader's first entry.
    lose(scene, |message| {
        matches!(message, PeerMessage::Raft(envelope) if envelope.shard == SHARD
            && matches!(envelope.message.body, quorate_raft::MessageBody::AppendResponse { .. }))
    });
    scene.input(Input::Shutdown);
    scene.cluster.wait("another leader", |cluster| {
        cluster.leader().is_some_and(|leader| leader != old)
    });
    for _ in 0..5 {
        scene.cluster.tick(1);
        assert_eq!(shards_behind(scene), 0);
        assert!(obstacle(scene, old).is_some(), "a stop needs proof");
    }
}

fn asking_wakes_no_shard_and_a_loss_counts_at_once(scene: &mut Scene) {
    let [lost, other] = scene.followers();
    scene.cluster.tick(200);
    assert!((0..3).all(|node| status(scene, node).asleep && obstacle(scene, node).is_none()));
    scene.cluster.tick(2);
    assert!((0..3).all(|node| status(scene, node).asleep));
    scene.cluster.cut(lost);
    assert_eq!(obstacle(scene, other), not_caught_up(lost));
    scene.cluster.rejoin(lost);
    wait_until_all_may_stop(scene);
    scene.cluster.tick(200);
    assert!((0..3).all(|node| status(scene, node).asleep && obstacle(scene, node).is_none()));
}

fn only_voters_that_their_own_stores_confirm_count(scene: &mut Scene) {
    let [asker, other] = scene.followers();
    let with = |change: fn(&mut StopReport)| {
        let mut reports = reports(scene, asker);
        change(reports.get_mut(&store(other)).unwrap());
        obstacles_to_stop(store(asker), &reports).remove(&SHARD)
    };
    let says = |what: &str| Some(format!("store {} {what}", store(other)));
    assert_eq!(with(|_| {}), None);
    assert_eq!(with(|report| report.is_stopping = true), says("is about to stop"));
    assert_eq!(with(|report| report.is_slow = true), says("has a slow disk"));
    assert_eq!(
        with(|report| report.can_vote.extend([(SHARD, false)])),
        says("cannot vote until its replica is rebuilt")
    );
    for (silent, reason) in [
        (other, says("does not answer")),
        (scene.leader, Some("no leader has answered".to_owned())),
    ] {
        let mut reports = reports(scene, asker);
        reports.remove(&store(silent));
        assert_eq!(obstacles_to_stop(store(asker), &reports).remove(&SHARD), reason);
    }
}

fn both_halves_of_a_joint_configuration_need_a_majority(scene: &mut Scene) {
    use MemberRole::{Incoming, Learner, Outgoing, Voter};
    // Store 1 asks, and store 4 does not answer.
    let may_stop = |roles: &[MemberRole]| {
        let mut reports = reports(scene, 0);
        let member = |(id, role): (u64, &MemberRole)| ShardMember {
            replica: ReplicaId(id),
            store: StoreId(id),
            role: *role,
            is_pending: false,
        };
        led(scene, &mut reports).members = (1..).zip(roles).map(member).collect();
        !obstacles_to_stop(StoreId(1), &reports).contains_key(&SHARD)
    };
    assert!(!may_stop(&[Voter]) && !may_stop(&[Voter, Voter]) && !may_stop(&[Voter, Voter, Learner]));
    assert!(may_stop(&[Learner, Voter]) && may_stop(&[Voter, Voter, Voter, Learner]));
    assert!(!may_stop(&[Voter, Voter, Outgoing, Incoming]));
    assert!(!may_stop(&[Voter, Voter, Incoming, Outgoing]));
    assert!(may_stop(&[Outgoing, Voter, Voter, Incoming]));
}

fn the_voters_that_stay_must_reach_each_other(scene: &mut Scene) {
    let [one, other] = scene.followers();
    for (node, peer) in [(one, other), (other, one)] {
        let down = Input::PeerDown { store: store(peer) };
        scene.cluster.nodes[node]
            .store
            .handle(scene.cluster.times, down)
            .unwrap();
    }
    let reason = "the other voters are not connected to each other";
    assert_eq!(obstacle(scene, scene.leader).as_deref(), Some(reason));
    assert_eq!(obstacle(scene, one), None);
}

fn the_report_of_a_deposed_leader_does_not_count(scene: &mut Scene) {
    let [asker, other] = scene.followers();
    let mut reports = reports(scene, asker);
    let deposed = led(scene, &mut reports).clone();
    let newer = led(scene, &mut reports);
    newer.term = Term(newer.term.0 + 1);
    for member in &mut newer.members {
        member.is_pending = member.store == store(other);
    }
    for node in [asker, other] {
        reports.get_mut(&store(node)).unwrap().led.push(deposed.clone());
    }
    let obstacle = obstacles_to_stop(store(asker), &reports).remove(&SHARD);
    assert_eq!(obstacle, not_caught_up(other));
}
