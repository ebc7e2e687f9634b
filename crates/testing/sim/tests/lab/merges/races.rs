//! Scenarios that hold a merge at one step, so that a single rule decides the outcome (rules F in
//! docs/internals/rules.md).
//!
//! `close` ends all faults, and checks liveness and linearizability. `wish` sends an operator's request to a node, and
//! `told` returns a request's outcome.

use quorate_model_redis::slot_of;
use quorate_proto::{Answer, ControlQuery, ForwardBody, Manage, MergeBody, Op, PeerMessage, Query};
use quorate_request::Address;
use quorate_sim::script::{Connection, Fate, FilterId, MILLISECOND, MessageKind};
use quorate_sim::{Call, SECOND, Setup, Violation, World};
use quorate_storage::ShardId;
use quorate_store::{ClientOutcome, Refusal, Target};

use super::{
    PATIENCE_US, append_to_all, assert_all_are, begin_merge, close, is_any_frozen, merge, ready, split,
    two_shards,
};

/// A key that the shard has.
pub(super) fn key_in(world: &World, shard: u64) -> String {
    let (start, end) = world.slots_of(shard);
    let is_inside = |key: &String| (start..end).contains(&slot_of(key.as_bytes()));
    (0..16_384)
        .map(|n| format!("key{n}"))
        .find(is_inside)
        .expect("the shard has many slots")
}

fn connect(world: &mut World) -> Result<Connection, Violation> {
    let until_us = world.now_us() + PATIENCE_US;
    loop {
        assert!(world.now_us() < until_us, "the node takes no connection");
        match world.connect(0) {
            Some(connection) => return Ok(connection),
            None => world.run_for(100 * MILLISECOND)?,
        }
    }
}

/// Begins to merge two shards, and holds that up when all replicas are frozen, until the filter is removed.
fn freeze_both(world: &mut World, [left, right]: [u64; 2]) -> Result<FilterId, Violation> {
    let unready = world.filter(|passing| match passing.message {
        PeerMessage::Merge(message) if matches!(message.body, MergeBody::Ready { .. }) => Fate::Drop,
        _ => Fate::Pass,
    });
    begin_merge(world, left, right)?;
    world.run_for(300 * MILLISECOND)?;
    world.wait_until("both shards stay frozen while a merge is open", SECOND, |world| {
        let is_frozen = |node, shard| world.replica(node, shard).is_some_and(|of| of.frozen);
        (0..3).all(|node| is_frozen(node, left) && is_frozen(node, right))
    })?;
    Ok(unready)
}

/// Two shards on three nodes, whose election timeout is so long that a merge can be held up without being rolled back.
fn patient(seed: u64) -> Result<World, Violation> {
    let mut setup = Setup::new(3).shards(2).seed(seed);
    setup.plan.store.election_ticks = 50;
    let mut world = ready(setup)?;
    world.wait_until("the keys are converted", PATIENCE_US, World::is_converted)?;
    Ok(world)
}

/// Adds members to a set. More than 128 are stored in a row each, under a generation.
pub(super) fn fill_set(world: &mut World, key: &str, members: usize) -> Result<(), Violation> {
    let connection = connect(world)?;
    let words = ["SADD".to_owned(), key.to_owned()].into_iter();
    let command = words.chain((0..members).map(|n| n.to_string())).collect();
    world.say(connection, &[command]);
    world.wait_until("the set is filled", PATIENCE_US, |world| {
        world.replies(connection) == [members.to_string()]
    })?;
    Ok(())
}

/// Drops the messages of one kind that a shard sends to a node.
fn withhold(world: &mut World, kind: MessageKind, shard: u64, to: usize) -> FilterId {
    world.filter(move |passing| {
        if (passing.kind(), passing.shard(), passing.to) == (kind, Some(ShardId(shard)), to) {
            Fate::Drop
        } else {
            Fate::Pass
        }
    })
}

/// A node that leads neither of the two shards.
fn follower_of_both(world: &mut World) -> Result<usize, Violation> {
    Ok(third_node([world.await_leader(1)?, world.await_leader(2)?]))
}

fn third_node(others: [usize; 2]) -> usize {
    (0..3)
        .find(|node| !others.contains(node))
        .expect("there are three nodes")
}

/// Begins a merge that must be rolled back, and waits until the left leader has done that.
fn attempt_in_vain(world: &mut World) -> Result<(), Violation> {
    let leader = world.await_leader(1)?;
    begin_merge(world, 1, 2)?;
    world.wait_until("a merge waits for every replica", PATIENCE_US, |world| {
        world.replica(leader, 1).is_some_and(|left| !left.frozen)
    })?;
    world.wait_until("no shard is frozen", PATIENCE_US, |world| !is_any_frozen(world))?;
    Ok(())
}

/// F1. The right leader does not hear of the decision. Its lease still holds when the merged shard takes a write.
pub(super) fn a_frozen_leader_serves_no_read_under_its_lease(seed: u64) -> Result<(), Violation> {
    let mut world = patient(seed)?;
    let left_leader = world.await_leader(1)?;
    let deaf = (left_leader + 1) % 3;
    world.ask_transfer(2, deaf);
    world.wait_until("the leader changes", PATIENCE_US, |world| {
        world.followed_leader(2) == Some(deaf)
    })?;
    let (key, client) = (key_in(&world, 2), world.client("a"));
    assert!(world.ask(client, Call::put(&key, "old"))?.is_done());

    let unready = freeze_both(&mut world, [1, 2])?;
    world.unfilter(unready);
    let deafness = world.filter(move |passing| match passing.kind() {
        MessageKind::Merge => Fate::Pass,
        _ if passing.to == deaf => Fate::Drop,
        _ => Fate::Pass,
    });
    world.wait_until("the others merge", SECOND, |world| !world.shards().contains(&1))?;
    let written = world.ask(client, Call::put(&key, "new").via(left_leader))?;
    assert!(written.is_done() && world.leader_of(2) == Some(deaf));

    let read = world.begin(client, Call::get(&key).via(deaf).within_ms(60_000));
    world.run_for(50 * MILLISECOND)?;
    world.unfilter(deafness);
    assert!(world.finish(read)?.is_done());
    close(world)
}

/// The coordinator asks both shards for a view while they are frozen, so both of its requests reach the merged shard.
pub(super) fn a_backup_gets_one_view_of_a_merged_shard(seed: u64) -> Result<(), Violation> {
    let mut world = patient(seed)?;
    let connection = connect(&mut world)?;
    let words = |text: &str| vec![text.split(' ').map(str::to_owned).collect()];
    // This creates the coordinator.
    world.say(connection, &words("msetnx a 1 b 1"));
    world.wait_until("a transaction runs", PATIENCE_US, |world| {
        world.replies(connection) == ["1"]
    })?;
    let unready = freeze_both(&mut world, [1, 2])?;
    world.say(connection, &words("quorate backup moment 0"));
    world.run_for(20 * MILLISECOND)?;
    world.unfilter(unready);
    world.wait_until("a backup begins", PATIENCE_US, |world| {
        world.replies(connection).len() == 2
    })?;
    let views = &world.replies(connection)[1];
    assert!(
        views.starts_with("[[") && !views.contains("] ["),
        "a backup has each shard once\n    {views}"
    );
    close(world)
}

/// A request for a frozen shard waits. No leader of that shard will ever take it, so it must end with the merge.
pub(super) fn a_request_for_a_frozen_shard_is_refused_when_the_shard_ends(
    seed: u64,
) -> Result<(), Violation> {
    let mut world = patient(seed)?;
    let unready = freeze_both(&mut world, [1, 2])?;
    let (right, is_automatic) = (ShardId(2), false);
    let requests = [0, 1, 2].map(|node| world.wish(node, 1, Manage::Merge { right, is_automatic }));
    world.run_for(20 * MILLISECOND)?;
    world.unfilter(unready);
    world.wait_until("a request ends with its shard", SECOND, |world| {
        requests.iter().all(|id| world.told(*id).is_some())
    })?;
    for id in requests {
        assert_eq!(
            world.told(id),
            Some(&ClientOutcome::NotApplied(Refusal::ShardSplit))
        );
    }
    close(world)
}

/// F3. A store loses its engine after the merge is proposed, and is down when it is committed. It comes back
/// with replicas that know no other member, and no leader of the two shards is left to contact them.
pub(super) fn replicas_without_state_learn_of_their_merge(seed: u64) -> Result<(), Violation> {
    let mut world = patient(seed)?;
    // A store would rebuild a shard that it was bootstrapped with from its log, so this takes one that a split has made.
    let child = split(&mut world, 1, 4_000)?;
    let leaders = [world.await_leader(1)?, world.await_leader(child)?];
    let (leader, lost) = (leaders[0], third_node(leaders));
    let unready = freeze_both(&mut world, [1, child])?;
    let late = world.filter(move |passing| match passing.kind() {
        MessageKind::AppendResponse if passing.to == leader && passing.shard() == Some(ShardId(1)) => {
            Fate::Drop
        }
        MessageKind::SnapshotChunk if passing.to == lost => Fate::Drop,
        _ => Fate::Pass,
    });
    world.unfilter(unready);
    world.run_for(100 * MILLISECOND)?;
    assert!(world.lose_engine(lost));
    world.start_all();
    // The store recreates its replicas, and makes that durable.
    world.run_for(700 * MILLISECOND)?;
    let applied = world.replica(lost, child).map(|right| right.applied.0);
    assert_eq!(applied, Some(0));
    world.crash(lost);
    world.unfilter(late);
    world.wait_until("the others merge", SECOND, |world| !world.shards().contains(&1))?;
    world.run_for(3 * SECOND)?;
    world.start_all();
    world.wait_until("the replicas of merged shards end", PATIENCE_US, |world| {
        world.replica(lost, 2).is_some() && [1, child].iter().all(|old| world.replica(lost, *old).is_none())
    })?;
    close(world)
}

/// F1. One store builds the merged shard without the entry that follows the freeze.
pub(super) fn a_write_behind_the_freeze_runs_only_in_the_merged_shard(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 1)?;
    world.run_for(2 * SECOND)?;
    let (leader, behind) = (world.await_leader(1)?, follower_of_both(&mut world)?);
    let last = |world: &World, node| world.replica(node, 1).map(|left| left.last);
    let before = last(&world, leader);
    let slow = world.filter(|passing| match (passing.kind(), passing.shard()) {
        (MessageKind::AppendResponse, Some(ShardId(1))) => Fate::Delay(50 * MILLISECOND),
        _ => Fate::Pass,
    });
    let (right, is_automatic) = (ShardId(2), false);
    world.wish(leader, 1, Manage::Merge { right, is_automatic });
    world.wait_until("the freeze is logged", SECOND, |world| {
        last(world, behind) > before
    })?;
    world.unfilter(slow);
    let lag = withhold(&mut world, MessageKind::Append, 1, behind);

    let (key, client) = (key_in(&world, 1), world.client("a"));
    let write = world.begin(client, Call::append(&key, "x").via(leader));
    world.wait_until("the write is logged", 40 * MILLISECOND, |world| {
        last(world, leader) > last(world, behind)
    })?;
    world.wait_until("the shards merge", SECOND, |world| !world.shards().contains(&1))?;
    world.unfilter(lag);
    assert!(world.finish(write)?.is_done());
    let merged = world.shards()[1];
    world.wait_until("all stores merge", PATIENCE_US, |world| {
        world.is_held_by(merged, &[0, 1, 2])
    })?;
    for node in 0..3 {
        world.content(node, merged)?;
    }
    assert_eq!(world.ask(client, Call::get(&key))?.bytes(), Some(&b"x"[..]));
    close(world)
}

/// F2. The entry that freezes the right shard does not reach one follower.
pub(super) fn a_merge_is_rolled_back_if_one_replica_is_not_frozen(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 1)?;
    append_to_all(&mut world, "a")?;
    world.run_for(2 * SECOND)?;
    let behind = follower_of_both(&mut world)?;
    withhold(&mut world, MessageKind::Append, 2, behind);
    attempt_in_vain(&mut world)?;
    assert_all_are(&mut world, "a")
}

/// F2. One follower syncs its log within 40 ms, but needs a second to flush its engine.
pub(super) fn a_merge_is_rolled_back_if_one_freeze_is_not_durable(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(3).shards(2).seed(seed);
    let disk = &mut setup.plan.disk;
    (disk.sync_us_min, disk.sync_us_max, disk.durable_us_max) = (1, 2, 60);
    let mut world = ready(setup)?;
    append_to_all(&mut world, "a")?;
    world.run_for(2 * SECOND)?;
    let slow = follower_of_both(&mut world)?;
    world.slow_disk(slow, 20_000, SECOND);
    attempt_in_vain(&mut world)?;
    assert_all_are(&mut world, "a")?;
    close(world)
}

/// F4. The right shard is flushed, and then copied back into the space in which its old rows are still being deleted.
pub(super) fn rows_are_not_copied_among_garbage(seed: u64) -> Result<(), Violation> {
    let mut world = ready(Setup::new(1).shards(1).seed(seed))?;
    let right = split(&mut world, 1, 8_000)?;
    world.run_for(2 * SECOND)?;
    let (stays, moves) = (key_in(&world, 1), key_in(&world, right));
    fill_set(&mut world, &stays, 400)?;
    // A store deletes 4,096 rows in a tick, and a merge needs three ticks after its freeze.
    fill_set(&mut world, &moves, 40_000)?;
    let full_bytes = world.engine_bytes(0)?;

    let (client, flush) = (world.client("a"), ForwardBody::Write(Op::Flush));
    assert!(
        world
            .ask(client, Call::new(b"", flush).to_shard(right))?
            .is_done()
    );
    fill_set(&mut world, &moves, 200)?;
    begin_merge(&mut world, 1, right)?;
    assert!(
        world.engine_bytes(0)? > full_bytes.map(|bytes| bytes / 2),
        "most of the garbage is left"
    );
    let merged = merge(&mut world, 1, right)?;
    world.run_for(SECOND)?;
    world.content(0, merged)?;
    close(world)
}

/// F5. Only the right shard has given out a generation.
pub(super) fn a_merged_shard_has_the_counts_and_generations_of_both(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 1)?;
    let key = key_in(&world, 2);
    fill_set(&mut world, &key, 200)?;
    let merged = merge(&mut world, 1, 2)?;
    let leader = world.await_leader(merged)?;
    world.content(leader, merged)?;
    close(world)
}

/// The controller's leader changes while a split waits for its majority, and then hears nothing of the two halves.
pub(super) fn a_merge_is_not_called_done_while_the_border_is_there(seed: u64) -> Result<(), Violation> {
    const SLOT: u16 = 1_000;
    let mut world = two_shards(seed, 1 + seed as usize % 2)?;
    world.await_nodes()?;
    let ask = |world: &mut World, node| {
        let query = Query::Control(ControlQuery::Merge(Address::from_slot(SLOT)));
        let id = world.request(node, Target::Shard(ShardId(0)), ForwardBody::Read(query));
        world.wait_until("the merge is answered", PATIENCE_US, |world| {
            world.told(id).is_some()
        })?;
        Ok::<_, Violation>(world.told(id).cloned())
    };
    world.transfer_leader(0, 0)?;
    world.transfer_leader(1, 2)?;
    world.run_for(2 * SECOND)?;
    for node in 0..3 {
        assert_eq!(ask(&mut world, node)?, Some(ClientOutcome::Done(Answer::Int(1))));
    }

    let appends = world.filter(|passing| match passing.message {
        PeerMessage::Raft(envelope) if envelope.shard.0 == 1 && passing.kind() == MessageKind::Append => {
            Fate::Drop
        }
        _ => Fate::Pass,
    });
    let (slot, ids) = (Some(SLOT), None);
    world.wish(2, 1, Manage::Split { slot, ids });
    world.run_for(200 * MILLISECOND)?;
    world.transfer_leader(0, 1)?;
    world.wait_until("the new leader has heard of the shard", PATIENCE_US, |world| {
        let rows = world.shard_map().unwrap_or_default();
        rows.iter().any(|row| row.last.shard.0 == 1)
    })?;
    let heartbeats = world.filter(|passing| match passing.message {
        PeerMessage::Heartbeat(_) => Fate::Drop,
        _ => Fate::Pass,
    });
    world.unfilter(appends);
    world.wait_until("the shard is split", PATIENCE_US, |world| {
        world.shards().len() == 4
    })?;
    for node in 0..3 {
        let told = ask(&mut world, node)?;
        assert!(
            !matches!(told, Some(ClientOutcome::Done(Answer::Int(_)))),
            "a merge is done when it says so\nnode {node}: {told:?}"
        );
    }
    world.unfilter(heartbeats);
    close(world)
}
