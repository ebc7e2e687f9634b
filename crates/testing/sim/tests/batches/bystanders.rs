//! Counts the round trips of an MSET while another client's transaction is slow. The cluster is quiet and has its default
//! settings, and the MSET is first sent together with the slow request.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). A *pass*
//! is one execution of a batch, and a *round* is the scripts that a shard runs together. In an expected reply, `|`
//! separates alternatives.

use quorate_sim::script::{BatchStep, Fate, MILLISECOND};
use quorate_sim::{SECOND, Violation, World};

use super::Played;
use super::stage::{A, B, COORDINATOR, Sent, Stage, TRIP_US, expect};

scenes! {
    a_slow_script_delays_only_its_keys
    a_slow_script_at_a_shard_delays_only_that_shard
    a_script_that_follows_keys_delays_only_those
    large_transactions_delay_only_their_keys
    a_far_shard_delays_only_those_who_need_it
    a_slow_script_does_not_keep_the_others_of_its_batch
    a_script_shares_no_batch_with_unrelated_commands
}

const TRIPS_MAX: u64 = 8;

/// Its keys share their slots with `a` and `b`, which the slow requests have.
const NEIGHBORS: &str = "mset {a}near 1 {b}near 1";
/// It does not need the shard of `b`.
const WITHOUT_B: &str = "mset {a}near 1 c 1";

/// A stage on which a round trip takes [`TRIP_US`], and `far_trips` times as long to the node [`B`].
fn delayed(seed: u64, far_trips: u64) -> Result<Stage, Violation> {
    let mut stage = Stage::punctual(seed)?;
    stage.world.set_clocks_right();
    let links = String::from_iter((0..50).map(|at| format!(" link:{at} {}", at + 1)));
    stage.check(A, &format!("mset{links}"), "OK")?;
    stage.world.filter(move |passing| {
        let is_far = [passing.from, passing.to].contains(&B);
        Fate::Delay(if is_far { far_trips } else { 1 } * TRIP_US / 2)
    });
    stage.world.run_for(10 * TRIP_US)?;
    // The network has not always been so slow, so the coordinator has to learn how long its commits take now.
    (0..6).try_for_each(|_| stage.check(A, WITHOUT_B, "OK"))?;
    Ok(stage)
}

/// The passes and the rounds of scripts that have begun.
fn rounds(world: &World) -> u64 {
    let counters = (0..3).filter_map(|node| world.counters(node));
    counters
        .map(|counters| counters.batch_passes + counters.script_rounds)
        .sum()
}

/// Sends commands whose first pass or round takes a second.
fn send_slow(stage: &mut Stage, node: usize, commands: &[&str]) -> Result<Vec<Sent>, Violation> {
    // Storing the text of a script takes a round of its own.
    for text in commands
        .iter()
        .filter_map(|command| command.strip_prefix("eval ")?.split(' ').next())
    {
        stage.ask(node, &format!("script load {text}"))?;
    }
    let before = rounds(&stage.world);
    stage.world.set_round_us(SECOND);
    let sent = Vec::from_iter(commands.iter().map(|commands| stage.send(node, commands)));
    while rounds(&stage.world) == before {
        assert!(stage.world.now_us() < 60 * SECOND, "a pass begins");
        stage.pass(1)?;
    }
    stage.world.set_round_us(MILLISECOND);
    Ok(sent)
}

/// Repeats a command until `slow` is answered, which must take long enough to matter.
#[track_caller]
fn beside(stage: &mut Stage, slow: Sent, commands: &str, trips_max: u64) -> Played {
    let mut count = 0;
    while !stage.is_answered(slow) {
        let began_us = stage.world.now_us();
        stage.check(A, commands, "OK | nil")?;
        let trips = (stage.world.now_us() - began_us + TRIP_US / 2) / TRIP_US;
        let said = |trips| format!("{commands}, number {count}: {trips} trips");
        expect(&said(trips), &said(trips.min(trips_max)))?;
        count += 1;
    }
    expect(&format!("repeated: {}", count > 1), "repeated: true")
}

fn a_slow_script_delays_only_its_keys(seed: u64) -> Played {
    let mut stage = delayed(seed, 1)?;
    let slow = send_slow(
        &mut stage,
        A,
        &["eval return~redis.call('incr','a')+redis.call('incr','b') 2 a b"],
    )?[0];
    let same_keys = stage.send(B, "multi; incr a; incr b; exec");
    beside(&mut stage, slow, NEIGHBORS, TRIPS_MAX)?;
    expect(&(stage.reply(slow)? + &stage.reply(same_keys)?), "2[2 2]")?;
    stage.end()
}

fn a_slow_script_at_a_shard_delays_only_that_shard(seed: u64) -> Played {
    let mut stage = delayed(seed, 1)?;
    send_slow(&mut stage, A, &["eval return~redis.call('incr','b') 1 b"])?;
    let held_up = stage.send(A, "mset a 1 f 1");
    beside(&mut stage, held_up, WITHOUT_B, TRIPS_MAX)?;
    expect(&stage.reply(held_up)?, "OK")?;
    stage.end()
}

fn a_script_that_follows_keys_delays_only_those(seed: u64) -> Played {
    let mut stage = delayed(seed, 1)?;
    let follow =
        "local~k='0'while~1~do~local~n=redis.call('get','link:'..k)if~not~n~then~return~k~end~k=n~end";
    let slow = stage.send(A, &format!("eval {follow} 2 a b"));
    beside(&mut stage, slow, NEIGHBORS, TRIPS_MAX)?;
    expect(&stage.reply(slow)?, "50")?;
    stage.end()
}

/// The simulator takes no time for many keys or bytes, so a long pass stands for that.
fn large_transactions_delay_only_their_keys(seed: u64) -> Played {
    let mut stage = delayed(seed, 1)?;
    let many = String::from_iter((0..600).map(|nth| format!(" {{a}}{nth} 1 {{b}}{nth} 1")));
    let long = "v".repeat(600_000);
    for (large, bystander, trips_max) in [
        (format!("mset{many}"), NEIGHBORS, TRIPS_MAX),
        (format!("mset{many}"), "get {b}other", 1),
        (format!("mset a {long} b {long}"), "mset c 1 f 1", TRIPS_MAX),
    ] {
        let slow = send_slow(&mut stage, A, &[&large])?[0];
        beside(&mut stage, slow, bystander, trips_max)?;
        expect(&stage.reply(slow)?, "OK")?;
    }
    stage.end()
}

fn a_far_shard_delays_only_those_who_need_it(seed: u64) -> Played {
    let mut stage = delayed(seed, 5)?;
    for _ in 0..3 {
        let slow = stage.send(A, "mset a 1 b 1");
        beside(&mut stage, slow, WITHOUT_B, TRIPS_MAX)?;
        expect(&stage.reply(slow)?, "OK")?;
    }
    stage.end()
}

/// Both scripts come in one turn of the coordinator. Their pass is given up, and the next ones are quick.
fn a_slow_script_does_not_keep_the_others_of_its_batch(seed: u64) -> Played {
    let mut stage = delayed(seed, 1)?;
    let scripts = [
        "eval return~redis.call('incr','a') 2 a b",
        "eval return~redis.call('incr','f') 2 c f",
    ];
    let began_us = stage.world.now_us();
    for sent in send_slow(&mut stage, COORDINATOR, &scripts)? {
        expect(&stage.reply(sent)?, "1")?;
    }
    expect(
        &format!("{} s", (stage.world.now_us() - began_us) / SECOND),
        "0 s",
    )?;
    stage.end()
}

/// Both wait for the keys of an earlier batch, so they can begin at the same moment. The coordinator cannot know yet
/// whether the script is slow.
fn a_script_shares_no_batch_with_unrelated_commands(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let script = "return~redis.call('set','a',1)";
    stage.ask(COORDINATOR, &format!("script load {script}"))?;
    let committed = |stage: &Stage| stage.world.counters(COORDINATOR).unwrap().batches_committed;
    for (command, batches) in [
        ("mset a 1 b 1".into(), "2"),
        (format!("eval {script} 2 a b"), "3"),
    ] {
        stage.pass(100)?;
        let before = committed(&stage);
        let (earlier, prepare) = stage.stop_at(BatchStep::Prepare, "mset a 0 b 0 c 0")?;
        let [one, other] = [command.as_str(), "mset c 1 f 1"].map(|command| stage.send(COORDINATOR, command));
        stage.pass(30)?;
        stage.deliver(prepare);
        for sent in [earlier, one, other] {
            expect(&stage.reply(sent)?, "OK")?;
        }
        expect(&(committed(&stage) - before).to_string(), batches)?;
    }
    stage.end()
}
