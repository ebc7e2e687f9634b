//! Scripts run on the leader's uncommitted entries (rule X1 in `docs/internals/rules.md`), and locks wait only for the
//! entries of their own slots (C2).
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, and `B` that of `b`.

use quorate_sim::Violation;
use quorate_sim::script::{Fate, FilterId, MILLISECOND, MessageKind};

use super::Played;
use super::stage::{A, B, SHARD_A, SHARD_B, Sent, Stage, expect, is_raft_of};

const COUNT: &str = "eval return~redis.call('incr',KEYS[1]) 1 a";
const LOOK: &str = "eval return~redis.call('get',KEYS[1]) 1 a";

scenes! {
    scripts_on_one_key_keep_up_with_plain_writes
    a_script_that_writes_nothing_waits_for_the_commit_of_what_it_has_read
    a_script_sees_uncommitted_writes_of_every_kind
    a_script_sees_an_uncommitted_flush
    a_script_does_not_see_a_round_that_raft_has_refused
    a_script_does_not_see_entries_that_another_leader_has_replaced
    a_watch_waits_for_an_uncommitted_write_although_its_script_need_not
    a_lock_waits_for_the_entries_of_its_own_slots_only
}

/// Lets no entry of a shard be committed. Heartbeats pass, so its leader keeps its lease.
fn stall(stage: &mut Stage, shard: u64) -> FilterId {
    stage.world.filter(move |passing| match passing.kind() {
        MessageKind::Append if is_raft_of(passing, shard) => Fate::Drop,
        _ => Fate::Pass,
    })
}

/// Sends each command on a connection of its own, and lets it reach the log before the next.
fn send_each<const N: usize>(stage: &mut Stage, node: usize, all: [&str; N]) -> Result<Vec<Sent>, Violation> {
    let send = |commands| {
        let sent = stage.send(node, commands);
        stage.pass(10).map(|()| sent)
    };
    all.into_iter().map(send).collect()
}

fn expect_each<const N: usize>(stage: &mut Stage, sent: Vec<Sent>, replies: [&str; N]) -> Played {
    (sent.into_iter().zip(replies)).try_for_each(|(sent, reply)| expect(&stage.reply(sent)?, reply))
}

fn scripts_run_at(stage: &Stage, node: usize) -> u64 {
    stage.world.counters(node).map_or(0, |counters| counters.scripts)
}

/// 64 clients each send a few commands, one after the other. Returns the time that this takes them, in all.
fn time_clients(stage: &mut Stage, with_scripts: usize) -> Result<u64, Violation> {
    const COMMANDS: usize = 4;
    let command_of = |client| if client < with_scripts { COUNT } else { "incr a" };
    let run = |stage: &mut Stage| {
        let (mut clients, mut total_us) = (Vec::<(Sent, usize)>::new(), 0);
        while clients.len() < 64 || clients.iter().any(|(_, left)| *left > 0) {
            // The clients begin at different times, so that there are always entries in flight.
            for _ in clients.len()..64.min(clients.len() + 2) {
                clients.push((stage.send(A, command_of(clients.len())), COMMANDS));
            }
            stage.pass(1)?;
            for (client, (sent, left)) in clients.iter_mut().enumerate().filter(|(_, (_, left))| *left > 0) {
                total_us += MILLISECOND;
                if stage.is_answered(*sent) {
                    *left -= 1;
                    if *left > 0 {
                        *sent = stage.send_more(*sent, command_of(client));
                    }
                }
            }
        }
        Ok(total_us)
    };
    stage.check(A, "set a 0", "OK")?;
    let (total_us, _) = stage.count_trips(run)?;
    stage.check(A, "get a", &(64 * COMMANDS).to_string())?;
    Ok(total_us)
}

fn scripts_on_one_key_keep_up_with_plain_writes(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, COUNT, "1")?;
    let plain_us = time_clients(&mut stage, 0)?;
    for with_scripts in [64, 4] {
        let speed = plain_us as f64 / time_clients(&mut stage, with_scripts)? as f64;
        assert!(
            speed >= 0.9,
            "scripts do not wait for the previous commit: with {with_scripts} clients {speed:.2} of INCR"
        );
    }
    stage.end()
}

fn a_script_that_writes_nothing_waits_for_the_commit_of_what_it_has_read(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, &format!("{COUNT}; {LOOK}"), "1")?;
    let (stalled, before) = (stall(&mut stage, SHARD_A), scripts_run_at(&stage, A));
    let sent = send_each(&mut stage, A, [COUNT, LOOK])?;
    stage.pass(100)?;
    assert_eq!(scripts_run_at(&stage, A), before + 2, "both scripts have run");
    assert!(
        !stage.is_answered(sent[1]),
        "no reply shows what is not committed"
    );
    stage.world.unfilter(stalled);
    expect_each(&mut stage, sent, ["2", "2"])?;
    stage.end()
}

/// Database 1 is in the shard of `b`. Long elements make each list take a generation of its own.
fn a_script_sees_uncommitted_writes_of_every_kind(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let long = "x".repeat(5_000);
    stage.check(B, "select 1; mset old 1 gone 1", "OK")?;
    let stalled = stall(&mut stage, SHARD_B);
    let before = scripts_run_at(&stage, B);
    let sent = send_each(
        &mut stage,
        B,
        [
            &format!("select 1; rpush first 1 {long}"),
            "select 1; eval return~redis.call('rpush','second',2,('x'):rep(5000)) 0",
            &format!("select 1; rpush third 3 {long}"),
            "select 1; del gone",
            "select 1; eval return~redis.call('rpush','fourth',4,('x'):rep(5000)) 0",
            "select 1; eval return~redis.call('dbsize')..#redis.call('keys','*')..redis.call('llen','third') 0",
        ],
    )?;
    assert_eq!(scripts_run_at(&stage, B), before + 3, "the scripts have run");
    stage.world.unfilter(stalled);
    expect_each(&mut stage, sent, ["2", "2", "2", "1", "2", "552"])?;
    for (list, head) in [("first", "1"), ("second", "2"), ("third", "3"), ("fourth", "4")] {
        stage.check(B, &format!("select 1; lindex {list} 0"), head)?;
    }
    stage.end()
}

/// The flush comes with the Finish of a cross-shard batch, which is in the log while the script waits.
fn a_script_sees_an_uncommitted_flush(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, &format!("set a 5; {COUNT}"), "6")?;
    let slow = stage.slow_commits(SHARD_A, 100);
    stage.check(A, "multi; flushdb; set b 1; exec", "[OK OK]")?;
    stage.check(A, COUNT, "1")?;
    stage.world.unfilter(slow);
    stage.check(A, "get a", "1")?;
    stage.end()
}

/// Raft takes no proposal while its leader hands over, which here never succeeds.
fn a_script_does_not_see_a_round_that_raft_has_refused(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, COUNT, "1")?;
    let stalled = stall(&mut stage, SHARD_A);
    stage.world.set_round_us(100 * MILLISECOND);
    let sent = send_each(&mut stage, A, ["incr a", COUNT])?;
    stage.world.set_round_us(MILLISECOND);
    stage.world.ask_transfer(SHARD_A, B);
    stage.pass(1_000)?;
    assert_eq!(stage.world.leader_of(SHARD_A), Some(A));
    stage.world.unfilter(stalled);
    expect_each(&mut stage, sent, ["2", "3"])?;
    stage.check(A, "get a", "3")?;
    stage.end()
}

fn a_script_does_not_see_entries_that_another_leader_has_replaced(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, COUNT, "1")?;
    let cut = stage.world.filter(|passing| {
        let is_cut = is_raft_of(passing, SHARD_A) && [passing.from, passing.to].contains(&A);
        // The old leader learns of its successor only when the filter is gone.
        if is_cut || passing.from == A && passing.kind() == MessageKind::Request {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    let sent = send_each(&mut stage, A, [COUNT, COUNT, COUNT])?;
    stage.pass(1_500)?;
    stage.check(B, "incrby a 10", "11")?;
    stage.world.unfilter(cut);
    let mut count = 11;
    for sent in sent {
        count += u64::from(stage.reply(sent)?.parse::<u64>().is_ok());
    }
    stage.place_leaders()?;
    let reply = stage.ask(A, COUNT)?.parse::<u64>().unwrap_or(0);
    assert!(
        (count + 1..=15).contains(&reply),
        "each script has run at most once, on the state of the new leader: {reply}"
    );
    stage.end()
}

/// The key gets its old value back, so that only the watch shows the change.
fn a_watch_waits_for_an_uncommitted_write_although_its_script_need_not(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    stage.check(A, COUNT, "1")?;
    let watching = stage.send(A, &format!("watch a; multi; {COUNT}"));
    stage.reply(watching)?;
    let stalled = stall(&mut stage, SHARD_A);
    // While this script runs, the next one and the EXEC gather for one round.
    stage.world.set_round_us(50 * MILLISECOND);
    let other = COUNT.replace("1 a", "1 d");
    send_each(&mut stage, A, ["set a 1", &other, &other])?;
    let executing = stage.send_more(watching, "exec");
    stage.pass(200)?;
    stage.world.unfilter(stalled);
    expect(&stage.reply(executing)?, "nil")?;
    stage.end()
}

/// `a` and `d` are in different slots of one shard. A transaction that only reads needs no commit.
fn a_lock_waits_for_the_entries_of_its_own_slots_only(seed: u64) -> Played {
    let mut stage = Stage::punctual(seed)?;
    let read = |key| format!("multi; get {key}; get b; exec");
    stage.check(A, &format!("{COUNT}; {}", read("d")), "[nil nil]")?;
    for (write, replies) in [("incr a", ["2", "[2 nil]"]), (COUNT, ["3", "[3 nil]"])] {
        let stalled = stall(&mut stage, SHARD_A);
        let mut sent = send_each(&mut stage, A, [write, &read("d"), &read("a")])?;
        stage.pass(100)?;
        let of_other_slot = sent.remove(1);
        assert!(
            stage.is_answered(of_other_slot) && !stage.is_answered(sent[1]),
            "a lock waits for the writes of its slots, and for no others"
        );
        stage.world.unfilter(stalled);
        expect_each(&mut stage, sent, replies)?;
    }
    stage.end()
}
