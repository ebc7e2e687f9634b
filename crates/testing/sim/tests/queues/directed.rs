//! Scripted tests of sending messages only to the stores and workers that want them (rule E13).
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first.
//! `ask` sends a command to a node and checks the reply. Codes such as E13 name rules in `docs/internals/rules.md`.

use quorate_proto::{PeerMessage, PubSubMessage, Publication};
use quorate_redis_shard::Notice;
use quorate_sim::script::Fate;
use quorate_sim::{SECOND, Setup, Violation};

use super::scene::{ELECTED_US, SOON_US, Scene};

scenes! {
    a_message_moves_as_many_bytes_on_nine_nodes_as_on_three
    a_worker_without_a_matching_subscriber_gets_no_message
    a_subscription_that_a_leader_has_not_heard_of_misses_nothing_silently
    a_subscription_made_during_an_outage_gets_its_messages
    a_subscription_made_while_its_node_is_ignored_gets_its_messages
    a_loss_among_skipped_messages_is_noticed
    a_failover_resends_nothing_from_before_a_subscription
    a_failover_after_many_skipped_messages_ends_no_subscription
}

/// The second node has a subscriber of another channel than `news`.
fn begin(setup: Setup, seed: u64) -> Result<Scene, Violation> {
    let mut scene = Scene::of(setup, seed)?;
    scene.listen(&[scene.nodes[1]], "other")?;
    scene.world.run_for(SOON_US)?;
    Ok(scene)
}

fn publish(scene: &mut Scene, channel: &str, payload: &str) -> Result<(), Violation> {
    let ticket = scene.send(scene.nodes[0], &format!("publish {channel} {payload}"));
    scene.reply(ticket, ELECTED_US).map(drop)
}

/// What the second node has delivered, followed by `lost` if it has disconnected its subscribers.
fn outcome(scene: &mut Scene) -> Vec<String> {
    let node = scene.nodes[1];
    let is_lost = scene.world.take_notices(node).contains(&Notice::MessagesLost);
    let publications = scene
        .world
        .delivered(node)
        .iter()
        .flat_map(|entry| &entry.publications);
    let payloads = publications.filter_map(|publication| match publication {
        Publication::Message { payload, .. } => {
            Some(payload.escape_ascii().take(10).map(char::from).collect())
        }
        _ => None,
    });
    payloads.chain(is_lost.then(|| "lost".into())).collect()
}

fn expect(mut scene: Scene, expected: &[&str]) -> Result<(), Violation> {
    let found = outcome(&mut scene);
    assert!(
        found == expected,
        "a subscriber gets its messages, or is disconnected if one is lost\n{found:?}"
    );
    scene.end()
}

/// Every node has subscribers, and one of them wants the messages.
fn a_message_moves_as_many_bytes_on_nine_nodes_as_on_three(seed: u64) -> Result<(), Violation> {
    const MESSAGES: u64 = 100;
    let bytes_per_message = |nodes: usize| {
        let mut scene = Scene::of(Setup::new(nodes as u64).replicas(3), seed)?;
        let leader = scene.nodes[0];
        scene.listen(&Vec::from_iter(0..nodes), "other")?;
        scene.listen(&[(leader + 1) % nodes], "news")?;
        scene.world.count_bytes();
        let mut moved = [0; 3];
        for (phase, total) in moved.iter_mut().enumerate() {
            for _ in 0..MESSAGES {
                if phase == 2 {
                    scene.send(leader, &format!("publish news {}", "v".repeat(128)));
                }
                scene.world.run_for(SOON_US / 25)?;
            }
            let links = (0..nodes).flat_map(|peer| [(leader, peer), (peer, leader)]);
            let links = links.filter(|(from, to)| from != to);
            *total = links.map(|(from, to)| scene.world.traffic(from, to).bytes).sum();
        }
        let (idle, busy) = (moved[1] - moved[0], moved[2] - moved[1]);
        Ok((busy - idle) / MESSAGES)
    };
    let (three, nine): (u64, u64) = (bytes_per_message(3)?, bytes_per_message(9)?);
    assert!(
        three > 3 * 128 && nine * 100 <= three * 105,
        "a message goes only to the nodes that want it\n{three} and {nine} bytes"
    );
    Ok(())
}

/// Even seeds have three workers, of which the second has the shard, and the last has the subscribers.
fn a_worker_without_a_matching_subscriber_gets_no_message(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), 2 * seed)?;
    scene.nodes[1] = scene.nodes[0];
    scene.listen(&[scene.nodes[0]], "mine")?;
    for (channel, payload) in [
        ("other", "1"),
        ("mine", "2"),
        ("other", "3"),
        ("mine", "4"),
        ("news", "5"),
    ] {
        publish(&mut scene, channel, payload)?;
    }
    scene.world.run_for(SECOND)?;
    expect(scene, &["2", "4"])
}

fn a_subscription_that_a_leader_has_not_heard_of_misses_nothing_silently(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let [leader, node, _] = scene.nodes;
    scene.meddle((node, leader), |_| Fate::Delay(SECOND));
    scene.listen(&[node], "news")?;
    publish(&mut scene, "news", "missed")?;
    scene.world.run_for(2 * SECOND)?;
    expect(scene, &["lost"])
}

fn a_subscription_made_during_an_outage_gets_its_messages(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let node = scene.nodes[1];
    scene.world.isolate(node);
    scene.world.run_for(SECOND)?;
    scene.listen(&[node], "news")?;
    publish(&mut scene, "news", "kept")?;
    scene.world.rejoin(node);
    scene.world.run_for(ELECTED_US)?;
    expect(scene, &["kept"])
}

/// The leader has not heard that the subscriber's node has the cluster's first users (U3). Their connection lasts.
fn a_subscription_made_while_its_node_is_ignored_gets_its_messages(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let [leader, node, _] = scene.nodes;
    let filter = scene.world.filter(move |passing| match passing.message {
        PeerMessage::Users(_) if (passing.from, passing.to) == (node, leader) => Fate::Drop,
        _ => Fate::Pass,
    });
    scene.world.change_users(leader, 1);
    scene.world.run_for(3 * SECOND)?;
    scene.listen(&[node], "news")?;
    scene.world.unfilter(filter);
    scene.world.run_for(SECOND)?;
    scene.ask(leader, "publish news kept", "1")?;
    scene.world.run_for(SECOND)?;
    expect(scene, &["kept"])
}

fn a_loss_among_skipped_messages_is_noticed(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let [leader, node, _] = scene.nodes;
    publish(&mut scene, "news", "skipped")?;
    let filter = scene.meddle((leader, node), |message| match message {
        PubSubMessage::Ordered { .. } => Fate::Drop,
        _ => Fate::Pass,
    });
    scene.send(leader, "publish other dropped");
    scene.send(leader, "publish news skipped");
    scene.world.run_for(SOON_US / 10)?;
    scene.send(leader, "publish news skipped");
    scene.world.run_for(SOON_US / 10)?;
    scene.world.unfilter(filter);
    scene.world.run_for(SECOND)?;
    expect(scene, &["lost"])
}

/// The server would disconnect a subscriber that is offered a message from before its subscription (E3).
fn a_failover_resends_nothing_from_before_a_subscription(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3), seed)?;
    let [leader, node, _] = scene.nodes;
    publish(&mut scene, "news", "before")?;
    scene.listen(&[node], "news")?;
    publish(&mut scene, "nobody", "skipped")?;
    scene.world.crash(leader);
    scene.world.run_for(ELECTED_US)?;
    scene.ask(node, "publish news after", "1")?;
    expect(scene, &["after"])
}

/// More is published between two probes than the next leader keeps.
fn a_failover_after_many_skipped_messages_ends_no_subscription(seed: u64) -> Result<(), Violation> {
    let mut scene = begin(Setup::new(3).no_log_gc(), seed)?;
    let [leader, node, other] = scene.nodes;
    scene.meddle((node, leader), |_| Fate::Drop);
    scene.meddle((node, other), |message| match message {
        PubSubMessage::Probe(_) => Fate::Delay(SECOND),
        _ => Fate::Pass,
    });
    for _ in 0..9 {
        publish(&mut scene, "news", &"x".repeat(600 << 10))?;
    }
    scene.world.run_for(SOON_US / 10)?;
    scene.world.crash(leader);
    scene.world.run_for(ELECTED_US)?;
    let found = outcome(&mut scene);
    assert!(
        found.last().is_none_or(|last| last != "lost"),
        "subscriptions end only if messages are lost"
    );
    Ok(())
}
