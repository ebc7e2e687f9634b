//! Scripted tests of the split that gives a database a dedicated shard while clients use it. `batches/databases.rs` has those
//! of the copy before it.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability. `told` returns a request's outcome.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::{Answer, ForwardBody, Manage, Op, PeerMessage, Reply, Run, Unsplittable};
use quorate_raft::{MessageBody, Payload};
use quorate_request::DATABASES_SLOT;
use quorate_sim::script::{Fate, MILLISECOND, Passing};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_store::{ClientOutcome, RequestId, Target};

use super::lost_majority::{node_of, report};
use super::support::{CLUSTER_SEEDS, Chance, change, close, row};

const PATIENCE_US: u64 = 60 * SECOND;
const TARGET: Target = Target::Slot(DATABASES_SLOT);
/// The shard that owns the databases' slot at first.
const FIRST: u64 = 1;

#[test]
fn a_database_leaves_its_shard_and_no_write_is_lost_or_repeated() {
    row("databases", CLUSTER_SEEDS, leaves_its_shard);
}

#[test]
fn a_database_stays_away_from_a_shard_that_is_recovered_from_before_its_split() {
    row("databases", CLUSTER_SEEDS, is_recovered_from_before_the_split);
}

/// The entry point for mutation testing.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Result<(), Violation> {
    leaves_its_shard(seed)?;
    is_recovered_from_before_the_split(seed)
}

fn leaves_its_shard(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(5).replicas(3).seed(seed);
    setup.plan.net.wire = true;
    let (mut world, mut chance) = (setup.log_entries(16).start(), Chance::new(seed));
    world.await_nodes()?;
    world.run_for(3 * SECOND)?;

    writes_follow_in_the_log(&mut world, 2)?;
    answers_go_along(&mut world)?;
    a_replica_lags(&mut world, &mut chance)?;
    writes_follow_in_the_log(&mut world, 5)?;
    world.power_loss_everywhere();
    for (database, count) in [(2, 5), (3, 1), (4, 1), (5, 5)] {
        assert_eq!(ask(&mut world, split(database))?, Answer::Ok);
        assert_eq!(ask(&mut world, command(database, "incrby n 0"))?, int(count));
    }
    assert_eq!(world.shards().len(), 6, "a database leaves once");
    close(world)
}

/// The survivor of a forced recovery had missed the split, so its shard took the database for its own. A `MOVE` that no front
/// end refuses, as in a transaction, then put the key where no request is routed.
fn is_recovered_from_before_the_split(seed: u64) -> Result<(), Violation> {
    let mut world = Setup::new(5).replicas(3).seed(seed).start();
    world.await_nodes()?;
    world.run_for(3 * SECOND)?;
    let (survivor, lost) = (2, [3, 4]);
    let held = Vec::from_iter(world.holders(FIRST).into_iter().map(node_of));
    let add = Vec::from_iter((2..5).filter(|node| !held.contains(node)));
    let remove = Vec::from_iter(held.into_iter().filter(|node| *node < 2));
    change(&mut world, FIRST, &add, &remove)?;
    world.transfer_leader(FIRST, 4)?;
    ask(&mut world, command(1, "incr n"))?;
    ask(&mut world, command(4, "incr deleted"))?;
    world.await_equal(FIRST, PATIENCE_US)?;
    let filter = world.filter(move |passing| {
        if passing.to == survivor && passing.shard().is_some_and(|shard| shard.0 > 0) {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    ask(&mut world, command(4, "del deleted"))?;
    assert_eq!(ask(&mut world, split(4))?, Answer::Ok);
    world.run_for(3 * SECOND)?;
    for node in lost {
        world.crash(node);
        world.lose(node);
    }
    world.run_for(SECOND)?;
    world.unfilter(filter);
    let losses = report(&mut world, &lost)?;
    assert_eq!(losses.len(), 2, "the database's shard is lost too");
    world.give_up(FIRST, survivor);
    let (operator, first) = (world.client("operator"), losses[0].recovery.clone());
    assert!(world.recover(operator, &lost, Vec::from_iter(first))?.is_done());

    let refusal = Reply::of(|reply| reply.error(kv::dedicated::REFUSAL.as_bytes()));
    assert_eq!(ask(&mut world, command(1, "move n 4"))?, Answer::Reply(refusal));
    assert_eq!(ask(&mut world, command(1, "incrby n 0"))?, int(1));
    // The oracle finds rows of the database that were left without an owner.
    world.content(survivor, FIRST).map(|_| ())
}

fn writes_follow_in_the_log(world: &mut World, database: u8) -> Result<(), Violation> {
    let leader = world.await_leader(FIRST)?;
    world.await_equal(FIRST, PATIENCE_US)?;
    let is_proposed = Rc::new(Cell::new(false));
    let seen = Rc::clone(&is_proposed);
    let filter = world.filter(move |passing| {
        seen.set(seen.get() || appends_split(passing));
        Fate::Pass
    });
    let asked = world.request(leader, TARGET, split(database));
    world.wait_until("the split is proposed", PATIENCE_US, |_| is_proposed.get())?;
    world.unfilter(filter);
    let writes = [0, 1, 2, 3, 4].map(|node| world.request(node, TARGET, command(database, "incr n")));
    assert_eq!(outcome(world, asked)?, Some(Answer::Ok));
    for write in writes {
        assert!(outcome(world, write)?.is_some(), "{:?}", world.told(write));
    }
    assert_eq!(
        ask(world, command(database, "incrby n 0"))?,
        int(5),
        "no write stays behind"
    );
    Ok(())
}

fn appends_split(passing: &Passing<'_>) -> bool {
    let PeerMessage::Raft(envelope) = passing.message else {
        return false;
    };
    let MessageBody::Append { entries, .. } = &envelope.message.body else {
        return false;
    };
    entries
        .iter()
        .any(|entry| matches!(&entry.payload, Payload::Normal(data) if quorate_proto::is_split(data)))
}

fn answers_go_along(world: &mut World) -> Result<(), Violation> {
    let session = world.open_session();
    let under = |world: &mut World, seq, body| {
        let id = world.request_under(4, TARGET, body, session.write(seq, 1));
        outcome(world, id)
    };
    let status = || ForwardBody::Write(Op::SettleAt(Unsplittable::Database(3).address()));
    assert_eq!(under(world, 1, command(3, "incrby n 7"))?, Some(int(7)));
    ask(world, command(3, "del n"))?;
    assert_eq!(ask(world, split(3))?, Answer::Ok);
    assert_eq!(under(world, 1, command(3, "incrby n 7"))?, Some(int(7)));
    assert_eq!(under(world, 2, command(3, "incr n"))?, Some(int(1)));
    assert_eq!(
        under(world, 2, status())?,
        Some(int(1)),
        "a status is asked where the write ran"
    );
    assert_eq!(under(world, 3, status())?, Some(Answer::NeverRuns));
    assert_eq!(under(world, 3, command(3, "incr n"))?, None);
    Ok(())
}

/// A lagging replica gets the new shard first, then the split or a later snapshot, and then becomes the leader.
fn a_replica_lags(world: &mut World, chance: &mut Chance) -> Result<(), Violation> {
    let leader = world.await_leader(FIRST)?;
    let mut holders = world.holders(FIRST).into_iter().map(|store| store.0 as usize - 1);
    let late = holders.find(|node| *node != leader).expect("there are three");
    let filter = world.filter(move |passing| {
        if passing.to == late && passing.shard().is_some_and(|shard| shard.0 == FIRST) {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    let filling = vec![command(9, "incr n"); 60 * chance.below(2) as usize];
    for body in [split(4), command(4, "incr n")].into_iter().chain(filling) {
        let id = world.request(leader, TARGET, body);
        assert!(outcome(world, id)?.is_some());
    }
    world.wait_until("the new shard has come", PATIENCE_US, |world| {
        world
            .status(late)
            .iter()
            .any(|replica| replica.span.database() == Some(4))
    })?;
    world.unfilter(filter);
    world.await_equal(FIRST, PATIENCE_US)?;
    world.transfer_leader(FIRST, late)?;
    assert_eq!(ask(world, split(4))?, Answer::Ok);
    assert_eq!(world.shards().len(), 5, "a database leaves once");
    Ok(())
}

fn split(database: u8) -> ForwardBody {
    ForwardBody::Manage(Manage::SplitAt(Unsplittable::Database(database).address()))
}

/// A write on one key.
fn command(database: u8, line: &'static str) -> ForwardBody {
    let words = Vec::from_iter(line.split(' ').map(Bytes::from));
    let run = Run {
        keys: vec![words[1].clone()],
        commands: vec![words],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    run.into_body(database, true)
}

fn int(number: i64) -> Answer {
    Answer::Reply(Reply::of(|reply| reply.int(number)))
}

fn outcome(world: &mut World, id: RequestId) -> Result<Option<Answer>, Violation> {
    world.wait_until("a request ends", PATIENCE_US, |world| world.told(id).is_some())?;
    Ok(match world.told(id) {
        Some(ClientOutcome::Done(answer)) => Some(answer.clone()),
        _ => None,
    })
}

/// Repeats a request until it is answered.
fn ask(world: &mut World, body: ForwardBody) -> Result<Answer, Violation> {
    for _ in 0..100 {
        let last_up = |world: &World| (0..5).rev().find(|node| world.is_up(*node));
        world.wait_until("a node is up", PATIENCE_US, |world| last_up(world).is_some())?;
        let id = world.request(last_up(world).unwrap_or(0), TARGET, body.clone());
        match outcome(world, id)? {
            Some(answer) => return Ok(answer),
            None => world.run_for(100 * MILLISECOND)?,
        }
    }
    panic!("no answer to {body:?}")
}
