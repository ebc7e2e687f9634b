//! Scripted tests of ordered (TiKV) key spaces: each is created once, and its regions split, move and are repaired like
//! any other shard.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability. `wish` sends an operator's request to a node, and `told` returns a request's outcome.

use bytes::Bytes;
use quorate_proto::ordered::{
    Column, Found, KeyRange, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite, Scan,
};
use quorate_proto::{
    Answer, CommandError, ControlCommand, FirstRegion, ForwardBody, Manage, Op, PeerMessage, Query, Region,
    TIMESTAMPS_MAX,
};
use quorate_request::KeySpace::{Raw, Txn};
use quorate_request::{Address, KeySpace};
use quorate_sim::script::{Fate, MILLISECOND, MessageKind};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_storage::StoreId;
use quorate_store::rsm::CONTROLLER;
use quorate_store::{ClientOutcome, RequestId, Target};

use super::lost_majority::report;
use super::support::{CLUSTER_SEEDS, Chance, close, row};

const PATIENCE_US: u64 = 60 * SECOND;
pub(super) const COLUMN: Column = Column::Default;
const KEYS: u64 = 40;

macro_rules! scene_tests {
    ($($scene:ident),+ $(,)?) => {
        /// Two seeds in a row have the same scene, with one worker and with three.
        #[allow(dead_code, reason = "the search for mutants calls it")]
        pub(crate) fn run(seed: u64) -> Result<(), Violation> {
            let scenes = [$($scene),+];
            scenes[seed as usize / 2 % scenes.len()](seed)
        }

        mod scenes {
            $(#[test]
            fn $scene() {
                super::row(stringify!($scene), super::CLUSTER_SEEDS, super::$scene);
            })+
        }
    };
}
pub(super) use scene_tests;

scene_tests!(
    a_key_space_begins_once,
    splits_and_moves_lose_no_key,
    a_scan_crosses_a_split_and_a_move,
    a_write_runs_once_across_a_split,
    a_split_keeps_the_safe_point,
    regions_grow_apart_and_are_repaired,
    a_region_comes_back_after_a_lost_engine,
    a_region_goes_on_without_its_majority,
    timestamps_need_a_quorum_and_can_be_raised
);

/// The key space is requested through all nodes at once, while one of the chosen stores may never be told, and power
/// fails. Later the instruction to create it arrives again.
fn a_key_space_begins_once(seed: u64) -> Result<(), Violation> {
    let (mut world, mut chance) = (five(seed).start(), Chance::new(seed));
    timestamp(&mut world)?;
    let deaf = chance.below(5) as usize;
    world.filter(move |passing| match passing.kind() {
        MessageKind::FirstRegion if passing.to == deaf => Fate::Drop,
        _ => Fate::Pass,
    });
    world.run_for(2 * SECOND)?;
    assert_eq!(world.shards(), [0, 1], "nothing is made unasked");
    for node in 0..5 {
        send(&mut world, node, put(0));
    }
    world.wait_until("a replica is made", PATIENCE_US, |world| world.shards().len() > 2)?;
    world.run_for(chance.below(5 * MILLISECOND))?;
    world.power_loss_everywhere();
    fill(&mut world)?;
    let Region { shard, members, .. } = world.regions(0, Raw).remove(0);
    assert_eq!((world.shards().len(), members.len()), (3, 3));
    let first = Box::new(FirstRegion {
        space: Raw.into(),
        shard,
        members,
    });
    for node in 0..5 {
        world.forge((node + 1) % 5, node, PeerMessage::FirstRegion(first.clone()));
    }
    has_all(&mut world, 4)?;
    close(world)
}

/// Writes race with the splits, and a replica misses them all. The region in the middle then leaves its neighbours.
fn splits_and_moves_lose_no_key(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).log_entries(8).start();
    ask(&mut world, 0, put(0))?;
    let away = world.regions(0, Raw)[0].members[1].1.0 as usize - 1;
    let via = (away + 1) % 5;
    world.crash(away);
    ask(&mut world, via, put(0))?;
    let mut writes = Vec::new();
    for n in 0..KEYS {
        if n % 20 == 10 {
            send(&mut world, via, split(Raw, n));
        }
        writes.push(send(&mut world, via, put(n)));
        world.run_for(MILLISECOND)?;
    }
    for write in writes {
        assert_eq!(outcome(&mut world, write)?, Some(OrderedAnswer::Done.into()));
    }
    for n in [10, 30] {
        assert_eq!(ask(&mut world, via, split(Raw, n))?, Answer::Ok);
    }
    world.start_node(away);
    let across = OrderedWrite::RawWrite {
        column: COLUMN,
        changes: vec![(key(29), None), (key(30), None)],
    };
    let cure = OrderedError::OutsideShard {
        key: key(30),
        shard: KeyRange::new(key(10), key(30)),
    };
    assert_eq!(
        ask(&mut world, via, across.into())?,
        OrderedAnswer::from(cure).into()
    );
    has_all(&mut world, via)?;
    let middle = world.regions(via, Raw).remove(1);
    let is_new = |node: &usize| {
        middle
            .members
            .iter()
            .all(|(_, store)| store.0 != *node as u64 + 1)
    };
    move_to(&mut world, &middle, &Vec::from_iter((0..5).filter(is_new)))?;
    world.crash_power(away);
    world.start_node(away);
    for node in 0..5 {
        has_all(&mut world, node)?;
    }
    close(world)
}

/// The new shard has the answers of the old one, and says of a write without one that it never runs.
fn a_write_runs_once_across_a_split(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).start();
    ask(&mut world, 0, put(0))?;
    let session = world.open_session();
    let under = |world: &mut World, seq, body: ForwardBody| {
        let id = world.request_under(4, Target::of_ordered(&body), body, session.write(seq, 1));
        outcome(world, id)
    };
    let swap = || {
        OrderedWrite::RawCompareAndSwap {
            column: COLUMN,
            key: key(7),
            expected: None,
            value: Some(key(7)),
            bytes_max: u32::MAX,
        }
        .into()
    };
    let settle = || ForwardBody::Write(Op::SettleAt(Address::from_key(Raw, &key(7))));
    let swapped = Some(
        OrderedAnswer::Swapped {
            succeeded: true,
            previous: None,
        }
        .into(),
    );
    assert_eq!(under(&mut world, 1, swap())?, swapped);
    ask(&mut world, 1, split(Raw, 5))?;
    assert_eq!(under(&mut world, 1, swap())?, swapped);
    assert_eq!(under(&mut world, 1, settle())?, swapped);
    assert_eq!(under(&mut world, 2, settle())?, Some(Answer::NeverRuns));
    assert_eq!(under(&mut world, 2, swap())?, None);
    close(world)
}

fn a_split_keeps_the_safe_point(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).start();
    let ts = timestamp(&mut world)?;
    ask(
        &mut world,
        0,
        OrderedWrite::RaiseSafePoint {
            range: KeyRange::default(),
            ts,
        }
        .into(),
    )?;
    ask(&mut world, 0, split(Txn, 5))?;
    for n in [4, 5] {
        let read = OrderedRead::Get {
            at: (ts - 1).into(),
            keys: vec![key(n)],
        };
        let refusal = OrderedAnswer::from(OrderedError::TooOld { safe_point: ts });
        assert_eq!(ask(&mut world, 3, read.into())?, refusal.into());
    }
    close(world)
}

/// After the first page in either direction, the keys just ahead get a region of their own, which moves away.
fn a_scan_crosses_a_split_and_a_move(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).start();
    fill(&mut world)?;
    let mut borders = vec![KEYS - 9, 9];
    has_all_despite(&mut world, 0, |world, found| {
        let Some(border) = borders.pop_if(|_| found == 7) else {
            return Ok(());
        };
        assert_eq!(ask(world, 1, split(Raw, border))?, Answer::Ok);
        world.wait_until("the split is known", PATIENCE_US, |world| {
            world.regions(1, Raw).len() + borders.len() == 3
        })?;
        let ahead = world.regions(1, Raw).remove(1);
        move_to(
            world,
            &ahead,
            if borders.is_empty() { &[0, 1, 2] } else { &[3, 4] },
        )
    })?;
    assert!(borders.is_empty());
    close(world)
}

/// Regions are split by size, spread by the schedulers, moved off a draining store, and rebuilt after damage.
fn regions_grow_apart_and_are_repaired(seed: u64) -> Result<(), Violation> {
    let mut setup = five(seed).scheduled();
    setup.plan.store.split_bytes = 200;
    let mut world = setup.start();
    fill(&mut world)?;
    world.wait_until("regions are split by size", PATIENCE_US, |world| {
        world.regions(0, Raw).len() > 1
    })?;
    world.drain(4);
    world.wait_until("the store is drained", PATIENCE_US, |world| {
        world.status(4).is_empty()
    })?;
    world.run_for(3 * SECOND)?;
    assert!(world.rot(3));
    has_all(&mut world, 4)?;
    close(world)
}

/// After the engine is lost, only the log knows of the replica. Power fails while it is recreated.
fn a_region_comes_back_after_a_lost_engine(seed: u64) -> Result<(), Violation> {
    let (mut world, mut chance) = (five(seed).start(), Chance::new(seed));
    fill(&mut world)?;
    let Region { shard, members, .. } = world.regions(0, Raw).remove(0);
    let node = members[1].1.0 as usize - 1;
    world.await_equal(shard.0, PATIENCE_US)?;
    assert!(world.lose_engine(node));
    world.wait_until("the replica is made again", PATIENCE_US, |world| {
        world.is_up(node) && world.replica(node, shard.0).is_some()
    })?;
    let replica = world.replica(node, shard.0).expect("it is there");
    assert!(replica.rebuild.is_some(), "it has no vote yet");
    world.run_for(chance.below(5 * MILLISECOND))?;
    world.power_loss_everywhere();
    world.wait_until("it votes again", PATIENCE_US, |world| {
        world
            .replica(node, shard.0)
            .is_some_and(|replica| replica.rebuild.is_none())
    })?;
    has_all(&mut world, node)?;
    close(world)
}

fn a_region_goes_on_without_its_majority(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).start();
    fill(&mut world)?;
    ask(&mut world, 0, split(Raw, 20))?;
    has_all(&mut world, 0)?;
    let regions = world.regions(0, Raw);
    move_to(&mut world, &regions[0], &[0, 1, 2])?;
    move_to(&mut world, &regions[1], &[2, 3, 4])?;
    world.run_for(SECOND)?;
    for node in [3, 4] {
        world.crash(node);
        world.lose(node);
    }
    let losses = report(&mut world, &[3, 4])?;
    let ordered = losses
        .iter()
        .map(|loss| &loss.span)
        .filter(|span| span.key_space().is_some());
    assert_eq!(Vec::from_iter(ordered), [&regions[1].span]);
    let (operator, recoveries) = (
        world.client("operator"),
        losses.into_iter().filter_map(|loss| loss.recovery),
    );
    assert!(world.recover(operator, &[3, 4], recoveries.collect())?.is_done());
    has_all(&mut world, 0)
}

/// A leader that was paused cannot tell that its lease is over. So it must not answer alone, lease or not.
fn timestamps_need_a_quorum_and_can_be_raised(seed: u64) -> Result<(), Violation> {
    let mut world = five(seed).start();
    let ahead = timestamp(&mut world)? + (86_400_000 << 18);
    let raise = |above| ForwardBody::Write(Op::Control(Box::new(ControlCommand::RaiseTimestamps { above })));
    assert_eq!(
        ask(&mut world, 0, raise(u64::MAX))?,
        Answer::Error(CommandError::OutOfRange)
    );
    ask(&mut world, 0, raise(ahead))?;
    let raised = timestamp(&mut world)?;
    assert!(raised > ahead, "timestamps are raised");
    ask(&mut world, 0, raise(1))?;
    world.power_loss_everywhere();
    assert!(timestamp(&mut world)? > raised, "timestamps never fall");
    let leader = world.await_leader(0)?;
    let filter = world.filter(move |passing| {
        if passing.to == leader {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    // The largest request is an ordinary read, whereas small ones share a round of their node.
    let asked = [
        Query::Timestamps { count: 1 },
        Query::TxnTimestamps { count: 1 },
        Query::TxnTimestamps {
            count: TIMESTAMPS_MAX,
        },
    ];
    let [leased, shared, alone] = asked.map(|query| send(&mut world, leader, ForwardBody::Read(query)));
    world.run_for(50 * MILLISECOND)?;
    assert!(matches!(world.told(leased), Some(ClientOutcome::Done(_))));
    assert!(
        world.told(shared).is_none() && world.told(alone).is_none(),
        "a quorum confirms timestamps"
    );
    world.unfilter(filter);
    close(world)
}

/// Two nodes have no replica of a shard, and a snapshot takes several chunks.
pub(super) fn five(seed: u64) -> Setup {
    let mut setup = Setup::new(5).replicas(3).seed(seed);
    setup.plan.net.wire = true;
    setup.plan.store.snapshot_chunk_bytes = 100;
    setup
}

pub(super) fn key(n: u64) -> Bytes {
    format!("k{n:02}").into()
}

pub(super) fn put(n: u64) -> ForwardBody {
    OrderedWrite::RawWrite {
        column: COLUMN,
        changes: vec![(key(n), Some(key(n)))],
    }
    .into()
}

pub(super) fn split(space: KeySpace, n: u64) -> ForwardBody {
    ForwardBody::Manage(Manage::SplitAt(Address::from_key(space, &key(n))))
}

pub(super) fn send(world: &mut World, via: usize, body: ForwardBody) -> RequestId {
    let target = match body {
        ForwardBody::Write(Op::Control(_))
        | ForwardBody::Read(Query::Timestamps { .. } | Query::TxnTimestamps { .. } | Query::LockWait(_)) => {
            Target::Shard(CONTROLLER)
        }
        _ => Target::of_ordered(&body),
    };
    world.request(via, target, body)
}

/// The answer to a request, if it gets one.
pub(super) fn outcome(world: &mut World, id: RequestId) -> Result<Option<Answer>, Violation> {
    world.wait_until("a request ends", PATIENCE_US, |world| world.told(id).is_some())?;
    Ok(match world.told(id) {
        Some(ClientOutcome::Done(answer)) => Some(answer.clone()),
        _ => None,
    })
}

/// Repeats a request until it is answered.
pub(super) fn ask(world: &mut World, via: usize, body: ForwardBody) -> Result<Answer, Violation> {
    let until_us = world.now_us() + PATIENCE_US;
    while world.now_us() < until_us {
        world.wait_until("the node is up", PATIENCE_US, |world| world.is_up(via))?;
        let id = send(world, via, body.clone());
        match outcome(world, id)? {
            None | Some(Answer::Error(CommandError::SplitUnderWay)) => world.run_for(50 * MILLISECOND)?,
            Some(answer) => return Ok(answer),
        }
    }
    panic!("no answer to {body:?}")
}

pub(super) fn timestamp(world: &mut World) -> Result<u64, Violation> {
    match ask(world, 0, ForwardBody::Read(Query::TxnTimestamps { count: 1 }))? {
        Answer::Int(ts) => Ok(ts as u64),
        other => panic!("{other:?}"),
    }
}

fn fill(world: &mut World) -> Result<(), Violation> {
    for n in 0..KEYS {
        assert_eq!(ask(world, n as usize % 5, put(n))?, OrderedAnswer::Done.into());
    }
    Ok(())
}

/// Scans in pages, upwards and downwards.
fn has_all(world: &mut World, via: usize) -> Result<(), Violation> {
    has_all_despite(world, via, |_, _| Ok(()))
}

/// After each page, `disturb` gets the number of pairs so far.
fn has_all_despite(
    world: &mut World,
    via: usize,
    mut disturb: impl FnMut(&mut World, usize) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let mut expected = Vec::from_iter((0..KEYS).map(|n| (key(n), Found::Value(key(n)))));
    for is_reverse in [false, true] {
        let (mut found, mut rest) = (Vec::new(), Some(KeyRange::default()));
        while let Some(range) = rest {
            let scan = Scan {
                is_reverse,
                ..Scan::new(range, 7)
            };
            let answer = ask(world, via, OrderedRead::RawScan { column: COLUMN, scan }.into())?;
            let Answer::Ordered(answer) = answer else {
                panic!("a scan gets a page, not {answer:?}")
            };
            let OrderedAnswer::Page(page) = *answer else {
                panic!("a scan gets a page, not {answer:?}")
            };
            found.extend(page.pairs);
            rest = page.rest;
            disturb(world, found.len())?;
        }
        assert_eq!(found, expected);
        expected.reverse();
    }
    Ok(())
}

fn move_to(world: &mut World, region: &Region, nodes: &[usize]) -> Result<(), Violation> {
    let shard = region.shard.0;
    let leader = world.await_leader(shard)?;
    let (held, wanted) = (
        world.holders(shard),
        Vec::from_iter(nodes.iter().map(|node| StoreId(*node as u64 + 1))),
    );
    let without =
        |all: &[StoreId], not: &[StoreId]| all.iter().filter(|store| !not.contains(store)).copied().collect();
    world.wish(
        leader,
        shard,
        Manage::Change {
            add: without(&wanted, &held),
            remove: without(&held, &wanted),
        },
    );
    world.await_held_by(shard, nodes, PATIENCE_US).map(drop)
}
