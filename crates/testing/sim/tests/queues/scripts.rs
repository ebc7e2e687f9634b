//! Scripted tests of Lua scripts (rules X): their order relative to other writes, retries, limits and leader changes. A
//! *round* is a batch of scripts that one shard runs in sequence.
//!
//! `Scene` is a simulated cluster, by default of three nodes and one data shard, which `nodes[0]` leads at first. `ask`
//! sends a command to a node and checks the reply. Codes such as R8 name rules in `docs/internals/rules.md`.

use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Violation};
use quorate_store::{ClientOutcome, Refusal};

use super::scene::{ELECTED_US, SOON_US, Scene};

const COUNT: &str = "eval return redis.call('incr', '{t}n')";

scenes! {
    a_script_sees_the_writes_before_it_and_those_behind_it_wait
    a_script_runs_again_if_an_entry_is_appended_under_its_round
    a_round_that_outlasts_its_leader_leaves_nothing
    a_repeat_in_the_same_round_does_not_run
    a_script_that_is_cut_off_leaves_nothing
    the_writes_of_a_round_have_the_time_that_its_scripts_have_seen
    a_watched_key_keeps_a_script_from_running
    scripts_and_commands_give_collections_different_generations
    a_write_behind_a_long_round_outlasts_its_timeout
    a_write_whose_round_takes_too_long_is_refused
    effects_outside_the_shard_are_refused
}

fn a_script_sees_the_writes_before_it_and_those_behind_it_wait(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, follower, _] = scene.nodes;
    scene.world.set_round_us(250 * MILLISECOND);
    let tickets = scene.pipeline(follower, ["incr {t}n", COUNT, "incr {t}n", "get {t}n"]);
    scene.world.run_for(SOON_US)?;
    // A read of another connection waits only if it is of the script's key.
    let [other_key, same_key] = ["get {t}other", "get {t}n"].map(|read| scene.send(leader, read));
    scene.expect(other_key, SOON_US, "nil")?;
    scene.expect(same_key, SECOND, "3")?;
    for (ticket, reply) in tickets.into_iter().zip(["1", "2", "3", "3"]) {
        scene.expect(ticket, SECOND, reply)?;
    }
    scene.end()
}

fn a_script_runs_again_if_an_entry_is_appended_under_its_round(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, follower, _] = scene.nodes;
    scene.world.set_round_us(2 * SECOND);
    let script = scene.send(leader, COUNT);
    scene.world.run_for(SOON_US)?;
    scene.world.set_round_us(MILLISECOND);
    scene.split()?;
    scene.world.run_for(SECOND)?;
    // In database 0 the new shard takes this while the old one runs the script.
    let plain = scene.send(follower, "incr {t}n");
    let mut replies = [scene.reply(script, ELECTED_US)?, scene.reply(plain, ELECTED_US)?];
    replies.sort();
    assert_eq!(replies, ["1", "2"], "no write is lost to a script");
    let rounds = |node| {
        scene
            .world
            .counters(node)
            .map_or(0, |counters| counters.script_rounds)
    };
    assert!(
        scene.nodes.map(rounds).iter().sum::<u64>() == 2,
        "a script runs again behind a new entry"
    );
    scene.ask(follower, "get {t}n", "2")?;
    scene.end()
}

fn a_round_that_outlasts_its_leader_leaves_nothing(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let [leader, follower, _] = scene.nodes;
    scene.world.set_round_us(SECOND);
    let first = scene.send(leader, COUNT);
    scene.world.run_for(SOON_US)?;
    scene.world.set_round_us(MILLISECOND);
    scene.world.transfer_leader(1, follower)?;
    scene.expect(first, SOON_US, "1")?;
    scene.world.transfer_leader(1, leader)?;
    // The old round ends while this one runs.
    scene.world.set_round_us(2 * SECOND);
    scene.ask(leader, COUNT, "2")?;
    scene.ask(follower, "get {t}n", "2")?;
    scene.end()
}

fn a_repeat_in_the_same_round_does_not_run(seed: u64) -> Result<(), Violation> {
    // With one worker, different connections are served in the order in which they send.
    let mut scene = Scene::new(seed | 1)?;
    let leader = scene.nodes[0];
    let once = scene.once(COUNT);
    let tickets = [
        scene.repeat(leader, &once),
        scene.repeat(leader, &once),
        scene.send(leader, COUNT),
    ];
    for (ticket, reply) in tickets.into_iter().zip(["1", "1", "2"]) {
        scene.expect(ticket, SOON_US, reply)?;
    }
    assert_eq!(
        scene
            .world
            .counters(leader)
            .map(|counters| counters.script_rounds),
        Some(1)
    );
    scene.ask(leader, "get {t}n", "2")?;
    scene.end()
}

fn a_script_that_is_cut_off_leaves_nothing(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    scene.listen(&[node], "news")?;
    let begin = "eval redis.call('incr', '{t}n') redis.call('publish', 'news', 'early')";
    let endless = format!("{begin} while true do pcall(function() while true do end end) end");
    scene.ask(node, &endless, "CUTOFF")?;
    scene.ask(node, &format!("{begin} return string.rep('x', 1e8)"), "CUTOFF")?;
    let transaction = scene.commands(&["incr {t}n", &endless, "incr {t}n"]);
    let ticket = scene.world.send(node, transaction);
    scene.expect(ticket, SOON_US, "1 CUTOFF 2")?;
    assert_eq!(
        scene.world.delivered(node),
        [],
        "a script that is cut off publishes nothing"
    );
    // As in Redis, an error undoes nothing.
    scene.ask(node, &format!("{begin} error('late')"), "ERR")?;
    scene.ask(node, "get {t}n", "3")?;
    // Replies may overtake messages.
    scene.world.run_for(SOON_US)?;
    assert_eq!(scene.world.delivered(node).len(), 1);
    scene.end()
}

fn the_writes_of_a_round_have_the_time_that_its_scripts_have_seen(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let leader = scene.nodes[0];
    scene.ask(leader, "set {t}n 5 px 200", "OK")?;
    scene.world.set_round_us(800 * MILLISECOND);
    let tickets = scene.pipeline(leader, [COUNT, "incr {t}n", COUNT]);
    // This read stops waiting for the writes (R8), and finds the key expired while the round runs.
    scene.world.run_for(300 * MILLISECOND)?;
    let read = scene.send(leader, "get {t}n");
    for (ticket, reply) in tickets.into_iter().zip(["6", "7", "8"]) {
        scene.expect(ticket, SECOND, reply)?;
    }
    scene.expect(read, SECOND, "nil")?;
    scene.end()
}

fn a_watched_key_keeps_a_script_from_running(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let node = scene.nodes[1];
    let mut transaction = scene.commands(&["incr {t}n", COUNT]);
    transaction.run.watched.push(("{t}n".into(), 7));
    let ticket = scene.world.send(node, transaction);
    scene.expect(ticket, SOON_US, "nil")?;
    scene.ask(node, "get {t}n", "nil")?;
    scene.end()
}

fn scripts_and_commands_give_collections_different_generations(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let (node, long) = (scene.nodes[0], "x".repeat(5_000));
    scene.ask(node, &format!("rpush {{t}}a a {long}"), "2")?;
    scene.ask(
        node,
        "eval return redis.call('rpush', '{t}b', 'b', string.rep('x', 5000))",
        "2",
    )?;
    scene.ask(node, &format!("rpush {{t}}c c {long}"), "2")?;
    for name in ["a", "b", "c"] {
        scene.ask(node, &format!("lindex {{t}}{name} 0"), name)?;
    }
    scene.end()
}

/// O5. Only a write with a limit is refused.
fn a_write_behind_a_long_round_outlasts_its_timeout(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    let leader = scene.nodes[0];
    scene.world.set_round_us(2 * SECOND);
    let script = scene.send(leader, COUNT);
    scene.world.run_for(SOON_US)?;
    let [patient, hurried] = [None, Some(300)].map(|limit_ms| {
        scene.nodes.map(|node| {
            let mut write = scene.commands(&["sadd {t}set a"]);
            (write.timeout_ms, write.limit_ms) = (300, limit_ms);
            scene.world.send(node, write)
        })
    });
    scene.world.run_for(400 * MILLISECOND)?;
    for ticket in hurried {
        let outcome = scene.world.outcome(ticket);
        let is_refused = matches!(outcome, Some(ClientOutcome::NotApplied(_)));
        assert!(
            is_refused,
            "a write that waits is refused by its deadline: {outcome:?}"
        );
    }
    scene.expect(script, ELECTED_US, "1")?;
    scene.world.run_for(SECOND)?;
    for ticket in patient {
        let outcome = scene.world.outcome(ticket);
        assert!(
            matches!(outcome, Some(ClientOutcome::Done(_))),
            "a running script is progress: {outcome:?}"
        );
    }
    scene.end()
}

/// A write must be refused at its limit, even if its round is still running.
fn a_write_whose_round_takes_too_long_is_refused(seed: u64) -> Result<(), Violation> {
    // With one worker, different connections are served in the order in which they send.
    let mut scene = Scene::new(seed | 1)?;
    let leader = scene.nodes[0];
    scene.world.set_round_us(SECOND);
    let mut count = 0;
    for hurried in 0..3 {
        let tickets = [0, 1, 2].map(|at| {
            let mut write = scene.commands(&[if at == 1 { "incr {t}n" } else { COUNT }]);
            // All bypass the sessions, or they would not arrive in order.
            write.limit_ms = Some(write.timeout_ms);
            if at == hurried {
                (write.timeout_ms, write.limit_ms) = (300, Some(300));
            }
            scene.world.send(leader, write)
        });
        scene.world.run_for(400 * MILLISECOND)?;
        let outcome = scene.world.outcome(tickets[hurried]);
        let is_refused = matches!(outcome, Some(ClientOutcome::NotApplied(_)));
        assert!(
            is_refused,
            "a write of a round is refused by its deadline\n{outcome:?}"
        );
        for at in (0..3).filter(|at| *at != hurried) {
            count += 1;
            scene.expect(tickets[at], ELECTED_US, &count.to_string())?;
        }
    }
    scene.ask(leader, "get {t}n", "6")?;
    scene.end()
}

/// The request does not declare the key `f`, which the split leaves in the other shard.
fn effects_outside_the_shard_are_refused(seed: u64) -> Result<(), Violation> {
    let mut scene = Scene::new(seed)?;
    scene.database = 0;
    scene.split()?;
    let commands = scene.commands(&[COUNT, "set f 1"]);
    let ticket = scene.world.send(scene.nodes[1], commands);
    scene.world.run_for(ELECTED_US)?;
    assert!(
        matches!(
            scene.world.outcome(ticket),
            Some(ClientOutcome::NotApplied(Refusal::NeedsCoordinator(_)))
        ),
        "a shard stores no row of another"
    );
    scene.ask(scene.nodes[1], COUNT, "1")?;
    scene.end()
}
