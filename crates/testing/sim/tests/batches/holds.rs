//! Scripted tests of requests, leader changes, snapshots and splits that meet a locked or prepared slot.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and
//! `COORDINATOR` runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`,
//! `Finish`). A *hold* is a batch's locks at one shard. In an expected reply, `|` separates alternatives.

use quorate_model_redis::slot_of;
use quorate_sim::script::BatchStep::{LockSlots, Prepare};
use quorate_sim::script::MessageKind;
use quorate_sim::{Fault, SECOND, Setup};

use super::Played;
use super::stage::{
    A, B, COORDINATOR, INCREMENT, SHARD_A, SHARD_B, Stage, appends, asks, expect, is_raft_of,
};

scenes! {
    a_read_waits_for_a_prepare_that_is_late
    every_kind_of_read_waits_for_a_finish
    a_hold_waits_for_a_write_that_is_proposed
    a_hold_that_has_ended_does_not_come_back
    a_new_leader_inherits_a_prepare
    a_prepare_ends_with_its_term
    a_snapshot_carries_what_is_prepared
    a_split_waits_for_a_finish
    a_write_never_rests_on_a_lease
    a_key_expires_under_a_hold
    other_slots_change_beside_a_prepared_one
}

/// The copy has read `a` and unlocked it. It is therefore ordered before the next write of `a`, and before everything
/// that follows that write.
fn a_read_waits_for_a_prepare_that_is_late(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.check(A, "set a 1", "OK")?;
    let (copy, prepare) = stage.stop_at(Prepare, "multi; exists b; copy a b; exec")?;
    stage.check(A, "set a 2", "OK")?;
    let reads = [stage.send(B, "get b"), stage.send(A, "readonly; get b")];
    stage.pass(10)?;
    stage.deliver(prepare);
    expect(&stage.reply(copy)?, "[0 1]")?;
    let copied = stage.ask(A, "get b")?;
    for read in reads {
        expect(&stage.reply(read)?, if copied == "1" { "1" } else { "nil | 2" })?;
    }
    stage.end()
}

fn every_kind_of_read_waits_for_a_finish(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    let reads = [
        ("get b", "1"),
        ("readonly; get b", "1"),
        ("mget a b", "[1 1]"),
        ("dbsize", "2"),
        ("keys b", "[b]"),
        ("eval_ro return~redis.call('get','b') 1 b", "1"),
    ];
    let mut sent = Vec::from(reads.map(|(read, reply)| (stage.send(A, read), reply)));
    stage.pass(100)?;
    // These come between the proposal of the Finish and its commit.
    stage.slow_commits(SHARD_B, 30);
    stage.deliver(finish);
    stage.pass(5)?;
    sent.extend(reads.map(|(read, reply)| (stage.send(A, read), reply)));
    for (read, reply) in sent {
        expect(&stage.reply(read)?, reply)?;
    }
    stage.end()
}

fn a_hold_waits_for_a_write_that_is_proposed(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.slow_commits(SHARD_B, 30);
    let writes = stage.send(B, "incr b; eval return~redis.call('incr','b') 1 b; incr b");
    stage.check(A, INCREMENT, "[1 …")?;
    stage.reply(writes)?;
    stage.check(A, "mget a b", "[1 4]")?;
    stage.end()
}

/// The coordinator's machine is paused for less than an election timeout, and so does not give up its batch.
fn a_hold_that_has_ended_does_not_come_back(seed: u64) -> Played {
    let mut stage = Stage::of(Setup::new(3).ticks(50, 2, 40).leases(false), seed)?;
    let (sent, hold) = stage.stop_at(LockSlots, INCREMENT)?;
    let (from, to, hold) = stage.lose(hold).remove(0);
    let prepare = stage.detain(|passing| passing.to == B && asks(passing, Prepare));
    stage.world.forge(from, to, hold.clone());
    stage.reach(&prepare)?;
    stage.world.freeze_machine(COORDINATOR, 3 * SECOND / 2);
    stage.check(B, "incr b", "1")?;
    stage.world.forge(from, to, hold);
    stage.pass(10)?;
    stage.deliver(prepare);
    expect(&stage.reply(sent)?, "[1 2]")?;
    stage.end()
}

/// The followers have the entry, but do not know that it is committed.
fn a_new_leader_inherits_a_prepare(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let commit = stage
        .detain(|passing| passing.from == B && is_raft_of(passing, SHARD_B) && !appends(passing, Prepare));
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    stage.world.crash(B);
    stage.lose(commit);
    // The coordinator's node would tell itself to finish.
    let votes = stage.detain(|passing| passing.from == COORDINATOR && passing.kind() == MessageKind::PreVote);
    stage.slow_commits(SHARD_B, 60);
    stage.pass(20)?;
    let write = stage.send(A, "incr b");
    stage.pass(700)?;
    stage.lose(votes);
    stage.deliver(finish);
    expect(&stage.reply(write)?, "2")?;
    stage.end()
}

/// The entry is replaced, and the same node leads again.
fn a_prepare_ends_with_its_term(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let entry = stage.detain(|passing| passing.from == B && is_raft_of(passing, SHARD_B));
    let sent = stage.send(A, INCREMENT);
    stage
        .world
        .wait_until("another node leads", 2 * SECOND, |world| {
            world.leader_of(SHARD_B).is_some_and(|node| node != B)
        })?;
    let write = stage.send(A, "incr b");
    stage.lose(entry);
    stage.place_leaders()?;
    expect(&(stage.reply(sent)? + &stage.reply(write)?), "[1 1]2 | [1 2]1")?;
    stage.end()
}

fn a_snapshot_carries_what_is_prepared(seed: u64) -> Played {
    let mut stage = Stage::of(Setup::new(3).log_entries(8), seed)?;
    let entries = stage.detain(|passing| passing.to == A && is_raft_of(passing, SHARD_B));
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    for _ in 0..40 {
        stage.check(B, "set f 1", "OK")?;
        stage.pass(20)?;
    }
    let snapshots = stage.world.counts().snapshots;
    stage.lose(entries);
    stage
        .world
        .wait_until("a snapshot is installed", 5 * SECOND, |world| {
            world.counts().snapshots > snapshots
        })?;
    stage.world.transfer_leader(SHARD_B, A)?;
    let write = stage.send(A, "incr b");
    stage.pass(50)?;
    stage.deliver(finish);
    expect(&stage.reply(write)?, "2")?;
    stage.end()
}

fn a_split_waits_for_a_finish(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    stage.world.split(B, SHARD_B, slot_of(b"b"), 3);
    stage.pass(50)?;
    let write = stage.send(A, "incr b");
    stage.pass(500)?;
    stage.deliver(finish);
    expect(&stage.reply(write)?, "2")?;
    stage
        .world
        .wait_until("a shard is split", SECOND, |world| world.shards().len() == 6)?;
    stage.check(A, INCREMENT, "[2 3]")?;
    stage.end()
}

/// A leader whose machine was paused still trusts its lease, and the coordinator has not heard of its successor.
fn a_write_never_rests_on_a_lease(seed: u64) -> Played {
    let mut setup = Setup::new(5);
    setup.plan.faults.push((Fault::PausedMachine, 0));
    let mut stage = Stage::of(setup, seed)?;
    stage.world.transfer_leader(0, B)?;
    stage.check(A, "set a 1", "OK")?;
    let news = stage.detain(|passing| {
        [A, COORDINATOR].contains(&passing.from) != [A, COORDINATOR].contains(&passing.to)
            && (passing.shard().is_some_and(|shard| shard.0 == SHARD_A)
                || passing.kind() == MessageKind::StoreHeartbeatAnswer)
    });
    let thawed_us = stage.world.now_us() + SECOND;
    stage.world.freeze_machine(A, SECOND);
    stage.pass(800)?;
    stage.check(B, "set a 2", "OK")?;
    stage.world.run_until(thawed_us + 45_000)?;
    let copy = stage.send(COORDINATOR, "multi; exists b; copy a b; exec");
    stage.pass(100)?;
    stage.lose(news);
    expect(&stage.reply(copy)?, "[0 1]")?;
    stage.check(B, "get b", "2")?;
    stage.end()
}

fn a_key_expires_under_a_hold(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.check(B, &format!("rpush b 1{}; pexpire b 100", "_".repeat(5000)), "1")?;
    let finish = stage.leave_prepared("multi; incr a; persist b; exec", "[1 1]")?;
    stage.pass(1500)?;
    stage.deliver(finish);
    stage.check(A, "lrange b 0 -1", "[1]")?;
    stage.end()
}

/// Nothing that a shard counts for all its slots may travel as a prepared row.
fn other_slots_change_beside_a_prepared_one(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let long = "_".repeat(5000);
    stage.check(A, &format!("set c 0; rpush a 1{long}"), "1")?;
    let finish = stage.leave_prepared("rename a b", "OK")?;
    for number in 0..4 {
        stage.check(B, &format!("rpush {{f}}{number} 2{long}"), "1")?;
    }
    stage.deliver(finish);
    stage.check(A, "lrange b 0 -1", "[1]")?;
    stage.check(A, &format!("rpush f 3{long}; dbsize"), "7")?;
    // That shard has had no collection before.
    stage.check(A, "rename b c; set c 1", "OK")?;
    stage.end()
}
