//! Scripted tests of the locks of transactions on ordered keys, across regions and the loss of leaders: a pushed commit
//! timestamp, a rollback without keys, and deadlocks.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability. `told` returns a request's outcome. Codes such as A7 name rules in `docs/internals/rules.md`.

use quorate_proto::ordered::{
    Change, CheckStatus, Found, KeyRange, LockInfo, LockOptions, LockWait, Mutation, OrderedAnswer,
    OrderedError, OrderedRead, OrderedWrite, PessimisticLock, Prewrite, ReadAt, Ticket, TxnStatus,
};
use quorate_proto::{Answer, ForwardBody, Query};
use quorate_request::KeySpace::Txn;
use quorate_sim::script::MILLISECOND;
use quorate_sim::{SECOND, Setup, Violation, World};

use super::key_spaces::{ask, five, key, send, split, timestamp};
use super::support::{CLUSTER_SEEDS, close, row};

/// The first key of the second region.
const BORDER: u64 = 20;
const TTL_MS: u64 = 3_600_000;

#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Result<(), Violation> {
    [
        pushed_commit,
        rollback_without_keys,
        deadlock,
        commit_under_overload,
    ][seed as usize % 4](seed)
}

#[test]
fn a_writer_commits_after_the_reader_that_has_passed_it() {
    row("a_writer_commits_after_the_reader", CLUSTER_SEEDS, pushed_commit);
}

#[test]
fn a_rollback_without_keys_takes_only_the_pessimistic_locks_of_its_transaction() {
    row("a_rollback_without_keys", CLUSTER_SEEDS, rollback_without_keys);
}

#[test]
fn only_a_real_deadlock_is_reported_even_by_a_new_controller() {
    row("only_a_real_deadlock", CLUSTER_SEEDS, deadlock);
}

#[test]
fn a_commit_passes_the_backlog_of_its_own_client() {
    row(
        "a_commit_passes_the_backlog",
        CLUSTER_SEEDS,
        commit_under_overload,
    );
}

/// A7. The prewrites that wait may be waiting for the lock that the commit ends.
fn commit_under_overload(seed: u64) -> Result<(), Violation> {
    let mut setup = five(seed);
    setup.plan.store.admitted_rows_max = 1;
    let mut cluster = two_regions_of(setup)?;
    let world = &mut cluster;
    let start_ts = timestamp(world)?;
    prewrite(world, start_ts, 0)?;
    let commit_ts = timestamp(world)?;
    let backlog = (1..=100).map(|nth| send(world, 0, prewrite_of(commit_ts + nth, 0).into()));
    let backlog = Vec::from_iter(backlog);
    let commit = OrderedWrite::Commit {
        start_ts,
        commit_ts,
        keys: vec![key(0)],
    };
    ask(world, 0, commit.into())?;
    let passed = backlog.iter().filter(|id| world.told(**id).is_none()).count();
    assert!(
        passed > 50,
        "what ends a lock does not wait for its turn: it has passed {passed}"
    );
    world.run_for(2 * SECOND)?;
    close(cluster)
}

/// The reader comes after the writer has taken its commit timestamp, and then all nodes lose power.
fn pushed_commit(seed: u64) -> Result<(), Violation> {
    let mut cluster = two_regions(seed)?;
    let world = &mut cluster;
    let start_ts = timestamp(world)?;
    for n in [0, BORDER] {
        prewrite(world, start_ts, n)?;
    }
    let early_ts = timestamp(world)?;
    let mut at = ReadAt::from(timestamp(world)?);
    assert!(matches!(get(world, &at, BORDER)?, Found::Locked(_)));
    let check = OrderedWrite::CheckStatus(CheckStatus {
        primary: key(0),
        start_ts,
        current_ts: early_ts,
        reader_ts: at.ts,
        rolls_back_missing: false,
        met_pessimistic_lock: false,
    });
    let status = call(world, check)?;
    assert!(
        matches!(&status, OrderedAnswer::Status(TxnStatus::Locked(lock)) if lock.lets_pass(at.ts)),
        "a reader passes a live writer: {status:?}"
    );
    at.ignored.insert(start_ts);
    assert_eq!(get(world, &at, BORDER)?, Found::Nothing);
    world.power_loss_everywhere();
    let commit = |commit_ts, n| OrderedWrite::Commit {
        start_ts,
        commit_ts,
        keys: vec![key(n)],
    };
    for commit_ts in [early_ts, at.ts] {
        let answer = call(world, commit(commit_ts, 0))?;
        assert!(
            matches!(&answer, OrderedAnswer::Refused(errors) if matches!(errors[..], [OrderedError::CommitTsExpired { .. }])),
            "a writer commits after the readers that have passed it: {answer:?}"
        );
    }
    let commit_ts = timestamp(world)?;
    for n in [0, BORDER] {
        assert_eq!(call(world, commit(commit_ts, n))?, OrderedAnswer::Done);
        assert_eq!(get(world, &at, n)?, Found::Nothing);
        assert_eq!(get(world, &commit_ts.into(), n)?, Found::Value(key(n)));
    }
    close(cluster)
}

/// The region splits between the steps of the rollback.
fn rollback_without_keys(seed: u64) -> Result<(), Violation> {
    let mut cluster = two_regions(seed)?;
    let world = &mut cluster;
    let (start_ts, other_ts) = (timestamp(world)?, timestamp(world)?);
    for n in [0, 1, 2, BORDER, BORDER + 5] {
        assert_eq!(lock(world, start_ts, n)?, None);
    }
    prewrite(world, start_ts, 2)?;
    assert_eq!(lock(world, other_ts, 3)?, None);
    let mut left = Some(KeyRange::default());
    while let Some(range) = left {
        let rollback = OrderedWrite::PessimisticRollbackRange {
            start_ts,
            for_update_ts: start_ts,
            range,
        };
        let OrderedAnswer::Step { rest } = call(world, rollback)? else {
            panic!("the rollback is refused");
        };
        left = rest;
        ask(world, 0, split(Txn, BORDER + 3))?;
    }
    let next_ts = timestamp(world)?;
    for (n, holder) in [
        (0, None),
        (1, None),
        (2, Some(start_ts)),
        (3, Some(other_ts)),
        (BORDER, None),
        (BORDER + 5, None),
    ] {
        assert_eq!(
            lock(world, next_ts, n)?.map(|lock| lock.start_ts),
            holder,
            "a rollback without keys removes exactly its pessimistic locks"
        );
    }
    close(cluster)
}

/// Three transactions have each locked a key. Their waits first form a cycle only if one that has ended is counted. Then
/// they form a real one, and the controller's leader dies before it can have found that.
fn deadlock(seed: u64) -> Result<(), Violation> {
    let mut cluster = two_regions(seed)?;
    let world = &mut cluster;
    let (keys, mut waiters) = ([0, BORDER, BORDER + 1], Vec::new());
    for (at, n) in keys.into_iter().enumerate() {
        let start_ts = timestamp(world)?;
        assert_eq!(lock(world, start_ts, n)?, None);
        waiters.push(Waiter {
            start_ts,
            wanted: keys[(at + 1) % 3],
            ticket: None,
        });
    }
    for (waiting, rounds) in [(0..2, 3), (1..3, 30)] {
        for _ in 0..rounds {
            let victims = round(world, &mut waiters[waiting.clone()])?;
            assert!(victims.is_empty(), "a reported deadlock is real");
        }
    }
    round(world, &mut waiters)?;
    let leader = world.await_leader(0)?;
    world.crash(leader);
    world.wait_until("another leader", 60 * SECOND, |world| {
        world.leader_of(0).is_some_and(|next| next != leader)
    })?;
    world.start_node(leader);
    // The round in which the new leader learns the waits may be slow, since it also waits for the regions' elections.
    let mut victims = Vec::new();
    for _ in 0..5 {
        if victims.is_empty() {
            victims = round(world, &mut waiters)?;
        }
    }
    assert_eq!(victims.len(), 1, "a deadlock is found, and has one victim");
    close(cluster)
}

struct Waiter {
    start_ts: u64,
    wanted: u64,
    ticket: Option<Ticket>,
}

/// Lets each waiter make an attempt and report it. Returns those who are told of a deadlock.
fn round(world: &mut World, waiters: &mut [Waiter]) -> Result<Vec<u64>, Violation> {
    let mut victims = Vec::new();
    for waiter in waiters {
        let held = lock(world, waiter.start_ts, waiter.wanted)?.expect("the key is locked");
        let report = LockWait::new(waiter.start_ts, [(held.start_ts, held.key)], waiter.ticket);
        match call(world, ForwardBody::Read(Query::LockWait(Box::new(report))))? {
            OrderedAnswer::Waiting(ticket) => waiter.ticket = Some(ticket),
            OrderedAnswer::Deadlock(cycle) if cycle.len() == 3 => victims.push(cycle[0].waiter),
            other => panic!("{other:?}"),
        }
    }
    world.run_for(50 * MILLISECOND)?;
    Ok(victims)
}

fn two_regions(seed: u64) -> Result<World, Violation> {
    two_regions_of(five(seed))
}

fn two_regions_of(setup: Setup) -> Result<World, Violation> {
    let mut world = setup.start();
    world.await_nodes()?;
    get(&mut world, &1.into(), 0)?;
    ask(&mut world, 0, split(Txn, BORDER))?;
    Ok(world)
}

/// Makes a call through a node that changes with the time.
fn call(world: &mut World, body: impl Into<ForwardBody>) -> Result<OrderedAnswer, Violation> {
    let via = world.now_us() as usize % 5;
    match ask(world, via, body.into())? {
        Answer::Ordered(answer) => Ok(*answer),
        other => panic!("{other:?}"),
    }
}

fn get(world: &mut World, at: &ReadAt, n: u64) -> Result<Found, Violation> {
    match call(
        world,
        OrderedRead::Get {
            at: at.clone(),
            keys: vec![key(n)],
        },
    )? {
        OrderedAnswer::Values(mut values) => Ok(values.remove(0)),
        other => panic!("{other:?}"),
    }
}

fn prewrite_of(start_ts: u64, n: u64) -> OrderedWrite {
    OrderedWrite::Prewrite(Prewrite {
        start_ts,
        primary: key(0),
        ttl_ms: TTL_MS,
        for_update_ts: 0,
        options: LockOptions {
            min_commit_ts: start_ts + 1,
            txn_size: 1,
        },
        mutations: vec![Mutation::new(key(n), Change::Put(key(n)))],
    })
}

fn prewrite(world: &mut World, start_ts: u64, n: u64) -> Result<(), Violation> {
    assert_eq!(call(world, prewrite_of(start_ts, n))?, OrderedAnswer::Done);
    Ok(())
}

/// Tries to take a pessimistic lock. Returns the lock that is in the way.
fn lock(world: &mut World, start_ts: u64, n: u64) -> Result<Option<LockInfo>, Violation> {
    let lock = PessimisticLock {
        start_ts,
        primary: key(0),
        ttl_ms: TTL_MS,
        for_update_ts: start_ts,
        keys: vec![(key(n), false)],
        returns_values: false,
        bytes_max: u32::MAX,
    };
    match call(world, OrderedWrite::PessimisticLock(lock))? {
        OrderedAnswer::Values(_) => Ok(None),
        OrderedAnswer::Refused(errors) => match &errors[..] {
            [OrderedError::Locked(lock)] => Ok(Some(lock.clone())),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}
