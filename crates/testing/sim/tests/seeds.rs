//! Seeds of every profile: a few in every test run, more in `.ci/full long`, and a hundred whole ones on request.
//!
//! A seed tells the same story only as long as the code stays the same. So none of these is a regression test: a bug that a
//! seed has found becomes a scenario or a mutant.

use quorate_sim::{Batch, Options, Profile, Summary};

/// Simulates seeds on all processors; panics with the first failure, which says how to replay it.
fn simulate(profile: Profile, seeds: std::ops::Range<u64>, options: &Options) {
    let batch = Batch {
        seeds,
        threads: std::thread::available_parallelism().map_or(1, usize::from),
        keep_going: false,
    };
    let summary = batch.run(profile, options);
    if let Some(failure) = summary.failures.first() {
        panic!("{failure}");
    }
    println!("{:?}", summary.counts.archive);
    if matches!(profile, Profile::Everything | Profile::Transactions) {
        assert_links_stay_cut(&summary, profile);
    }
    match profile {
        Profile::Transactions => assert_transactions_are_judged(&summary, summary.runs),
        Profile::Limits => {
            assert_limits_are_met(&summary, summary.runs);
            assert!(summary.counts.limits.short_turns >= summary.runs);
        }
        Profile::Ordered => assert_ordered_keys_are_judged(&summary, summary.runs),
        Profile::Followers => assert_followers_serve(&summary, 100),
        Profile::Overload => assert_clients_wait_long(&summary),
        Profile::Everything => assert_everything_is_reached(&summary),
        Profile::Queues => {
            assert_groups_are_judged(&summary);
            assert_queues_are_judged(&summary, summary.runs);
        }
        _ => assert_groups_are_judged(&summary),
    }
}

/// Each workload is in a share of these seeds, and they take the paths that the coverage marks count.
fn assert_everything_is_reached(summary: &Summary) {
    assert_groups_are_judged(summary);
    assert_queues_are_judged(summary, summary.runs / 4);
    assert_transactions_are_judged(summary, summary.runs / 4);
    assert_ordered_keys_are_judged(summary, summary.runs / 6);
    assert_limits_are_met(summary, summary.runs / 12);
    assert_followers_serve(summary, 500);
    assert_restores_are_compared(summary);
    let seen = summary.counts.coverage;
    println!("{seen:?}");
    // Only ordered keys, and the few requests for which there is no Redis command, bypass the sessions.
    assert!(seen.session_requests * 2 > summary.operations, "{seen:?}");
    let common = [
        seen.fast_reads,
        seen.fast_writes,
        seen.shared_entries,
        seen.writes_in_databases,
        seen.gathered_in_slot,
        seen.gathered_across_slots,
        seen.waits,
        seen.deferred_reads,
        seen.log_overtakes,
        seen.mixed_messages,
        summary.counts.links.queued,
        summary.counts.links.pieces,
    ];
    assert!(common.iter().all(|count| *count > summary.runs), "{seen:?}");
    let gathered = [summary.counts.groups.gathered, summary.counts.queues.gathered];
    assert!(
        gathered.iter().all(|writes| *writes * 4 > summary.runs),
        "writes checked in gathered pipelines: {gathered:?}"
    );
    assert!(seen.upgrades_under_faults * 20 >= summary.runs, "{seen:?}");
    let of_merges = [seen.merges, seen.merge_rollbacks, seen.merge_strikes];
    assert!(
        of_merges.iter().all(|count| count * 20 >= summary.runs),
        "{seen:?}"
    );
    assert!(seen.database_splits * 10 >= summary.runs, "{seen:?}");
    assert!(seen.steps_of_moves > 2 * seen.database_splits, "{seen:?}");
}

/// No property would notice that restores only end at positions whose true content is unknown.
fn assert_restores_are_compared(summary: &Summary) {
    let seen = summary.counts.archive;
    assert!(seen.restores * 8 > summary.runs, "{seen:?}");
    assert!(seen.shards_compared * 2 > seen.shards_restored, "{seen:?}");
}

/// No property would notice that the crowd is served within its timeout.
fn assert_clients_wait_long(summary: &Summary) {
    let waits = summary.counts.coverage.long_waits;
    assert!(
        waits > 50 * summary.runs,
        "{waits} long waits in {} runs",
        summary.runs
    );
}

fn assert_followers_serve(summary: &Summary, one_in: u64) {
    let (served, all) = (summary.counts.follower_reads, summary.operations);
    assert!(
        served * one_in > all,
        "followers served {served} of {all} operations"
    );
}

/// A cluster that never switches to data types refuses all commands on them, and no property would notice.
fn assert_groups_are_judged(summary: &Summary) {
    let (groups, spread) = (summary.counts.groups, summary.counts.spread);
    let seen = format!(
        "{groups:?}, {spread} spread, of {} operations in {} runs",
        summary.operations, summary.runs
    );
    println!("{seen}");
    assert_eq!(groups.unjudged, 0, "{seen}");
    assert!(groups.judged * 50 > summary.operations, "{seen}");
    let kinds = [
        groups.in_databases,
        groups.judged - groups.in_databases,
        groups.partly_failed,
        groups.watches_held,
        groups.watches_broken,
        spread,
    ];
    assert!(kinds.iter().all(|count| *count > summary.runs / 4), "{seen}");
}

/// No property would notice that every link is whole again before progress is demanded.
fn assert_links_stay_cut(summary: &Summary, profile: Profile) {
    let seen = summary.counts.links;
    println!("{seen:?}");
    assert!(seen.lasting_cuts > summary.runs / 8, "{seen:?}");
    assert!(seen.silent_cuts >= summary.runs / 16, "{seen:?}");
    assert!(seen.relayed > 10 * seen.lasting_cuts, "{seen:?}");
    assert!(
        profile != Profile::Transactions || seen.nodes_served >= 2 * seen.lasting_cuts,
        "{seen:?}"
    );
}

/// Nor would any notice that no script ever runs. `runs` is about the number of seeds with this workload.
fn assert_queues_are_judged(summary: &Summary, runs: u64) {
    let seen = summary.counts.queues;
    println!("{seen:?}");
    let kinds = [
        seen.scripts,
        seen.cut_off,
        seen.pops,
        seen.repeated,
        seen.messages,
        seen.late,
        seen.ordered,
        seen.expired,
        seen.lines,
    ];
    assert!(kinds.iter().all(|count| *count > runs / 8), "{seen:?}");
}

/// Nor that no transaction ever commits.
fn assert_ordered_keys_are_judged(summary: &Summary, runs: u64) {
    let seen = summary.counts.ordered;
    println!("{seen:?}");
    let common = [seen.commits, seen.one_phase, seen.reads, seen.raw, seen.splits];
    assert!(common.iter().all(|count| *count > runs / 2), "{seen:?}");
    let rare = [
        seen.unknown,
        seen.deaths,
        seen.too_old,
        seen.pushed,
        seen.range_rollbacks,
        seen.deadlocks,
    ];
    assert!(rare.iter().all(|count| *count >= runs / 8), "{seen:?}");
}

/// Elements lie on both sides of the limits, and long replies overfill the session tables.
fn assert_limits_are_met(summary: &Summary, runs: u64) {
    let seen = summary.counts.limits;
    println!("{seen:?}");
    let kinds = [
        seen.refused,
        seen.restored,
        seen.popped,
        seen.long_replies,
        seen.dropped_answers,
        seen.retried,
        seen.large,
    ];
    assert!(kinds.iter().all(|count| *count >= runs), "{seen:?}");
    assert!(seen.over_budget >= runs / 4, "{seen:?}");
}

/// Nor that all transactions over shards are refused.
fn assert_transactions_are_judged(summary: &Summary, runs: u64) {
    let seen = summary.counts.transactions;
    println!("{seen:?}");
    let kinds = [
        seen.writes / 50,
        seen.reads / 50,
        seen.unknown,
        seen.scripts,
        seen.pops,
        seen.searches / 10,
        summary.counts.indexes,
        seen.flushes,
        seen.backups,
        seen.watches_held,
        seen.watches_broken,
        seen.repeats,
        seen.statuses,
        seen.locks_expired,
        seen.spread,
        seen.conflicts,
        seen.strikes,
    ];
    assert!(kinds.iter().all(|count| *count >= runs / 4), "{seen:?}");
    assert!(seen.writes > 0, "{seen:?}");
    assert!(seen.unjudged * 100 <= seen.histories, "{seen:?}");
}

/// Short enough for every test run.
fn short() -> Options {
    Options {
        fault_ms: Some(3_000),
        ..Options::short()
    }
}

/// Too few seeds to expect every path to be reached, but every oracle checks them.
#[test]
fn two_seeds_of_each_profile() {
    for profile in Profile::ALL {
        for seed in 0..2 {
            if let Err(failure) = quorate_sim::run(seed, profile, &short()) {
                panic!("{failure}");
            }
        }
    }
}

#[test]
#[ignore = "long"]
fn calm_seeds() {
    simulate(Profile::Calm, 0..8, &short());
}

#[test]
#[ignore = "long"]
fn lossy_seeds() {
    simulate(Profile::Lossy, 0..20, &short());
}

#[test]
#[ignore = "long"]
fn crashy_seeds() {
    simulate(Profile::Crashy, 0..20, &short());
}

#[test]
#[ignore = "long"]
fn disk_seeds() {
    simulate(Profile::Disk, 0..20, &short());
}

#[test]
#[ignore = "long"]
fn clock_seeds() {
    simulate(Profile::Clock, 0..20, &short());
}

#[test]
#[ignore = "long"]
fn moves_seeds() {
    simulate(Profile::Moves, 0..15, &Options::short());
}

#[test]
#[ignore = "long"]
fn splits_seeds() {
    simulate(Profile::Splits, 0..15, &Options::short());
}

#[test]
#[ignore = "long"]
fn placement_seeds() {
    simulate(Profile::Placement, 0..12, &Options::short());
}

#[test]
fn overload_seeds() {
    simulate(Profile::Overload, 0..16, &Options::short());
}

#[test]
fn everything_seeds() {
    simulate(Profile::Everything, 0..60, &Options::short());
}

#[test]
#[ignore = "long"]
fn ordered_seeds() {
    simulate(Profile::Ordered, 0..6, &Options::short());
}

#[test]
#[ignore = "long"]
fn transactions_seeds() {
    simulate(Profile::Transactions, 0..8, &Options::short());
}

#[test]
#[ignore = "long"]
fn limits_seeds() {
    simulate(Profile::Limits, 0..20, &Options::short());
}

#[test]
#[ignore = "long"]
fn queues_seeds() {
    simulate(Profile::Queues, 0..8, &Options::short());
}

#[test]
#[ignore = "long"]
fn followers_seeds() {
    simulate(Profile::Followers, 0..4, &Options::short());
}

/// Whole seeds of a profile: minutes in release.
macro_rules! whole_seeds {
    ($($name:ident $profile:ident)*) => {
        $(
            #[test]
            #[ignore = "a hundred whole seeds take minutes; run in release"]
            fn $name() {
                simulate(Profile::$profile, 0..100, &Options::default());
            }
        )*
    };
}

whole_seeds! {
    calm_whole_seeds Calm
    lossy_whole_seeds Lossy
    crashy_whole_seeds Crashy
    disk_whole_seeds Disk
    clock_whole_seeds Clock
    moves_whole_seeds Moves
    splits_whole_seeds Splits
    placement_whole_seeds Placement
    everything_whole_seeds Everything
    queues_whole_seeds Queues
    followers_whole_seeds Followers
    ordered_whole_seeds Ordered
    transactions_whole_seeds Transactions
    limits_whole_seeds Limits
}
