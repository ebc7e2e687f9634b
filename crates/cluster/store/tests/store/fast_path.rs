//! The fast path is refused whenever a request would have to wait, for example for a lock.

use quorate_proto::{Answer, ForwardBody, Op, Query, Run};
use quorate_raft::Role;
use quorate_store::{FastPath, ReadFrom, RequestId, kv};

use super::scene::*;

scenes! {
    the_sets_of_a_turn_share_an_entry_in_their_order
    a_read_does_not_pass_a_set_of_its_connection
    the_fast_path_needs_a_lease
    the_fast_path_waits_for_what_a_follower_has_shown
    a_prepared_slot_closes_the_fast_path
    sets_are_not_bundled_behind_a_split
    a_bundled_set_breaks_a_watch_before_it_is_applied
    sets_whose_entry_is_replaced_run_at_the_next_leader
}

const STREAM: u64 = 7;

fn set(scene: &mut Scene, key: &str, value: &str) -> bool {
    let ForwardBody::Write(op) = put(key, value) else {
        unreachable!()
    };
    let (times, slot) = (scene.cluster.times, kv::slot_of(key.as_bytes()));
    let id = RequestId(scene.store().under_way() as u64);
    scene.store().write(times, id, STREAM, slot, &op, 60_000)
}

fn read(scene: &mut Scene, key: &'static str) -> Option<Answer> {
    let (times, slot) = (scene.cluster.times, kv::slot_of(key.as_bytes()));
    scene
        .store()
        .read(times, STREAM, slot, &Query::Get { key: key.into() })
}

fn the_sets_of_a_turn_share_an_entry_in_their_order(scene: &mut Scene) {
    let before = scene.store().counters().proposals;
    assert!(set(scene, "a", "3") && set(scene, "b", "4") && set(scene, "a", "5"));
    scene.send(incr("a"), None);
    assert!(set(scene, "a", "9"));
    assert_eq!(scene.ask([]), [OK, OK, OK, Answer::Int(6), OK]);
    assert_eq!(scene.store().counters().proposals - before, 3);
    assert_eq!(scene.ask([get("a"), get("b")]), [value("9"), value("4")]);
    scene.digest();
}

fn a_read_does_not_pass_a_set_of_its_connection(scene: &mut Scene) {
    assert!(set(scene, "a", "3"));
    assert_eq!([read(scene, "a"), read(scene, "b")], [None, Some(value("2"))]);
    assert_eq!(scene.ask([]), [OK]);
    assert_eq!(read(scene, "a"), Some(value("3")));
}

fn the_fast_path_needs_a_lease(scene: &mut Scene) {
    assert_eq!(read(scene, "a"), Some(value("1")));
    scene.cluster.times.mono_us += 2_000_000;
    assert_eq!(read(scene, "a"), None);
}

fn the_fast_path_waits_for_what_a_follower_has_shown(scene: &mut Scene) {
    let [follower, _] = scene.followers();
    scene.cluster.nodes[scene.leader].log_stalls = true;
    assert_eq!(scene.ask([put("a", "3")]), []);
    scene.cluster.tick(3);
    scene.cluster.ask_from(ReadFrom::Follower, follower, 1, get("a"));
    assert_eq!(scene.answers_at(follower), [value("3")]);
    assert_eq!(read(scene, "a"), None);
}

fn a_prepared_slot_closes_the_fast_path(scene: &mut Scene) {
    scene.prepare_a(1);
    assert_eq!((read(scene, "a"), set(scene, "a", "3")), (None, false));
    assert_eq!(scene.ask([commit(1)]), [OK]);
    assert_eq!(
        (read(scene, "a"), set(scene, "a", "3")),
        (Some(value("10")), true)
    );
}

fn sets_are_not_bundled_behind_a_split(scene: &mut Scene) {
    // The split must not get its index before these.
    assert!(set(scene, "a", "3") && set(scene, "b", "4"));
    scene.send(split(), None);
    assert!(!set(scene, "b", "5"));
    assert_eq!(scene.ask([]), [OK, OK, OK]);
}

fn a_bundled_set_breaks_a_watch_before_it_is_applied(scene: &mut Scene) {
    let marks = scene.ask([command(&[kv::commands::FINGERPRINT, "a"]).into_body(0, false)]);
    let exec = Run {
        is_transaction: true,
        watched: vec![("a".into(), kv::watches::numbers(&marks[0])[0])],
        ..command(&["incr", "a"])
    };
    // The same value, so that no fingerprint shows it.
    assert!(set(scene, "a", "1"));
    scene.ask([ForwardBody::Write(Op::Run(Box::new(exec)))]);
    assert_eq!(scene.ask([get("a")]), [value("1")]);
}

fn sets_whose_entry_is_replaced_run_at_the_next_leader(scene: &mut Scene) {
    let others = scene.followers();
    scene.cluster.cut(scene.leader);
    assert!(set(scene, "a", "3") && set(scene, "b", "4") && set(scene, "a", "5"));
    scene.cluster.wait("another leader", |cluster| {
        let mut replicas = others
            .iter()
            .flat_map(|node| cluster.nodes[*node].store.status(cluster.times));
        replicas.any(|replica| replica.shard == SHARD && replica.role == Role::Leader)
    });
    scene.cluster.rejoin(scene.leader);
    assert_eq!(scene.after(10), [OK, OK, OK]);
    assert_eq!(scene.ask([get("a"), get("b")]), [value("5"), value("4")]);
}
