//! Scripted tests of links that are slower than what is sent over them (N4 to N6 in `docs/internals/rules.md`).

use quorate_model_redis as kv;
use quorate_proto::{Topic, TopicKind, Unsent};
use quorate_redis_shard::Notice;
use quorate_sim::script::{CallId, LinkFailure, MILLISECOND};
use quorate_sim::{Call, Retry, SECOND, Setup, Violation, World};
use quorate_storage::{ShardId, StoreId};

type Played = Result<(), Violation>;

seeded_scenes! {
    large_entries_of_several_shards_wait_for_each_other
    heartbeats_pass_a_backlog_of_medium_messages
    small_appends_pass_the_large_ones_of_many_shards
    a_repeated_probe_does_not_pile_up
    the_backlog_for_a_slow_follower_is_bounded
    a_pipeline_of_short_and_long_writes_keeps_its_order
    a_relay_with_a_slow_hop_keeps_its_circuit
    a_subscriber_behind_a_slow_link_is_told_of_its_loss
}

/// The bandwidth of all links. A piece then has as many bytes, and the limit of a backlog is [`BACKLOG_BYTES`].
const BYTES_PER_MS: u64 = 200;
const BACKLOG_BYTES: usize = 409_600;
/// No request times out in these scenes.
const TIMEOUT_MS: u32 = 60_000;

fn setup(seed: u64, shards: u16) -> Setup {
    let setup = Setup::new(3).seed(seed).shards(shards).slow_links(BYTES_PER_MS);
    assert_eq!(setup.plan.net.queues.backlog_bytes, BACKLOG_BYTES);
    setup
}

/// Starts a cluster in which node 0 leads all data shards.
fn start(setup: Setup) -> Result<World, Violation> {
    let shards = setup.plan.shards;
    let mut world = setup.start();
    world.await_nodes()?;
    world.run_for(2 * SECOND)?;
    for shard in 1..=shards.into() {
        world.transfer_leader(shard, 0)?;
    }
    world.run_for(SECOND)?;
    Ok(world)
}

/// Begins a write of a new key of a shard, by a new client that makes one attempt.
fn begin_put(world: &mut World, node: usize, shard: u64, bytes: usize) -> CallId {
    let ((first, end), name) = (world.slots_of(shard), world.history().len());
    let mut keys = (0..).map(|nth| format!("{name}.{nth}"));
    let key = keys.find(|key| (first..end).contains(&kv::slot_of(key.as_bytes())));
    let call = Call::put(key.unwrap(), vec![b'v'; bytes]).retry(Retry::Never);
    let client = world.client(name.to_string());
    world.begin(
        client,
        call.via(node).attempt_ms(TIMEOUT_MS).within_ms(TIMEOUT_MS.into()),
    )
}

fn expect(property: &'static str, holds: bool, detail: impl std::fmt::Debug) -> Played {
    if holds {
        return Ok(());
    }
    let detail = format!("{detail:?}");
    Err(Violation { property, detail })
}

/// The elections and the broken connections so far.
fn disturbances(world: &World) -> (u64, u64) {
    (world.counts().elections, world.counts().links.broken)
}

/// Lets the calls end. All must succeed, and nothing must have disturbed the cluster since `before`.
fn finish(world: &mut World, calls: &[CallId], before: (u64, u64)) -> Played {
    let is_over = |world: &World| {
        disturbances(world) != before || calls.iter().all(|call| world.ended(*call).is_some())
    };
    world.wait_until("writes over a slow link end", 70 * SECOND, is_over)?;
    let after = disturbances(world);
    expect(
        "a slow link closes no connection",
        after.1 == before.1,
        (before, after),
    )?;
    expect(
        "a slow link causes no election",
        after.0 == before.0,
        (before, after),
    )?;
    let failed = calls
        .iter()
        .filter_map(|call| world.ended(*call))
        .find(|ended| !ended.is_done());
    expect("writes over a slow link succeed", failed.is_none(), failed)
}

/// Lets time pass, and returns the longest backlog of a link in it.
fn longest_backlog(world: &mut World, (from, to): (usize, usize), us: u64) -> Result<usize, Violation> {
    let mut longest = 0;
    for _ in 0..us.div_ceil(10 * MILLISECOND) {
        world.run_for(10 * MILLISECOND)?;
        longest = longest.max(world.backlog_bytes(from, to));
    }
    Ok(longest)
}

/// Regression test: together the entries exceeded what a connection would hold. The leader closed it, and did so again
/// after each reconnect, until it lost its shards.
fn large_entries_of_several_shards_wait_for_each_other(seed: u64) -> Played {
    let mut world = start(setup(seed, 4))?;
    let before = disturbances(&world);
    let calls = [1, 2, 3, 4].map(|shard| begin_put(&mut world, 0, shard, BACKLOG_BYTES * 2 / 5));
    let longest = longest_backlog(&mut world, (0, 1), SECOND)?;
    let unsent = world.unsent(0);
    finish(&mut world, &calls, before)?;
    assert!(longest > BACKLOG_BYTES, "only {longest} bytes have waited");
    for (store, shard) in [(2, 1), (2, 4), (3, 2), (3, 3)] {
        let append = (StoreId(store), Unsent::Append(ShardId(shard)));
        expect("a waiting append is reported", unsent.contains(&append), &unsent)?;
    }
    world.heal_and_check().map(drop)
}

/// Both followers forward more writes than their links carry in several election timeouts. Each is too short for pieces.
fn heartbeats_pass_a_backlog_of_medium_messages(seed: u64) -> Played {
    let mut setup = setup(seed, 1);
    setup.plan.net.queues.piece_bytes = 1_000;
    setup.plan.net.queues.short_bytes = 100;
    let mut world = start(setup)?;
    let before = disturbances(&world);
    let calls = Vec::from_iter((0..1_200).map(|nth| begin_put(&mut world, 1 + nth % 2, 1, 400)));
    world.run_for(100 * MILLISECOND)?;
    let is_request = |(_, unsent): &(StoreId, Unsent)| matches!(unsent, Unsent::Request(_));
    let waiting = world.unsent(1).into_iter().filter(is_request).count();
    let client = world.client("neighbor");
    let read = world.ask(client, Call::get("other").via(1).retry(Retry::Never))?;
    let left = world.backlog_bytes(1, 0);
    finish(&mut world, &calls, before)?;
    expect(
        "a short read passes long writes",
        read.is_done() && left > 100_000,
        (read, left),
    )?;
    expect("a waiting request is reported", waiting > 500, waiting)
}

/// More shards have a large entry than a receiver puts together at a time.
fn small_appends_pass_the_large_ones_of_many_shards(seed: u64) -> Played {
    let mut world = start(setup(seed, 11))?;
    let before = disturbances(&world);
    let large = Vec::from_iter((2..=11).map(|shard| begin_put(&mut world, 0, shard, 80_000)));
    world.run_for(50 * MILLISECOND)?;
    for bytes in [10, 150, 1_000, 4_000] {
        let small = begin_put(&mut world, 0, 1, bytes);
        finish(&mut world, &[small], before)?;
    }
    let ended = large.iter().filter(|call| world.ended(**call).is_some()).count();
    expect("small appends do not wait for large ones", ended == 0, ended)?;
    finish(&mut world, &large, before)
}

/// A follower returns, and its first missing entry takes many heartbeats to cross. The leader keeps repeating it.
fn a_repeated_probe_does_not_pile_up(seed: u64) -> Played {
    const ENTRY_BYTES: usize = 60_000;
    let mut world = start(setup(seed, 1))?;
    world.crash(2);
    let put = begin_put(&mut world, 0, 1, ENTRY_BYTES);
    assert!(world.finish(put)?.is_done());
    world.limit_link(0, 2, 25);
    world.start_node(2);
    let longest = longest_backlog(&mut world, (0, 2), 6 * SECOND)?;
    assert!(longest > ENTRY_BYTES / 2, "the entry was not sent");
    expect(
        "a link holds one copy of an entry",
        longest < ENTRY_BYTES * 3 / 2,
        longest,
    )?;
    world.await_equal(1, SECOND).map(drop)
}

/// The majority takes several times as much as a link may hold. Each shard's window alone would allow all of it.
fn the_backlog_for_a_slow_follower_is_bounded(seed: u64) -> Played {
    let mut setup = setup(seed, 6);
    setup.plan.store.append_bytes_max = 8_000;
    let connections = setup.plan.workers[0];
    let mut world = start(setup)?;
    world.limit_link(0, 1, 100_000);
    let (before, mut longest) = (disturbances(&world), 0);
    for _ in 0..40 * connections {
        let calls = [1, 2, 3, 4, 5, 6].map(|shard| begin_put(&mut world, 0, shard, 6_000));
        finish(&mut world, &calls, before)?;
        longest = longest.max(world.backlog_bytes(0, 2));
    }
    let bound = connections * BACKLOG_BYTES * 3 / 2;
    expect(
        "the backlog for a slow follower is bounded",
        longest < bound,
        longest,
    )?;
    assert!(longest > BACKLOG_BYTES / 2, "only {longest} bytes have waited");
    world.limit_link(0, 2, 5_000);
    (1..=6).try_for_each(|shard| world.await_equal(shard, 10 * SECOND).map(drop))?;
    finish(&mut world, &[], before)
}

fn a_pipeline_of_short_and_long_writes_keeps_its_order(seed: u64) -> Played {
    let mut setup = setup(seed, 1);
    setup.plan.net.queues.short_bytes = 99;
    let limits = &mut setup.plan.transactions.get_or_insert_default().limits;
    limits.request_timeout_ms = TIMEOUT_MS;
    let mut world = start(setup)?;
    let connection = world.connect(1).unwrap();
    let push = |nth: usize| {
        vec![
            "rpush".into(),
            "list".into(),
            "v".repeat([1, 3_000, 1, 1, 150, 700][nth % 6]),
        ]
    };
    world.say(connection, &Vec::from_iter((0..120).map(push)));
    let is_answered = |world: &World| world.replies(connection).len() == 120;
    world.wait_until("writes over a slow link end", 10 * SECOND, is_answered)?;
    let replies = world.replies(connection);
    let is_in_order = (1..)
        .zip(&replies)
        .all(|(length, reply)| *reply == format!("{length}"));
    expect("a pipeline keeps its order on a slow link", is_in_order, replies)
}

/// The leader's entries reach the relay faster than it can pass them on to the only follower that takes them.
fn a_relay_with_a_slow_hop_keeps_its_circuit(seed: u64) -> Played {
    let mut world = start(setup(seed, 4))?;
    world.sever_link(0, 2, LinkFailure::Reset);
    world.limit_link(0, 1, 20 * BYTES_PER_MS);
    world.run_for(3 * SECOND)?;
    let before = disturbances(&world);
    let calls = [1, 2, 3, 4].map(|shard| begin_put(&mut world, 0, shard, BACKLOG_BYTES * 2 / 5));
    let longest = longest_backlog(&mut world, (1, 2), SECOND)?;
    assert!(longest > BACKLOG_BYTES, "only {longest} bytes have waited");
    for shard in 1..=4 {
        let leader = world.replica(2, shard).unwrap().leader;
        expect(
            "heartbeats pass a relay's backlog",
            leader == Some(StoreId(1)),
            leader,
        )?;
    }
    (1..=4).try_for_each(|shard| world.await_equal(shard, 10 * SECOND).map(drop))?;
    finish(&mut world, &calls, before)
}

/// The publisher goes at the pace of the majority, and publishes several times as much as the third node's link may hold.
fn a_subscriber_behind_a_slow_link_is_told_of_its_loss(seed: u64) -> Played {
    const COUNT: usize = 300;
    let mut setup = setup(seed, 1);
    setup.plan.store.append_bytes_max = 8_000;
    let limits = &mut setup.plan.transactions.get_or_insert_default().limits;
    limits.request_timeout_ms = TIMEOUT_MS;
    let mut world = start(setup)?;
    world.limit_link(0, 1, 100_000);
    let topic = Topic {
        kind: TopicKind::Channel,
        name: "news".into(),
    };
    world.subscribe(2, topic, 1);
    world.confirm(2);
    world.run_for(SECOND)?;
    let (before, connection) = (disturbances(&world), world.connect(0).unwrap());
    let publish = |nth| vec!["publish".into(), "news".into(), format!("{nth:06000}")];
    world.say(connection, &Vec::from_iter((0..COUNT).map(publish)));
    let longest = longest_backlog(&mut world, (0, 2), 5 * SECOND)?;
    expect(
        "the backlog for a slow follower is bounded",
        longest < 2 * BACKLOG_BYTES,
        longest,
    )?;
    let replies = world.replies(connection);
    expect(
        "writes over a slow link succeed",
        replies == ["1"; COUNT],
        replies,
    )?;
    world.limit_link(0, 2, 5_000);
    world.await_equal(1, 10 * SECOND)?;
    world.run_for(SECOND)?;
    let (delivered, notices) = (world.delivered(2).len(), world.take_notices(2));
    assert!(
        (1..COUNT).contains(&delivered),
        "{delivered} entries were delivered"
    );
    expect(
        "a lost message is noticed",
        notices.contains(&Notice::MessagesLost),
        notices,
    )?;
    finish(&mut world, &[], before)
}
