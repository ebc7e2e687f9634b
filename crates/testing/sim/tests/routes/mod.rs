//! A differential test: the route that a command takes through the cluster never changes its meaning.
//!
//! A seed gives a random program for several clients. It first runs by the plainest route: one node, one shard, one
//! command at a time. Other tests compare that route with Redis. Then it runs by each other route, and clients must see the
//! same. No fault is injected, so no error of the cluster is accepted.
//!
//! | file | subject |
//! | --- | --- |
//! | `commands.txt`, `commands`, `step`, `program` | what is sent |
//! | `route`, `operator` | the routes |
//! | `cluster`, `client` | running a program in the simulator |
//! | `promises`, `replies` | what must be the same |
//! | `coverage` | whether each feature has met each route |
//! | `order` | the order of a connection's commands, as other clients see it |
//! | `picks` | the distribution of random commands on each route |
//! | `shrink` | making a failing program smaller |
//!
//! `docs/internals/testing.md` lists the variables that choose seeds and routes.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

mod client;
mod cluster;
mod commands;
mod coverage;
mod operator;
mod order;
#[cfg(test)]
mod picks;
mod program;
mod promises;
mod replies;
mod route;
mod shrink;
mod step;

use quorate_sim::Violation;

use self::cluster::Cluster;
use self::coverage::{Coverage, Sample};
use self::program::Round;
use self::promises::Expected;
use self::route::{ROUTES, Route};

/// The seeds of a short run. It takes further ones while a command or a pair of a feature and a route is missing, because any
/// change of the code alters which routes a seed takes.
const SEEDS: u64 = 3;
const SEEDS_FOR_COVERAGE: u64 = 12;
const LONG_SEEDS: u64 = 60;

type Checked<T = ()> = Result<T, Violation>;

fn fail<T>(property: &'static str, detail: String) -> Checked<T> {
    Err(Violation { property, detail })
}

#[test]
fn every_route_gives_the_same_results() {
    let variable = |name| std::env::var(name).ok();
    let number = |name| variable(name).map(|text| text.parse::<u64>().expect(name));
    let (first, only) = (number("QUORATE_SEED"), variable("QUORATE_ROUTE"));
    let usual = if variable("QUORATE_LONG").is_some() {
        LONG_SEEDS
    } else {
        SEEDS
    };
    let count = number("QUORATE_SEEDS").unwrap_or(if first.is_some() { 1 } else { usual });
    let routes = Vec::from_iter(
        ROUTES
            .into_iter()
            .filter(|route| only.as_ref().is_none_or(|name| name == route.name)),
    );
    assert!(
        !routes.is_empty(),
        "QUORATE_ROUTE is one of {:?}",
        ROUTES.map(|route| route.name)
    );
    let mut coverage = Coverage::default();
    let needs_coverage = first.is_none() && only.is_none() && count >= SEEDS;
    for (done, seed) in (0..).zip(first.unwrap_or(1)..) {
        let is_covered = || coverage.missing_commands().is_empty() && coverage.missing_pairs().is_empty();
        if done >= count && (!needs_coverage || done >= SEEDS_FOR_COVERAGE || is_covered()) {
            break;
        }
        // If a node panics, the last of these lines says where.
        println!("seed {seed}");
        let program = program::generate(seed);
        let expected = Expected::record(&program, seed).unwrap();
        coverage.count_commands(&program, &expected);
        for route in &routes {
            println!("  route {}", route.name);
            if let Err(mut failure) = compare(&program, &expected, *route, seed, &mut coverage) {
                if variable("QUORATE_SHRINK").is_some() {
                    failure = smallest(program.clone(), *route, seed, failure);
                }
                panic!(
                    "seed {seed}, route {name}: it does not hold that {}\n{}\nreplay and shrink it: QUORATE_SEED={seed} \
                     QUORATE_ROUTE={name} QUORATE_SHRINK=1 cargo test --workspace --test routes every_route",
                    failure.property,
                    failure.detail,
                    name = route.name
                );
            }
        }
    }
    println!("{coverage}");
    if needs_coverage {
        let (commands, pairs) = (coverage.missing_commands(), coverage.missing_pairs());
        assert!(
            commands.is_empty(),
            "{commands:?} have never succeeded; each needs a template or a reason in commands.txt"
        );
        assert!(pairs.is_empty(), "these have never met: {pairs:?}");
    }
}

#[test]
fn every_route_keeps_the_order_of_a_connection() {
    let seeds = if std::env::var_os("QUORATE_LONG").is_some() {
        LONG_SEEDS
    } else {
        SEEDS
    };
    for (seed, route) in (1..=seeds).flat_map(|seed| ROUTES.map(|route| (seed, route))) {
        if let Err(failure) = order::check(route, seed) {
            panic!(
                "seed {seed}, route {}: it does not hold that {}\n{}",
                route.name, failure.property, failure.detail
            );
        }
    }
}

/// The entry point for mutation testing.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Checked {
    ROUTES
        .into_iter()
        .try_for_each(|route| order::check(route, seed))?;
    let program = program::generate(seed);
    let expected = Expected::record(&program, seed)?;
    ROUTES
        .into_iter()
        .try_for_each(|route| compare(&program, &expected, route, seed, &mut Coverage::default()))
}

#[cfg(test)]
fn run_by(route: &str, seed: u64) {
    let (program, route) = (
        program::generate(seed),
        ROUTES.into_iter().find(|of| of.name == route).unwrap(),
    );
    let expected = Expected::record(&program, seed).unwrap();
    compare(&program, &expected, route, seed, &mut Coverage::default()).unwrap();
}

/// A worker knew the epoch after a database's move, but not the new shard, and a write to another database went first.
#[test]
fn a_write_to_a_moved_database_is_not_overtaken_while_its_shard_is_unknown() {
    run_by("work-order", 2);
}

/// ONCE STATUS needed a second question, which was refused because a later write of its pipeline had failed.
#[test]
fn a_later_failure_does_not_refuse_once_status() {
    run_by("work-order", 29);
}

/// A push waited for a lock, and the blocking pop after it timed out meanwhile.
#[test]
fn a_blocking_pop_does_not_overtake_a_push_that_waits_for_a_lock() {
    run_by("followers", 46);
}

/// A SWAPDB of two empty databases in different shards dropped no caches.
#[test]
fn a_swap_between_shards_drops_caches_like_one_within_a_shard() {
    run_by("database-moves", 53);
}

/// The leader of a merged shard was elected while a pipeline arrived, and ran only its last commands.
#[test]
fn a_new_leader_does_not_run_the_end_of_a_pipeline_before_its_start() {
    run_by("splits-and-merges", 15);
}

/// Runs a program by one route. A failure ends with the commands of the last rounds.
fn compare(
    program: &[Round],
    expected: &Expected,
    route: Route,
    seed: u64,
    coverage: &mut Coverage,
) -> Checked {
    const SHOWN_LINES: usize = 40;
    let (mut cluster, mut transcript) = (Cluster::start(route, seed)?, String::new());
    let rounds = program.iter().enumerate().try_for_each(|(number, round)| {
        let before = Sample::of(&cluster);
        let checked = compare_round(&mut cluster, expected, round)
            .and_then(|()| expected.check_pushes(&mut cluster, number));
        coverage.count_round(round, &before, &cluster);
        // The earlier rounds of a long program would only bury the one that has failed.
        if checked.is_err() || program.iter().flat_map(Round::steps).count() <= SHOWN_LINES {
            transcript += &format!("round {number}\n{}", cluster.transcript(round));
        }
        checked
    });
    let checked = rounds.and_then(|()| expected.check_data(&mut cluster));
    checked.or_else(|failure| fail(failure.property, format!("{}\n{transcript}", failure.detail)))
}

fn compare_round(cluster: &mut Cluster, expected: &Expected, round: &Round) -> Checked {
    cluster.block(round)?;
    cluster.run_together(round)?;
    // A client that is served late also changes the replies to later writes, so it is reported first.
    let served = cluster.await_blocked();
    if served.is_ok() {
        expected.check_replies(cluster, &round.blocked)?;
    }
    round
        .pipelines
        .iter()
        .try_for_each(|steps| expected.check_replies(cluster, steps))?;
    served
}

/// The failure of the smallest program that is found to violate the same property.
fn smallest(program: Vec<Round>, route: Route, seed: u64, mut failure: Violation) -> Violation {
    shrink::shrink(program, |smaller| {
        let Ok(expected) = Expected::record(smaller, seed) else {
            return false;
        };
        match compare(smaller, &expected, route, seed, &mut Coverage::default()) {
            Err(again) if again.property == failure.property => {
                failure = again;
                true
            }
            _ => false,
        }
    });
    failure
}
