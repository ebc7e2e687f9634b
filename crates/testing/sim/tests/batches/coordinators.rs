//! Scripted tests of several coordinators, and of several batches in one slot (C17 to C20).
//!
//! With two coordinators, the second one gets the transactions whose least slot is odd: those on `a` and `c`, but not
//! those on `b` or `f`.
//!
//! `Stage` is a simulated cluster. At first node `A` leads the shard of the key `a`, `B` that of `b`, and `COORDINATOR`
//! runs cross-shard transactions in *batches*, by two-phase commit (`LockSlots`, `Prepare`, `Decide`, `Finish`). In an
//! expected reply, `|` separates alternatives. Codes such as C17 name rules in `docs/internals/rules.md`.

use quorate_proto::{CLUSTER_VERSION_MAX, Feature, ForwardBody, Manage, PeerMessage, Query};
use quorate_sim::script::BatchStep::{Finish, LockSlots, Prepare, Question};
use quorate_sim::script::{MessageKind, Passing};
use quorate_sim::{SECOND, Setup, TransactionPlan, UpgradePlan, Violation, World};
use quorate_storage::StoreId;

use super::Played;
use super::stage::{A, B, COORDINATOR, INCREMENT, Stage, asks, expect, is_raft_of};

scenes! {
    a_transaction_that_meets_another_coordinator_only_waits
    a_later_transaction_follows_one_that_was_sent_back
    a_later_transaction_follows_one_on_other_keys
    attempts_at_two_coordinators_run_once
    commands_on_all_keys_wait_for_every_coordinator
    a_lost_coordinator_stops_only_the_keys_that_it_has_prepared
    a_coordinator_is_recovered_from_its_last_replica
    a_coordinator_without_any_replica_begins_anew
    a_transaction_is_not_starved_by_overlapping_batches
    new_collections_in_one_slot_keep_their_elements
    prefetched_elements_do_not_count_before_their_key_is_locked
    batches_are_in_flight_when_the_version_switches
    coordinators_come_with_the_load_and_share_it
    a_further_coordinator_hibernates_and_wakes_for_its_transactions
    a_hibernating_coordinator_is_replaced_and_its_decision_holds
}

const AT_SECOND: &str = "multi; incr a; incr c; exec";

/// Both coordinators are led by the node [`COORDINATOR`]. Also returns the shard of the second.
fn two_coordinators(seed: u64) -> Result<(Stage, u64), Violation> {
    two_coordinators_on(3, seed)
}

fn two_coordinators_on(nodes: u64, seed: u64) -> Result<(Stage, u64), Violation> {
    let mut setup = Setup::new(nodes);
    setup.plan.store.coordinators_min = 2;
    let mut stage = Stage::of(setup, seed)?;
    (stage.world).wait_until("a second coordinator is created", 5 * SECOND, |world| {
        world.shards().len() == 6
    })?;
    let second = stage.world.shards()[5];
    stage.world.await_leader(second)?;
    stage.world.transfer_leader(second, COORDINATOR)?;
    stage.pass(100)?;
    Ok((stage, second))
}

fn conflicts(stage: &Stage) -> u64 {
    stage.world.counts().transactions.conflicts
}

fn a_transaction_that_meets_another_coordinator_only_waits(seed: u64) -> Played {
    let (mut stage, _) = two_coordinators(seed)?;
    let (first, prepare) = stage.stop_at(Prepare, INCREMENT)?;
    let second = stage.send(B, AT_SECOND);
    stage.pass(30)?;
    expect(&format!("{} conflicts", conflicts(&stage)), "1 conflicts")?;
    stage.deliver(prepare);
    expect(&(stage.reply(first)? + &stage.reply(second)?), "[1 1][2 1]")?;
    stage.end()
}

/// The node sends the later transaction before it hears that the earlier one has come back.
fn a_later_transaction_follows_one_that_was_sent_back(seed: u64) -> Played {
    let (mut stage, _) = two_coordinators(seed)?;
    for gap_ms in [0, 1, 20] {
        let (_, prepare) = stage.stop_at(Prepare, INCREMENT)?;
        let answers = stage.detain(|passing| {
            (passing.from, passing.to, passing.kind()) == (COORDINATOR, B, MessageKind::Response)
        });
        let earlier = stage.send(B, "mset a 1 c earlier");
        stage.pass(gap_ms)?;
        let later = stage.send_more(earlier, "mset {a}x 1 c later");
        stage.pass(20)?;
        stage.deliver(answers);
        stage.deliver(prepare);
        expect(&stage.replies(later)?.join(" "), "OK OK")?;
        stage.check(A, "get c", "later")?;
    }
    stage.end()
}

/// Both transactions are of one connection, and the later one does not need the shard that is late.
fn a_later_transaction_follows_one_on_other_keys(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let (earlier, lock) = stage.stop_at(LockSlots, "mset a 1 b 1")?;
    let later = stage.send_more(earlier, "mset {a}x 1 c 1");
    stage.pass(30)?;
    let seen = [stage.ask(B, "get c")?, stage.ask(B, "get b")?];
    expect(&seen.join(" "), "nil nil | nil 1 | 1 1")?;
    stage.deliver(lock);
    expect(&stage.replies(later)?.join(" "), "OK OK")?;
    stage.end()
}

/// A conflict sends the first attempt to the first coordinator. The other one comes to the second, at various moments.
fn attempts_at_two_coordinators_run_once(seed: u64) -> Played {
    let (mut stage, _) = two_coordinators(seed)?;
    let id = stage.ask(A, "once open")?;
    for seq in 1..=6 {
        let write = format!("multi; incr c; get a; once {id} {seq} exec");
        let (_, prepare) = stage.stop_at(Prepare, "mset a 1 b 1")?;
        let first = stage.send(A, &write);
        stage.pass(15)?;
        stage.deliver(prepare);
        stage.pass(2 * seq)?;
        let second = stage.send(B, &write);
        for attempt in [first, second] {
            expect(&stage.reply(attempt)?, &format!("[{seq} 1]"))?;
        }
    }
    stage.check(A, "get c", "6")?;
    stage.end()
}

/// The second coordinator has committed a transaction, of which its shards have not heard.
fn commands_on_all_keys_wait_for_every_coordinator(seed: u64) -> Played {
    let (mut stage, _) = two_coordinators(seed)?;
    for (command, reply, left) in [
        ("dbsize", "2", "[1 1]"),
        ("keys c", "[c]", "[2 2]"),
        ("multi; get b; dbsize; exec", "[nil 2]", "[3 3]"),
        ("multi; get b; flushdb; exec", "[nil OK]", "[nil nil]"),
        ("flushall", "OK", "[nil nil]"),
    ] {
        let finish = stage.detain(|passing| asks(passing, Question) || asks(passing, Finish));
        stage.check(B, AT_SECOND, "[…")?;
        let sent = stage.send(B, command);
        stage.pass(60)?;
        expect(
            &format!("{command} is answered: {}", stage.is_answered(sent)),
            &format!("{command} is answered: false"),
        )?;
        stage.deliver(finish);
        expect(&stage.reply(sent)?, reply)?;
        stage.check(B, "mget a c", left)?;
    }
    stage.end()
}

fn a_lost_coordinator_stops_only_the_keys_that_it_has_prepared(seed: u64) -> Played {
    let (mut stage, second) = two_coordinators(seed)?;
    let majority = stage.detain(move |passing| is_raft_of(passing, second));
    let stopped = stage.send(B, AT_SECOND);
    stage.pass(1_000)?;
    stage.check(A, "mset {a}x 1 b 1", "OK")?;
    // These keys would go to the second coordinator.
    stage.check(A, "mset {a}x 2 {c}x 2", "OK")?;
    let read = stage.send(A, "get a");
    stage.pass(100)?;
    expect(&stage.is_answered(read).to_string(), "false")?;
    stage.lose(majority);
    expect(&stage.reply(read)?, "nil | 1")?;
    let reply = stage.reply(stopped)?;
    stage.check(
        A,
        "mget a c",
        if reply == "[1 1]" {
            "[1 1]"
        } else {
            "[1 1] | [nil nil]"
        },
    )?;
    stage.end()
}

fn a_coordinator_is_recovered_from_its_last_replica(seed: u64) -> Played {
    recover_second_coordinator(seed, &[2, 3, 4], "[1 1]")
}

/// The decision is lost with the replicas, so the acknowledged transaction counts as aborted.
fn a_coordinator_without_any_replica_begins_anew(seed: u64) -> Played {
    recover_second_coordinator(seed, &[3, 4], "[nil nil]")
}

/// The second coordinator is on these nodes when the last two are lost for good. Two of its batches are prepared, of which
/// one is decided. `kept` is what remains of that one after the forced recovery.
fn recover_second_coordinator(seed: u64, holders: &[usize], kept: &str) -> Played {
    const LOST: [usize; 2] = [3, 4];
    let (mut stage, second) = two_coordinators_on(5, seed)?;
    stage.world.transfer_leader(second, LOST[0])?;
    let others = (0..5).filter(|node| !holders.contains(node));
    let (add, remove) = (Vec::new(), others.map(|node| StoreId(node as u64 + 1)).collect());
    stage.world.wish(LOST[0], second, Manage::Change { add, remove });
    stage.world.await_held_by(second, holders, 10 * SECOND)?;
    stage.pass(1_000)?;

    let finish = stage.detain(|passing| asks(passing, Question) || asks(passing, Finish));
    stage.check(B, AT_SECOND, "[1 1]")?;
    stage.pass(20)?;
    let decide = stage.detain(move |passing| is_raft_of(passing, second));
    stage.send(B, "mset {a}x 1 {c}x 1");
    stage.pass(50)?;
    for node in LOST {
        stage.world.crash(node);
        stage.world.lose(node);
    }
    stage.lose(finish);
    stage.lose(decide);
    stage.pass(2_000)?;
    stage.check(B, "mset {a}y 1 {c}y 1", "OK")?;
    let reads = ["get a", "get {c}x"].map(|read| stage.send(A, read));
    stage.pass(500)?;
    expect(
        &format!("{:?}", reads.map(|read| stage.is_answered(read))),
        "[false, false]",
    )?;

    let world = &mut stage.world;
    world.wait_until("the losses are known", 60 * SECOND, |world| {
        matches!(world.losses(&LOST), Some(Ok(_)))
    })?;
    let losses = world.losses(&LOST).unwrap().unwrap();
    let recoveries = Vec::from_iter(losses.into_iter().filter_map(|loss| loss.recovery));
    assert_eq!(Vec::from_iter(recoveries.iter().map(|of| of.shard.0)), [second]);
    let keeper = recoveries[0].store.0 as usize - 1;
    if recoveries[0].left.is_none() {
        world.give_up_all(second);
    }
    let operator = world.client("operator");
    assert!(world.recover(operator, &LOST, recoveries)?.is_done());
    world.wait_until("every shard is led again", 60 * SECOND, |world| {
        world.followed_leader(second) == Some(keeper)
    })?;

    stage.pass(3_000)?;
    stage.check(A, "mget a c", kept)?;
    stage.check(A, "mget {a}x {c}x", "[nil nil] | [1 1]")?;
    // This needs every lock of every shard.
    stage.check(A, "multi; get b; flushdb; exec", "[nil OK]")?;
    // A transaction that met those locks would go to the first coordinator.
    stage.pass(200)?;
    let log_end = |stage: &Stage| stage.world.replica(keeper, second).unwrap().last;
    for node in [A, B, COORDINATOR] {
        let before = log_end(&stage);
        stage.check(node, AT_SECOND, &format!("[{0} {0}]", node + 1))?;
        assert!(
            log_end(&stage) > before,
            "a recovered coordinator gets transactions"
        );
        stage.pass(200)?;
    }
    Ok(())
}

/// The second coordinator begins a batch on `a` whenever the last one has ended, with its Finish right before the next
/// lock. Only a batch that waits at the shard gets between them.
fn a_transaction_is_not_starved_by_overlapping_batches(seed: u64) -> Played {
    let (mut stage, _) = two_coordinators(seed)?;
    let mut busy = [
        stage.send(COORDINATOR, AT_SECOND),
        stage.send(COORDINATOR, AT_SECOND),
    ];
    let sent = stage.send(A, "multi; get b; dbsize; exec");
    for _ in 0..500 {
        for connection in &mut busy {
            if stage.is_answered(*connection) {
                *connection = stage.send_more(*connection, AT_SECOND);
            }
        }
        if stage.is_answered(sent) {
            break;
        }
        stage.pass(1)?;
    }
    expect(&stage.is_answered(sent).to_string(), "true")?;
    expect(&stage.reply(sent)?, "[nil 0] | [nil 2]")?;
    stage.end()
}

/// A batch and a plain write would give their lists the same generation, and so the same rows.
fn new_collections_in_one_slot_keep_their_elements(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let long = "_".repeat(5000);
    let (batch, prepare) = stage.stop_at(Prepare, &format!("multi; incr a; rpush b 1{long}; exec"))?;
    let others = [
        stage.send(B, &format!("rpush {{b}}plain 2{long}")),
        stage.send(B, &format!("multi; incr c; rpush {{b}}other 3{long}; exec")),
    ];
    stage.pass(30)?;
    stage.deliver(prepare);
    for sent in [batch, others[0], others[1]] {
        expect(&stage.reply(sent)?, "1 | [1 1]")?;
    }
    stage.check(
        A,
        "multi; lrange b 0 -1; lrange {b}plain 0 -1; lrange {b}other 0 -1; exec",
        "[[1] [2] [3]]",
    )?;
    stage.check(A, "dbsize", "5")?;
    stage.end()
}

/// The lock on a neighbor of `b` prefetches the elements that the batch before has read there.
fn prefetched_elements_do_not_count_before_their_key_is_locked(seed: u64) -> Played {
    let mut stage = Stage::new(seed)?;
    let long = "_".repeat(5000);
    stage.check(B, &format!("rpush b 1{long}"), "1")?;
    stage.check(A, "multi; get a; lrange b 0 -1; exec", "[nil [1]]")?;
    let is_for_b = |passing: &Passing<'_>| {
        matches!(passing.message, PeerMessage::Request(request) if matches!(&request.body,
            ForwardBody::Read(Query::LockSlots(lock)) if lock.lock_token.is_some() && !lock.rows.is_empty()))
    };
    let lock = stage.detain(is_for_b);
    let script = stage.send(
        A,
        "eval return{redis.call('lrange','b',0,-1),redis.call('get','f')} 2 a {b}x",
    );
    stage.reach(&lock)?;
    stage.check(B, &format!("lset b 0 2{long}; set f 1"), "OK")?;
    stage.pass(10)?;
    stage.deliver(lock);
    expect(&stage.reply(script)?, "[[2] 1]")?;
    stage.end()
}

/// A batch of the earlier version stays prepared, and its decision kept, while later batches run.
fn batches_are_in_flight_when_the_version_switches(seed: u64) -> Played {
    let release = quorate_proto::CLUSTER_VERSION_MIN;
    let mut setup = Setup::new(3);
    setup.plan.upgrade = Some(UpgradePlan {
        holders: vec![A],
        ..UpgradePlan::from_version(release)
    });
    let mut stage = Stage::of(setup, seed)?;
    for node in [A, B, COORDINATOR] {
        stage.world.restart_with_release(node, CLUSTER_VERSION_MAX);
        stage.pass(1_000)?;
    }
    stage.place_leaders()?;
    expect(
        &format!("{:?}", stage.world.cluster_version(COORDINATOR)),
        &format!("Some({release})"),
    )?;
    let finish = stage.leave_prepared(INCREMENT, "[1 1]")?;
    while !stage.world.knows(COORDINATOR, Feature::Budgets) {
        assert!(
            stage.world.now_us() < 30 * SECOND,
            "the cluster switches its version"
        );
        (0..3).for_each(|node| _ = stage.world.ask_to_finish_upgrade(node));
        stage.pass(100)?;
    }
    stage.check(A, "multi; incr a; incr c; exec", "[2 1]")?;
    let (beside, behind) = (stage.send(A, "mset f 1 {c}x 1"), stage.send(A, INCREMENT));
    expect(&stage.reply(beside)?, "OK")?;
    expect(&stage.is_answered(behind).to_string(), "false")?;
    stage.deliver(finish);
    expect(&stage.reply(behind)?, "[3 2]")?;
    stage.end()
}

/// The clients of the profile, on five nodes with default settings and without faults.
fn coordinators_come_with_the_load_and_share_it(seed: u64) -> Played {
    let mut setup = Setup::new(5).replicas(3).shards(3).seed(seed);
    setup.plan.round_us = Some(200);
    setup.plan.transactions = Some(TransactionPlan {
        writers: 6,
        think_us_max: 40_000,
        ..TransactionPlan::default()
    });
    let mut world = setup.start();
    world.wait_until("further coordinators get transactions", 20 * SECOND, |world| {
        world.shards().len() == 7 && world.counts().transactions.spread >= 30
    })?;
    world.heal_and_check()?;
    let seen = world.counts().transactions;
    expect(
        &format!("{:?}", (seen.errors, seen.unknown, seen.unjudged)),
        "(0, 0, 0)",
    )
}

fn sleepers(world: &World, shard: u64) -> usize {
    let replicas = (0..3).filter_map(|node| world.replica(node, shard));
    replicas.filter(|replica| replica.asleep).count()
}

fn await_sleep(stage: &mut Stage, shard: u64) -> Played {
    let is_asleep = |world: &World| sleepers(world, shard) == 3;
    (stage.world.wait_until("idle shards sleep", 5 * SECOND, is_asleep)).map(drop)
}

fn a_further_coordinator_hibernates_and_wakes_for_its_transactions(seed: u64) -> Played {
    let (mut stage, second) = two_coordinators(seed)?;
    let first = stage.decider;
    for (transaction, reply, asleep) in [
        (AT_SECOND, "[1 1]", "[0, 0]"),
        (INCREMENT, "[2 1]", "[0, 3]"),
        ("multi; get a; get c; exec", "[2 1]", "[0, 0]"),
    ] {
        await_sleep(&mut stage, second)?;
        let raft = stage.detain(move |passing| is_raft_of(passing, second));
        stage.pass(1_000)?;
        expect(&format!("{} messages", stage.lose(raft).len()), "0 messages")?;
        stage.check(B, transaction, reply)?;
        stage.pass(100)?;
        let counts = [first, second].map(|shard| sleepers(&stage.world, shard));
        expect(&format!("{counts:?}"), asleep)?;
    }
    stage.end()
}

/// The shards have not heard of the decision when the coordinator's node fails.
fn a_hibernating_coordinator_is_replaced_and_its_decision_holds(seed: u64) -> Played {
    let (mut stage, second) = two_coordinators(seed)?;
    let finish = stage.detain(|passing| asks(passing, Question) || asks(passing, Finish));
    stage.check(B, AT_SECOND, "[1 1]")?;
    await_sleep(&mut stage, second)?;
    stage.world.crash(COORDINATOR);
    stage.lose(finish);
    stage.check(A, "mget a c", "[1 1]")?;
    stage.check(B, AT_SECOND, "[2 2]")?;
    stage.end()
}
