//! An archiver comes back after the cluster has gone on without it. It finds every entry while the stores' log budget
//! lasts (Y6, F6), and records a break otherwise (Y7).
//!
//! Codes such as Y6 name rules in `docs/internals/rules.md`.
//!
//! `row` runs a test on a simulated cluster, once for each seed. `close` ends all faults, and checks liveness and
//! linearizability. `wish` sends an operator's request to a node.

use quorate_proto::{ControlCommand, CopyReport, ForwardBody, Manage, Op};
use quorate_request::KeySpace::Raw;
use quorate_sim::{Call, Fault, Options, Plan, Profile, SECOND, Setup, Violation, World};
use quorate_storage::ShardId;

use super::key_spaces::{ask, put, scene_tests, split};
use super::support::{CLUSTER_SEEDS, close, move_to, row};

type Played = Result<(), Violation>;

const PATIENCE_US: u64 = 60 * SECOND;
/// A budget of 128 MiB, scaled down by 1,024.
const BUDGET: u64 = 128 << 10;

scene_tests!(
    one_busy_shard_has_the_whole_budget,
    a_dead_archive_holds_a_bounded_log,
    a_key_space_is_made_split_and_merged,
    all_replicas_move_and_restart,
    shards_move_merge_and_move_back,
    the_stores_with_the_entries_are_waited_for,
    ended_logs_count_against_the_budget,
    ended_logs_go_when_no_archive_needs_them,
    a_recovery_from_a_lost_majority_is_a_break
);

/// A shard once had only its even share and a quarter of its worker's part, so 70 MB of a budget of 128 MiB left a gap.
/// The archived entries of the other shards make room too.
fn one_busy_shard_has_the_whole_budget(seed: u64) -> Played {
    for (seed, kilobytes) in [(seed, 70), (seed + 1, 70), (seed, 120), (seed + 1, 120)] {
        let mut world = setup(3, seed).shards(8).log_bytes(16 << 10).start();
        write(&mut world, "", 80)?;
        world.run_for(6 * SECOND)?;
        archive_and_leave(&mut world)?;
        write(&mut world, "{busy}", kilobytes)?;
        restart(&mut world)?;
        assert_no_gap(&mut world)?;
    }
    Ok(())
}

fn a_dead_archive_holds_a_bounded_log(seed: u64) -> Played {
    for seed in [seed, seed + 1] {
        let mut world = setup(3, seed).shards(3).start();
        archive_and_leave(&mut world)?;
        write(&mut world, "", 300)?;
        assert_bounded(&mut world)?;
        assert!(breaks_on_return(&mut world)? > 0);
    }
    Ok(())
}

/// The archiver never sees the first shard of `raw` listed, nor its child.
fn a_key_space_is_made_split_and_merged(seed: u64) -> Played {
    let mut world = setup(3, seed).start();
    archive_and_leave(&mut world)?;
    for body in [put(1), put(8), split(Raw, 5), put(2), put(9)] {
        ask(&mut world, 0, body)?;
    }
    world.run_for(SECOND)?;
    let regions = world.regions(0, Raw);
    merge(&mut world, regions[0].shard.0, regions[1].shard.0)?;
    ask(&mut world, 0, put(3))?;
    restart(&mut world)?;
    assert_no_gap(&mut world)?;
    assert_eq!(world.counts().archive.merges, 1);
    close(world)
}

/// The old stores hold no data shard afterwards, and each start has another number of workers.
fn all_replicas_move_and_restart(seed: u64) -> Played {
    let mut setup = setup(6, seed);
    setup.plan.workers = vec![1, 3, 2];
    let mut world = moved_unarchived(setup, 20)?;
    restart(&mut world)?;
    restart(&mut world)?;
    assert_no_gap(&mut world)?;
    assert!(world.counts().archive.older_pages > 0);
    close(world)
}

fn shards_move_merge_and_move_back(seed: u64) -> Played {
    let mut world = moved_unarchived(setup(6, seed + 1), 10)?;
    let (slot, ids) = (Some(8_000), None);
    world.wish(3, 1, Manage::Split { slot, ids });
    world.run_for(SECOND)?;
    write(&mut world, "split", 10)?;
    let child = world.shards()[2];
    for shard in [1, child] {
        move_to(&mut world, shard, [0, 1, 2])?;
    }
    write(&mut world, "back", 10)?;
    merge(&mut world, 1, child)?;
    write(&mut world, "merged", 10)?;
    assert_no_gap(&mut world)?;
    close(world)
}

fn the_stores_with_the_entries_are_waited_for(seed: u64) -> Played {
    for (down_s, breaks) in [(15, 0), (40, 1)] {
        let mut world = moved_unarchived(setup(6, seed), 10)?;
        move_to(&mut world, 0, [3, 4, 5])?;
        (0..3).for_each(|node| world.crash(node));
        world.start_archiver();
        world.run_for(down_s * SECOND)?;
        world.start_all();
        world.check_restores()?;
        assert_eq!(world.counts().archive.breaks, breaks);
    }
    Ok(())
}

fn ended_logs_count_against_the_budget(seed: u64) -> Played {
    let mut world = setup(3, seed + 1).shards(2).start();
    archive_and_leave(&mut world)?;
    write(&mut world, "", 100)?;
    merge(&mut world, 1, 2)?;
    restart(&mut world)?;
    assert!(ended_bytes(&world, 0) > 100_000);
    write(&mut world, "", 140)?;
    assert_bounded(&mut world)?;
    assert!(breaks_on_return(&mut world)? > 0);
    Ok(())
}

fn ended_logs_go_when_no_archive_needs_them(seed: u64) -> Played {
    let are_gone = |world: &World| (0..6).all(|node| ended_bytes(world, node) == 0);
    let mut world = moved_unarchived(setup(6, seed), 10)?;
    assert_no_gap(&mut world)?;
    assert!(!are_gone(&world));
    world.wait_until("archived logs are erased", 2 * PATIENCE_US, are_gone)?;

    world.kill_archiver();
    move_to(&mut world, 1, [0, 1, 2])?;
    assert!(!are_gone(&world));
    let forget = ControlCommand::Copied(CopyReport::ArchiveEnded);
    ask(&mut world, 0, ForwardBody::Write(Op::Control(Box::new(forget))))?;
    world.wait_until("a forgotten archive holds no log", 5 * SECOND, are_gone)?;
    move_to(&mut world, 1, [3, 4, 5])?;
    assert!(are_gone(&world));
    Ok(())
}

fn a_recovery_from_a_lost_majority_is_a_break(seed: u64) -> Played {
    let (mut world, survivor, lost) = (setup(5, seed).start(), 2, [3, 4]);
    move_to(&mut world, 1, [2, 3, 4])?;
    archive_and_leave(&mut world)?;
    for node in lost {
        world.crash(node);
        world.lose(node);
    }
    let are_known = |world: &World| matches!(world.losses(&lost), Some(Ok(_)));
    world.wait_until("the losses are known", PATIENCE_US, are_known)?;
    let losses = world.losses(&lost).and_then(Result::ok).unwrap_or_default();
    assert_eq!(world.give_up(1, survivor), [], "the survivor has the whole log");
    let (operator, shards) = (
        world.client("operator"),
        losses.into_iter().filter_map(|loss| loss.recovery),
    );
    assert!(world.recover(operator, &lost, shards.collect())?.is_done());
    world.run_for(3 * SECOND)?;
    assert_eq!(breaks_on_return(&mut world)?, 1);
    Ok(())
}

/// Few seeds of the profiles have splits, merges and moves, and none of the faults that excuse a gap. These all do.
#[test]
fn random_faults_leave_no_gap() {
    row("random_faults_leave_no_gap", CLUSTER_SEEDS, |seed| {
        let options = Options {
            nodes: Some(5),
            replicas: Some(3),
            clients: Some(2),
            ..Options::short()
        };
        let mut plan = Plan::derive(seed, Profile::Calm, &options);
        plan.faults = vec![
            (Fault::Members, 3),
            (Fault::Split, 2),
            (Fault::Merge, 3),
            (Fault::PowerLoss, 1),
            (Fault::PowerLossAll, 1),
            (Fault::Partition, 1),
            (Fault::Archiver, 0),
        ];
        (plan.fault_us, plan.fault_gap_us, plan.down_us_max) = (12 * SECOND, SECOND, SECOND);
        plan.store.log_retention_store_bytes = 1 << 32;
        let mut world = World::new(seed, plan, None);
        world.run_until(12 * SECOND)?;
        world.heal_and_check()?;
        println!("{:?}", world.counts().archive);
        Ok(())
    });
}

fn setup(nodes: u64, seed: u64) -> Setup {
    let mut setup = Setup::new(nodes).replicas(3).seed(seed).log_bytes(4 << 10);
    setup.plan.store.log_retention_store_bytes = BUDGET;
    setup.plan.net.wire = true;
    setup
}

/// Archives up to the present, lets all stores hear of that, and kills the archiver.
fn archive_and_leave(world: &mut World) -> Played {
    world.start_archiver();
    world.check_restores()?;
    world.run_for(2 * SECOND)?;
    world.kill_archiver();
    Ok(())
}

/// A cluster whose shard was written on the first three nodes, and has left them, since the archiver was killed.
fn moved_unarchived(setup: Setup, kilobytes: u64) -> Result<World, Violation> {
    let mut world = setup.start();
    move_to(&mut world, 1, [0, 1, 2])?;
    archive_and_leave(&mut world)?;
    write(&mut world, "before", kilobytes)?;
    move_to(&mut world, 1, [3, 4, 5])?;
    write(&mut world, "after", 4)?;
    Ok(world)
}

/// Starts an archiver, compares restores with the replicas, and returns the number of breaks.
fn breaks_on_return(world: &mut World) -> Result<u64, Violation> {
    let before = world.counts().archive.shards_compared;
    world.start_archiver();
    world.check_restores()?;
    let counts = world.counts().archive;
    assert!(
        counts.shards_compared - before >= world.shards().len() as u64 - 1,
        "{counts:?}"
    );
    Ok(counts.breaks)
}

fn assert_no_gap(world: &mut World) -> Played {
    let is_whole = breaks_on_return(world)? == 0;
    assert!(is_whole, "the archive has no gap");
    Ok(())
}

fn assert_bounded(world: &mut World) -> Played {
    world.run_for(SECOND)?;
    for node in 0..world.node_count() {
        let live: u64 = world.status(node).iter().map(|replica| replica.log_bytes).sum();
        assert!(
            live + ended_bytes(world, node) <= BUDGET * 5 / 4,
            "all logs together stay within the budget"
        );
    }
    Ok(())
}

fn ended_bytes(world: &World, node: usize) -> u64 {
    world
        .first_worker(node)
        .map_or(0, quorate_store::Store::ended_log_bytes)
}

fn write(world: &mut World, prefix: &str, kilobytes: u64) -> Played {
    let client = world.client("writer");
    for nth in 0..kilobytes / 2 {
        let call = Call::put(format!("{prefix}{nth}"), [b'v'; 2_000]).within_ms(9_000);
        assert!(world.ask(client, call)?.is_done());
    }
    Ok(())
}

fn restart(world: &mut World) -> Played {
    (0..world.node_count()).for_each(|node| world.crash_power(node));
    world.start_all();
    world.run_for(2 * SECOND)
}

fn merge(world: &mut World, left: u64, right: u64) -> Played {
    for _ in 0..20 {
        let (right, is_automatic) = (ShardId(right), false);
        world.wish(0, left, Manage::Merge { right, is_automatic });
        world.run_for(SECOND)?;
        if !world.shards().contains(&left) {
            return Ok(());
        }
    }
    panic!("shards {left} and {right} are not merged")
}
