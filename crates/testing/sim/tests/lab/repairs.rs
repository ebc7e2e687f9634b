//! Scripted tests in which a replica is damaged after its shard has split or moved (P3). The replica must not vote,
//! however often it restarts, and it must be rebuilt even though no scheduler runs.
//!
//! `close` ends all faults, and checks liveness and linearizability. `wish` sends an operator's request to a node. Codes
//! such as P3 name rules in `docs/internals/rules.md`.

use quorate_proto::{Manage, PeerMessage};
use quorate_sim::script::{Fate, FramePart, MILLISECOND, MessageKind};
use quorate_sim::{Call, SECOND, Setup, Violation, World};
use quorate_storage::StoreId;
use quorate_store::RebuildStatus;

use super::lost_majority::node_of;
use super::merges;
use super::support::{change, close};

const PATIENCE_US: u64 = 60 * SECOND;
const FIRST: u64 = 1;
/// Its slot is 7629, so a split at slot 1000 gives it to the new shard.
const KEY: &str = "k";

type Loss = fn(&mut World, usize) -> bool;
/// What happens to the shard of [`KEY`] and a node that holds it. Returns that shard's id afterwards.
type History = fn(&mut World, usize) -> Result<u64, Violation>;

rows! { with_one_worker_and_with_three:
    the_child_of_a_split_loses_its_engine(split, World::lose_engine);
    the_child_of_a_split_loses_its_log(split, World::lose_log);
    a_shard_that_came_back_loses_its_engine(leave_and_return, World::lose_engine);
    a_child_that_came_back_loses_its_engine(split_leave_and_return, World::lose_engine);
    a_child_that_came_back_loses_its_log(split_leave_and_return, World::lose_log);
    a_shard_that_came_back_loses_its_log_and_then_its_engine(leave_and_return, lose_log_then_engine);
    a_shard_that_came_back_loses_its_engine_and_then_its_log(leave_and_return, lose_engine_then_log);
    the_child_of_a_split_loses_its_engine_and_its_headers(split, lose_engine_and_headers);
    the_child_of_a_split_loses_its_engine_and_its_records(split, lose_engine_and_records);
    the_child_of_a_split_loses_its_engine_and_then_its_headers(split, lose_engine_then_headers);
    a_shard_that_came_back_loses_its_engine_and_its_headers(leave_and_return, lose_engine_and_headers);
    a_shard_that_came_back_loses_its_engine_and_its_records(leave_and_return, lose_engine_and_records);
    a_shard_that_came_back_loses_its_engine_and_then_its_headers(leave_and_return, lose_engine_then_headers);
    a_merged_shard_loses_its_engine_and_its_headers(split_and_merge, lose_engine_and_headers);
    a_merged_shard_loses_its_engine_and_its_records(split_and_merge, lose_engine_and_records);
    a_merged_shard_loses_its_engine_and_then_its_headers(split_and_merge, lose_engine_then_headers);
}

rows! { all_other_members_are_new:
    a_lost_engine_is_rebuilt_from_new_members(World::lose_engine);
    a_lost_log_is_rebuilt_from_new_members(World::lose_log);
    a_log_with_flipped_bits_is_rebuilt_from_new_members(World::rot);
}

rows! { two_of_five_are_damaged: two_replicas_are_rebuilt_after_the_shard_has_grown(); }
rows! { terms_come_before_members: a_replica_is_rebuilt_when_the_members_are_told_after_the_terms(); }
rows! { the_engine_is_lost_twice: an_engine_is_lost_again_during_the_rebuild(); }
rows! { the_log_is_lost_twice: a_log_is_lost_again_after_a_replica_was_created(); }
rows! { both_are_lost_in_turn: the_child_of_a_split_loses_its_log_and_its_engine_in_turn(); }
rows! { only_the_files_show_the_loss: a_log_is_lost_with_the_only_replica_before_its_snapshot(); }

fn lose_log_then_engine(world: &mut World, node: usize) -> bool {
    lose_in_turn(world, node, [World::lose_log, World::lose_engine])
}

fn lose_engine_then_log(world: &mut World, node: usize) -> bool {
    lose_in_turn(world, node, [World::lose_engine, World::lose_log])
}

/// Damages each frame of the newest shard in the node's log.
fn rot_newest(world: &mut World, node: usize, part: FramePart) -> bool {
    let newest = *world.shards().last().expect("there are shards");
    world.rot_frames(node, newest, part)
}

fn lose_headers(world: &mut World, node: usize) -> bool {
    rot_newest(world, node, FramePart::Header)
}

fn lose_engine_and_headers(world: &mut World, node: usize) -> bool {
    world.lose_engine(node) && lose_headers(world, node)
}

/// The log still says which shard was hit, but not which replica of it the node had.
fn lose_engine_and_records(world: &mut World, node: usize) -> bool {
    world.lose_engine(node) && rot_newest(world, node, FramePart::Body)
}

fn lose_engine_then_headers(world: &mut World, node: usize) -> bool {
    lose_in_turn(world, node, [World::lose_engine, lose_headers])
}

/// The node starts between two losses, but hears from nobody, so nothing is rebuilt before the second one.
fn lose_in_turn(world: &mut World, node: usize, [first, second]: [Loss; 2]) -> bool {
    let filter = world.filter(move |passing| {
        if passing.to == node {
            Fate::Drop
        } else {
            Fate::Pass
        }
    });
    assert!(first(world, node));
    world.start_node(node);
    world.run_for(SECOND).unwrap();
    world.crash_power(node);
    world.unfilter(filter);
    second(world, node)
}

/// A replica from a split must not be forgotten, whichever of log and engine is lost or damaged first.
pub(crate) fn both_are_lost_in_turn(seed: u64) -> Result<(), Violation> {
    with_one_worker_and_with_three(seed + 1, split, lose_log_then_engine)?;
    with_one_worker_and_with_three(seed + 1, split, lose_engine_then_log)?;
    for loss in [
        lose_engine_then_headers,
        lose_engine_and_headers,
        lose_engine_and_records,
    ] {
        with_one_worker_and_with_three(seed + 1, split, loss)?;
    }
    Ok(())
}

fn with_one_worker_and_with_three(seed: u64, history: History, loss: Loss) -> Result<(), Violation> {
    a_write_is_on_one_sound_disk(2 * seed - 1, history, loss)?;
    a_write_is_on_one_sound_disk(2 * seed, history, loss)
}

/// The only other copy of an acknowledged write is on a node that is down. A vote of the damaged replica would elect the
/// third one, which lacks the write.
fn a_write_is_on_one_sound_disk(seed: u64, history: History, loss: Loss) -> Result<(), Violation> {
    let mut world = Setup::new(4).replicas(3).seed(seed).start();
    world.await_leader(FIRST)?;
    let damaged = holders(&world, FIRST)[1];
    let shard = history(&mut world, damaged)?;
    let mut others = holders(&world, shard);
    others.retain(|node| *node != damaged);
    let (leader, behind) = (others[0], others[1]);
    world.transfer_leader(shard, leader)?;
    put(&mut world, "old")?;
    world.await_equal(shard, PATIENCE_US)?;
    world.crash(behind);
    put(&mut world, "new")?;
    world.crash(leader);
    world.crash_power(damaged);
    assert!(loss(&mut world, damaged));
    world.start_node(behind);
    for _ in 0..3 {
        world.start_node(damaged);
        world.run_for(2 * SECOND)?;
        assert_eq!(world.leader_of(shard), None, "the shard waits for its leader");
        world.crash(damaged);
    }
    world.start_all();
    let client = world.client("reader");
    assert_eq!(world.ask(client, Call::get(KEY))?.bytes(), Some(&b"new"[..]));
    close(world)
}

/// While a node is down, its shard splits and both other replicas of each half move. So no member that it knows is left.
fn all_other_members_are_new(seed: u64, loss: Loss) -> Result<(), Violation> {
    let mut world = Setup::new(5).replicas(3).seed(seed).log_entries(16).start();
    fill(&mut world)?;
    let old = holders(&world, FIRST);
    let damaged = old[0];
    world.crash(damaged);
    let child = split(&mut world, damaged)?;
    let new: Vec<usize> = (0..5).filter(|node| !old.contains(node)).collect();
    for shard in [FIRST, child] {
        change(&mut world, shard, &new, &old[1..])?;
    }
    fill(&mut world)?;
    assert!(loss(&mut world, damaged));
    world.start_node(damaged);
    world.await_held_by(child, &[damaged, new[0], new[1]], PATIENCE_US)?;
    close(world)
}

/// Both damaged replicas were among the first three, and know only these.
fn two_of_five_are_damaged(seed: u64) -> Result<(), Violation> {
    let mut world = Setup::new(5).replicas(3).seed(seed).log_entries(16).start();
    world.await_leader(FIRST)?;
    let old = holders(&world, FIRST);
    let new: Vec<usize> = (0..5).filter(|node| !old.contains(node)).collect();
    for shard in [0, FIRST] {
        world.await_leader(shard)?;
        let held = holders(&world, shard);
        let add: Vec<usize> = (0..5).filter(|node| !held.contains(node)).collect();
        change(&mut world, shard, &add, &[])?;
    }
    fill(&mut world)?;
    for node in &old[..2] {
        world.crash(*node);
        assert!(world.lose_engine(*node));
    }
    world.start_all();
    world.await_held_by(FIRST, &[old, new].concat(), PATIENCE_US)?;
    close(world)
}

/// The voters report their terms for a configuration that the damaged replica only learns of afterwards, when no voter
/// is left to ask.
fn terms_come_before_members(seed: u64) -> Result<(), Violation> {
    let mut world = Setup::new(4).replicas(3).seed(seed).start();
    fill(&mut world)?;
    let old = holders(&world, FIRST);
    let (damaged, spare) = (
        old[0],
        (0..4).find(|node| !old.contains(node)).expect("one has none"),
    );
    world.crash(damaged);
    change(&mut world, FIRST, &[spare], &[])?;
    change(&mut world, FIRST, &[], &[spare])?;
    assert!(world.lose_log(damaged));
    world.start_node(damaged);
    let losses: [fn(&PeerMessage) -> bool; 2] = [
        |message| matches!(message, PeerMessage::ShardInfo(_)),
        |message| matches!(message, PeerMessage::TermAnswer(_)),
    ];
    for is_lost in losses {
        let filter = world.filter(move |passing| {
            if is_lost(passing.message) {
                Fate::Drop
            } else {
                Fate::Pass
            }
        });
        world.run_for(500 * MILLISECOND)?;
        world.unfilter(filter);
    }
    world.wait_until("the replica is rebuilt", PATIENCE_US, |world| {
        world
            .replica(damaged, FIRST)
            .is_some_and(|of| of.rebuild.is_none())
    })?;
    close(world)
}

/// The replica has restarted its log from the shard's initial state, and the second loss erases the mark that records
/// this.
fn the_engine_is_lost_twice(seed: u64) -> Result<(), Violation> {
    let mut world = Setup::new(3).seed(seed).log_entries(16).start();
    fill(&mut world)?;
    let filter = world.filter(|passing| match passing.kind() {
        MessageKind::Append | MessageKind::SnapshotChunk if passing.to == 0 => Fate::Drop,
        _ => Fate::Pass,
    });
    let rebuild = |world: &World| world.replica(0, FIRST).and_then(|of| of.rebuild.clone());
    assert!(world.lose_engine(0));
    world.wait_until("the log is started over", PATIENCE_US, |world| {
        matches!(rebuild(world), Some(RebuildStatus::CatchingUp { .. }))
    })?;
    assert!(world.lose_engine(0));
    world.wait_until("the node is back", PATIENCE_US, |world| {
        world.replica(0, FIRST).is_some()
    })?;
    assert!(rebuild(&world).is_some());
    world.unfilter(filter);
    close(world)
}

/// The node's old replicas are still quarantined, so they look the same after the second loss. The new one has no state
/// yet, but may have voted.
pub(crate) fn the_log_is_lost_twice(seed: u64) -> Result<(), Violation> {
    // With one worker, and with three.
    lose_the_log_twice(2 * seed + 1)?;
    lose_the_log_twice(2 * seed)
}

fn lose_the_log_twice(seed: u64) -> Result<(), Violation> {
    let mut world = Setup::new(3).seed(seed).start();
    fill(&mut world)?;
    let filter = world.filter(|passing| match passing.message {
        PeerMessage::TermAnswer(_) => Fate::Drop,
        _ if passing.kind() == MessageKind::SnapshotChunk => Fate::Drop,
        _ => Fate::Pass,
    });
    assert!(world.lose_log(0));
    world.start_all();
    world.run_for(3 * SECOND)?;
    let child = split(&mut world, 0)?;
    lose_the_log_of_an_empty_replica(&mut world, 0, child, None)?;
    world.unfilter(filter);
    close(world)
}

/// The node's first replica has not applied anything, so an empty log would be plausible. Creating a new log therefore
/// destroys the evidence, and the power fails at each step of that.
pub(crate) fn only_the_files_show_the_loss(seed: u64) -> Result<(), Violation> {
    let mut steps = [None].into_iter().chain((1..=40).map(Some));
    steps.try_for_each(|step| lose_the_log_of_a_spare_node(seed + step.unwrap_or(0), step))
}

fn lose_the_log_of_a_spare_node(seed: u64, power_fails_in: Option<u64>) -> Result<(), Violation> {
    let mut world = Setup::new(7).replicas(3).seed(seed).start();
    fill(&mut world)?;
    let spare = (0..7)
        .find(|node| world.status(*node).is_empty())
        .expect("one has none");
    let filter = world.filter(|passing| match passing.kind() {
        MessageKind::SnapshotChunk => Fate::Drop,
        _ => Fate::Pass,
    });
    let (leader, add) = (world.await_leader(FIRST)?, vec![StoreId(spare as u64 + 1)]);
    world.wish(
        leader,
        FIRST,
        Manage::Change {
            add,
            remove: Vec::new(),
        },
    );
    lose_the_log_of_an_empty_replica(&mut world, spare, FIRST, power_fails_in)?;
    world.unfilter(filter);
    close(world)
}

/// Only the replica's own worker loses its log. `power_fails_in` counts the operations on the log's disk in the next
/// start.
fn lose_the_log_of_an_empty_replica(
    world: &mut World,
    node: usize,
    shard: u64,
    power_fails_in: Option<u64>,
) -> Result<(), Violation> {
    let is_there = |world: &World| world.replica(node, shard).is_some();
    world.wait_until("the replica is created", PATIENCE_US, is_there)?;
    world.run_for(SECOND / 2)?;
    let state = |world: &World| {
        world
            .replica(node, shard)
            .map(|of| (of.applied.0, of.rebuild.is_some()))
    };
    assert_eq!(state(world), Some((0, false)));
    assert!(world.lose_log_of(node, shard));
    if let Some(operation) = power_fails_in {
        world.die_in_log(node, operation, true);
        world.start_all();
        world.run_for(MILLISECOND)?;
        world.crash_power(node);
    }
    world.start_all();
    world.wait_until("the node is back", PATIENCE_US, is_there)?;
    assert!(
        state(world) == Some((0, true)),
        "a replica whose log was lost is quarantined"
    );
    Ok(())
}

fn split(world: &mut World, _holder: usize) -> Result<u64, Violation> {
    let leader = world.await_leader(FIRST)?;
    world.split(leader, FIRST, 1000, 3);
    world.wait_until("the shard is split", PATIENCE_US, |world| {
        world.shards().len() == 3
    })?;
    let child = world.shards()[2];
    world.await_leader(child)?;
    Ok(child)
}

fn split_and_merge(world: &mut World, _holder: usize) -> Result<u64, Violation> {
    let child = merges::split(world, FIRST, 1000)?;
    let merged = merges::merge(world, FIRST, child)?;
    world.await_leader(merged)?;
    Ok(merged)
}

fn leave_and_return(world: &mut World, holder: usize) -> Result<u64, Violation> {
    move_away_and_back(world, FIRST, holder)
}

fn split_leave_and_return(world: &mut World, holder: usize) -> Result<u64, Violation> {
    let child = split(world, holder)?;
    move_away_and_back(world, child, holder)
}

fn move_away_and_back(world: &mut World, shard: u64, holder: usize) -> Result<u64, Violation> {
    let held = holders(world, shard);
    let spare = (0..4).find(|node| !held.contains(node)).expect("one has none");
    change(world, shard, &[spare], &[holder])?;
    change(world, shard, &[holder], &[spare])?;
    Ok(shard)
}

fn holders(world: &World, shard: u64) -> Vec<usize> {
    world.holders(shard).into_iter().map(node_of).collect()
}

fn put(world: &mut World, value: &str) -> Result<(), Violation> {
    let client = world.client("writer");
    assert!(world.ask(client, Call::put(KEY, value))?.is_done());
    Ok(())
}

/// Writes so much that short logs no longer begin at the first state.
fn fill(world: &mut World) -> Result<(), Violation> {
    let client = world.client("filler");
    for count in 0..60 {
        assert!(world.ask(client, Call::put(KEY, count.to_string()))?.is_done());
    }
    world.run_for(SECOND)
}
