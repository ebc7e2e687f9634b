//! Seeds of every profile: a few in every test run, a thousand of each on request.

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
    if summary.runs > 1 && profile == Profile::Transactions {
        assert_transactions_are_judged(&summary);
    } else if summary.runs > 1 && profile == Profile::Ordered {
        assert_ordered_keys_are_judged(&summary);
    } else if summary.runs > 1 && profile == Profile::Followers {
        let served = summary.counts.follower_reads;
        assert!(
            served * 100 > summary.operations,
            "followers served {served} reads"
        );
    } else if summary.runs > 1 {
        assert_groups_are_judged(&summary);
        if matches!(profile, Profile::Queues | Profile::Everything) {
            assert_queues_are_judged(&summary);
        }
    }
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

/// Nor would any notice that no script ever runs.
fn assert_queues_are_judged(summary: &Summary) {
    let seen = summary.counts.queues;
    println!("{seen:?}");
    let kinds = [
        seen.scripts,
        seen.cut_off,
        seen.pops,
        seen.repeated,
        seen.messages,
        seen.late,
        seen.expired,
        seen.lines,
    ];
    assert!(kinds.iter().all(|count| *count > summary.runs / 8), "{seen:?}");
}

/// Nor that no transaction ever commits.
fn assert_ordered_keys_are_judged(summary: &Summary) {
    let seen = summary.counts.ordered;
    println!("{seen:?}");
    let common = [seen.commits, seen.reads, seen.raw, seen.splits];
    assert!(common.iter().all(|count| *count > summary.runs / 2), "{seen:?}");
    let rare = [seen.unknown, seen.deaths, seen.too_old];
    assert!(rare.iter().all(|count| *count >= summary.runs / 8), "{seen:?}");
}

/// Nor that all transactions over shards are refused.
fn assert_transactions_are_judged(summary: &Summary) {
    let seen = summary.counts.transactions;
    println!("{seen:?}");
    let kinds = [
        seen.writes / 50,
        seen.reads / 50,
        seen.unknown,
        seen.scripts,
        seen.pops,
        seen.flushes,
        seen.backups,
        seen.watches_held,
        seen.watches_broken,
        seen.repeats,
        seen.statuses,
        seen.strikes,
    ];
    assert!(kinds.iter().all(|count| *count >= summary.runs / 4), "{seen:?}");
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

#[test]
fn calm_seeds() {
    simulate(Profile::Calm, 0..20, &short());
}

#[test]
fn lossy_seeds() {
    simulate(Profile::Lossy, 0..40, &short());
}

#[test]
fn crashy_seeds() {
    simulate(Profile::Crashy, 0..40, &short());
}

#[test]
fn disk_seeds() {
    simulate(Profile::Disk, 0..40, &short());
}

#[test]
fn clock_seeds() {
    simulate(Profile::Clock, 0..40, &short());
}

#[test]
fn moves_seeds() {
    simulate(Profile::Moves, 0..60, &Options::short());
}

#[test]
fn splits_seeds() {
    simulate(Profile::Splits, 0..60, &Options::short());
}

#[test]
fn placement_seeds() {
    simulate(Profile::Placement, 0..40, &Options::short());
}

#[test]
fn everything_seeds() {
    simulate(Profile::Everything, 0..40, &short());
}

#[test]
fn ordered_seeds() {
    simulate(Profile::Ordered, 0..2, &Options::short());
}

#[test]
fn transactions_seeds() {
    simulate(Profile::Transactions, 0..2, &Options::short());
}

#[test]
fn queues_seeds() {
    simulate(Profile::Queues, 0..40, &Options::short());
}

#[test]
fn followers_seeds() {
    simulate(Profile::Followers, 0..2, &Options::short());
}

/// Store 2 is drained before it has registered. The oracle missed that, and waited for a replica on it.
#[test]
fn a_store_is_drained_before_it_has_registered() {
    quorate_sim::run(1_617_325_146, Profile::Everything, &Options::short()).unwrap();
}

/// A seed tells its story with the workers that it had.
fn with_workers(count: u8, options: Options) -> Options {
    Options {
        workers: Some(count),
        ..options
    }
}

/// A store had all chunks of a snapshot, its core had taken it and was about to say so, and the first chunk of a newer one
/// came from another sender in the same turn: what was staged was thrown away, and the process stopped because the core
/// had seen a snapshot whose data is not there.
#[test]
fn a_complete_snapshot_stays_until_the_core_has_spoken() {
    simulate(
        Profile::Everything,
        1_200_738..1_200_739,
        &with_workers(1, Options::default()),
    );
}

/// Small appends went on overtaking large ones after the faults had ended. Each was rejected, the leader sent its whole
/// window again, and the link's queue grew to 14 seconds. Between real nodes a shard's appends keep their order.
#[test]
fn reordering_ends_with_the_other_faults() {
    simulate(
        Profile::Everything,
        7_001_323..7_001_324,
        &with_workers(1, Options::default()),
    );
}

/// A leader that had not heard of the cluster's version yet got a script from a node that had. Its entry had no wall clock, so it
/// was applied at the shard's time, which was ahead of the time that the script had seen.
#[test]
fn a_script_tells_its_leader_of_the_version() {
    simulate(
        Profile::Everything,
        1148..1149,
        &with_workers(1, Options::default()),
    );
}

/// Other stores had reported a split that a worker here, which still took itself for the leader, had not applied. Another
/// worker asked it in the reported epoch, was refused, and asked again at once, without end.
#[test]
fn a_worker_is_asked_in_its_own_epoch() {
    simulate(Profile::Splits, 30..31, &with_workers(3, Options::short()));
}

/// A store joined after the faults had ended, and the simulator dropped the reports of leaders that came before the store
/// knew of its connection. So it held a `BLPOP` until the next report, and a later waiter got the element.
#[test]
fn a_new_connection_loses_nothing_once_faults_have_ended() {
    const SEED: u64 = 1_798_355_886_391_655;
    simulate(Profile::Everything, SEED..SEED + 1, &Options::short());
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
}
