//! Scripted tests of one-phase commits, whose timestamps are late while other things happen, and of the rounds in which
//! nodes fetch timestamps (rules D4 and D5 in `docs/internals/rules.md`).
//!
//! `close` ends all faults, and checks liveness and linearizability. `told` returns a request's outcome.

use quorate_proto::ordered::{
    Change, Found, KeyRange, LockOptions, Mutation, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite,
    PessimisticLock, Prewrite, Scan, TxnStatus,
};
use quorate_proto::{Answer, ForwardBody, PeerMessage, Query};
use quorate_request::KeySpace::Txn;
use quorate_sim::script::{Fate, FilterId, MILLISECOND};
use quorate_sim::{SECOND, Violation, World};
use quorate_storage::ShardId;
use quorate_store::{RequestId, Target};

use super::key_spaces::{ask, five, key, outcome, scene_tests, send, split, timestamp};
use super::support::{CLUSTER_SEEDS, close, row};

type Played = Result<(), Violation>;

scene_tests!(
    later_requests_see_the_commit,
    a_repeated_commit_gets_its_first_answer,
    a_commit_loses_its_leader,
    a_commit_meets_a_split,
    reads_go_on_without_the_oracle,
    timestamps_take_one_round_trip,
    a_deposed_oracle_gives_nothing,
    a_request_that_outlives_its_deadline_in_a_round_ends_at_the_next_tick
);

const SNAPSHOT: &str = "a snapshot has exactly the commits up to its timestamp";
const LATE_US: u64 = 60 * MILLISECOND;

/// One region, whose leader is not the oracle's.
struct Scene {
    world: World,
    shard: u64,
    oracle: usize,
    leader: usize,
    /// Another node with a replica of the region, which is not the oracle's leader either.
    follower: usize,
}

fn new_timestamp() -> ForwardBody {
    ForwardBody::Read(Query::TxnTimestamps { count: 1 })
}

fn get(ts: u64, n: u64) -> ForwardBody {
    let (at, keys) = (ts.into(), vec![key(n)]);
    OrderedRead::Get { at, keys }.into()
}

fn commit_of(start_ts: u64, keys: &[u64]) -> ForwardBody {
    let put = |n: &u64| Mutation::new(key(*n), Change::Put(key(*n)));
    let prewrite = Prewrite {
        start_ts,
        primary: key(keys[0]),
        ttl_ms: 1000,
        for_update_ts: 0,
        options: LockOptions::default(),
        mutations: keys.iter().map(put).collect(),
    };
    OrderedWrite::CommitInOnePhase(prewrite.into()).into()
}

fn int(answer: Option<Answer>) -> Option<u64> {
    match answer {
        Some(Answer::Int(number)) => Some(number as u64),
        _ => None,
    }
}

impl Scene {
    fn new(seed: u64) -> Result<Self, Violation> {
        let mut world = five(seed).start();
        world.await_nodes()?;
        ask(&mut world, 0, get(1, 0))?;
        let region = world.regions(0, Txn).remove(0);
        let (shard, oracle) = (region.shard.0, world.await_leader(0)?);
        let holders = region.members.iter().map(|(_, store)| store.0 as usize - 1);
        let others = Vec::from_iter(holders.filter(|node| *node != oracle));
        world.transfer_leader(shard, others[0])?;
        world.run_for(SECOND / 2)?;
        for node in 0..5 {
            ask(&mut world, node, new_timestamp())?;
        }
        Ok(Self {
            world,
            shard,
            oracle,
            leader: others[0],
            follower: others[1],
        })
    }

    /// Delays the oracle's answers to the region's leader.
    fn delay_timestamps(&mut self, us: u64) -> FilterId {
        let link = (self.oracle, self.leader);
        self.world.filter(move |passing| match passing.message {
            PeerMessage::Response(_) if (passing.from, passing.to) == link => Fate::Delay(us),
            _ => Fate::Pass,
        })
    }

    /// Sends a commit of these keys, and returns it with a timestamp that the oracle has given out after the commit's.
    fn commit(&mut self, keys: &[u64]) -> Result<(RequestId, u64), Violation> {
        let call = commit_of(self.timestamp()?, keys);
        let id = send(&mut self.world, self.leader, call);
        self.world.run_for(10 * MILLISECOND)?;
        Ok((id, self.timestamp()?))
    }

    fn timestamp(&mut self) -> Result<u64, Violation> {
        let answer = ask(&mut self.world, self.oracle, new_timestamp())?;
        Ok(int(Some(answer)).expect("a timestamp"))
    }

    fn answer(&mut self, id: RequestId) -> Result<OrderedAnswer, Violation> {
        match outcome(&mut self.world, id)? {
            Some(Answer::Ordered(answer)) => Ok(*answer),
            _ => panic!("a request is answered: {:?}", self.world.told(id)),
        }
    }

    fn commit_ts(&mut self, id: RequestId) -> Result<u64, Violation> {
        match self.answer(id)? {
            OrderedAnswer::Status(TxnStatus::Committed(commit_ts)) => Ok(commit_ts),
            other => panic!("a transaction commits in one phase: {other:?}"),
        }
    }

    /// Whether a read through the follower's node finds a value.
    fn finds(&mut self, ts: u64, n: u64) -> Result<bool, Violation> {
        let found = ask(&mut self.world, self.follower, get(ts, n))?;
        Ok(found != OrderedAnswer::Values(vec![Found::Nothing]).into())
    }
}

/// The requests come while the commit waits for its timestamp, or while its entry waits for the followers.
fn later_requests_see_the_commit(seed: u64) -> Played {
    let mut scene = Scene::new(seed)?;
    let (leader, shard) = (scene.leader, ShardId(scene.shard));
    for (n, is_in_log) in [(10, false), (20, true)] {
        let filter = match is_in_log {
            false => scene.delay_timestamps(LATE_US),
            true => scene.world.filter(move |passing| match passing.message {
                PeerMessage::Raft(raft) if (passing.from, raft.shard) == (leader, shard) => {
                    Fate::Delay(LATE_US)
                }
                _ => Fate::Pass,
            }),
        };
        let applied = scene.world.replica(leader, shard.0).expect("it leads").applied;
        let (commit, ts) = scene.commit(&[n, n + 1, n + 2])?;
        let other = send(&mut scene.world, leader, get(ts, n + 5));
        let scan = OrderedRead::Scan {
            at: ts.into(),
            scan: Scan::new(KeyRange::new(key(n - 1), key(n + 2)), 9),
        };
        let lock = OrderedWrite::PessimisticLock(PessimisticLock {
            start_ts: ts,
            primary: key(n + 2),
            ttl_ms: 1,
            for_update_ts: ts,
            keys: vec![(key(n + 2), false)],
            returns_values: true,
            bytes_max: u32::MAX,
        });
        let index = (scene.world).request(leader, Target::Shard(shard), ForwardBody::Read(Query::ReadIndex));
        let [read, scan, lock] =
            [get(ts, n + 1), scan.into(), lock.into()].map(|body| send(&mut scene.world, leader, body));
        scene.answer(other)?;
        assert!(
            scene.world.told(commit).is_none(),
            "reads of other keys do not wait"
        );
        let value = |n| Found::Value(key(n));
        assert!(
            scene.answer(read)? == OrderedAnswer::Values(vec![value(n + 1)]),
            "{SNAPSHOT}"
        );
        assert!(
            scene.answer(lock)? == OrderedAnswer::Values(vec![value(n + 2)]),
            "{SNAPSHOT}"
        );
        let pairs = [n, n + 1].map(|n| (key(n), value(n)));
        assert!(
            matches!(scene.answer(scan)?, OrderedAnswer::Page(page) if page.pairs == pairs),
            "{SNAPSHOT}"
        );
        let index = outcome(&mut scene.world, index)?;
        assert!(
            matches!(index, Some(Answer::ReadIndex(read)) if read.index > applied),
            "{SNAPSHOT}, also at a follower"
        );
        assert!(scene.commit_ts(commit)? < ts);
        scene.world.unfilter(filter);
        scene.world.run_for(SECOND / 2)?;
    }
    close(scene.world)
}

/// The client has lost the answer. It asks again at once, and after a split has divided its keys.
fn a_repeated_commit_gets_its_first_answer(seed: u64) -> Played {
    let mut scene = Scene::new(seed)?;
    let call = commit_of(scene.timestamp()?, &[1, 6]);
    let first = send(&mut scene.world, scene.leader, call.clone());
    let committed = Answer::from(OrderedAnswer::Status(TxnStatus::Committed(
        scene.commit_ts(first)?,
    )));
    for is_split in [false, true] {
        if is_split {
            assert_eq!(ask(&mut scene.world, scene.leader, split(Txn, 5))?, Answer::Ok);
        }
        let answer = ask(&mut scene.world, scene.follower, call.clone())?;
        assert!(
            answer == committed,
            "a transaction ends as its client is told\n{answer:?}"
        );
    }
    close(scene.world)
}

/// Another leader serves a read before the timestamp arrives, and then the first one leads again.
fn a_commit_loses_its_leader(seed: u64) -> Played {
    let mut scene = Scene::new(seed)?;
    let filter = scene.delay_timestamps(90 * MILLISECOND);
    let (commit, ts) = scene.commit(&[1, 2])?;
    scene.world.unfilter(filter);
    scene.world.transfer_leader(scene.shard, scene.follower)?;
    let has_found = scene.finds(ts, 2)?;
    scene.world.transfer_leader(scene.shard, scene.leader)?;
    assert!((scene.commit_ts(commit)? <= ts) == has_found, "{SNAPSHOT}");
    close(scene.world)
}

/// The split divides the keys of one transaction, and moves those of another to the new region.
fn a_commit_meets_a_split(seed: u64) -> Played {
    let mut scene = Scene::new(seed)?;
    let filter = scene.delay_timestamps(90 * MILLISECOND);
    let shards = scene.world.shards().len();
    // The split needs ids from the controller, whose answer is late too. So it arrives ahead of the timestamps.
    send(&mut scene.world, scene.leader, split(Txn, 5));
    scene.world.run_for(60 * MILLISECOND)?;
    let ((divided, _), (moved, ts)) = (scene.commit(&[1, 6])?, scene.commit(&[7, 8])?);
    scene.world.unfilter(filter);
    (scene.world).wait_until("the region is split", SECOND, |world| {
        world.shards().len() > shards
    })?;
    let has_found = scene.finds(ts, 8)?;
    assert!((scene.commit_ts(moved)? <= ts) == has_found, "{SNAPSHOT}");
    let has_committed = match scene.answer(divided)? {
        OrderedAnswer::Refused(errors) if matches!(errors[..], [OrderedError::OutsideShard { .. }]) => false,
        OrderedAnswer::Status(TxnStatus::Committed(_)) => true,
        other => panic!("a divided transaction is refused whole: {other:?}"),
    };
    for n in [1, 6] {
        assert!(scene.finds(u64::MAX, n)? == has_committed, "{SNAPSHOT}");
    }
    close(scene.world)
}

fn reads_go_on_without_the_oracle(seed: u64) -> Played {
    let mut scene = Scene::new(seed)?;
    let leader = scene.leader;
    let filter = scene.world.filter(move |passing| match passing.message {
        PeerMessage::Request(request) if (passing.from, request.shard) == (leader, ShardId(0)) => Fate::Drop,
        _ => Fate::Pass,
    });
    let (commit, ts) = scene.commit(&[1])?;
    let read = send(&mut scene.world, leader, get(ts, 1));
    (scene.world).wait_until("a read waits for a commit only briefly", SECOND / 2, |world| {
        world.told(read).is_some()
    })?;
    assert_eq!(scene.answer(read)?, OrderedAnswer::Values(vec![Found::Nothing]));
    scene.world.unfilter(filter);
    assert!(scene.commit_ts(commit)? > ts, "{SNAPSHOT}");
    close(scene.world)
}

/// Every node asks four times within one round trip, and the leader sends one message for each remote request.
fn timestamps_take_one_round_trip(seed: u64) -> Played {
    const ONE_WAY_US: u64 = 20 * MILLISECOND;
    let Scene {
        mut world, oracle, ..
    } = Scene::new(seed)?;
    let filter = world.filter(|_| Fate::Delay(ONE_WAY_US));
    let by_round = |world: &World| world.counters(oracle).expect("it is up").reads_by_round;
    let (before, mut asked) = (by_round(&world), Vec::new());
    for _ in 0..4 {
        asked.extend([0, 0, 1, 2, 3, 4].map(|node| send(&mut world, node, new_timestamp())));
        world.run_for(2 * MILLISECOND)?;
    }
    world.run_for(3 * ONE_WAY_US)?;
    let mut given = std::collections::BTreeSet::new();
    for id in &asked {
        assert!(world.told(*id).is_some(), "a timestamp takes one round trip");
        given.extend(int(outcome(&mut world, *id)?));
    }
    assert_eq!(given.len(), asked.len(), "timestamps are unique");
    assert_eq!(
        by_round(&world),
        before,
        "the leader makes no round of heartbeats"
    );
    world.unfilter(filter);
    close(world)
}

/// The leader is paused while another is elected, and afterwards hears only the answers to its own questions.
fn a_deposed_oracle_gives_nothing(seed: u64) -> Played {
    let Scene {
        mut world,
        oracle,
        leader,
        ..
    } = Scene::new(seed)?;
    let filter = world.filter(move |passing| match passing.message {
        PeerMessage::Response(_) => Fate::Pass,
        _ if passing.to == oracle => Fate::Drop,
        _ => Fate::Pass,
    });
    let resumes_us = world.now_us() + 2 * SECOND;
    world.pause(oracle, 2 * SECOND);
    world.run_for(SECOND)?;
    let newest = int(Some(ask(&mut world, leader, new_timestamp())?));
    assert!(world.now_us() < resumes_us);
    let late = send(&mut world, oracle, new_timestamp());
    world.run_for(resumes_us - world.now_us() + SECOND / 2)?;
    world.unfilter(filter);
    let late = int(outcome(&mut world, late)?);
    assert!(late.is_none() || late > newest, "timestamps never fall");
    assert!(Some(timestamp(&mut world)?) > newest, "timestamps never fall");
    close(world)
}

/// The oracle's node hears no voter, and is paused until long after the deadline. The simulator checks deadlines at each tick.
fn a_request_that_outlives_its_deadline_in_a_round_ends_at_the_next_tick(seed: u64) -> Played {
    let Scene {
        mut world, oracle, ..
    } = Scene::new(seed)?;
    timestamp(&mut world)?;
    let deaf = world.filter(move |passing| {
        if passing.to == oracle {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    let request = send(&mut world, oracle, new_timestamp());
    world.run_for(5 * MILLISECOND)?;
    assert!(world.told(request).is_none());
    world.pause(oracle, 10 * SECOND);
    world.run_for(11 * SECOND)?;
    assert!(world.told(request).is_some());
    world.unfilter(deaf);
    close(world)
}
