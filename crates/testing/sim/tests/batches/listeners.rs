//! Scripted tests of a worker's tables of subscribers and of tracked keys, on real connections (rules E).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions. The rules are listed in `docs/internals/rules.md`.

use quorate_model_redis::KeyEvents;
use quorate_sim::Violation;

use super::Played;
use super::stage::{A, B, COORDINATOR, Sent, Stage, expect};

scenes! {
    a_subscriber_that_leaves_takes_no_other_with_it
    every_reader_of_a_key_is_told_of_its_change_once
    a_broadcast_has_the_keys_of_its_prefixes
    noloop_hides_only_the_own_writes
    a_restarted_node_keeps_the_order_of_resent_messages
}

/// What a connection has got after its first `skipped` replies.
fn pushed(stage: &mut Stage, sent: Sent, skipped: usize) -> Result<String, Violation> {
    stage.pass(200)?;
    Ok(stage.world.replies(sent.0)[skipped..].join(" "))
}

/// A client that tracks keys with these options, and the one to which it redirects its invalidations. They have different
/// workers, if the node has several.
fn tracker(stage: &mut Stage, options: &str) -> Result<(Sent, Sent), Violation> {
    let target = stage.send(B, "client id; subscribe __redis__:invalidate");
    let id = stage.replies(target)?.remove(0);
    let client = stage.send(B, &format!("client tracking on redirect {id}{options}"));
    expect(&stage.reply(client)?, "OK")?;
    Ok((client, target))
}

/// The keys that a target of [`tracker`] has been told of.
fn invalidated(stage: &mut Stage, target: Sent) -> Result<String, Violation> {
    // The channel's name is shown up to its first underscore.
    Ok(pushed(stage, target, 2)?
        .replace("[message  [", "")
        .replace("]]", ""))
}

fn run(stage: &mut Stage, client: Sent, command: &str) -> Result<Sent, Violation> {
    let sent = stage.send_more(client, command);
    stage.reply(sent).map(|_| sent)
}

/// With three workers, each has two of the subscribers.
fn a_subscriber_that_leaves_takes_no_other_with_it(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let subscribers = [(); 6].map(|()| stage.send(B, "subscribe news"));
    for subscriber in subscribers {
        stage.reply(subscriber)?;
    }
    stage.check(A, "publish news first", "6")?;
    stage.send_more(subscribers[0], "unsubscribe news");
    stage.world.disconnect(subscribers[1].0);
    stage.pass(200)?;
    stage.check(A, "pubsub numsub news", "[news 4]")?;
    stage.check(A, "publish news second", "4")?;
    let left = pushed(&mut stage, subscribers[0], 1)?;
    expect(&left, "[message news first] [unsubscribe news 0]")?;
    for subscriber in &subscribers[2..] {
        let got = pushed(&mut stage, *subscriber, 1)?;
        expect(&got, "[message news first] [message news second]")?;
    }
    stage.end()
}

/// With three workers, two of the readers share one.
fn every_reader_of_a_key_is_told_of_its_change_once(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let mut targets = Vec::new();
    for _ in 0..4 {
        let (client, target) = tracker(&mut stage, "")?;
        run(&mut stage, client, "get a")?;
        targets.push(target);
    }
    stage.check(A, "set a 1; set a 2; set b 1", "OK")?;
    for target in targets {
        expect(&invalidated(&mut stage, target)?, "a")?;
    }
    stage.end()
}

fn a_broadcast_has_the_keys_of_its_prefixes(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let (leaving, _) = tracker(&mut stage, " bcast prefix {a}x")?;
    let mut targets = Vec::new();
    for _ in 0..3 {
        targets.push(tracker(&mut stage, " bcast prefix {a}x prefix {b}")?.1);
    }
    stage.world.disconnect(leaving.0);
    stage.pass(200)?;
    for key in ["{a}x1", "{a}y", "{b}z"] {
        stage.check(A, &format!("set {key} 1"), "OK")?;
        stage.pass(200)?;
    }
    for target in targets {
        expect(&invalidated(&mut stage, target)?, "{a}x1 {b}z")?;
    }
    stage.end()
}

fn noloop_hides_only_the_own_writes(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let (client, target) = tracker(&mut stage, " noloop")?;
    run(&mut stage, client, "get b; set b 1")?;
    expect(&invalidated(&mut stage, target)?, "")?;
    stage.check(A, "set b 2", "OK")?;
    expect(&invalidated(&mut stage, target)?, "b")?;
    stage.end()
}

/// A node gives its receipts, restarts with its clock behind, and gets a subscriber before its peers connect.
fn a_restarted_node_keeps_the_order_of_resent_messages(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.set_key_events(A, KeyEvents::parse(b"K$").unwrap());
    let old = stage.send(COORDINATOR, "psubscribe *");
    stage.reply(old)?;
    stage.pass(1_000)?;
    for key in ["{a}1", "{b}2", "{a}3", "{b}4"] {
        stage.check(A, &format!("set {key} x"), "OK")?;
    }
    stage.world.crash(COORDINATOR);
    stage.world.isolate(COORDINATOR);
    stage.world.jump_wall_clock(COORDINATOR, -3_000);
    stage.world.start_node(COORDINATOR);
    stage.pass(50)?;
    let connection = stage.world.connect_for_bytes(COORDINATOR).unwrap();
    stage.world.say(connection, &[vec!["psubscribe", "*"]]);
    stage.pass(20)?;
    stage.world.rejoin(COORDINATOR);
    stage.pass(2_000)?;
    let bytes = stage.world.receive(connection).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let got = Vec::from_iter(text.lines().filter_map(|line| Some(line.split_once('}')?.1)));
    let sorted = Vec::from_iter(
        ["1", "2", "3", "4"]
            .into_iter()
            .filter(|number| got.contains(number)),
    );
    expect(&got.join(" "), &sorted.join(" "))?;
    stage.end()
}
