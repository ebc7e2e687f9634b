//! Runs every mutant until something catches it, and prints who did. It is built in the copy of the sources alone, by the
//! command `cargo run -p quorate-mutants`.
//!
//! Exits with 1 if a mutant survives its seeds. `--help` tells the options.

#![allow(clippy::unwrap_used, reason = "in tests an unwrap is an assertion")]

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use left_behind::Judged;
use lost_majority::{Seen, THREE_OF_EIGHT, TWO_OF_FIVE};
use parking_lot::Mutex;
use quorate_mutants::options::{HELP, Options};
use quorate_mutants::table::{COMPONENT_SUITES, Mutant};
use quorate_raft::mutants::activate;
use quorate_sim::Profile;

/// The suites make their tests with this, and the search needs none of those.
macro_rules! rows {
    ($($row:tt)*) => {};
}

#[macro_use]
#[path = "../../../sim/tests/seeded_scenes.rs"]
mod seeded_scenes;

// The suites of the components, as they are; they expect their modules at the root.
#[path = "../../../sim/tests/admission.rs"]
mod admission;
#[path = "../../../../archive/tests/archiver.rs"]
mod archiver;
#[path = "../../../sim/tests/lab/archives.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod archives;
#[path = "../../../sim/tests/bad_disks.rs"]
mod bad_disks;
#[path = "../../../sim/tests/batches/mod.rs"]
mod batches;
#[path = "../../../../frontends/resp/tests/client_memory.rs"]
mod client_memory;
#[path = "../../../../frontends/resp/tests/client_support/mod.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod client_support;
#[path = "../../../../raft/tests/safety/cluster.rs"]
mod cluster;
#[path = "../../../../cluster/controller/tests"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod controller {
    pub(crate) mod orders;
    pub(crate) mod recoveries;
    mod support;
}
#[path = "../../../../frontends/resp/tests/cross_shard.rs"]
#[allow(unused_imports, reason = "its other tests are not compiled here")]
mod cross_shard;
#[path = "../../../sim/tests/lab/databases.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod databases;
#[path = "../../../sim/tests/lab/etcd_clients/mod.rs"]
mod etcd_clients;
#[path = "../../../sim/tests/lab/etcd_key_spaces.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod etcd_key_spaces;
#[path = "../../../sim/tests/lab/etcd_leases.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod etcd_leases;
#[path = "../../../sim/tests/lab/example_model.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod example_model;
#[path = "../../../../raft/tests/safety/faults.rs"]
mod faults;
#[path = "../../../../raft/tests/safety/heal.rs"]
mod heal;
#[path = "../../../sim/tests/lab/key_spaces.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod key_spaces;
#[path = "../../../sim/tests/lab/left_behind.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod left_behind;
#[path = "../../../sim/tests/lab/locks.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod locks;
#[path = "../../../../replication/storage/tests/log_common/mod.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod log_common;
#[path = "../../../../replication/storage/tests/log_losses.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod log_losses;
#[path = "../../../../replication/storage/tests/log_power_loss.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod log_power_loss;
#[path = "../../../../replication/storage/tests/log_set.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod log_set;
#[path = "../../../sim/tests/lab/lost_majority.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod lost_majority;
#[path = "../../../../raft/tests/safety/member.rs"]
mod member;
#[path = "../../../sim/tests/lab/merges/mod.rs"]
mod merges;
#[path = "../../../sim/tests/lab/one_phase.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod one_phase;
#[path = "../../../../frontends/resp/tests/own_answers.rs"]
mod own_answers;
#[path = "../../../../raft/tests/safety/properties.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod properties;
#[path = "../../../../frontends/resp/tests/pushes.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod pushes;
#[path = "../../../../models/redis/tests/redis/mod.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod redis_commands;
#[path = "../../../../models/redis/tests/search"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod indexes {
    mod naive;
    pub(crate) mod random;
    mod shards;
}
#[path = "../../../sim/tests/lab/repairs.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod repairs;
#[path = "../../../../archive/tests/replay"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod restores {
    pub(crate) mod cuts;
    mod workload;
    mod world;
}
#[path = "../../../../raft/tests/rng.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod rng;
#[path = "../../../../frontends/acl/tests/roles.rs"]
mod roles;
#[path = "../../../sim/tests/routes/mod.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod routes;
#[path = "../../../sim/tests/queues/mod.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod scenes;
#[path = "../../../sim/tests/lab/schedulers.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod schedulers;
#[path = "../../../../cluster/controller/tests/usage/mod.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod scheduling;
#[path = "../../../../frontends/resp/tests/sentinel_election.rs"]
mod sentinel_election;
#[path = "../../../../frontends/resp/tests/session_streams.rs"]
#[allow(dead_code, reason = "its tests are not compiled here")]
mod session_streams;
#[path = "../../../sim/tests/sizes.rs"]
mod sizes;
#[path = "../../../sim/tests/slow_links.rs"]
mod slow_links;
#[path = "../../../../cluster/registry/tests/store"]
#[allow(dead_code, reason = "other tests use the rest")]
mod store {
    pub(crate) mod archives;
    pub(crate) mod arrival_order;
    pub(crate) mod backlog;
    mod cluster;
    pub(crate) mod converting;
    pub(crate) mod deferral;
    pub(crate) mod early_answers;
    pub(crate) mod fast_path;
    #[allow(unused_imports, reason = "its other tests are not compiled here")]
    pub(crate) mod followers;
    pub(crate) mod full_disk;
    pub(crate) mod health;
    pub(crate) mod holds;
    pub(crate) mod jobs;
    pub(crate) mod panics;
    pub(crate) mod scene;
    pub(crate) mod waiting;
}
#[path = "../../../sim/tests/lab/support.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod support;
#[path = "../../../sim/tests/timing.rs"]
mod timing;
#[path = "../../../../frontends/resp/tests/unblocking.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod unblocking;
#[path = "../../../sim/tests/workers.rs"]
mod workers;
#[path = "../../../sim/tests/lab/zones.rs"]
#[allow(dead_code, unused_imports, reason = "its tests are not compiled here")]
mod zones;

#[global_allocator]
static ALLOCATOR: quorate_allocator::Allocator = quorate_allocator::Allocator;

/// Steps with faults in a run of the core.
const CORE_STEPS: u32 = 12_000;

/// How the search for a mutant ended.
struct Found {
    mutant: Mutant,
    suite: String,
    /// Seeds that it took, and the property that saw it; none if it survived all seeds.
    caught: Option<(u64, String)>,
    /// How often its place was reached.
    reached: u64,
    seconds: f64,
}

/// The scenes of the suite `holds`.
fn store_scenes() -> Vec<store::scene::Named> {
    [
        &store::holds::SCENES.concat()[..],
        store::jobs::SCENES,
        store::early_answers::SCENES,
        store::panics::SCENES,
        store::fast_path::SCENES,
        store::converting::SCENES,
        store::waiting::SCENES,
        store::arrival_order::SCENES,
        store::archives::SCENES,
        store::full_disk::SCENES,
        store::backlog::SCENES,
        store::deferral::SCENES,
    ]
    .concat()
}

/// Runs one seed of a suite; returns what it found wrong.
fn run(suite: &str, seed: u64, short: bool) -> Result<(), String> {
    let component = |run: &mut dyn FnMut()| {
        catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            text.unwrap_or("a panic without a message").to_string()
        })
    };
    match suite {
        "core" => component(&mut || {
            let mut cluster = cluster::Cluster::new(seed);
            (0..CORE_STEPS).for_each(|_| cluster.fault_step());
            cluster.heal();
        }),
        "archiver" => {
            let (name, case) = archiver::CASES[seed as usize % archiver::CASES.len()];
            catch_unwind(case).map_err(|_| name.replace('_', " "))
        }
        "roles" => {
            let (name, case) = roles::CASES[seed as usize % roles::CASES.len()];
            catch_unwind(case).map_err(|_| name.to_owned())
        }
        "controller" => component(&mut || {
            controller::orders::record_several_splits();
            controller::recoveries::recreate_a_shard_twice();
        }),
        "follower-scenes" => store::followers::run(seed),
        "health" => store::scene::run(store::health::SCENES, seed),
        "holds" => store::scene::run(&store_scenes(), seed),
        "log" => component(&mut || {
            log_power_loss::run(seed);
        }),
        "restores" => component(&mut || restores::cuts::run(seed)),
        "revisions" => component(&mut redis_commands::corrected::run_before_and_after_8_8),
        "search" => component(&mut || indexes::random::run(seed)),
        "sentinel" => component(&mut || sentinel_election::run(seed)),
        "usage" => component(&mut || scheduling::run(seed)),
        "sessions" => component(&mut || {
            session_streams::run(seed);
            own_answers::run(seed);
            cross_shard::run(seed);
            if seed.is_multiple_of(16) {
                unblocking::unblock_in_each_phase();
                pushes::a_sharded_subscription_follows_its_slot();
            }
            if seed % 256 == 1 {
                client_memory::answers_are_reserved_before_they_are_built_and_all_arrive_once_clients_read();
                client_memory::a_transaction_that_does_not_fit_is_aborted_and_frees_its_memory();
                client_memory::nothing_runs_that_depends_on_a_refused_command();
            }
        }),
        "workers" => component(&mut || match seed % 9 {
            0 => workers::send_late(),
            1 => log_set::damage_one_log(),
            2 => workers::hear_of_a_child_early(),
            3 => workers::use_an_old_worker_link(),
            4 => log_losses::lose_files_at_each_step(),
            5 => log_set::lose_the_marker_at_each_step(),
            6 => log_set::replace_a_log_at_each_step(),
            7 => log_losses::cut_earlier_segment_at_each_byte(),
            _ => log_set::crash_at_each_step(),
        }),
        "admission" | "archives" | "bad-disks" | "batches" | "databases" | "etcd-clients"
        | "etcd-key-spaces" | "etcd-leases" | "example" | "key-spaces" | "locks" | "merges" | "one-phase"
        | "recovery" | "repairs" | "routes" | "scenes" | "schedulers" | "sizes" | "slow-links" | "timing"
        | "zones" => {
            let mut result = Ok(());
            component(&mut || {
                result = match seed % 4 {
                    _ if suite == "bad-disks" => {
                        bad_disks::SCENES[seed as usize % bad_disks::SCENES.len()](seed)
                    }
                    _ if suite == "archives" => archives::run(seed),
                    _ if suite == "batches" => batches::run(seed),
                    _ if suite == "routes" => routes::run(seed),
                    _ if suite == "scenes" => scenes::run(seed),
                    _ if suite == "schedulers" => schedulers::half_look_down(seed),
                    _ if suite == "admission" => play_in_turn(admission::SCENES, seed),
                    _ if suite == "sizes" => play_in_turn(sizes::SCENES, seed),
                    _ if suite == "slow-links" => play_in_turn(slow_links::SCENES, seed),
                    _ if suite == "timing" => timing::cut_off_a_patient_leader(seed),
                    _ if suite == "key-spaces" => key_spaces::run(seed),
                    _ if suite == "etcd-clients" => etcd_clients::run(seed),
                    _ if suite == "etcd-key-spaces" => etcd_key_spaces::run(seed),
                    _ if suite == "etcd-leases" => etcd_leases::run(seed),
                    _ if suite == "example" => example_model::run(seed),
                    _ if suite == "merges" => merges::SCENES[seed as usize % merges::SCENES.len()](seed),
                    _ if suite == "locks" => locks::run(seed),
                    _ if suite == "one-phase" => one_phase::run(seed),
                    _ if suite == "databases" => databases::run(seed),
                    0 if suite == "repairs" => repairs::the_log_is_lost_twice(seed),
                    2 if suite == "repairs" => repairs::both_are_lost_in_turn(seed),
                    _ if suite == "repairs" => repairs::only_the_files_show_the_loss(seed),
                    _ if suite == "zones" => zones::run(seed),
                    0 => left_behind::run(seed, &Judged::default()),
                    2 => lost_majority::run(seed, TWO_OF_FIVE, &Seen::default()),
                    _ => lost_majority::run(seed, THREE_OF_EIGHT, &Seen::default()),
                }
            })?;
            result.map_err(|violation| format!("{}\n    {}", violation.property, violation.detail))
        }
        profile => {
            let profile: Profile = profile.parse()?;
            let options = if short {
                quorate_sim::Options::short()
            } else {
                quorate_sim::Options::default()
            };
            quorate_sim::run(seed, profile, &options)
                .map(|_| ())
                .map_err(|failure| match failure.violation.property {
                    // Behind the place, which moves with the code.
                    "no assertion fails" => match failure.violation.detail.split_once('\n') {
                        Some((_, said)) => said.to_owned(),
                        None => failure.violation.detail,
                    },
                    property => format!("{property}\n    {}", failure.violation.detail),
                })
        }
    }
}

/// Whether a seed passes without a mutant. Most mutants are caught by the same few seeds, so each is run once.
fn passes(suite: &str, seed: u64, short: bool) -> bool {
    static KNOWN: Mutex<BTreeMap<(String, u64), bool>> = Mutex::new(BTreeMap::new());
    let known = || KNOWN.lock();
    let key = (suite.to_owned(), seed);
    if let Some(passes) = known().get(&key) {
        return *passes;
    }
    let result = run(suite, seed, short);
    if let Err(seen) = &result {
        eprintln!("seed {seed} of {suite} fails without a mutant: {seen}");
    }
    known().insert(key, result.is_ok());
    result.is_ok()
}

/// Plays each scene with one seed, before it plays any with the next.
fn play_in_turn<T>(scenes: &[fn(u64) -> T], seed: u64) -> T {
    scenes[seed as usize % scenes.len()](seed.div_ceil(scenes.len() as u64))
}

/// After how many seeds of a suite the search is given up.
fn seeds(options: &Options, suite: &str) -> u64 {
    options.seeds.unwrap_or(match suite {
        "core" | "log" | "sessions" => 8000,
        "archiver" => archiver::CASES.len() as u64,
        "controller" => 1,
        "follower-scenes" | "repairs" => 2,
        "health" => store::health::SCENES.len() as u64,
        "admission" => 2 * admission::SCENES.len() as u64,
        "slow-links" => 2 * slow_links::SCENES.len() as u64,
        "timing" => 3,
        "bad-disks" => bad_disks::SCENES.len() as u64,
        "workers" => 9,
        "archives" | "databases" | "routes" | "zones" => 20,
        "batches" => 2 * batches::all().len() as u64,
        "holds" => store_scenes().len() as u64,
        "key-spaces" => 64,
        "etcd-clients" => 60,
        "etcd-key-spaces" | "etcd-leases" | "locks" => 12,
        "one-phase" => 14,
        "merges" => 4 * merges::SCENES.len() as u64,
        _ => 400,
    })
}

fn search(mutant: Mutant, options: &Options) -> Found {
    let began = Instant::now();
    let suite = options.suite.as_deref().unwrap_or(mutant.suite);
    let mut reached = 0;
    let mut caught = None;
    for n in 0..seeds(options, suite) {
        activate(mutant.name);
        let result = run(suite, options.start + n, options.short);
        reached += activate("");
        // A seed that fails without the mutant as well says nothing about it.
        if let Err(seen) = result
            && passes(suite, options.start + n, options.short)
        {
            caught = Some((n + 1, seen));
            break;
        }
    }
    Found {
        mutant,
        suite: suite.to_owned(),
        caught,
        reached,
        seconds: began.elapsed().as_secs_f64(),
    }
}

/// Runs the seeds without a mutant; returns whether all of them pass.
fn control(options: &Options) -> bool {
    let next = AtomicUsize::new(0);
    let failed = AtomicUsize::new(0);
    let suite = options.suite.as_deref().unwrap_or("everything");
    std::thread::scope(|scope| {
        for _ in 0..options.threads {
            scope.spawn(|| {
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed) as u64;
                    if n >= seeds(options, suite) {
                        return;
                    }
                    if let Err(seen) = run(suite, options.start + n, options.short) {
                        failed.fetch_add(1, Ordering::Relaxed);
                        println!("seed {} fails without a mutant: {seen}", options.start + n);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    println!(
        "{} seeds of {} without a mutant, {failed} failed",
        seeds(options, suite),
        shown(suite)
    );
    failed == 0
}

fn shown(suite: &str) -> String {
    if COMPONENT_SUITES.contains(&suite) {
        suite.to_owned()
    } else {
        format!("cluster, {suite}")
    }
}

/// The first line, cut where it would not fit a table.
fn short(text: &str, len: usize) -> String {
    let line = text.lines().next().unwrap_or_default();
    match line.char_indices().nth(len) {
        Some((at, _)) => format!("{}...", &line[..at]),
        None => line.to_string(),
    }
}

fn print(found: &Found, markdown: bool) {
    let Found {
        mutant,
        suite,
        caught,
        reached,
        seconds,
    } = found;
    let suite = shown(suite);
    let (seeds, seen) = match caught {
        Some((seeds, seen)) if seen.starts_with(mutant.check) => (seeds.to_string(), short(seen, 90)),
        // No mistake: what a bug breaks first is a matter of chance.
        Some((seeds, seen)) if !markdown => (
            seeds.to_string(),
            format!("{} (listed: {})", short(seen, 90), mutant.check),
        ),
        Some((seeds, seen)) => (seeds.to_string(), short(seen, 90)),
        None if *reached == 0 => ("-".into(), "SURVIVED: its place was never reached".into()),
        None => (
            "-".into(),
            format!("SURVIVED: its place was reached {reached} times"),
        ),
    };
    if markdown {
        println!(
            "| {} | `{}` | {} | {suite} | {seeds} | {seen} |",
            mutant.area, mutant.name, mutant.breaks
        );
    } else {
        println!("{:42} {suite:20} {seeds:>5} {seconds:>7.1}s  {seen}", mutant.name);
    }
}

/// The command's options; none if help is asked for.
fn parse() -> Result<Option<Options>, String> {
    let options = Options::parse(std::env::args().skip(1))?;
    if let Some(suite) = options.as_ref().and_then(|options| options.suite.as_deref())
        && !COMPONENT_SUITES.contains(&suite)
    {
        suite.parse::<Profile>()?;
    }
    Ok(options)
}

fn main() -> ExitCode {
    let options = match parse() {
        Ok(Some(options)) => options,
        Ok(None) => {
            print!("{HELP}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("mutants: {error}");
            return ExitCode::from(2);
        }
    };
    // A mutant that is caught by an assertion is no news.
    std::panic::set_hook(Box::new(|_| {}));
    if options.control {
        return if control(&options) {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        };
    }
    let next = AtomicUsize::new(0);
    let all: Mutex<Vec<Option<Found>>> = Mutex::new(options.mutants.iter().map(|_| None).collect());
    let lock = || all.lock();
    std::thread::scope(|scope| {
        for _ in 0..options.threads.min(options.mutants.len()) {
            scope.spawn(|| {
                while let Some((at, mutant)) = Some(next.fetch_add(1, Ordering::Relaxed))
                    .and_then(|at| Some((at, *options.mutants.get(at)?)))
                {
                    let found = search(mutant, &options);
                    let mut all = lock();
                    if !options.markdown {
                        print(&found, false);
                        if let (true, Some((seeds, seen))) = (options.verbose, &found.caught) {
                            println!("    seed {}: {seen}", options.start + seeds - 1);
                        }
                    }
                    all[at] = Some(found);
                }
            });
        }
    });
    let found: Vec<Found> = all.into_inner().into_iter().flatten().collect();
    if options.markdown {
        println!(
            "| area | mutant | what it breaks | suite | seeds | seen by |\n| --- | --- | --- | --- | --- | --- |"
        );
        found.iter().for_each(|found| print(found, true));
    }
    let survived = found.iter().filter(|found| found.caught.is_none()).count();
    println!(
        "\n{} mutants, {} caught, {survived} survived",
        found.len(),
        found.len() - survived
    );
    if survived == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
