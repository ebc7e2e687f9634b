//! Scenarios about merges of shards (rules F in docs/internals/rules.md).
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability. `wish` sends an operator's request to a node, and `told` returns a request's outcome.

mod copies;
mod races;

use quorate_proto::ordered::{KeyRange, OrderedAnswer, OrderedError, OrderedRead, OrderedWrite};
use quorate_proto::{Answer, CommandError, KeySpace, Manage, MergeBody, PeerMessage};
use quorate_sim::script::{Fate, MILLISECOND, MessageKind};
use quorate_sim::{Call, Retry, SECOND, Setup, Violation, World};
use quorate_storage::{ShardId, StoreId};
use quorate_store::ClientOutcome;

use self::copies::{
    a_copy_that_a_crash_has_ended_leaves_no_rows, a_flush_during_a_copy_brings_no_key_back,
    a_shard_is_copied_for_one_neighbor_at_a_time, two_copies_into_one_space_do_not_wait_for_each_other,
    writes_during_a_copy_reach_the_merged_shard,
};
use self::races::{
    a_backup_gets_one_view_of_a_merged_shard, a_frozen_leader_serves_no_read_under_its_lease,
    a_merge_is_not_called_done_while_the_border_is_there,
    a_merge_is_rolled_back_if_one_freeze_is_not_durable, a_merge_is_rolled_back_if_one_replica_is_not_frozen,
    a_merged_shard_has_the_counts_and_generations_of_both,
    a_request_for_a_frozen_shard_is_refused_when_the_shard_ends,
    a_write_behind_the_freeze_runs_only_in_the_merged_shard, replicas_without_state_learn_of_their_merge,
    rows_are_not_copied_among_garbage,
};
use super::key_spaces;
use super::support::{change, close};

const PATIENCE_US: u64 = 30 * SECOND;
const KEYS: usize = 12;

/// A cluster whose two shards are on all of its three nodes.
fn two_shards(seed: u64, workers: usize) -> Result<World, Violation> {
    let mut setup = Setup::new(3).shards(2).seed(seed);
    setup.plan.workers = vec![workers];
    setup.plan.net.wire = true;
    ready(setup)
}

fn ready(setup: Setup) -> Result<World, Violation> {
    let mut world = setup.start();
    world.await_nodes()?;
    Ok(world)
}

/// Asks for a merge once.
fn ask_to_merge(
    world: &mut World,
    left: u64,
    right: u64,
    is_automatic: bool,
) -> Result<Option<Answer>, Violation> {
    let (leader, right) = (world.await_leader(left)?, ShardId(right));
    let id = world.wish(leader, left, Manage::Merge { right, is_automatic });
    world.wait_until("the merge is answered", PATIENCE_US, |world| {
        world.told(id).is_some()
    })?;
    Ok(match world.told(id) {
        Some(ClientOutcome::Done(answer)) => Some(answer.clone()),
        _ => None,
    })
}

/// Asks for a merge until the left shard is frozen.
fn begin_merge(world: &mut World, left: u64, right: u64) -> Result<(), Violation> {
    for _ in 0..100 {
        if ask_to_merge(world, left, right, false)? == Some(Answer::Ok) {
            return Ok(());
        }
        world.run_for(100 * MILLISECOND)?;
    }
    panic!("shard {left} does not freeze")
}

fn is_any_frozen(world: &World) -> bool {
    (0..world.node_count()).any(|node| world.status(node).iter().any(|replica| replica.frozen))
}

/// Merges two shards, if need be in several attempts. Returns the new one.
pub(crate) fn merge(world: &mut World, left: u64, right: u64) -> Result<u64, Violation> {
    for _ in 0..100 {
        world.wait_until("no shard is frozen", PATIENCE_US, |world| !is_any_frozen(world))?;
        // A store has neither replica while it builds the new one.
        let is_there = |world: &World| !world.shards().contains(&left) || world.leader_of(left).is_some();
        world.wait_until("the merge has ended", PATIENCE_US, is_there)?;
        if !world.shards().contains(&left) {
            return Ok(*world.shards().last().expect("the new shard has the highest id"));
        }
        begin_merge(world, left, right)?;
    }
    panic!("every merge of shard {left} is rolled back")
}

/// Splits a shard at a slot. Returns the new one.
pub(crate) fn split(world: &mut World, shard: u64, slot: u16) -> Result<u64, Violation> {
    let (leader, count) = (world.await_leader(shard)?, world.shards().len());
    let (slot, ids) = (Some(slot), None);
    world.wish(leader, shard, Manage::Split { slot, ids });
    world.wait_until("the shard is split", PATIENCE_US, |world| {
        world.shards().len() > count
    })?;
    Ok(world.shards()[count])
}

fn append_to_all(world: &mut World, value: &str) -> Result<(), Violation> {
    let client = world.client(value);
    for n in 0..KEYS {
        let append = Call::append(format!("k{n}"), value).within_ms(60_000);
        assert!(world.ask(client, append)?.is_done());
    }
    Ok(())
}

fn assert_all_are(world: &mut World, value: &str) -> Result<(), Violation> {
    let client = world.client("reader");
    for n in 0..KEYS {
        let found = world.ask(client, Call::get(format!("k{n}")).within_ms(60_000))?;
        assert_eq!(found.bytes(), Some(value.as_bytes()), "k{n}");
    }
    Ok(())
}

/// The first shards have different data spaces, so every store copies one. After the split the halves share theirs.
fn merged_shards_keep_their_keys_and_can_be_split_and_merged_again(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 3)?;
    append_to_all(&mut world, "a")?;
    let merged = merge(&mut world, 1, 2)?;
    assert_eq!(
        (world.shards(), world.slots_of(merged)),
        (&[0, merged][..], (0, 16_384))
    );
    append_to_all(&mut world, "b")?;

    let child = split(&mut world, merged, 5_000)?;
    append_to_all(&mut world, "c")?;
    merge(&mut world, merged, child)?;
    assert_all_are(&mut world, "abc")?;
    close(world)
}

/// F5. The writes are sent again to a shard that never ran them.
fn a_write_that_is_repeated_after_a_merge_gets_its_first_answer(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 1)?;
    let (client, session) = (world.client("a"), world.open_session());
    let write = |n: usize| {
        let append = Call::append(format!("k{n}"), "x").retry(Retry::Always);
        append.session(session.write(n as u64 + 1, 1)).within_ms(60_000)
    };
    for n in 0..KEYS {
        assert_eq!(world.ask(client, write(n))?.answer(), Some(&Answer::Int(1)));
    }
    merge(&mut world, 1, 2)?;
    for n in 0..KEYS {
        assert_eq!(world.ask(client, write(n))?.answer(), Some(&Answer::Int(1)));
    }
    assert_all_are(&mut world, "x")?;
    close(world)
}

/// F5. The right shard may have dropped the versions below its safe point.
fn a_merged_region_has_the_higher_safe_point(seed: u64) -> Result<(), Violation> {
    let mut world = ready(Setup::new(3).seed(seed))?;
    let ts = key_spaces::timestamp(&mut world)?;
    key_spaces::ask(&mut world, 0, key_spaces::split(KeySpace::Txn, 5))?;
    let range = KeyRange::new(key_spaces::key(5), Vec::new());
    key_spaces::ask(&mut world, 0, OrderedWrite::RaiseSafePoint { range, ts }.into())?;
    let regions = world.regions(0, KeySpace::Txn);
    merge(&mut world, regions[0].shard.0, regions[1].shard.0)?;
    let read = OrderedRead::Get {
        at: (ts - 1).into(),
        keys: vec![key_spaces::key(5)],
    };
    let refusal = OrderedAnswer::from(OrderedError::TooOld { safe_point: ts });
    let answer = key_spaces::ask(&mut world, 0, read.into())?;
    assert!(answer == refusal.into(), "an old snapshot is refused: {answer:?}");
    close(world)
}

/// The steps of a merge, as a node shows them.
const STEPS: [fn(&World, usize) -> bool; 4] = [
    |world, node| world.replica(node, 1).is_some_and(|left| left.frozen),
    |world, node| world.replica(node, 2).is_some_and(|right| right.frozen),
    |world, node| world.replica(node, 1).is_none(),
    |world, node| world.status(node).iter().any(|replica| replica.shard.0 > 2),
];

/// Hits the left leader or another node at each step, while clients write.
fn strike_at_each_step(seed: u64, strike: fn(&mut World, usize)) -> Result<(), Violation> {
    for (nth, has_come) in (seed..).zip(STEPS) {
        let mut world = two_shards(seed, 1 + nth as usize / 2 % 2)?;
        append_to_all(&mut world, "a")?;
        begin_merge(&mut world, 1, 2)?;
        let node = (world.await_leader(1)? + nth as usize % 2) % 3;
        let client = world.client("b");
        let calls = Vec::from_iter((0..KEYS).map(|n| {
            let append = Call::append(format!("k{n}"), "b").retry(Retry::Always);
            let session = world.open_session().next_write();
            world.begin(client, append.session(session).within_ms(60_000))
        }));
        world.wait_until("the step comes", PATIENCE_US, |world| has_come(world, node))?;
        strike(&mut world, node);
        world.run_for(2 * SECOND)?;
        world.heal_network();
        world.start_all();
        for call in calls {
            assert!(world.finish(call)?.is_done());
        }
        merge(&mut world, 1, 2)?;
        assert_all_are(&mut world, "ab")?;
        close(world)?;
    }
    Ok(())
}

fn a_merge_outlasts_a_power_loss_everywhere_at_each_step(seed: u64) -> Result<(), Violation> {
    strike_at_each_step(seed, |world, _| world.power_loss_everywhere())
}

fn a_merge_outlasts_a_crash_at_each_step(seed: u64) -> Result<(), Violation> {
    strike_at_each_step(seed, World::crash_power)
}

fn a_merge_outlasts_a_partition_at_each_step(seed: u64) -> Result<(), Violation> {
    strike_at_each_step(seed, World::isolate)
}

fn a_merge_outlasts_a_lost_engine_at_each_step(seed: u64) -> Result<(), Violation> {
    strike_at_each_step(seed, |world, node| {
        if !world.lose_engine(node) {
            world.crash_power(node);
        }
    })
}

/// F2.
fn a_merge_is_rolled_back_if_one_replica_is_not_ready(seed: u64) -> Result<(), Violation> {
    let mut world = two_shards(seed, 1)?;
    append_to_all(&mut world, "a")?;
    let silent = (world.await_leader(1)? + 1) % 3;
    let filter = world.filter(move |passing| match passing.message {
        PeerMessage::Merge(message)
            if passing.from == silent
                && matches!(
                    message.body,
                    MergeBody::Ready {
                        shard: ShardId(2),
                        ..
                    }
                ) =>
        {
            Fate::Drop
        }
        _ => Fate::Pass,
    });
    begin_merge(&mut world, 1, 2)?;
    append_to_all(&mut world, "b")?;
    assert_eq!(world.shards(), [0, 1, 2]);
    world.unfilter(filter);
    merge(&mut world, 1, 2)?;
    assert_all_are(&mut world, "ab")?;
    close(world)
}

/// F3. The store builds the new shard, only to learn that it is no member any more.
fn a_store_that_has_missed_the_decision_ends_its_replicas(seed: u64) -> Result<(), Violation> {
    miss_the_decision(seed, |_, _| Ok(()))
}

/// F3. The shard for which its replicas are frozen has ended too, so the store can only remove them.
fn a_store_that_has_missed_two_merges_ends_its_replicas(seed: u64) -> Result<(), Violation> {
    miss_the_decision(seed, |world, merged| {
        let child = split(world, merged, 4_000)?;
        merge(world, merged, child).map(drop)
    })
}

/// A node learns of a merge only when the new shard has left it, has compacted its log, and has been through
/// `meanwhile`.
fn miss_the_decision(
    seed: u64,
    meanwhile: fn(&mut World, u64) -> Result<(), Violation>,
) -> Result<(), Violation> {
    let mut world = ready(Setup::new(4).shards(1).replicas(3).log_entries(4).seed(seed))?;
    append_to_all(&mut world, "a")?;
    let leader = world.await_leader(1)?;
    let right = split(&mut world, 1, 8_000)?;
    let holds = |world: &World, node| world.replica(node, 1).is_some();
    let right_leader = world.await_leader(right)?;
    let away = (0..4)
        .find(|node| holds(&world, *node) && ![leader, right_leader].contains(node))
        .expect("it has three");
    let spare = (0..4).find(|node| !holds(&world, *node)).expect("it has three");

    begin_merge(&mut world, 1, right)?;
    world.wait_until("all are frozen", PATIENCE_US, |world| {
        [1, right]
            .iter()
            .all(|shard| world.replica(away, *shard).is_some_and(|of| of.frozen))
    })?;
    let deaf = world.filter(move |passing| match passing.kind() {
        MessageKind::Merge => Fate::Pass,
        _ if passing.to == away => Fate::Drop,
        _ => Fate::Pass,
    });
    world.wait_until("the others merge", PATIENCE_US, |world| {
        !world.shards().contains(&1)
    })?;
    let merged = world.shards()[1];
    world.crash(away);
    world.unfilter(deaf);
    change(&mut world, merged, &[spare], &[away])?;
    append_to_all(&mut world, "b")?;
    meanwhile(&mut world, merged)?;
    world.start_all();
    assert_all_are(&mut world, "ab")?;
    close(world)
}

fn a_border_that_an_operator_has_asked_for_is_not_removed_automatically(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::new(3).shards(1).seed(seed);
    setup.plan.store.split_bytes = 1_500;
    let mut world = ready(setup)?;
    append_to_all(&mut world, &"a".repeat(150))?;
    world.wait_until("the shard is split", PATIENCE_US, |world| {
        world.shards().len() > 2
    })?;
    world.run_for(2 * SECOND)?;
    let border = world.slots_of(1).1;
    let right = *world
        .shards()
        .iter()
        .find(|shard| world.slots_of(**shard).0 == border)
        .expect("shard 1 is split");
    let is_automatic = |world: &World, node| {
        let of = world
            .first_worker(node)
            .and_then(|store| store.descriptor(ShardId(right)));
        of.is_some_and(|of| of.merge_state.is_start_automatic)
    };
    assert!((0..3).all(|node| is_automatic(&world, node)));

    let id = world.wish(
        0,
        right,
        Manage::Split {
            slot: Some(border),
            ids: None,
        },
    );
    world.wait_until("it is kept", PATIENCE_US, |world| {
        (0..3).all(|node| !is_automatic(world, node)) && world.told(id).is_some()
    })?;
    assert_eq!(world.told(id), Some(&ClientOutcome::Done(Answer::Ok)));
    assert_eq!(
        ask_to_merge(&mut world, 1, right, true)?,
        Some(Answer::Error(CommandError::ShardChanged))
    );
    assert_eq!(
        ask_to_merge(&mut world, right, 1, false)?,
        Some(Answer::Error(CommandError::NotNeighbors))
    );
    close(world)
}

fn a_hundred_emptied_regions_become_one(seed: u64) -> Result<(), Violation> {
    let mut world = ready(Setup::new(3).shards(1).seed(seed))?;
    for n in 0..100 {
        key_spaces::ask(&mut world, 0, key_spaces::put(n))?;
        assert_eq!(
            key_spaces::ask(&mut world, 0, key_spaces::split(KeySpace::Raw, n))?,
            Answer::Ok
        );
    }
    for n in 1..100 {
        let changes = vec![(key_spaces::key(n), None)];
        key_spaces::ask(
            &mut world,
            0,
            OrderedWrite::RawWrite {
                column: key_spaces::COLUMN,
                changes,
            }
            .into(),
        )?;
    }
    assert_eq!(world.regions(0, KeySpace::Raw).len(), 101);
    let until_us = world.now_us() + 4 * PATIENCE_US;
    while let regions @ [_, _, ..] = &world.regions(0, KeySpace::Raw)[..] {
        assert!(world.now_us() < until_us, "{} regions are left", regions.len());
        for pair in regions.as_chunks::<2>().0 {
            world.wish(
                0,
                pair[0].shard.0,
                Manage::Merge {
                    right: pair[1].shard,
                    is_automatic: false,
                },
            );
        }
        world.run_for(SECOND)?;
    }
    close(world)
}

/// The lost replicas will never be ready, and no majority is left that could roll the merge back.
fn a_forced_recovery_thaws_frozen_shards(seed: u64) -> Result<(), Violation> {
    let mut world = ready(Setup::new(5).shards(2).replicas(3).seed(seed))?;
    let (survivor, lost) = (2, [3, 4]);
    for shard in [1, 2] {
        world.await_leader(shard)?;
        let held = world.holders(shard);
        let holds = |node: &usize| held.contains(&StoreId(*node as u64 + 1));
        let add: Vec<usize> = (2..5).filter(|node| !holds(node)).collect();
        let remove: Vec<usize> = (0..2).filter(holds).collect();
        change(&mut world, shard, &add, &remove)?;
        world.await_held_by(shard, &[2, 3, 4], PATIENCE_US)?;
    }
    append_to_all(&mut world, "a")?;
    world.filter(|passing| match passing.message {
        PeerMessage::Merge(message) if matches!(message.body, MergeBody::Ready { .. }) => Fate::Drop,
        _ => Fate::Pass,
    });
    begin_merge(&mut world, 1, 2)?;
    let are_frozen = |world: &World| STEPS[0](world, survivor) && STEPS[1](world, survivor);
    world.wait_until("both shards are frozen", PATIENCE_US, are_frozen)?;
    for node in lost {
        world.crash(node);
        world.lose(node);
    }

    let are_known = |world: &World| matches!(world.losses(&lost), Some(Ok(losses)) if losses.len() == 2);
    world.wait_until("the losses are known", 2 * PATIENCE_US, are_known)?;
    let losses = world.losses(&lost).and_then(Result::ok).unwrap_or_default();
    for shard in [1, 2] {
        world.give_up(shard, survivor);
    }
    let operator = world.client("operator");
    let recoveries = losses.into_iter().filter_map(|loss| loss.recovery).collect();
    assert!(world.recover(operator, &lost, recoveries)?.is_done());
    world.wait_until("no shard is frozen", PATIENCE_US, |world| !is_any_frozen(world))?;
    append_to_all(&mut world, "b")?;
    assert_all_are(&mut world, "ab")
}

/// Lists the scenes for the mutants' search, and makes a test of each.
macro_rules! scenes {
    ($($(#[$mark:meta])* $scene:ident,)+) => {
        #[allow(dead_code, reason = "only the mutants' search uses it")]
        pub(crate) const SCENES: &[fn(u64) -> Result<(), Violation>] = &[$($scene),+];

        #[cfg(test)]
        mod tests {
            use super::super::support::{CLUSTER_SEEDS, row};
            $(
                #[test]
                $(#[$mark])*
                fn $scene() {
                    row(stringify!($scene), CLUSTER_SEEDS, super::$scene);
                }
            )+
        }
    };
}

scenes! {
    a_merge_outlasts_a_power_loss_everywhere_at_each_step,
    a_frozen_leader_serves_no_read_under_its_lease,
    a_write_behind_the_freeze_runs_only_in_the_merged_shard,
    a_merge_is_rolled_back_if_one_replica_is_not_frozen,
    a_merge_is_rolled_back_if_one_freeze_is_not_durable,
    a_merge_is_not_called_done_while_the_border_is_there,
    a_store_that_has_missed_two_merges_ends_its_replicas,
    a_write_that_is_repeated_after_a_merge_gets_its_first_answer,
    a_merged_shard_has_the_counts_and_generations_of_both,
    a_merged_region_has_the_higher_safe_point,
    rows_are_not_copied_among_garbage,
    writes_during_a_copy_reach_the_merged_shard,
    a_flush_during_a_copy_brings_no_key_back,
    a_copy_that_a_crash_has_ended_leaves_no_rows,
    two_copies_into_one_space_do_not_wait_for_each_other,
    a_shard_is_copied_for_one_neighbor_at_a_time,
    a_backup_gets_one_view_of_a_merged_shard,
    replicas_without_state_learn_of_their_merge,
    a_request_for_a_frozen_shard_is_refused_when_the_shard_ends,
    #[ignore = "long"]
    a_merge_outlasts_a_crash_at_each_step,
    #[ignore = "long"]
    a_merge_outlasts_a_partition_at_each_step,
    #[ignore = "long"]
    a_merge_outlasts_a_lost_engine_at_each_step,
    merged_shards_keep_their_keys_and_can_be_split_and_merged_again,
    a_merge_is_rolled_back_if_one_replica_is_not_ready,
    a_store_that_has_missed_the_decision_ends_its_replicas,
    a_forced_recovery_thaws_frozen_shards,
    a_border_that_an_operator_has_asked_for_is_not_removed_automatically,
    #[ignore = "long"]
    a_hundred_emptied_regions_become_one,
}
