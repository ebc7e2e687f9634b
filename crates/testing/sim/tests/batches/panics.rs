//! Scripted tests of what Redis clients see when a bug panics in their request (O4), or when an element's row is not
//! found.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`,
//! `Finish`). In an expected reply, `|` separates alternatives. Codes such as O4 name rules in
//! `docs/internals/rules.md`.

use quorate_sim::script::BatchStep::LockSlots;

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_A, Stage, expect};

scenes! {
    a_panic_fails_one_command_and_is_not_repeated
    a_script_runs_again_after_a_panic_in_an_uncommitted_entry
    a_panic_in_a_hold_fails_one_transaction_of_its_batch
    a_member_whose_row_is_missed_stays_in_its_sorted_set_once
}

const FAILED: &str = "ERR internal error…";

fn panics(stage: &Stage) -> u64 {
    let counters = (0..stage.world.node_count()).filter_map(|node| stage.world.counters(node));
    counters.map(|counters| counters.request_panics).sum()
}

fn a_panic_fails_one_command_and_is_not_repeated(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.world.panic_at_reads_of(Some(b"poison"));
    for node in [A, B, COORDINATOR] {
        for commands in [
            "get poison",
            "mget a poison",
            "blpop poison 0",
            "blpop b poison 0",
            "multi; incr a; incr b; get poison; exec",
            // The panic passes through Lua's frames, where the script must not be able to catch it.
            "eval redis.call('incr',KEYS[1])pcall(redis.call,'get',KEYS[2]) 2 a {a}poison",
        ] {
            let before = panics(&stage);
            stage.check(node, commands, FAILED)?;
            stage.pass(120)?;
            expect(
                &format!("{commands}: {}", panics(&stage) - before),
                &format!("{commands}: 1"),
            )?;
        }
    }
    stage.check(A, INCREMENT, "[1 1]")?;
    stage.check(B, "eval return~redis.call('incr',KEYS[1]) 1 a", "2")?;
    stage.world.panic_at_reads_of(None);
    stage.end()
}

/// The panic comes only while the entry is executed in advance, and not when it is applied.
fn a_script_runs_again_after_a_panic_in_an_uncommitted_entry(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let count = "eval return~redis.call('incr',KEYS[1]) 1 {a}poison";
    stage.check(A, count, "1")?;
    stage.pass(200)?;
    let slow = stage.slow_commits(SHARD_A, 100);
    let write = stage.send(A, "incr {a}poison");
    stage.pass(5)?;
    stage.world.panic_at_reads_of(Some(b"poison"));
    let script = stage.send(A, count);
    stage.pass(30)?;
    stage.world.panic_at_reads_of(None);
    stage.world.unfilter(slow);
    expect(&stage.reply(write)?, "2")?;
    expect(&stage.reply(script)?, "3")?;
    expect(&panics(&stage).to_string(), "1")?;
    stage.end()
}

fn a_panic_in_a_hold_fails_one_transaction_of_its_batch(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let failing = format!(
        "multi; incr a; get poison; once {} 1 exec",
        stage.ask(A, "once open")?
    );
    stage.world.panic_at_reads_of(Some(b"poison"));
    // The three wait for this one, and so come into one batch.
    let (_, hold) = stage.stop_at(LockSlots, "mset c 1 f 1")?;
    let sent = [INCREMENT, &failing, INCREMENT].map(|commands| stage.send(A, commands));
    stage.pass(5)?;
    stage.deliver(hold);
    for (sent, reply) in sent.into_iter().zip(["[1 1] | [2 2]", FAILED, "[1 1] | [2 2]"]) {
        expect(&stage.reply(sent)?, reply)?;
    }
    // The error is its answer for good.
    stage.world.panic_at_reads_of(None);
    stage.check(B, &failing, FAILED)?;
    stage.check(B, "mget a b", "[2 2]")?;
    stage.end()
}

fn a_member_whose_row_is_missed_stays_in_its_sorted_set_once(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let members = Vec::from_iter((0..200).map(|nth| format!("m{nth}")));
    let scored = String::from_iter(
        (0..)
            .zip(&members)
            .map(|(score, member)| format!(" {score} {member}")),
    );
    stage.check(A, &format!("zadd board{scored}"), "200")?;
    stage.check(
        A,
        "multi; zrange board 0 -1; zadd board 500 m7; zinterstore out 1 board weights 0; exec",
        &format!("[[{}] 0 200]", members.join(" ")),
    )?;
    // Here the member is known only once the pass has all pages of the tree.
    let script = "redis.call('zadd',KEYS[1],600,redis.call('zrange',KEYS[1],0,-1)[1]or'none')\
                  return~redis.call('zinterstore',KEYS[2],1,KEYS[1],'weights',0)";
    stage.check(A, &format!("eval {script} 2 board out"), "200")?;
    stage.end()
}
