//! Scripted liveness tests: cross-shard transactions complete despite contention and the failures of other transactions
//! and nodes.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). In an
//! expected reply, `|` separates alternatives. Codes such as O5 name rules in `docs/internals/rules.md`.

use quorate_sim::script::BatchStep::{Decide, Finish, LockSlots, Prepare, Release};
use quorate_sim::script::Passing;
use quorate_sim::{SECOND, Setup, TransactionPlan};

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, SHARD_B, Stage, appends, asks, expect, is_raft_of};

scenes! {
    a_shard_without_a_majority_stops_only_those_who_need_it
    a_full_disk_takes_the_end_of_a_batch
    a_script_that_loops_leaves_nothing
    a_deadline_passes_while_the_coordinator_is_paused
    contention_only_delays
    a_stuck_lock_fails_its_waiters_and_nobody_else
    a_node_fails_at_each_step
}

/// The controller's shard has no majority either. Transactions that need the failed shard keep arriving, and contend
/// for the same key as the others.
fn a_shard_without_a_majority_stops_only_those_who_need_it(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let majority = stage.detain(|passing| is_raft_of(passing, SHARD_B) || is_raft_of(passing, 0));
    let (mut stopped, mut waited_us) = (Vec::new(), 0);
    for count in 1..=30 {
        stopped.push(stage.send(A, INCREMENT));
        stage.pass(100 * (count % 2))?;
        let began_us = stage.world.now_us();
        stage.check(B, "multi; incr a; incr c; exec", &format!("[{count} {count}]"))?;
        waited_us += stage.world.now_us() - began_us;
    }
    assert!(
        waited_us < 3 * SECOND,
        "a silent shard is not waited for again and again: {waited_us} us"
    );
    for sent in stopped {
        expect(&stage.reply(sent)?, "NOTAPPLIED…")?;
    }
    stage.lose(majority);
    stage.world.await_leader(SHARD_B)?;
    stage.pass(100)?;
    stage.check(A, INCREMENT, "[31 1]")?;
    stage.end()
}

fn a_full_disk_takes_the_end_of_a_batch(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup.plan.store.low_space_bytes = 8 << 20;
    let mut stage = Stage::of(setup, seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    (0..3).for_each(|node| stage.world.set_space_left(node, 6 << 20));
    stage.pass(300)?;
    stage.deliver(finish);
    stage.check(A, INCREMENT, "NOTAPPLIED…")?;
    stage.check(A, "mget a b", "[1 1]")?;
    stage.check(A, "del a b", "2")?;
    stage.end()
}

fn a_script_that_loops_leaves_nothing(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let (_, hold) = stage.stop_at(LockSlots, "mset c 1 f 1")?;
    let script = stage.send(
        A,
        "eval redis.call('incr','a')redis.call('incr','b')while~1~do~end 2 a c",
    );
    stage.pass(5)?;
    let other = stage.send(A, INCREMENT);
    stage.pass(5)?;
    stage.deliver(hold);
    expect(&stage.reply(script)?, "CUTOFF…")?;
    expect(&stage.reply(other)?, "[1 1]")?;
    stage.end()
}

/// Regression test: the coordinator returned its transactions only after the tick had timed out overdue requests. They
/// were sent to the next coordinator, and could run after their deadline.
fn a_deadline_passes_while_the_coordinator_is_paused(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup
        .plan
        .transactions
        .get_or_insert_default()
        .limits
        .request_timeout_ms = 1_500;
    let mut stage = Stage::of(setup, seed)?;
    let hold = stage.detain(|passing| asks(passing, LockSlots));
    let sent = stage.send(COORDINATOR, INCREMENT);
    stage.reach(&hold)?;
    stage.world.pause(COORDINATOR, 2 * SECOND);
    stage.lose(hold);
    // Another worker cannot know what the coordinator's has done.
    expect(&stage.reply(sent)?, "NOTAPPLIED… | UNKNOWN…")?;
    stage.check(A, "mget a b", "[nil nil]")?;
    stage.end()
}

/// O5 and A8. The waiting writes cost more than the shard's window, and other writes keep its log moving.
fn a_stuck_lock_fails_its_waiters_and_nobody_else(seed: u64) -> Played {
    let mut setup = Setup::new(3);
    setup.plan.store.admitted_rows_max = 50;
    let limits = &mut setup.plan.transactions.get_or_insert_default().limits;
    limits.request_timeout_ms = 1_000;
    let mut stage = Stage::of(setup, seed)?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    let waiting = [A, B].map(|node| stage.send(node, &["incr b"; 40].join("; ")));
    let began_us = stage.world.now_us();
    // A new connection starts four commands first, so the pipeline takes two timeouts.
    for count in 1..=25 {
        stage.check(A, "incr f", &count.to_string())?;
        stage.pass(100)?;
    }
    let took_us = stage.world.now_us() - began_us;
    assert!(
        took_us < 3 * SECOND,
        "a locked key does not close its shard: {took_us} us"
    );
    for sent in waiting {
        assert!(
            stage.is_answered(sent),
            "work on other keys is no progress for a stuck lock: {:?}",
            stage.world.replies(sent.0)
        );
        (stage.replies(sent)?.iter()).try_for_each(|reply| expect(reply, "NOTAPPLIED…"))?;
    }
    stage.deliver(finish);
    stage.check(A, "mget a b", "[1 1]")?;
    stage.end()
}

/// The clients of the profile, without faults and without a pause.
fn contention_only_delays(seed: u64) -> Played {
    let mut setup = Setup::new(3).shards(3).seed(seed);
    setup.plan.round_us = Some(200);
    setup.plan.transactions = Some(TransactionPlan {
        writers: 8,
        think_us_max: 2_000,
        ..TransactionPlan::default()
    });
    let mut world = setup.start();
    world.wait_until("transactions get through", 10 * SECOND, |world| {
        world.counts().transactions.writes >= 200
    })?;
    world.heal_and_check()?;
    let seen = world.counts().transactions;
    assert_eq!(
        (seen.errors, seen.unknown, seen.unjudged),
        (0, 0, 0),
        "contention only delays: {seen:?}"
    );
    Ok(())
}

/// The client's node lives, so the client notices nothing. With an odd seed nodes lose power, and otherwise they are cut off.
fn a_node_fails_at_each_step(seed: u64) -> Played {
    let steps: [fn(&Passing<'_>) -> bool; 7] = [
        |passing| passing.to == B && asks(passing, LockSlots),
        |passing| asks(passing, Release),
        |passing| passing.to == B && asks(passing, Prepare),
        |passing| passing.from == B && appends(passing, Prepare),
        |passing| appends(passing, Decide),
        |passing| passing.to == B && asks(passing, Finish),
        |passing| passing.from == B && appends(passing, Finish),
    ];
    let mut stage = Stage::new(seed)?;
    for (count, (step, victim)) in (1..).zip(
        steps
            .into_iter()
            .flat_map(|step| [(step, B), (step, COORDINATOR)]),
    ) {
        let step = stage.detain(step);
        let sent = stage.send(A, "multi; incr a; incr b; get c; exec");
        stage.reach(&step)?;
        if seed % 2 == 1 {
            stage.world.crash_power(victim);
        } else {
            stage.world.isolate(victim);
        }
        stage.lose(step);
        let values = format!("[{count} {count} nil]");
        expect(&stage.reply(sent)?, &values)?;
        stage.check(A, "mget a b c", &values)?;
        stage.world.start_node(victim);
        stage.world.rejoin(victim);
        stage.pass(300)?;
        stage.place_leaders()?;
    }
    stage.end()
}
