//! A restore has every transaction whole or not at all, and is of the right time (Y2 to Y4 in
//! `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_archive::replay::{Error, Fault, Users, When};
use quorate_proto::ordered::{KeyRange, OrderedWrite};
use quorate_proto::{ArchiveRecord, BatchId, Decide, Finish, LockToken, Op, Prepare};
use quorate_request::{Address, KeySpace, Span};
use quorate_store::FIRST;

use super::workload::{Workload, commit, prewrite, row, timestamp};
use super::world::{COORDINATOR, World};

/// Restores a generated history to many times. Its leaders' clocks agree, or differ a little, or by hours.
pub(crate) fn run(seed: u64) {
    // Generated histories hardly ever have these cases.
    if seed == 1 {
        leave_out_a_chain_of_batches();
        refuse_a_pause_that_the_entries_contradict();
        refuse_users_that_changed_around_the_time();
    }
    let skew_ms = [0, 60, 250, 7_200_000][seed as usize % 4];
    let Workload {
        mut world, transfers, ..
    } = Workload::play(seed, skew_ms);
    let archive = world.store();
    let [times] = &archive.times()[..] else {
        panic!("an archive without a break has one range of times")
    };
    let committed = transfers
        .iter()
        .filter(|transfer| transfer.committed_ms.is_some());
    assert!(committed.count() > 20, "seed {seed}: the workload is stuck");
    for time_ms in times.clone().step_by(67).chain([*times.end()]) {
        let place = format!("\n    seed {seed}, time {time_ms}");
        let keys = (archive.restore(time_ms))
            .unwrap_or_else(|error| panic!("every time can be restored{place}: {error}"));
        // Neither the leaders' clocks nor the rounds around the time may be exceeded.
        let (before, _) = world
            .rounds
            .iter()
            .rfind(|(_, ended_ms)| *ended_ms <= time_ms)
            .unwrap();
        let (_, after) = world
            .rounds
            .iter()
            .find(|(begun_ms, _)| *begun_ms >= time_ms)
            .unwrap();
        let (earliest_ms, latest_ms) = ((time_ms - skew_ms).max(*before), (time_ms + skew_ms).min(*after));
        for transfer in &transfers {
            let pairs = if transfer.is_txn { &keys.txn } else { &keys.redis };
            let [is_in, other] = transfer
                .receipts
                .each_ref()
                .map(|receipt| pairs.contains_key(receipt));
            let must = transfer.committed_ms.is_some_and(|at_ms| at_ms <= earliest_ms);
            let may = transfer.committed_ms.is_some() && transfer.begun_ms < latest_ms;
            assert!(
                is_in == other && (is_in || !must) && (may || !is_in),
                "a restore is a consistent cut at its time{place}: {:?} are restored: {is_in}, {other}; must {must}, may {may}",
                transfer.receipts
            );
        }
        for pairs in [&keys.redis, &keys.txn] {
            let sum: i64 = pairs.values().map(|value| value.parse::<i64>().unwrap()).sum();
            assert!(
                sum == 0,
                "a restore is a consistent cut at its time{place}: the sum is {sum}"
            );
        }
    }
}

/// Commits and finishes a batch that sets two keys in different shards.
fn commit_batch(world: &mut World, lane: u8, keys: [&str; 2]) {
    let (coordinator, term) = (COORDINATOR, FIRST.1);
    let batch = BatchId {
        coordinator,
        lane,
        term,
        number: lane.into(),
    };
    let places = keys.map(|key| Address::hashed(key.as_bytes()));
    for (key, at) in keys.into_iter().zip(places.clone()) {
        let shard = world.holder(&at);
        let prepare = Prepare {
            at,
            batch,
            lock_token: LockToken { shard, term },
            flushes: false,
            changes: vec![row(key, "1")],
            publications: Vec::new(),
            answers: Vec::new(),
            generation: 0,
            frees_space: false,
        };
        world.write(shard, Op::Prepare(Box::new(prepare)));
    }
    let decide = Decide {
        commits: Some((batch, places.iter().map(Address::slot).collect())),
        forgets: Vec::new(),
    };
    world.write(coordinator, Op::Decide(Box::new(decide)));
    for at in places {
        let (shard, commits) = (world.holder(&at), true);
        world.write(shard, Op::Finish(Box::new(Finish { at, batch, commits })));
    }
}

/// The first batch is left out, because the clock of `a`'s shard is ahead. So the log of `b`'s shard ends before its Finish,
/// and lacks the Prepare of the second batch, which `c`'s shard must then not finish either.
fn leave_out_a_chain_of_batches() {
    let mut world = World::new();
    world.split(Address::hashed(b"c")).unwrap();
    world.round();
    world.round();
    let ahead = world.holder(&Address::hashed(b"a"));
    world.logs.get_mut(&ahead).unwrap().skew_ms = 1000;
    commit_batch(&mut world, 1, ["a", "b"]);
    commit_batch(&mut world, 2, ["{b}x", "c"]);
    let time_ms = world.now_ms;
    let keys = world.store().restore(time_ms).unwrap().redis;
    assert!(
        keys.is_empty(),
        "a restore is a consistent cut at its time\n    {keys:?}"
    );
}

/// Y9. Either a leader's clock is wrong while the archiver is down, or the rounds are an hour ahead of the entries, as
/// release 0.1.3 recorded them after its clock had been.
fn refuse_a_pause_that_the_entries_contradict() {
    for (skew_ms, is_in_pause) in [(7_200_000, true), (-60_000, true), (-3_600_000, false)] {
        let mut world = World::new();
        let (shard, time_ms) = (world.holder(&Address::hashed(b"a")), world.now_ms + 30_000);
        world.logs.get_mut(&shard).unwrap().skew_ms = skew_ms;
        if is_in_pause {
            world.write(shard, Op::Noop);
        }
        world.now_ms += 3_600_000;
        (0..8).for_each(|_| world.round());
        world.end_piece();
        if !is_in_pause {
            world.write(shard, Op::Noop);
        }
        let restored = world.store().restore(time_ms);
        assert!(
            matches!(restored, Err(Error::Failed(Fault::Clocks { .. }))),
            "a restore is right or refused\n    skew {skew_ms}: {restored:?}"
        );
    }
}

/// Y10.
fn refuse_users_that_changed_around_the_time() {
    let (mut world, mut time_ms) = (World::new(), 0);
    for dump in ["old", "new"].map(Bytes::from) {
        time_ms = world.now_ms;
        world.now_ms += 100;
        world.records.push(ArchiveRecord::Users {
            wall_ms: world.now_ms,
            dump,
        });
        world.round();
    }
    let users = world.store().replay(When::At(time_ms)).unwrap().users().clone();
    assert!(
        matches!(users, Users::Unknown { .. }),
        "a restore is right or refused\n    {users:?}"
    );
}

#[test]
fn generated_histories_restore_to_consistent_cuts() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    (0..seeds).for_each(run);
}

/// Commits `a` and `z`, which are in two shards, except for the lock on `z`. Returns the timestamps.
#[cfg(test)]
fn commit_the_primary(world: &mut World) -> (u64, u64) {
    world.create(Span::whole(KeySpace::Txn));
    world.split(Address::from_key(KeySpace::Txn, b"m")).unwrap();
    let start_ts = timestamp(world.now_ms);
    for key in ["a", "z"] {
        world.write_txn(key.as_bytes(), prewrite(start_ts, "a", key, "1"));
    }
    let commit_ts = timestamp(world.now_ms);
    world.write_txn(b"a", commit(start_ts, commit_ts, "a"));
    (start_ts, commit_ts)
}

#[test]
fn a_lock_is_committed_although_garbage_collection_has_removed_its_primary() {
    let mut world = World::new();
    let (start_ts, commit_ts) = commit_the_primary(&mut world);
    let later_ts = timestamp(world.now_ms);
    world.write_txn(b"a", prewrite(later_ts, "a", "a", "2"));
    world.write_txn(b"a", commit(later_ts, later_ts + 1, "a"));
    world.round();
    // The lock is resolved before the collection, but by a leader whose clock is ahead.
    let shard = world.holder(&Address::from_key(KeySpace::Txn, b"z"));
    world.logs.get_mut(&shard).unwrap().skew_ms = 1000;
    let (commit_ts, keys) = (Some(commit_ts), vec![Bytes::from("z")]);
    world.write_txn(
        b"z",
        OrderedWrite::ResolveKeys {
            start_ts,
            commit_ts,
            keys,
        },
    );
    let (range, ts) = (KeyRange::default(), timestamp(world.now_ms));
    world.write_txn(
        b"a",
        OrderedWrite::RaiseSafePoint {
            range: range.clone(),
            ts,
        },
    );
    world.write_txn(
        b"a",
        OrderedWrite::Collect {
            range,
            resolved_ts: ts,
        },
    );
    let time_ms = world.now_ms;
    let keys = world.store().restore(time_ms).unwrap();
    assert_eq!(format!("{:?}", keys.txn), r#"{"a": "2", "z": "1"}"#);
}

#[test]
fn a_range_that_is_destroyed_just_after_the_time_is_restored() {
    let mut world = World::new();
    commit_the_primary(&mut world);
    let time_ms = world.now_ms;
    for start in ["", "m"] {
        let range = KeyRange::new(start, "");
        world.write_txn(start.as_bytes(), OrderedWrite::DestroyRange { range });
    }
    let (later_ms, archive) = (world.now_ms, world.store());
    assert_eq!(
        format!("{:?}", archive.restore(time_ms).unwrap().txn),
        r#"{"a": "1", "z": "1"}"#
    );
    assert!(archive.restore(later_ms).unwrap().txn.is_empty());
}
