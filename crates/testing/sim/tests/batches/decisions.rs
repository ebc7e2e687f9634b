//! Scripted tests of the commit decision of a cross-shard batch: when the batch takes effect, and which node may report
//! its outcome.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). In an
//! expected reply, `|` separates alternatives.

use quorate_sim::SECOND;
use quorate_sim::script::BatchStep::{Decide, Finish, LockSlots, Prepare, Question};

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_A, Stage, appends, asks, expect, is_raft_of};

scenes! {
    all_slots_are_held_at_one_moment
    a_running_batch_is_not_called_aborted
    a_successor_inherits_a_decision
    a_predecessor_knows_nothing_of_a_batch
    a_decision_outlives_its_proposer
    a_decision_ends_with_its_term
    a_decision_waits_for_the_last_shard
    a_key_that_a_batch_found_expired_stays_so
}

/// The first lock is lost with its leader before the second is granted.
fn all_slots_are_held_at_one_moment(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    for (first, reply) in [("ping", "PONG"), ("incr c", "1")] {
        let (read, hold) = stage.stop_at(LockSlots, &format!("multi; {first}; get a; get b; exec"))?;
        stage.world.transfer_leader(SHARD_A, COORDINATOR)?;
        stage.check(A, "set a 1", "OK")?;
        stage.check(A, "set b 1", "OK")?;
        stage.deliver(hold);
        expect(&stage.reply(read)?, &format!("[{reply} 1 1]"))?;
        stage.check(A, "del a b", "2")?;
        stage.place_leaders()?;
    }
    stage.end()
}

/// One shard asks while the other has not prepared, and both while the decision is not committed.
fn a_running_batch_is_not_called_aborted(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let (sent, prepare) = stage.stop_at(Prepare, INCREMENT)?;
    stage.pass(80)?;
    stage.slow_commits(stage.decider, 80);
    stage.deliver(prepare);
    expect(&stage.reply(sent)?, "[1 1]")?;
    stage.check(A, "mget a b", "[1 1]")?;
    stage.end()
}

/// The new coordinator has the decision's entry, but does not know that it is committed.
fn a_successor_inherits_a_decision(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let decider = stage.decider;
    let commit = stage.detain(move |passing| {
        passing.from == COORDINATOR
            && (asks(passing, Finish) || is_raft_of(passing, decider) && !appends(passing, Decide))
    });
    stage.check(A, INCREMENT, "[1 1]")?;
    stage.world.crash(COORDINATOR);
    stage.lose(commit);
    stage.slow_commits(decider, 80);
    stage.check(A, "mget a b", "[1 1]")?;
    stage.end()
}

/// The node of a prepared shard has handed the coordinator's shard over, and still takes itself for its leader.
fn a_predecessor_knows_nothing_of_a_batch(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let decider = stage.decider;
    stage.world.transfer_leader(decider, B)?;
    stage.check(A, INCREMENT, "[1 1]")?;
    stage.pass(100)?;
    let news = stage
        .detain(move |passing| passing.to == B && passing.shard().is_some_and(|shard| shard.0 == decider));
    stage.world.ask_transfer(decider, COORDINATOR);
    stage.pass(20)?;
    let finish = stage.leave_prepared(INCREMENT, "[2 2]")?;
    stage.pass(300)?;
    stage.lose(news);
    stage.deliver(finish);
    stage.check(A, "mget a b", "[2 2]")?;
    stage.end()
}

/// The coordinator steps down without knowing that the others have the decision's entry. What it then says reaches only
/// one shard.
fn a_decision_outlives_its_proposer(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let decider = stage.decider;
    let answers = stage.detain(move |passing| {
        passing.to == COORDINATOR && is_raft_of(passing, decider)
            || (passing.from, passing.to) == (COORDINATOR, B) && asks(passing, Finish)
    });
    stage.check(A, INCREMENT, "[1 1]")?;
    stage.check(A, "mget a b", "[1 1]")?;
    stage.lose(answers);
    stage.end()
}

/// A successor says "aborted", and the node that has proposed the decision leads again.
fn a_decision_ends_with_its_term(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let decider = stage.decider;
    let entry = stage.detain(move |passing| {
        [passing.from, passing.to].contains(&COORDINATOR) && is_raft_of(passing, decider)
    });
    let sent = stage.send(COORDINATOR, INCREMENT);
    stage.pass(50)?;
    let write = stage.ask(B, "incr b")?;
    stage.check(B, "mset c 1 f 1", "OK")?;
    stage.lose(entry);
    stage.place_leaders()?;
    expect(&(stage.reply(sent)? + &write), "[1 1]2 | [1 2]1")?;
    stage.check(A, "mget a b", "[1 2]")?;
    stage.end()
}

/// Meanwhile other batches are decided and forgotten, also by another coordinator.
fn a_decision_waits_for_the_last_shard(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let question = stage.detain(|passing| asks(passing, Question));
    let (sent, finish) = stage.stop_at(Finish, INCREMENT)?;
    expect(&stage.reply(sent)?, "[1 1]")?;
    for node in [COORDINATOR, A] {
        stage.world.transfer_leader(stage.decider, node)?;
        stage.world.run_for(3 * SECOND)?;
        stage.check(A, "mset a 2 c 2", "OK")?;
    }
    stage.deliver(question);
    stage.check(B, "get b", "1")?;
    stage.deliver(finish);
    stage.end()
}

/// The coordinator's clock is ahead of the shard's.
fn a_key_that_a_batch_found_expired_stays_so(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    stage.check(A, "set a 1 px 5000", "OK")?;
    stage.world.jump_wall_clock(COORDINATOR, 10_000);
    expect(
        &(stage.ask(A, "multi; get b; get a; exec")? + &stage.ask(A, "get a")?),
        "[nil nil]nil | [nil 1]1",
    )?;
    stage.end()
}
