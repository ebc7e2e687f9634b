//! Scripted tests of what stores measure: sizes, loads, distances, and the pace of snapshots (M7 to M9 in
//! `docs/internals/rules.md`). The schedulers are off, so the tests see what those would be told.
//!
//! `wish` sends an operator's request to a node, and `told` returns a request's outcome.

use std::cell::Cell;
use std::rc::Rc;

use bytes::Bytes;
use quorate_model_redis as kv;
use quorate_proto::ordered::{Column, KeyRange, OrderedRead, OrderedWrite};
use quorate_proto::{
    Answer, ForwardBody, KeySpace, Manage, Op, PeerMessage, Run, ShardHeartbeat, ShardUsage,
};
use quorate_random::mix;
use quorate_sim::script::{Fate, MILLISECOND};
use quorate_sim::{SECOND, Setup, Violation, World};
use quorate_storage::StoreId;
use quorate_store::{ClientOutcome, RequestId, Target};

type Played = Result<(), Violation>;

/// The time between two heartbeats of a store, with ticks of 20 ms.
const BEAT_US: u64 = 400 * MILLISECOND;

seeded_scenes! {
    sizes_follow_whatever_changes_the_keys
    rising_keys_leave_full_regions_whose_sizes_follow_deletes
    a_region_is_split_where_its_load_divides
    moving_and_single_hot_spots_have_no_border
    work_and_distances_are_reported
    snapshots_use_a_fast_link_and_spare_a_slow_one
}

fn start(setup: Setup) -> Result<World, Violation> {
    let mut world = setup.start();
    world.await_nodes()?;
    world.await_leader(1)?;
    Ok(world)
}

fn send(world: &mut World, body: ForwardBody) -> RequestId {
    let slot = kv::address_of_body(&body).map(|address| Target::Slot(address.slot()));
    world.request(0, slot.unwrap_or_else(|| Target::of_ordered(&body)), body)
}

fn answer(world: &mut World, id: RequestId) -> Result<Answer, Violation> {
    world.wait_until("a request ends", 30 * SECOND, |world| world.told(id).is_some())?;
    match world.told(id) {
        Some(ClientOutcome::Done(answer)) => Ok(answer.clone()),
        other => panic!("{other:?}"),
    }
}

/// Sends these requests at once, and waits for their answers.
fn ask(world: &mut World, bodies: impl IntoIterator<Item = ForwardBody>) -> Played {
    for id in Vec::from_iter(bodies.into_iter().map(|body| send(world, body))) {
        let answer = answer(world, id)?;
        assert!(!matches!(answer, Answer::Error(_)), "{answer:?}");
    }
    Ok(())
}

fn manage(world: &mut World, shard: u64, wish: Manage) -> Result<Answer, Violation> {
    let id = world.wish(0, shard, wish);
    answer(world, id)
}

/// A write whose first argument, if it has one, is its key.
fn command(database: u8, line: &str) -> ForwardBody {
    let words = Vec::from_iter(line.split(' ').map(|word| Bytes::from(word.to_owned())));
    let run = Run {
        keys: Vec::from_iter(words.get(1).cloned()),
        commands: vec![words],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    run.into_body(database, true)
}

fn key(n: u64) -> Bytes {
    format!("{n:06}").into()
}

fn raw_put(n: u64, value_bytes: usize) -> ForwardBody {
    let (column, changes) = (
        Column::Default,
        vec![(key(n), Some(vec![b'v'; value_bytes].into()))],
    );
    OrderedWrite::RawWrite { column, changes }.into()
}

fn raw_get(n: u64) -> ForwardBody {
    let (column, keys) = (Column::Default, vec![key(n)]);
    OrderedRead::RawGet { column, keys }.into()
}

fn report(world: &World, shard: u64) -> Option<ShardHeartbeat> {
    let mut reports = world.shard_map()?.into_iter().map(|row| row.last);
    reports.find(|report| report.shard.0 == shard)
}

fn usage(world: &World, shard: u64) -> ShardUsage {
    report(world, shard)
        .and_then(|report| report.usage)
        .unwrap_or_default()
}

fn regions(world: &World) -> Vec<u64> {
    Vec::from_iter(
        world
            .regions(0, KeySpace::Raw)
            .iter()
            .map(|region| region.shard.0),
    )
}

/// Waits until all sizes are right, and returns those of these shards in thousands of bytes.
fn sizes(world: &mut World, shards: &[u64]) -> Result<Vec<u64>, Violation> {
    world.await_true_sizes(5 * BEAT_US)?;
    let bytes = |shard: &u64| report(world, *shard).and_then(|report| report.bytes).unwrap() / 1_000;
    Ok(shards.iter().map(bytes).collect())
}

fn sizes_follow_whatever_changes_the_keys(seed: u64) -> Played {
    // So small a budget sends measurements to jobs, and the shard hibernates before they begin.
    let mut setup = Setup::new(3).seed(seed).work_rows(64);
    setup.plan.store.sleep_after_ticks = 10;
    let world = &mut start(setup)?;
    let (long, short) = ("v".repeat(1_000), "v".repeat(400));
    let mut step = |database, keys: std::ops::Range<u64>, line: &str, thousands: std::ops::Range<u64>| {
        ask(
            world,
            keys.map(|n| command(database, &line.replace('#', &n.to_string()))),
        )?;
        // Until keys have expired and are swept.
        world.run_for(BEAT_US)?;
        let found = sizes(world, &[1])?[0];
        assert!(thousands.contains(&found), "{found} kB after {line:.20}");
        Played::Ok(())
    };
    step(0, 0..100, &format!("SET k# {long}"), 90..120)?;
    step(0, 0..100, &format!("SET k# {short}"), 35..50)?;
    step(0, 0..50, "DEL k#", 17..25)?;
    step(0, 50..75, "PEXPIRE k# 50", 8..13)?;
    step(3, 0..100, &format!("HSET h f# {long}"), 100..140)?;
    step(3, 0..1, "FLUSHDB", 8..13)?;
    let split = Manage::Split {
        slot: None,
        ids: None,
    };
    assert_eq!(manage(world, 1, split)?, Answer::Ok);
    let child = *world.shards().last().unwrap();
    let follower = (world.await_leader(child)? + 1) % 3;
    assert!(
        sizes(world, &[1, child])?
            .iter()
            .all(|half| (4..=6).contains(half))
    );
    world.transfer_leader(child, follower)?;
    let flush = world.request(0, Target::Slot(0), ForwardBody::Write(Op::Flush));
    answer(world, flush)?;
    assert!(matches!(sizes(world, &[1, child])?[..], [0, 4..=6]));
    Ok(())
}

fn rising_keys_leave_full_regions_whose_sizes_follow_deletes(seed: u64) -> Played {
    let mut setup = Setup::new(3).seed(seed);
    setup.plan.store.split_bytes = 40_000;
    let world = &mut start(setup)?;
    for n in 0..135 {
        ask(world, [raw_put(n, 1_000)])?;
        world.run_for(10 * MILLISECOND)?;
    }
    let all = regions(world);
    let found = sizes(world, &all)?;
    assert!(
        matches!(found[..], [32..=37, 32..=37, 32..=37, _]),
        "rising keys leave full regions: {found:?}"
    );
    let split = Manage::Split {
        slot: None,
        ids: None,
    };
    assert_eq!(manage(world, all[1], split)?, Answer::Ok);
    let (column, range) = (Column::Default, KeyRange::new(key(0), key(30)));
    ask(world, [OrderedWrite::RawDeleteRange { column, range }.into()])?;
    world.wait_until("the first node knows of the split", BEAT_US, |world| {
        regions(world).len() > all.len()
    })?;
    let all = regions(world);
    let found = sizes(world, &all)?;
    assert!(
        matches!(found[..], [2..=7, 15..=19, 15..=19, 32..=37, _]),
        "{found:?}"
    );
    Ok(())
}

/// Reads 40 raw keys per heartbeat, for this many heartbeats. Returns whether the region has ever reported a border.
fn read_keys(world: &mut World, beats: u64, key_of: impl Fn(u64) -> u64) -> Result<bool, Violation> {
    let (region, mut has_border) = (regions(world)[0], false);
    for step in 0..10 * beats {
        (4 * step..4 * step + 4).for_each(|n| _ = send(world, raw_get(key_of(n))));
        world.run_for(BEAT_US / 10)?;
        has_border |= usage(world, region).has_load_border;
    }
    Ok(has_border)
}

fn a_region_is_split_where_its_load_divides(seed: u64) -> Played {
    let world = &mut start(Setup::new(3).seed(seed))?;
    // The data lies elsewhere than the load.
    ask(world, (0..20).map(|n| raw_put(n, 100)))?;
    let region = regions(world)[0];
    assert_ne!(manage(world, region, Manage::SplitByLoad)?, Answer::Ok);
    let hot_keys = |n| 5_000 + mix(seed, n) % 1_000;
    assert!(read_keys(world, 8, hot_keys)?, "an even load has a border");
    assert_eq!(manage(world, region, Manage::SplitByLoad)?, Answer::Ok);
    read_keys(world, 6, hot_keys)?;
    let loads = Vec::from_iter(
        regions(world)
            .iter()
            .map(|half| report(world, *half).unwrap().load),
    );
    assert!(
        matches!(loads[..], [Some(20..=80), Some(20..=80)]),
        "{loads:?} of 100 a second"
    );
    Ok(())
}

fn moving_and_single_hot_spots_have_no_border(seed: u64) -> Played {
    let loads: [(&str, &dyn Fn(u64) -> u64); 3] = [
        ("rising keys", &|n| n),
        ("both ends of a queue", &|n| n + n % 2 * 100_000),
        ("one hot key", &|n| {
            if n % 16 > 0 { 500 } else { mix(seed, n) % 1_000 }
        }),
    ];
    for (name, load) in loads {
        let world = &mut start(Setup::new(1).seed(seed))?;
        ask(world, [raw_put(0, 1)])?;
        assert!(
            !read_keys(world, 12, load)?,
            "a border divides the next requests too: {name}"
        );
    }
    Ok(())
}

fn work_and_distances_are_reported(seed: u64) -> Played {
    const FAR_US: u64 = 15 * MILLISECOND;
    let world = &mut start(Setup::new(3).seed(seed))?;
    let leader = world.await_leader(1)?;
    let (near, far) = ((leader + 1) % 3, (leader + 2) % 3);
    world.filter(move |passing| match [passing.from, passing.to].contains(&far) {
        true => Fate::Delay(FAR_US),
        false => Fate::Pass,
    });
    // 100 writes of 4 KB a second, of which database 2 has half, and databases 0 and 5 a quarter each.
    let line = format!("SET k {}", "v".repeat(4_000));
    for _ in 0..120 {
        [0, 2, 2, 5]
            .into_iter()
            .for_each(|database| _ = send(world, command(database, &line)));
        world.run_for(40 * MILLISECOND)?;
    }
    let work = usage(world, 1).work.unwrap();
    assert!((350_000..450_000).contains(&work.written_bytes), "{work:?}");
    assert!(work.leader_us > 1_000 && work.replica_us > 2 * 1_000, "{work:?}");
    let percents = Vec::from_iter(
        work.database_us
            .iter()
            .map(|(of, us)| (*of, 100 * us / work.total_us())),
    );
    assert!(
        matches!(percents[..], [(2, 40..=60), (5, 15..=35)]),
        "{percents:?}"
    );
    let store_of = |node: usize| StoreId(node as u64 + 1);
    let row = world
        .store_rows()
        .into_iter()
        .find(|row| row.record.store == store_of(leader));
    let own = row.and_then(|row| row.last?.usage).unwrap();
    assert_eq!(own.workers, if seed.is_multiple_of(2) { 3 } else { 1 });
    let trips_us = [near, far].map(|node| own.round_trips_us[&store_of(node)]);
    assert!(
        trips_us[0] < 3 * MILLISECOND && (2 * FAR_US..2 * FAR_US + 3 * MILLISECOND).contains(&trips_us[1])
    );
    Ok(())
}

/// Sends a snapshot of 8 MB over a link with this bandwidth. Returns how long that took, and for how long a chunk has
/// waited for the link on average. Ticks are short, so that the rate changes often.
fn send_snapshot(seed: u64, bytes_per_us: u64) -> Result<(u64, u64), Violation> {
    let mut setup = Setup::new(3).seed(seed).ticks(5, 8, 40).log_entries(4);
    setup.plan.workers = vec![1];
    setup.plan.store.snapshot_bytes_per_second = None;
    setup.plan.store.snapshot_chunk_bytes = 32 << 10;
    setup.plan.net.delay_us_max = setup.plan.net.delay_us_min;
    let world = &mut start(setup)?;
    world.transfer_leader(1, 0)?;
    world.isolate(2);
    let line = format!("SETRANGE # {} v", 16_000);
    for first in (0..500).step_by(50) {
        ask(
            world,
            (first..first + 50).map(|n| command(0, &line.replace('#', &n.to_string()))),
        )?;
    }
    world.run_for(200 * MILLISECOND)?;
    // When the first chunk was sent and when the link is free, the number of chunks, and the sum of their waits.
    let link = Rc::new(Cell::new((u64::MAX, 0, 0, 0)));
    let seen = Rc::clone(&link);
    world.filter(move |passing| match passing.message {
        PeerMessage::SnapshotChunk(chunk) if chunk.shard.0 == 1 => {
            let (first_us, free_us, chunks, waited_us) = seen.get();
            let wait_us = u64::saturating_sub(free_us, passing.now_us);
            let delay_us = wait_us + chunk.pairs.len() as u64 / bytes_per_us;
            seen.set((
                first_us.min(passing.now_us),
                passing.now_us + delay_us,
                chunks + 1,
                waited_us + wait_us,
            ));
            Fate::Delay(delay_us)
        }
        _ => Fate::Pass,
    });
    world.rejoin(2);
    world.await_equal(1, 10 * SECOND)?;
    let (first_us, free_us, chunks, waited_us) = link.get();
    Ok((free_us - first_us, waited_us / chunks))
}

fn snapshots_use_a_fast_link_and_spare_a_slow_one(seed: u64) -> Played {
    // At the lowest rate it would take 950 ms.
    let (took_us, _) = send_snapshot(seed, 1_000)?;
    assert!(
        took_us < 400 * MILLISECOND,
        "snapshots use a fast link: {took_us} us"
    );
    // Behind a full window of chunks, a client's request would wait for 32 ms.
    let (took_us, waited_us) = send_snapshot(seed, 15)?;
    assert!(
        took_us < 800 * MILLISECOND && waited_us < 15 * MILLISECOND,
        "snapshots spare a slow link: {took_us} us, waits of {waited_us} us"
    );
    Ok(())
}
