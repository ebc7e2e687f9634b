//! Scripted tests of when a subscription is confirmed, and when it is ended because messages were lost (rules E4 and
//! E5).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. Codes such as E4 name rules in `docs/internals/rules.md`.

use quorate_model_redis::KeyEvents;
use quorate_proto::{Topic, TopicKind};
use quorate_redis_shard::Notice;
use quorate_sim::script::Fate;
use quorate_sim::{SECOND, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    what_is_confirmed_is_known_to_a_distant_leader
    a_silent_store_holds_up_one_confirmation
    a_long_outage_ends_subscriptions_only_if_messages_were_lost
    no_message_is_delivered_behind_an_untold_gap
    a_message_that_no_process_has_kept_is_missed
    a_loss_is_noticed_whatever_the_clocks_say
    a_subscription_from_an_election_stays
    failovers_restarts_and_splits_end_no_subscription
}

fn subscribe(scene: &mut Scene) -> Result<u64, Violation> {
    let topic = Topic {
        kind: TopicKind::Channel,
        name: "news".into(),
    };
    scene.world.subscribe(scene.nodes[1], topic, 1);
    scene.confirm(scene.nodes[1])
}

/// The second node has a subscriber. It has missed a message from before, which does not concern it.
fn begin(seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::new(seed)?;
    scene.world.run_for(SOON_US)?;
    scene.ask(scene.nodes[0], "publish news old", "0")?;
    scene.world.run_for(SOON_US)?;
    subscribe(&mut scene)?;
    Ok(scene)
}

fn publish(scene: &mut Scene, node: usize) -> Result<(), Violation> {
    let ticket = scene.send(node, "publish news new");
    scene.reply(ticket, ELECTED_US).map(drop)
}

fn expect_loss(scene: &mut Scene, is_lost: bool) {
    let notices = scene.world.take_notices(scene.nodes[1]);
    let expected = is_lost.then_some(Notice::MessagesLost);
    assert!(
        notices == expected.as_slice(),
        "subscriptions end if messages are lost, and only then\n{notices:?}"
    );
}

fn what_is_confirmed_is_known_to_a_distant_leader(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, node, _] = scene.nodes;
    for from in scene.nodes {
        scene.meddle((from, leader), |_| Fate::Delay(SOON_US / 2));
    }
    scene.listen(&[node], "*")?;
    scene.ask(leader, "publish news a", "1")?;
    scene
        .world
        .set_key_events(node, KeyEvents::parse(b"E$").expect("valid letters"));
    scene.confirm(node)?;
    scene.ask(leader, "set {t}a 1", "OK")?;
    scene.world.run_for(SOON_US)?;
    assert!(
        scene.world.delivered(node).len() == 2,
        "a confirmed setting is in force"
    );
    scene.end()
}

fn a_silent_store_holds_up_one_confirmation(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [_, node, silent] = scene.nodes;
    for _ in 0..2 {
        let mute = scene.meddle((silent, node), |_| Fate::Drop);
        let took_us = [subscribe(&mut scene)?, scene.confirm(node)?];
        assert!(
            took_us[0] > SOON_US && took_us[1] < SOON_US,
            "a silent store is waited for once\n{took_us:?}"
        );
        scene.world.unfilter(mute);
        scene.world.run_for(SECOND)?;
    }
    scene.end()
}

fn a_long_outage_ends_subscriptions_only_if_messages_were_lost(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, away, _] = scene.nodes;
    for (publishes, seconds, is_lost) in [(true, 5, false), (false, 11, false), (true, 11, true)] {
        scene.world.isolate(away);
        scene.world.run_for(SECOND)?;
        scene.ask(leader, "set {t}a 1", "OK")?;
        if publishes {
            publish(&mut scene, leader)?;
        }
        scene.world.run_for(seconds * SECOND)?;
        scene.world.rejoin(away);
        scene.world.run_for(ELECTED_US)?;
        expect_loss(&mut scene, is_lost);
    }
    scene.end()
}

fn no_message_is_delivered_behind_an_untold_gap(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, node, _] = scene.nodes;
    let mute = scene.meddle((leader, node), |_| Fate::Drop);
    publish(&mut scene, leader)?;
    scene.world.run_for(SOON_US)?;
    scene.world.unfilter(mute);
    publish(&mut scene, leader)?;
    scene
        .world
        .wait_until("a message is delivered", SECOND, |world| {
            world.delivered(node).len() == 1
        })?;
    expect_loss(&mut scene, true);
    scene.end()
}

fn a_message_that_no_process_has_kept_is_missed(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, away, other] = scene.nodes;
    scene.world.isolate(away);
    publish(&mut scene, leader)?;
    // Enough that the engines are made durable, and no start applies the message again.
    scene.ask(leader, &format!("set {{t}}a {}", "x".repeat(5000)), "OK")?;
    scene.world.run_for(SECOND)?;
    scene.world.crash(leader);
    scene.world.crash(other);
    scene.world.start_all();
    scene.world.run_for(ELECTED_US)?;
    scene.world.rejoin(away);
    scene.world.run_for(ELECTED_US)?;
    expect_loss(&mut scene, true);
    scene.end()
}

fn a_loss_is_noticed_whatever_the_clocks_say(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, away, _] = scene.nodes;
    scene.world.isolate(away);
    scene.world.run_for(ELECTED_US)?;
    scene.world.jump_wall_clock(away, 60_000);
    subscribe(&mut scene)?;
    publish(&mut scene, leader)?;
    scene.world.run_for(11 * SECOND)?;
    scene.world.rejoin(away);
    scene.world.run_for(ELECTED_US)?;
    expect_loss(&mut scene, true);
    scene.end()
}

fn a_subscription_from_an_election_stays(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let leader = scene.nodes[0];
    publish(&mut scene, leader)?;
    scene.world.run_for(11 * SECOND)?;
    scene.world.crash(leader);
    subscribe(&mut scene)?;
    scene.world.run_for(ELECTED_US)?;
    expect_loss(&mut scene, false);
    scene.end()
}

fn failovers_restarts_and_splits_end_no_subscription(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [one, node, other] = scene.nodes;
    for (leader, crashes) in [(one, false), (other, false), (one, true), (other, true)] {
        scene.world.transfer_leader(1, leader)?;
        publish(&mut scene, leader)?;
        scene.ask(leader, &format!("set {{t}}a {}", "x".repeat(5000)), "OK")?;
        if crashes {
            // A heartbeat tells the followers what is committed.
            scene.world.run_for(SOON_US / 2)?;
            scene.world.crash(leader);
        } else {
            scene.world.shut_down(leader);
        }
        scene
            .world
            .wait_until("a node stops", ELECTED_US, |world| !world.is_up(leader))?;
        scene.world.start_node(leader);
        scene.world.run_for(SOON_US)?;
        // It leads again as soon as it can, and knows nothing of the messages before.
        scene.world.transfer_leader(1, leader)?;
        publish(&mut scene, leader)?;
    }
    scene.split()?;
    publish(&mut scene, node)?;
    scene.world.run_for(SECOND)?;
    assert!(
        scene.world.delivered(node).len() == 9,
        "a node delivers what the scene expects"
    );
    expect_loss(&mut scene, false);
    scene.end()
}
