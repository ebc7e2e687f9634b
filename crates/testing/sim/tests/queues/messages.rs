//! Scripted tests of pub/sub delivery across leader changes, reconnects and retries (rules E).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::KeyEvents;
use quorate_proto::{Publication, Topic, TopicKind};
use quorate_sim::script::{Fate, MessageKind};
use quorate_sim::{SECOND, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    a_message_outlives_a_leader_that_dies_before_it_sends
    a_message_that_is_not_committed_is_never_delivered
    a_store_that_connects_again_gets_what_it_has_missed
    a_repeat_publishes_nothing
    receivers_are_counted_while_their_store_is_connected
    keys_expire_in_order_after_all_nodes_have_restarted
}

/// Every node has a subscriber of all channels.
fn begin(seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::new(seed)?;
    scene.listen(&scene.nodes.clone(), "*")?;
    Ok(scene)
}

/// Asserts which messages and keyspace events these nodes have delivered.
fn expect_delivered(scene: &Scene, nodes: &[usize], expected: &[&str]) {
    for node in nodes {
        let publications = scene
            .world
            .delivered(*node)
            .iter()
            .flat_map(|entry| &entry.publications);
        let text = |publication: &Publication| match publication {
            Publication::Message { payload, .. } => payload.escape_ascii().to_string(),
            Publication::Read { .. } => unreachable!("no client tracks keys"),
            Publication::Overdue(_) => unreachable!("the store keeps it to itself"),
            Publication::KeyEvent { event, key, .. } | Publication::FieldEvent { event, key, .. } => {
                format!("{} {}", event.escape_ascii(), key.escape_ascii())
            }
        };
        let delivered: Vec<_> = publications.map(text).collect();
        assert!(
            delivered == expected,
            "a node delivers what the scene expects\nnode {node}: {delivered:?}"
        );
    }
}

fn a_message_outlives_a_leader_that_dies_before_it_sends(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, others @ ..] = scene.nodes;
    scene.ask(leader, "publish news sent", "3")?;
    scene.world.run_for(SOON_US)?;
    scene.world.filter(move |passing| {
        if passing.from == leader && passing.kind() == MessageKind::PubSub {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    // The others have applied the first of these, and do not know that the second is committed.
    scene.send(leader, "publish news applied");
    scene.world.run_for(SOON_US)?;
    scene.send(leader, "eval return redis.call('publish', 'news', 'committed')");
    (scene.world).wait_until("a message is committed", SOON_US, |world| {
        world.delivered(leader).len() == 3
    })?;
    expect_delivered(&scene, &others, &["sent"]);
    scene.world.crash(leader);
    scene.world.run_for(ELECTED_US)?;
    expect_delivered(&scene, &others, &["sent", "applied", "committed"]);
    for node in others {
        let late: Vec<_> = scene
            .world
            .delivered(node)
            .iter()
            .map(|entry| entry.is_late)
            .collect();
        assert!(late == [false, true, true], "what is sent again says so");
    }
    scene.end()
}

fn a_message_that_is_not_committed_is_never_delivered(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, others @ ..] = scene.nodes;
    let deaf = scene.world.filter(move |passing| {
        let may_pass = passing.from != leader || passing.kind() == MessageKind::PubSub;
        if may_pass { Fate::Pass } else { Fate::Drop }
    });
    let mut lost = scene.commands(&["publish news lost"]);
    lost.timeout_ms = 100;
    scene.world.send(leader, lost);
    scene.world.run_for(ELECTED_US)?;
    scene.world.unfilter(deaf);
    scene.ask(others[0], "publish news kept", "3")?;
    scene.world.run_for(SECOND)?;
    expect_delivered(&scene, &scene.nodes, &["kept"]);
    scene.end()
}

fn a_store_that_connects_again_gets_what_it_has_missed(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    let [leader, away, _] = scene.nodes;
    scene.ask(leader, "publish news before", "3")?;
    scene.world.run_for(SOON_US)?;
    scene.world.isolate(away);
    scene.send(leader, "publish news meanwhile");
    scene.world.run_for(5 * SECOND)?;
    scene.world.rejoin(away);
    scene.world.run_for(SECOND)?;
    expect_delivered(&scene, &scene.nodes, &["before", "meanwhile"]);
    scene.end()
}

fn a_repeat_publishes_nothing(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(seed)?;
    for line in [
        "publish news plain",
        "eval return redis.call('publish', 'news', 'scripted')",
    ] {
        let once = scene.once(line);
        for ticket in scene.nodes.map(|node| scene.repeat(node, &once)) {
            scene.expect(ticket, SOON_US, "3")?;
        }
    }
    scene.world.run_for(SOON_US)?;
    expect_delivered(&scene, &scene.nodes, &["plain", "scripted"]);
    scene.end()
}

fn receivers_are_counted_while_their_store_is_connected(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, away, other] = scene.nodes;
    let topic = |kind, name: &'static str| Topic {
        kind,
        name: name.into(),
    };
    scene.world.subscribe(away, topic(TopicKind::Channel, "news"), 2);
    scene.world.subscribe(other, topic(TopicKind::Pattern, "n*"), 1);
    scene.world.run_for(SOON_US)?;
    scene.ask(leader, "publish news a", "3")?;
    scene.world.isolate(away);
    scene.world.run_for(SECOND)?;
    scene.ask(leader, "eval return redis.call('publish', 'news', 'b')", "1")?;
    scene.world.rejoin(away);
    scene.world.run_for(SECOND)?;
    scene.ask(leader, "publish news c", "3")?;
    scene.end()
}

fn keys_expire_in_order_after_all_nodes_have_restarted(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    scene
        .world
        .set_key_events(node, KeyEvents::parse(b"Ex").expect("valid letters"));
    scene.world.run_for(SECOND)?;
    scene.world.power_loss_everywhere();
    scene.world.start_all();
    scene.world.await_leader(1)?;
    scene.world.run_for(SECOND)?;
    scene.listen(&scene.nodes.clone(), "*")?;
    let transaction = scene.commands(&[
        "set {t}a 1 px 103",
        "eval return redis.call('set', '{t}b', 1, 'px', 101)",
        "set {t}c 1 px 102",
    ]);
    let ticket = scene.world.send(node, transaction);
    scene.expect(ticket, SECOND, "OK OK OK")?;
    scene.world.run_for(ELECTED_US)?;
    expect_delivered(
        &scene,
        &scene.nodes,
        &["expired {t}b", "expired {t}c", "expired {t}a"],
    );
    scene.end()
}
