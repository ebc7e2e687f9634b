//! Scripted tests of ONCE, WATCH, MGET and pipelines across shards.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). In an
//! expected reply, `|` separates alternatives.

use quorate_resp::PipelineOrder;
use quorate_sim::Setup;
use quorate_sim::script::BatchStep::{LockSlots, OptimisticRead};
use quorate_sim::script::MessageKind;

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_A, SHARD_B, Stage, expect, is_raft_of};

scenes! {
    a_status_waits_for_a_finish
    two_attempts_meet_in_one_batch
    a_session_is_forgotten_before_its_finish
    an_mget_sees_a_write_that_was_proposed_before_it
    a_watch_sees_a_write_that_was_proposed_before_it
    a_watch_sees_a_write_of_its_own_batch
    a_watch_sees_a_key_that_a_batch_has_made_and_flushed
    a_repeat_carries_its_watch
    work_is_announced_after_it_is_written
    a_blocking_move_announces_work_after_it_is_written
    nothing_overtakes_a_script_with_an_undeclared_key
    work_is_not_announced_after_a_failure
    work_is_not_announced_after_a_pop_that_has_failed
}

/// The transaction only reads its first key.
fn a_status_waits_for_a_finish(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let id = stage.ask(A, "once open")?;
    let finish = stage.leave_prepared(&format!("multi; get b; incr a; once {id} 1 exec"), "[nil 1]")?;
    // A new leader knows the slots from the prepared row alone.
    stage.world.transfer_leader(SHARD_B, A)?;
    let status = stage.send(B, &format!("once status {id} 1 b"));
    stage.pass(50)?;
    stage.deliver(finish);
    expect(&stage.reply(status)?, "[ran [nil 1]]")?;
    stage.end()
}

fn two_attempts_meet_in_one_batch(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let write = format!(
        "multi; incr a; incr b; once {} 1 exec",
        stage.ask(A, "once open")?
    );
    let (_, hold) = stage.stop_at(LockSlots, "mset c 1 f 1")?;
    let attempts = [A, B].map(|node| stage.send(node, &write));
    stage.pass(5)?;
    stage.deliver(hold);
    for attempt in attempts {
        expect(&stage.reply(attempt)?, "[1 1]")?;
    }
    stage.check(COORDINATOR, &write, "[1 1]")?;
    stage.check(A, "mget a b", "[1 1]")?;
    stage.end()
}

/// An answer that is recorded now would make the session look as if its earlier write had never run.
fn a_session_is_forgotten_before_its_finish(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup.plan.store.sessions_max = 4;
    let mut stage = Stage::of(setup, seed)?;
    let id = stage.ask(B, "once open")?;
    let earlier = format!("once {id} 1 incr f");
    stage.check(B, &earlier, "1")?;
    let finish = stage.leave_prepared(&format!("multi; incr b; incr a; once {id} 2 exec"), "[1 1]")?;
    for _ in 0..8 {
        let other = stage.ask(B, "once open")?;
        stage.ask(B, &format!("once {other} 1 incr {{f}}other"))?;
        stage.pass(200)?;
    }
    stage.check(B, &earlier, "UNKNOWN…")?;
    stage.deliver(finish);
    stage.check(B, "get b", "1")?;
    stage.check(B, &earlier, "UNKNOWN… | 1")?;
    stage.end()
}

fn an_mget_sees_a_write_that_was_proposed_before_it(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.slow_commits(SHARD_A, 30);
    let write = stage.send(A, "set a 1");
    stage.pass(5)?;
    let (read, look) = stage.stop_at(OptimisticRead, "mget a b")?;
    stage.reply(write)?;
    stage.check(B, "set b 1", "OK")?;
    stage.deliver(look);
    expect(&stage.reply(read)?, "[1 1]")?;
    stage.end()
}

fn a_watch_sees_a_write_that_was_proposed_before_it(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.slow_commits(SHARD_A, 30);
    stage.send(A, "multi; set a 1; del a; incr {a}ran; exec");
    stage.pass(5)?;
    let watch = stage.send(B, "watch a b; get {a}ran");
    let seen = stage.reply(watch)?;
    let exec = stage.send_more(watch, INCREMENT);
    expect(&stage.reply(exec)?, if seen == "nil" { "nil" } else { "[1 1]" })?;
    stage.end()
}

/// A watch is not broken by a write to another key in the same slot.
fn a_watch_sees_a_write_of_its_own_batch(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let watches = ["watch a", "watch {a}other"].map(|watch| stage.send(B, watch));
    stage.pass(10)?;
    let (_, hold) = stage.stop_at(LockSlots, "mset c 1 f 1")?;
    let write = stage.send(A, "multi; set a 1; del a; incr b; exec");
    stage.pass(5)?;
    let [broken, unbroken] = watches.map(|watch| stage.send_more(watch, "multi; incr b; exec"));
    stage.pass(5)?;
    stage.deliver(hold);
    expect(&stage.reply(write)?, "[OK 1 1]")?;
    expect(&stage.reply(broken)?, "nil")?;
    expect(&stage.reply(unbroken)?, "[2]")?;
    stage.end()
}

/// Regression test (seed 699 of `transactions`): the flush dropped the earlier writes of its batch, so no shard learned
/// that the key had changed.
fn a_watch_sees_a_key_that_a_batch_has_made_and_flushed(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let watches = ["watch a", "watch b"].map(|watch| stage.send(B, watch));
    stage.pass(10)?;
    let (_, hold) = stage.stop_at(LockSlots, "mset c 1 f 1")?;
    stage.send(A, "mset a 1 c 2");
    stage.pass(5)?;
    let flush = stage.send(A, "multi; set b 1; flushdb; exec");
    stage.pass(5)?;
    stage.deliver(hold);
    expect(&stage.reply(flush)?, "[OK OK]")?;
    for watch in watches {
        let exec = stage.send_more(watch, "multi; incr c; exec");
        expect(&stage.reply(exec)?, "nil")?;
    }
    stage.end()
}

/// A transaction's own first execution does not break its watch, but a write after a lost attempt does.
fn a_repeat_carries_its_watch(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let id = stage.ask(A, "once open")?;
    let mark = stage.ask(A, "watchmark b")?.replace(['[', ']'], "");
    for (node, seq, reply) in [(A, 1, "[1 1]"), (B, 1, "[1 1]"), (B, 2, "nil")] {
        stage.check(
            node,
            &format!("multi; ifunchanged b {mark}; incr a; incr b; once {id} {seq} exec"),
            reply,
        )?;
    }
    stage.end()
}

fn work_is_announced_after_it_is_written(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    for write in [
        "set b 1",
        "eval redis.call('set','b',1) 1 b",
        "multi; set b 1; exec",
    ] {
        for push in [
            "rpush a 1",
            "eval redis.call('rpush','a',1) 1 a",
            "multi; rpush a 1; exec",
            "multi; incr c; rpush a 1; exec",
        ] {
            let slow = stage
                .detain(|passing| (passing.from, passing.to, passing.kind()) == (A, B, MessageKind::Request));
            let sent = stage.send(A, &format!("{write}; {push}"));
            stage.pass(20)?;
            expect(
                &(stage.ask(A, "llen a")? + &stage.ask(B, "exists b")?),
                "00 | 01 | 11",
            )?;
            stage.deliver(slow);
            stage.reply(sent)?;
            stage.check(A, "del a b", "2")?;
        }
    }
    stage.end()
}

/// Regression test: the first request of a blocking move is a wait, which the pipeline took for a plain read.
fn a_blocking_move_announces_work_after_it_is_written(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    for command in ["blmove {a}from a left left 1", "brpoplpush {a}from a 1"] {
        stage.check(A, "del a b; rpush {a}from 1", "1")?;
        let slow = stage
            .detain(|passing| (passing.from, passing.to, passing.kind()) == (A, B, MessageKind::Request));
        let sent = stage.send(A, &format!("hset b field 1; {command}"));
        stage.pass(20)?;
        expect(
            &(stage.ask(A, "llen a")? + &stage.ask(B, "exists b")?),
            "00 | 01 | 11",
        )?;
        stage.deliver(slow);
        expect(&stage.reply(sent)?, "1")?;
    }
    stage.end()
}

fn nothing_overtakes_a_script_with_an_undeclared_key(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup
        .plan
        .transactions
        .get_or_insert_default()
        .limits
        .pipeline_order = PipelineOrder::Slot;
    let mut stage = Stage::of(setup, seed)?;
    let script = "eval redis.call('set',ARGV[1],1) 1 a b";
    for earlier in [script.to_owned(), format!("multi; {script}; exec")] {
        for (later, reply) in [
            ("get b", "1"),
            ("incr b", "2"),
            ("mget b f", "[1 nil]"),
            ("eval return~redis.call('get',KEYS[1]) 1 b", "1"),
        ] {
            stage.ask(A, "del b")?;
            stage.check(A, &format!("{earlier}; {later}"), reply)?;
        }
    }
    stage.end()
}

fn work_is_not_announced_after_a_failure(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let majority = stage.detain(|passing| is_raft_of(passing, SHARD_B));
    stage.pass(500)?;
    stage.check(A, "set b 1; rpush a 1", "NOTAPPLIED…")?;
    stage.check(A, "mset b 1 f 1; multi; rpush a 1; incr c; exec", "NOTAPPLIED…")?;
    stage.check(A, "llen a", "0")?;
    stage.lose(majority);
    stage.end()
}

/// Regression test: the pipeline only saw the first request of a blocking command, which is a read.
fn work_is_not_announced_after_a_pop_that_has_failed(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.check(A, "rpush b 1", "1")?;
    let answers =
        stage.detain(|passing| passing.kind() == MessageKind::AppendResponse && is_raft_of(passing, SHARD_B));
    stage.check(A, "blpop b 0; rpush a 1", "NOTAPPLIED an earlier…")?;
    stage.lose(answers);
    stage.end()
}
