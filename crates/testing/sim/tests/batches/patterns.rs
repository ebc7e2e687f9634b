//! Scripted tests of subscriptions whose patterns are too costly for the budget of a turn (E15).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions. A *turn* is one iteration of a worker's event loop. Matching that
//! exceeds the turn's budget goes to background *jobs*. Codes such as E15 name rules in `docs/internals/rules.md`.

use quorate_model_redis::KeyEvents;
use quorate_sim::{SECOND, Setup, Violation};

use super::Played;
use super::stage::{A, B, COORDINATOR, Sent, Stage, expect};

scenes! {
    a_costly_publish_has_its_count_and_keeps_its_place
    writers_wait_for_a_store_that_matches_and_nobody_fails
    a_new_pattern_gets_nothing_that_has_arrived_before_it
}

/// Longer than it takes for a store to become overdue, and for a request to time out.
const JOB_US: u64 = 7 * SECOND;

/// A pattern that matches the names that end with `end`, and takes a million steps for [`long`].
fn costly(end: char) -> String {
    format!("*{}{end}", "?".repeat(500))
}

fn long(start: &str, end: char) -> String {
    format!("{start}{}{end}", "n".repeat(2_500))
}

/// A cluster with slow jobs, and a subscriber of these patterns on a node.
fn begin(seed: u64, node: usize, patterns: &[&str]) -> Result<(Stage, Sent), Violation> {
    let mut stage = Stage::of(Setup::new(3), seed)?;
    stage.world.set_key_events(A, KeyEvents::parse(b"K$").unwrap());
    let commands = Vec::from_iter(patterns.iter().map(|pattern| format!("psubscribe {pattern}")));
    let subscriber = stage.send(node, &commands.join("; "));
    stage.reply(subscriber)?;
    // A store must keep up for a while before it gets leases.
    stage.pass(1_000)?;
    stage.world.set_job_us(JOB_US);
    Ok((stage, subscriber))
}

fn replies(stage: &mut Stage, sent: Sent) -> Result<String, Violation> {
    for _ in 0..600 {
        if !stage.is_answered(sent) {
            stage.pass(100)?;
        }
    }
    Ok(stage.replies(sent)?.join(" "))
}

/// The last byte of the pattern of each message that a subscriber has got.
fn got(stage: &Stage, subscriber: Sent) -> String {
    let replies = stage.world.replies(subscriber.0);
    let messages = replies.iter().filter(|reply| reply.contains("pmessage"));
    messages
        .filter_map(|message| message.split(' ').nth(1)?.chars().last())
        .collect()
}

fn end(mut stage: Stage) -> Played {
    stage.world.set_job_us(100);
    stage.pass(JOB_US / 1000)?;
    stage.end()
}

fn a_costly_publish_has_its_count_and_keeps_its_place(seed: u64) -> Played {
    let (mut stage, subscriber) = begin(seed, COORDINATOR, &[&costly('x'), &costly('y'), "*y"])?;
    let channels = [long("", 'x'), "y".into(), long("", 'z'), long("", 'y')];
    let sent = stage.send(
        A,
        &channels.map(|channel| format!("publish {channel} m")).join("; "),
    );
    expect(&replies(&mut stage, sent)?, "1 1 0 2")?;
    expect(&got(&stage, subscriber), "xyyy")?;
    end(stage)
}

/// The subscriber's node leads one of the shards. The last write goes through the coordinator.
fn writers_wait_for_a_store_that_matches_and_nobody_fails(seed: u64) -> Played {
    let (mut stage, subscriber) = begin(seed, B, &[&costly('x'), "*y"])?;
    let [of_a, of_b] = ["{a}", "{b}"].map(|tag| long(tag, 'x'));
    for (command, so_far) in [
        (format!("set {of_a} 1"), "x"),
        (format!("set {of_b} 1"), "xx"),
        (format!("set {} 1", long("{a}", 'z')), "xx"),
        (format!("mset {of_a} 1 {{b}}y 1"), "xxxy"),
    ] {
        let sent = stage.send(A, &command);
        expect(&replies(&mut stage, sent)?, "OK")?;
        stage.pass(20)?;
        expect(&got(&stage, subscriber), so_far)?;
    }
    // A message that is quick to match does not pass one that is not.
    let first = stage.send(A, &format!("set {of_a} 2"));
    stage.pass(100)?;
    let second = stage.send(A, "set {a}y 2");
    for sent in [first, second] {
        expect(&replies(&mut stage, sent)?, "OK")?;
    }
    stage.pass(20)?;
    expect(&got(&stage, subscriber), "xxxyxy")?;
    end(stage)
}

/// Otherwise it would get the first write, and miss the second, which was matched on its arrival.
fn a_new_pattern_gets_nothing_that_has_arrived_before_it(seed: u64) -> Played {
    let (mut stage, old) = begin(seed | 1, B, &[&costly('x'), "*y"])?;
    let mut writes = Vec::new();
    for key in [long("{a}", 'x'), long("{a}", 'x'), "{a}y".into()] {
        writes.push(stage.send(A, &format!("set {key} 1")));
        stage.pass(100)?;
    }
    let new = stage.send(B, "psubscribe *");
    for sent in writes {
        expect(&replies(&mut stage, sent)?, "OK")?;
    }
    stage.pass(20)?;
    expect(&[got(&stage, old), got(&stage, new)].join("/"), "xxy/")?;
    end(stage)
}
