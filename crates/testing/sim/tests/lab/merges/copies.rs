//! Merges of two large shards, one of which is copied while it serves (F8).
//!
//! `close` ends all faults, and checks liveness and linearizability. `wish` sends an operator's request to a node, and
//! `told` returns a request's outcome. Codes such as F8 name rules in `docs/internals/rules.md`.

use quorate_proto::{Answer, ForwardBody, Manage, Op};
use quorate_sim::script::{Fate, MILLISECOND, MessageKind};
use quorate_sim::{Call, SECOND, Setup, Violation, World};
use quorate_storage::ShardId;

use super::super::support::close;
use super::races::{fill_set, key_in};
use super::{KEYS, PATIENCE_US, append_to_all, assert_all_are, is_any_frozen, merge, ready, split};

const MEMBERS: usize = 600;

/// Two shards that count as large. A copy takes many steps, and has begun.
fn copying(seed: u64) -> Result<World, Violation> {
    let mut setup = Setup::new(3).shards(2).seed(seed);
    setup.plan.workers = vec![1 + seed as usize % 3];
    setup.plan.net.wire = true;
    (
        setup.plan.store.frozen_copy_bytes_max,
        setup.plan.store.work_rows_max,
    ) = (0, 2);
    let mut world = ready(setup)?;
    world.wait_until("the keys are converted", PATIENCE_US, World::is_converted)?;
    append_to_all(&mut world, "a")?;
    for shard in [1, 2] {
        let key = format!("{{{}}}set", key_in(&world, shard));
        fill_set(&mut world, &key, MEMBERS)?;
    }
    world.run_for(2 * SECOND)?;
    let (leader, right, is_automatic) = (world.await_leader(1)?, ShardId(2), false);
    world.wish(leader, 1, Manage::Merge { right, is_automatic });
    world.wait_until("a copy begins", PATIENCE_US, |world| rows_copied(world, 0) > 0)?;
    assert!(!is_any_frozen(&world), "the shards serve during the copy");
    Ok(world)
}

fn rows_copied(world: &World, node: usize) -> u64 {
    world.counters(node).map_or(0, |counters| counters.rows_copied)
}

/// Merges the shards if that is still to do, and checks the rows of every replica.
fn merge_and_check(mut world: World, value: Option<&str>) -> Result<(), Violation> {
    let merged = merge(&mut world, 1, 2)?;
    world.wait_until("all stores merge", PATIENCE_US, |world| {
        world.is_held_by(merged, &[0, 1, 2])
    })?;
    for node in 0..3 {
        world.content(node, merged)?;
    }
    value.map_or(Ok(()), |value| assert_all_are(&mut world, value))?;
    close(world)
}

/// Writes go on until the merge has ended, so some come after their rows were copied.
pub(super) fn writes_during_a_copy_reach_the_merged_shard(seed: u64) -> Result<(), Violation> {
    let (mut world, mut value) = (copying(seed)?, "a".to_owned());
    while world.shards().contains(&1) {
        assert!(value.len() < 500, "the first attempt succeeds");
        append_to_all(&mut world, "b")?;
        value.push('b');
    }
    let twice = 2 * MEMBERS as u64;
    assert!(
        rows_copied(&world, 0) < twice,
        "only written rows are copied again"
    );
    merge_and_check(world, Some(&value))
}

/// The flush gives the shard another data space, and makes the rows that were copied stale.
pub(super) fn a_flush_during_a_copy_brings_no_key_back(seed: u64) -> Result<(), Violation> {
    for shard in [1, 2] {
        let mut world = copying(seed)?;
        let (client, key) = (world.client("a"), key_in(&world, shard));
        let flush = Call::new(b"", ForwardBody::Write(Op::Flush)).to_shard(shard);
        assert!(world.ask(client, flush)?.is_done());
        world.run_for(2 * SECOND)?;
        merge(&mut world, 1, 2)?;
        assert_eq!(world.ask(client, Call::get(&key))?.answer(), Some(&Answer::Nil));
        merge_and_check(world, None)?;
    }
    Ok(())
}

/// The rows that the store had copied are still in its engine, and are out of date by the next attempt.
pub(super) fn a_copy_that_a_crash_has_ended_leaves_no_rows(seed: u64) -> Result<(), Violation> {
    let mut world = copying(seed)?;
    world.wait_until("most rows are copied", PATIENCE_US, |world| {
        rows_copied(world, 0) > MEMBERS as u64 / 2
    })?;
    world.crash(0);
    world.run_for(100 * MILLISECOND)?;
    let client = world.client("a");
    for n in 0..KEYS {
        assert!(
            world
                .ask(client, Call::delete(format!("k{n}")).via(1).within_ms(60_000))?
                .is_done()
        );
    }
    world.start_all();
    merge_and_check(world, None)
}

/// The halves of a split share a space, and both outer shards are to be copied into it. The stores of the two leaders hear of
/// their own merge first.
pub(super) fn two_copies_into_one_space_do_not_wait_for_each_other(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(3).shards(3).seed(seed);
    setup.plan.store.frozen_copy_bytes_max = 0;
    let mut world = ready(setup)?;
    world.wait_until("the keys are converted", PATIENCE_US, World::is_converted)?;
    // Of two shards, the one with fewer slots is copied.
    let first = split(&mut world, 1, 4_500)?;
    let half = split(&mut world, 2, 8_000)?;
    split(&mut world, 3, 12_000)?;
    let client = world.client("filler");
    for shard in [first, 2, half, 3] {
        let key = format!("{{{}}}filler", key_in(&world, shard));
        assert!(world.ask(client, Call::put(key, "x"))?.is_done());
    }
    append_to_all(&mut world, "a")?;
    world.transfer_leader(first, 0)?;
    world.transfer_leader(half, 1)?;
    world.run_for(2 * SECOND)?;
    let slow = world.filter(|passing| match passing.kind() {
        MessageKind::Merge => Fate::Delay(50 * MILLISECOND),
        _ => Fate::Pass,
    });
    let requests = [(0, first, 2), (1, half, 3)].map(|(node, left, right)| {
        let (right, is_automatic) = (ShardId(right), false);
        world.wish(node, left, Manage::Merge { right, is_automatic })
    });
    world.wait_until("both merges are answered", 3 * SECOND, |world| {
        requests.iter().all(|id| world.told(*id).is_some())
    })?;
    world.unfilter(slow);
    merge(&mut world, first, 2)?;
    merge(&mut world, half, 3)?;
    assert_all_are(&mut world, "a")?;
    close(world)
}

/// Regression test (seed 1798818555472167 of `everything`): the middle shard is the narrowest, so both merges copy it.
pub(super) fn a_shard_is_copied_for_one_neighbor_at_a_time(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(3).shards(3).seed(seed);
    (
        setup.plan.store.frozen_copy_bytes_max,
        setup.plan.store.work_rows_max,
    ) = (0, 2);
    let mut world = ready(setup)?;
    world.wait_until("the keys are converted", PATIENCE_US, World::is_converted)?;
    let middle = split(&mut world, 2, 6_000)?;
    for shard in [1, middle, 3] {
        let key = format!("{{{}}}set", key_in(&world, shard));
        fill_set(&mut world, &key, MEMBERS)?;
    }
    // Shard 2 is empty, so the merged shard keeps the space of shard 1, and shares none with the middle one.
    let left = merge(&mut world, 1, 2)?;
    append_to_all(&mut world, "a")?;
    for shard in [left, middle] {
        world.transfer_leader(shard, 0)?;
    }
    world.run_for(2 * SECOND)?;
    for (left, right) in [(left, middle), (middle, 3)] {
        let (right, is_automatic) = (ShardId(right), false);
        world.wish(0, left, Manage::Merge { right, is_automatic });
    }
    world.wait_until("one of the merges succeeds", 10 * SECOND, |world| {
        !world.shards().contains(&middle)
    })?;
    assert_all_are(&mut world, "a")?;
    close(world)
}
