//! Scripted tests of which node's clock a cross-shard transaction uses (T5 to T7).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). In an
//! expected reply, `|` separates alternatives. Codes such as T5 name rules in `docs/internals/rules.md`.

use quorate_sim::Violation;
use quorate_sim::script::BatchStep::LockSlots;
use quorate_sim::script::Fate;

use super::Played;
use super::stage::{A, B, COORDINATOR, Stage, asks, expect};

scenes! {
    a_lock_lives_by_the_clock_of_its_leader
    a_deadline_counts_from_the_clock_of_its_leader
    fields_expire_by_the_clock_of_their_leader
    a_key_keeps_its_time_to_live_on_the_way_to_another_shard
    a_script_sees_no_write_from_its_future
    a_wrong_clock_moves_only_the_time_of_those_who_use_its_shard
    a_slow_answer_does_not_hide_a_wrong_clock
    a_script_ends_although_its_keys_are_named_after_the_time
}

/// The start of a script that has its TIME in `now`, in milliseconds.
const NOW: &str = "local~t=redis.call('time')local~now=t[1]*1000+math.floor(t[2]/1000)";

/// Each node that does not lead the key `a`, with its clock 3 s ahead and behind.
const WRONG_CLOCKS: [(usize, i64); 4] = [(COORDINATOR, 3000), (COORDINATOR, -3000), (B, 3000), (B, -3000)];

/// A cluster whose clocks agree, except that one is off by so many milliseconds.
fn stage_with(seed: u64, (node, off_ms): (usize, i64)) -> Result<Stage, Violation> {
    let mut stage = Stage::new(seed)?;
    stage.world.set_clocks_right();
    stage.world.jump_wall_clock(node, off_ms);
    // The writes so far may bear the time of a clock that was ahead.
    stage.pass(200)?;
    Ok(stage)
}

/// The numbers in a reply. Of a stream id, its milliseconds.
fn numbers(reply: &str) -> Vec<i64> {
    let words = reply.split([' ', '[', ']']);
    words
        .filter_map(|word| word.trim_end_matches("-0").parse().ok())
        .collect()
}

/// The first number of a reply is in this range.
#[track_caller]
fn expect_within(reply: &str, range: std::ops::RangeInclusive<i64>) -> Played {
    if numbers(reply)
        .first()
        .is_some_and(|number| range.contains(number))
    {
        return Ok(());
    }
    expect(reply, &format!("{range:?}"))
}

fn clock_of(stage: &mut Stage, node: usize) -> Result<i64, Violation> {
    let time = numbers(&stage.ask(node, "time")?);
    Ok(time[0] * 1000 + time[1] / 1000)
}

fn a_lock_lives_by_the_clock_of_its_leader(seed: u64) -> Played {
    for wrong in WRONG_CLOCKS {
        let mut stage = stage_with(seed, wrong)?;
        stage.check(A, "set b 1; set a first nx px 2000", "OK")?;
        stage.check(A, "multi; get b; get a; exec", "[1 first]")?;
        stage.check(A, "multi; keys a; dbsize; exec", "[[a] 2]")?;
        stage.check(A, "multi; set a second nx px 2000; incr b; exec", "[nil 2]")?;
        stage.check(A, "watch a b; multi; incr b; exec", "[3]")?;
        stage.check(A, "msetnx a second f 1", "0")?;
        stage.check(A, "get a", "first")?;
        // The sweep is kept from removing the key, so that the transaction has to judge it.
        let watch = stage.send(A, "watch a b");
        stage.reply(watch)?;
        stage.world.jump_wall_clock(A, 2000);
        stage.check(A, "multi; keys a; dbsize; exec", "[[] 1]")?;
        let exec = stage.send_more(watch, "multi; incr b; exec");
        expect(&stage.reply(exec)?, "nil")?;
        stage.check(A, "multi; get b; set a second nx; exec", "[3 OK]")?;
    }
    Ok(())
}

fn a_deadline_counts_from_the_clock_of_its_leader(seed: u64) -> Played {
    for wrong in WRONG_CLOCKS {
        let mut stage = stage_with(seed, wrong)?;
        for write in [
            "multi; incr b; set a 1 px 2000; exec",
            "multi; set a 1; incr b; pexpire a 2000; exec",
            "eval redis.call('get','b')redis.call('psetex','a',2000,1) 2 b f",
        ] {
            stage.ask(A, &format!("del a; {write}"))?;
            expect_within(&stage.ask(A, "pttl a")?, 1900..=2003)?;
            expect_within(&stage.ask(A, "multi; type b; pttl a; exec")?, 1900..=2003)?;
        }
        stage.check(
            A,
            "multi; set a 1 px 2000; set b 1 px 2000; dbsize; exec",
            "[OK OK 2]",
        )?;
        let now_ms = clock_of(&mut stage, A)?;
        let id = stage.ask(A, "multi; type b; xadd c * field 1; exec")?;
        expect_within(&id, now_ms..=now_ms + 100)?;
    }
    Ok(())
}

fn fields_expire_by_the_clock_of_their_leader(seed: u64) -> Played {
    for wrong in WRONG_CLOCKS {
        let mut stage = stage_with(seed, wrong)?;
        stage.check(A, "hset a x 1 y 1 z 1; hpexpire a 2000 fields 1 x", "[1]")?;
        stage.check(
            A,
            "multi; incr b; hpexpire a 2000 fields 1 y; hlen a; exec",
            "[1 [1] 3]",
        )?;
        expect_within(&stage.ask(A, "hpttl a fields 1 y")?, 1900..=2003)?;
        stage.world.jump_wall_clock(A, 2010);
        stage.check(A, "multi; incr b; hkeys a; exec", "[2 [z]]")?;
    }
    Ok(())
}

/// Databases other than 0 are stored in the shard of `b`.
fn a_key_keeps_its_time_to_live_on_the_way_to_another_shard(seed: u64) -> Played {
    for off_ms in [3000, -3000, 0] {
        let mut stage = stage_with(seed, (B, off_ms))?;
        // A hash of so many fields is spread over rows.
        for count in [1, 600] {
            let fields = String::from_iter((0..count).map(|field| format!(" {field} 1")));
            for (command, database, key) in
                [("rename a b", 0, "b"), ("copy a b", 0, "b"), ("move a 1", 1, "a")]
            {
                let make = format!("del a; hset a x 1{fields}; hpexpire a 1500 fields 1 x; pexpire a 2000");
                let deadline = stage.ask(A, &format!("{make}; pexpiretime a"))?;
                stage.check(A, command, "OK | 1")?;
                let mut ask = |command: &str| {
                    stage.ask(B, &format!("select {database}; {}", command.replace('#', key)))
                };
                expect_within(&ask("pttl #")?, 1850..=2003)?;
                expect_within(&ask("hpttl # fields 1 x")?, 1350..=1503)?;
                expect(&ask("hlen #")?, &(count + 1).to_string())?;
                if off_ms == 0 {
                    expect(&ask("pexpiretime #")?, &deadline)?;
                }
                ask("del #")?;
            }
        }
        stage.world.set_clocks_right();
        stage.end()?;
    }
    Ok(())
}

/// The script only finds out in its first pass that it needs `b`, which is written before the lock request arrives. A
/// long chain of other keys before that keeps the time from being chosen anew for each pass.
fn a_script_sees_no_write_from_its_future(seed: u64) -> Played {
    for (wrong, links) in [
        ((B, 0), 0),
        ((B, 0), 5),
        ((B, 3000), 0),
        ((COORDINATOR, -3000), 0),
    ] {
        let mut stage = stage_with(seed, wrong)?;
        for link in 0..links {
            stage.check(A, &format!("set {{a}}{link} {{a}}{}", link + 1), "OK")?;
        }
        let chain =
            format!("local~k='{{a}}0'for~_=1,{links}~do~k=redis.call('get',k)if~not~k~then~return~end~end~");
        let reads =
            "return{now-(redis.call('get','b')or~0),redis.call('pttl','b'),redis.call('xadd','c','*','f',1)}";
        let (script, hold) = stage.stop_at(LockSlots, &format!("eval {NOW}{chain}{reads} 2 a c"))?;
        stage.pass(20)?;
        let write =
            format!("eval {NOW}redis.call('set','b',string.format('%d',now),'px',10000)return~now 1 b");
        let written_ms = numbers(&stage.ask(B, &write)?)[0];
        stage.deliver(hold);
        let reply = stage.reply(script)?;
        expect_within(&reply, 0..=100)?;
        let (left_ms, id_ms) = (numbers(&reply)[1], numbers(&reply)[2]);
        expect_within(&left_ms.to_string(), 9900..=10000)?;
        if wrong.1 == 0 {
            expect_within(&id_ms.to_string(), written_ms..=written_ms + 100)?;
        }
    }
    Ok(())
}

fn a_wrong_clock_moves_only_the_time_of_those_who_use_its_shard(seed: u64) -> Played {
    for wrong in WRONG_CLOCKS {
        let mut stage = stage_with(seed, wrong)?;
        let script = format!("eval {NOW}redis.call('get','a')return~now 2 a c");
        stage.ask(A, &script)?;
        // Both transactions are in one batch.
        let (_, hold) = stage.stop_at(LockSlots, "mset b 1 g 1")?;
        let (sent, now_ms) = (stage.send(A, &script), clock_of(&mut stage, A)?);
        stage.pass(5)?;
        stage.deliver(hold);
        expect_within(&stage.reply(sent)?, now_ms..=now_ms + 100)?;
    }
    Ok(())
}

/// The first answer takes longer than the clocks differ, so it cannot show that they do. It must still come
/// within the lock request's timeout of 100 ms, or the batch begins again with a quick answer.
fn a_slow_answer_does_not_hide_a_wrong_clock(seed: u64) -> Played {
    let mut stage = stage_with(seed, (COORDINATOR, 55))?;
    stage.check(B, "set b 1 px 105", "OK")?;
    let hold = stage.detain(|passing| passing.to == B && asks(passing, LockSlots));
    let sent = stage.send(A, "multi; incr a; get b; exec");
    stage.pass(70)?;
    stage.deliver(hold);
    expect(&stage.reply(sent)?, "[1 1]")?;
    stage.end()
}

/// Every shard is written all the time, so each slot that the script needs asks for a later time, and so for another key.
fn a_script_ends_although_its_keys_are_named_after_the_time(seed: u64) -> Played {
    let mut stage = stage_with(seed, (B, 0))?;
    stage.world.filter(|_| Fate::Delay(2_000));
    let sent = stage.send(
        A,
        &format!("eval {NOW}return~redis.call('incr','at:'..now) 2 a b"),
    );
    for _ in 0..500 {
        if stage.is_answered(sent) {
            return expect(&stage.reply(sent)?, "1");
        }
        stage.send(A, "incr {c}busy; incr d");
        stage.send(B, "incr f");
        stage.pass(1)?;
    }
    expect("no reply while the shards are written", "1")
}
