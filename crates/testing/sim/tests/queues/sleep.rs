//! Scripted tests of hibernation: idle shards stop sending heartbeats, and wake when they must (rules Z).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first. `ask`
//! sends a command to a node and checks the reply. The rules are listed in `docs/internals/rules.md`.

use quorate_proto::{PeerMessage, Topic, TopicKind};
use quorate_raft::Role;
use quorate_sim::script::{Fate, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation, World};

use super::scene::{SOON_US, Scene};

const TICK_US: u64 = 20 * MILLISECOND;
const TIMEOUT_US: u64 = 10 * TICK_US;

scenes! {
    x_14_idle_shards_send_nothing_and_wake_for_a_write_or_a_lost_leader
    x_23_followers_elect_when_their_leader_restarts_at_once
    x_23_a_follower_that_lags_keeps_the_shard_awake
    silence_is_noticed_as_soon_as_without_sleep
    a_leader_that_hears_nobody_steps_down
    lost_coalesced_heartbeats_wake_and_cause_no_election
    deadlines_of_keys_fields_and_sessions_wake
    what_is_left_of_a_deleted_key_is_swept_first
    requests_wake_and_listeners_do_not
}

fn drowsy() -> Setup {
    let mut setup = Setup::new(3);
    setup.plan.store.sleep_after_ticks = 5;
    setup
}

fn sleepers(world: &World) -> usize {
    (0..3)
        .flat_map(|node| world.status(node))
        .filter(|replica| replica.asleep)
        .count()
}

fn role(world: &World, node: usize) -> Option<Role> {
    world.replica(node, 1).map(|replica| replica.role)
}

impl Scene {
    fn asleep(setup: Setup, seed: u64) -> Result<Self, Violation> {
        let mut scene = Self::of(setup, seed)?;
        scene.await_sleep()?;
        Ok(scene)
    }

    fn await_sleep(&mut self) -> Result<(), Violation> {
        let world = &mut self.world;
        let all = 3 * (world.shards().len() - 1);
        world.wait_until("idle shards sleep", 5 * SECOND, |world| sleepers(world) == all)?;
        for replica in (0..3).flat_map(|node| world.status(node)) {
            assert_eq!(
                replica.asleep,
                replica.shard.0 != 0,
                "the controller alone is awake"
            );
            assert!(!(replica.asleep && replica.lease), "asleep there is no lease");
        }
        Ok(())
    }

    fn messages_in_a_second(&mut self) -> Result<u64, Violation> {
        let sent = |world: &World| -> u64 {
            (0..9)
                .map(|link| world.traffic(link / 3, link % 3).messages)
                .sum()
        };
        let before = sent(&self.world);
        self.world.run_for(SECOND)?;
        Ok(sent(&self.world) - before)
    }
}

fn x_14_idle_shards_send_nothing_and_wake_for_a_write_or_a_lost_leader(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy().shards(48), seed)?;
    // In each of 25 intervals: 4 for the controller's shard, and at most 18 coalesced heartbeats. The others would add 192 if awake.
    let sent = scene.messages_in_a_second()?;
    assert!(sent < 25 * 26, "idle shards send no messages: {sent}");
    scene.ask(0, "set {t}k v", "OK")?;
    scene.world.run_for(2 * TICK_US)?;
    assert_eq!(sleepers(&scene.world), 3 * 47, "a write wakes its shard alone");
    scene.await_sleep()?;
    scene.world.crash(0);
    scene
        .world
        .wait_until("sleeping followers elect", 6 * TIMEOUT_US, |world| {
            (1..=48).all(|shard| world.followed_leader(shard).is_some_and(|leader| leader != 0))
        })?;
    scene.ask(1, "get {t}k", "v")?;
    scene.world.start_node(0);
    scene.await_sleep()
}

fn x_23_followers_elect_when_their_leader_restarts_at_once(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy().shards(9), seed)?;
    let leader = scene.nodes[0];
    // Drop the old leader's pre-votes, which would wake the followers.
    let mute = scene.world.filter(move |passing| match passing.kind() {
        MessageKind::PreVote if passing.from == leader => Fate::Drop,
        _ => Fate::Pass,
    });
    scene.world.crash(leader);
    scene.world.start_node(leader);
    scene
        .world
        .wait_until("sleeping followers elect", 4 * TIMEOUT_US, |world| {
            world.followed_leader(1).is_some_and(|new| new != leader)
        })?;
    scene.world.unfilter(mute);
    scene.await_sleep()?;
    scene.end()
}

fn x_23_a_follower_that_lags_keeps_the_shard_awake(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy(), seed)?;
    let [leader, lagging, _] = scene.nodes;
    let starved = scene.world.filter(move |passing| match passing.kind() {
        MessageKind::Append if passing.to == lagging => Fate::Drop,
        _ => Fate::Pass,
    });
    scene.ask(leader, "set {t}k v", "OK")?;
    scene.world.run_for(2 * TICK_US)?;
    for _ in 0..200 {
        assert_eq!(sleepers(&scene.world), 0, "nobody sleeps while a follower lags");
        scene.world.run_for(TICK_US / 4)?;
    }
    scene.world.unfilter(starved);
    scene.await_sleep()?;
    scene.world.await_equal(1, 0)?;
    scene.end()
}

/// No connection breaks in these faults.
fn silence_is_noticed_as_soon_as_without_sleep(seed: u64) -> Result<(), Violation> {
    let faults: [fn(&mut World, [usize; 3]); 3] = [
        |world, [leader, ..]| world.pause(leader, SECOND),
        |world, [leader, others @ ..]| others.into_iter().for_each(|to| world.cut_one_way(leader, to)),
        // The worker of shard 1 is stuck. If there are others, their coalesced heartbeats go on.
        |world, [leader, ..]| {
            let mut has_company = false;
            world.filter(move |passing| match passing.message {
                PeerMessage::CoalescedHeartbeat(coalesced_heartbeat) if passing.from == leader => {
                    has_company |= coalesced_heartbeat.worker > 0;
                    if coalesced_heartbeat.worker == u8::from(has_company) {
                        Fate::Drop
                    } else {
                        Fate::Pass
                    }
                }
                PeerMessage::Raft(envelope) if passing.from == leader && envelope.shard.0 == 1 => Fate::Drop,
                _ => Fate::Pass,
            });
        },
    ];
    for fault in faults {
        let mut scene = Scene::asleep(drowsy().shards(3), seed)?;
        let [leader, others @ ..] = scene.nodes;
        fault(&mut scene.world, scene.nodes);
        // The longest election timeout that a follower draws.
        scene
            .world
            .wait_until("sleeping followers campaign in time", 2 * TIMEOUT_US, |world| {
                others
                    .iter()
                    .any(|node| role(world, *node) != Some(Role::Follower))
            })?;
        scene
            .world
            .wait_until("sleeping followers elect", 3 * TIMEOUT_US, |world| {
                world.followed_leader(1).is_some_and(|new| new != leader)
            })?;
    }
    Ok(())
}

fn a_leader_that_hears_nobody_steps_down(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy(), seed)?;
    let [leader, others @ ..] = scene.nodes;
    others
        .into_iter()
        .for_each(|from| scene.world.cut_one_way(from, leader));
    scene.world.wait_until(
        "a leader without a quorum steps down",
        2 * TIMEOUT_US + TICK_US,
        |world| role(world, leader) != Some(Role::Leader),
    )?;
    scene.world.await_leader(1)?;
    scene.world.heal_network();
    scene.end()
}

fn lost_coalesced_heartbeats_wake_and_cause_no_election(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy(), seed)?;
    let leaders = scene.world.leaders(1);
    for (sender, for_us) in [(0, 2 * TICK_US), (1, 2 * TICK_US), (1, SECOND)] {
        let from = scene.nodes[sender];
        let lossy = scene.world.filter(move |passing| match passing.kind() {
            MessageKind::CoalescedHeartbeat if passing.from == from => Fate::Drop,
            _ => Fate::Pass,
        });
        scene.world.run_for(for_us + MILLISECOND)?;
        scene.world.unfilter(lossy);
        scene
            .world
            .wait_until("a missing coalesced heartbeat wakes", TIMEOUT_US, |world| {
                sleepers(world) < 3
            })?;
        scene.await_sleep()?;
        assert_eq!(scene.world.leaders(1), leaders);
    }
    scene.end()
}

fn deadlines_of_keys_fields_and_sessions_wake(seed: u64) -> Result<(), Violation> {
    let mut setup = drowsy();
    setup.plan.store.session_ttl_ms = 1000;
    let mut scene = Scene::asleep(setup, seed)?;
    let leader = scene.nodes[0];
    let applied = |world: &World| world.replica(leader, 1).map(|replica| replica.applied);
    for line in [
        "set {t}k v px 1000",
        "hsetex {t}h px 1000 fields 1 f v",
        "incr {t}n",
    ] {
        let commands = if line.contains("px") {
            scene.commands(&[line])
        } else {
            scene.once(line)
        };
        let ticket = scene.world.send(leader, commands);
        scene.reply(ticket, SOON_US)?;
        let written = applied(&scene.world);
        scene.await_sleep()?;
        assert_eq!(applied(&scene.world), written, "it sleeps before the deadline");
        scene
            .world
            .wait_until("a deadline wakes", SECOND + SOON_US, |world| {
                applied(world) > written
            })?;
        scene.await_sleep()?;
    }
    scene.end()
}

fn what_is_left_of_a_deleted_key_is_swept_first(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy(), seed)?;
    let leader = scene.nodes[0];
    let before = scene.world.engine_bytes(leader)?.unwrap_or_default();
    let members = Vec::from_iter((0..3000).map(|member| format!("m{member}"))).join(" ");
    scene.ask(leader, &format!("sadd {{t}}s {members}"), "3000")?;
    scene.await_sleep()?;
    scene.ask(leader, "del {t}s", "1")?;
    scene.await_sleep()?;
    assert!(scene.world.engine_bytes(leader)? < Some(before + 3000));
    scene.end()
}

fn requests_wake_and_listeners_do_not(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::asleep(drowsy(), seed)?;
    let [leader, next, other] = scene.nodes;
    let topic = Topic {
        kind: TopicKind::Pattern,
        name: "*".into(),
    };
    scene.world.subscribe(other, topic, 1);
    scene.world.track(other, true);
    scene.confirm(other)?;
    scene.world.run_for(2 * TIMEOUT_US)?;
    scene.world.take_notices(other);
    scene.world.run_for(SECOND)?;
    assert!(
        scene.world.take_notices(other).is_empty(),
        "sleeping leaders answer probes"
    );
    assert_eq!(sleepers(&scene.world), 3);

    scene.ask(next, "get {t}k", "nil")?;
    assert!(sleepers(&scene.world) < 3, "a request wakes");
    scene.await_sleep()?;
    let blocked = scene.block(leader, "blpop {t}l 1")?;
    scene.expect(blocked, SECOND + SOON_US, "nil")?;
    scene.await_sleep()?;
    scene.split()?;
    scene.await_sleep()?;
    scene.world.shut_down(leader);
    scene
        .world
        .wait_until("a node that stops hands over", SOON_US, |world| {
            world.followed_leader(1).is_some_and(|new| new != leader)
        })?;
    scene.end()
}
