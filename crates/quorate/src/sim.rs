//! `sim`: simulates whole clusters from seeds and checks every property. See docs/internals/testing.md.

mod throughput;

use std::fs::File;
use std::io::{BufWriter, Stdout, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use parking_lot::Mutex;
use quorate_linearizability::{History, ModelKind, write_history};
use quorate_sim::{
    Batch, Counts, Fault, LimitCounts, Options, PlacementCounts, Profile, Report, Sink, Size, Summary,
    TransactionCounts, run_recorded, shrink,
};
use rustix::time::{ClockId, clock_gettime};

use crate::cli::Failure;
use crate::output;

/// The most runs to spend on making a failure smaller.
const SHRINK_ATTEMPTS: u64 = 200;

/// `sim`
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Profiles:
  calm          no faults; clocks drift, and messages and syncs take time
  lossy         lost, late and repeated messages, partitions, paused processes
  crashy        crashes and loss of power
  disk          slow, full, failing and damaged disks
  clock         clocks that drift and jump
  moves         crashes and partitions while shards move
  splits        the same while shards are split
  placement     the same while groups and stores join and leave
  users         users change while clients stay logged in
  followers     followers serve most reads
  everything    all of these faults; each seed draws a mix of all workloads but `users`, also of those below
  queues        all faults, splits and moves, with more scripts, waits, streams and messages
  ordered       all faults, splits and moves, with ordered keys and clients that die in transactions
  transactions  all faults, also aimed at the steps of transactions over shards
  limits        all faults, splits and moves, with elements and replies around size limits that are shrunk to a few KiB
  overload      more work than the cluster finishes in time; without faults, no command may fail

The seed decides everything that happens in a run. If a run fails, the command prints how to repeat it with a trace of all \
                  events. See docs/internals/testing.md.")]
pub struct SimArgs {
    #[command(subcommand)]
    command: Option<SimCommand>,
    /// Kinds of faults to inject: one of the profiles below, or `all` to run them one after the other
    #[arg(long, short, default_value = "everything", value_name = "P", value_parser = parse_profiles)]
    profile: Profiles,
    /// Run only this seed, and print a trace of all events
    #[arg(long, short, value_name = "S", conflicts_with_all = ["seeds", "start"])]
    seed: Option<u64>,
    /// Number of seeds to run; the first failure ends the command
    #[arg(long, default_value_t = 100, value_name = "N")]
    seeds: u64,
    /// First seed [default: a new one each time]
    #[arg(long, value_name = "S")]
    start: Option<u64>,
    /// Number of threads, which does not affect the results [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,
    /// Simulate a few seconds per seed, instead of a minute and at least 2,000 operations
    #[arg(long)]
    short: bool,
    /// Continue after a failure
    #[arg(long)]
    keep_going: bool,
    /// Do not search for a smaller run that fails in the same way
    #[arg(long)]
    no_shrink: bool,
    /// Write the clients' operations to this file, for `quorate check`; needs --seed
    #[arg(long, value_name = "FILE", requires = "seed")]
    history: Option<PathBuf>,
    /// Do not print the trace
    #[arg(long, short)]
    quiet: bool,
    /// Stop at this time of the simulation, in seconds
    #[arg(long, value_name = "T", value_parser = parse_seconds)]
    until: Option<u64>,
    /// Number of stores [default: the seed decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=9))]
    nodes: Option<u64>,
    /// Number of shards with data [default: the seed decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    shards: Option<u16>,
    /// Number of replicas of each shard with data [default: the seed decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: Option<u8>,
    /// Number of workers of each node [default: the seed decides]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=32))]
    workers: Option<u8>,
    /// Largest number of clients [default: the seed decides]
    #[arg(long, value_name = "N")]
    clients: Option<u64>,
    /// Length of the phase with faults, in simulated milliseconds [default: the seed decides]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=86_400_000))]
    fault_ms: Option<u64>,
    /// Inject only these of the seed's kinds of faults, separated by commas, or `none`
    #[arg(long, value_name = "KINDS", value_parser = parse_faults)]
    faults: Option<Faults>,
    /// Numbers of single faults to leave out, separated by commas
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    skip_faults: Vec<u64>,
}

#[derive(Subcommand, Clone, Debug)]
enum SimCommand {
    /// Measure how many operations simulated clusters of several sizes complete per second
    Throughput(throughput::ThroughputArgs),
}

#[derive(Clone, Debug)]
struct Profiles(Vec<Profile>);

#[derive(Clone, Debug)]
struct Faults(Vec<Fault>);

fn parse_profiles(text: &str) -> Result<Profiles, String> {
    if text == "all" {
        return Ok(Profiles(Profile::ALL.to_vec()));
    }
    text.parse().map(|profile| Profiles(vec![profile]))
}

fn parse_faults(text: &str) -> Result<Faults, String> {
    if text == "none" {
        return Ok(Faults(Vec::new()));
    }
    text.split(',')
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map(Faults)
}

/// Seconds with up to six decimals, as microseconds.
fn parse_seconds(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}` is not a time in seconds, such as 12.5");
    let (seconds, decimals) = text.split_once('.').unwrap_or((text, ""));
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if seconds.is_empty() || !is_number(seconds) || !is_number(decimals) || decimals.len() > 6 {
        return Err(wrong());
    }
    let seconds: u64 = seconds.parse().map_err(|_| wrong())?;
    let micros: u64 = format!("{decimals:0<6}").parse().map_err(|_| wrong())?;
    seconds
        .checked_mul(1_000_000)
        .and_then(|us| us.checked_add(micros))
        .ok_or_else(wrong)
}

/// Simulates, and fails if a property does not hold.
pub fn run(args: SimArgs) -> Result<(), Failure> {
    if let Some(SimCommand::Throughput(args)) = &args.command {
        return throughput::run(args);
    }
    let options = Options {
        size: if args.short { Size::Short } else { Size::Full },
        nodes: args.nodes,
        shards: args.shards,
        replicas: args.replicas,
        workers: args.workers,
        clients: args.clients,
        faults: args.faults.clone().map(|Faults(kinds)| kinds),
        skip_faults: args.skip_faults.clone(),
        fault_ms: args.fault_ms,
        until_us: args.until,
        trace: None,
    };
    match args.seed {
        Some(seed) => replay(&args, seed, &options),
        None => many(&args, &options),
    }
}

/// Runs one seed with each profile, with a trace.
fn replay(args: &SimArgs, seed: u64, options: &Options) -> Result<(), Failure> {
    if args.history.is_some() && args.profile.0.len() > 1 {
        let wrong = "--history records a single run: give one --profile, not `all`";
        return Err(Failure::new(wrong.to_owned()));
    }
    let out = Arc::new(Mutex::new(BufWriter::new(std::io::stdout())));
    let options = Options {
        trace: (!args.quiet).then(|| trace_to(out.clone())),
        ..options.clone()
    };
    for profile in &args.profile.0 {
        let (result, history) = run_recorded(seed, *profile, &options);
        out.lock()
            .flush()
            .unwrap_or_else(|error| output::stdout_failed(&error));
        let saved = args.history.as_ref().map_or(Ok(()), |path| save(&history, path));
        match result {
            Ok(report) => print_run(&report),
            Err(failure) => return Err(failed(args, &failure)),
        }
        saved?;
    }
    Ok(())
}

fn print_run(report: &Report) {
    let Report { counts, outcomes, .. } = report;
    println!(
        "{}: seed {} passed; {} stores, {:.1} simulated seconds, {} events",
        report.profile,
        report.seed,
        report.nodes,
        report.virtual_us as f64 / 1e6,
        report.events
    );
    println!(
        "  {} operations: {} writes and {} reads done, {} refused, {} redirected, {} unknown",
        outcomes.total(),
        outcomes.writes_done,
        outcomes.reads_done,
        outcomes.refused,
        outcomes.redirected,
        outcomes.unknown
    );
    if outcomes.unjudged > 0 {
        println!(
            "  the history as a whole was beyond the checker's budget; its answers were judged one by one"
        );
    }
    println!("  {} faults injected, {}", counts.faults, happened(counts));
    if let Some(recovery) = &report.recovery {
        println!(
            "  recovery {} ms, placed after {} ms, then {} ms until equal",
            recovery.progress_us / 1000,
            recovery.settled_us / 1000,
            recovery.convergence_us / 1000
        );
    }
    print_transactions(&counts.transactions);
    print_limits(&counts.limits);
    print_placement(&counts.placement);
    println!("  digest {:016x}", report.digest);
}

fn happened(counts: &Counts) -> String {
    format!(
        "{} messages, {} elections, {} snapshots ({} from followers), {} ends of processes, {} disks filled, \
         {} times a disk seen slow ({} hung)",
        counts.messages,
        counts.elections,
        counts.snapshots,
        counts.snapshots_by_followers,
        counts.deaths,
        counts.filled,
        counts.seen_slow,
        counts.seen_hung
    )
}

fn save(history: &History, path: &Path) -> Result<(), Failure> {
    let write = || {
        let mut out = BufWriter::new(File::create(path)?);
        write_history(history, ModelKind::Kv, &mut out)?;
        out.flush()
    };
    write().map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
}

fn trace_to(out: Arc<Mutex<BufWriter<Stdout>>>) -> Sink {
    Sink::new(move |line| {
        if let Err(error) = writeln!(out.lock(), "{line}") {
            output::stdout_failed(&error);
        }
    })
}

fn many(args: &SimArgs, options: &Options) -> Result<(), Failure> {
    let start = args.start.unwrap_or_else(fresh);
    let threads = args.threads.map_or_else(
        || std::thread::available_parallelism().map_or(1, usize::from),
        usize::from,
    );
    let batch = Batch {
        seeds: start..start.saturating_add(args.seeds),
        threads,
        keep_going: args.keep_going,
    };
    let mut first = None;
    for profile in &args.profile.0 {
        println!("{profile}: {} seeds from {start}", args.seeds);
        let before = cpu_s();
        let summary = batch.run(*profile, options);
        print(&summary, threads, cpu_s() - before);
        first = first.or(summary.failures.into_iter().next());
        if first.is_some() && !args.keep_going {
            break;
        }
    }
    first.map_or(Ok(()), |failure| Err(failed(args, &failure)))
}

/// A start seed that no earlier run had.
fn fresh() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_micros() as u64)
}

/// Seconds of processor time that this process has used.
fn cpu_s() -> f64 {
    let used = clock_gettime(ClockId::ProcessCPUTime);
    used.tv_sec as f64 + used.tv_nsec as f64 / 1e9
}

fn print(summary: &Summary, threads: usize, cpu_s: f64) {
    let counts = &summary.counts;
    let wall = summary.wall.as_secs_f64();
    let virtual_s = summary.virtual_us as f64 / 1e6;
    let (operations, faults) = summary.least.unwrap_or_default();
    let ms = |us: u64| us / 1000;
    println!(
        "  {} runs, {} failed; {wall:.1} s of wall time on {threads} threads, the slowest run {:.2} s (seed {})",
        summary.runs,
        summary.failures.len(),
        summary.slowest.0.as_secs_f64(),
        summary.slowest.1
    );
    println!(
        "  {:.2} simulated hours; {} operations checked ({} unknown), at least {operations} a run; {} faults injected, at \
         least {faults} a run",
        virtual_s / 3600.0,
        summary.operations,
        summary.unknown,
        counts.faults
    );
    if summary.unjudged > 0 {
        println!(
            "  of {} runs the history as a whole was beyond the checker's budget; its answers were judged one by one",
            summary.unjudged
        );
    }
    println!(
        "  {}; slowest recovery {} ms, placed after {} ms, then {} ms until equal",
        happened(counts),
        ms(summary.progress_us_max),
        ms(summary.settled_us_max),
        ms(summary.convergence_us_max)
    );
    print_transactions(&counts.transactions);
    print_limits(&counts.limits);
    print_placement(&counts.placement);
    println!(
        "  {cpu_s:.1} s of processor time; for each of them {:.0} virtual seconds, {:.0} operations, {:.0} events",
        virtual_s / cpu_s,
        summary.operations as f64 / cpu_s,
        summary.events as f64 / cpu_s
    );
    println!("  digest {:016x}", summary.digest);
    for failure in &summary.failures {
        println!("  failed: seed {}: {}", failure.seed, failure.violation.property);
    }
}

/// Prints nothing unless the size limits were shrunk.
fn print_limits(of: &LimitCounts) {
    if *of != LimitCounts::default() {
        println!(
            "  around the size limits: {} elements refused, {} stored, {} restored, {} popped; {} long replies, {} dropped answers",
            of.refused, of.stored, of.restored, of.popped, of.long_replies, of.dropped_answers
        );
        println!(
            "  around the budget: {} large collections, {} transactions refused",
            of.large, of.over_budget
        );
    }
}

/// Prints nothing if there were no transactions over shards.
fn print_transactions(of: &TransactionCounts) {
    if of.histories > 0 {
        println!(
            "  {} of {} histories judged: {} writes, {} reads, {} backups; {} faults in the middle of a batch",
            of.histories - of.unjudged,
            of.histories,
            of.writes,
            of.reads,
            of.backups,
            of.strikes
        );
    }
}

/// Prints nothing if no placement was tested.
fn print_placement(of: &PlacementCounts) {
    if *of == PlacementCounts::default() {
        return;
    }
    println!(
        "  {} joins, {} leaves, {} regroupings, {} shards to other groups; {} drains, {} removals ({} told), {} stores born",
        of.joins, of.leaves, of.regroups, of.moves, of.drains, of.removals, of.told_gone, of.births
    );
    println!(
        "  in the middle of a change: the controller's leader struck {} times, others {} times",
        of.controllers_struck, of.others_struck
    );
}

/// Prints a failure, and a smaller run that fails in the same way.
fn failed(args: &SimArgs, failure: &quorate_sim::Failure) -> Failure {
    println!("{failure}");
    if !args.no_shrink && args.until.is_none() {
        let (smaller, attempts) = shrink(failure, SHRINK_ATTEMPTS);
        println!("\nsmaller, found in {attempts} runs:\n{smaller}");
    }
    Failure::new(format!(
        "seed {} of profile {} failed: {}",
        failure.seed, failure.profile, failure.violation.property
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_to_the_microsecond() {
        assert_eq!(parse_seconds("12"), Ok(12_000_000));
        assert_eq!(parse_seconds("0.25"), Ok(250_000));
        assert_eq!(parse_seconds("3.000001"), Ok(3_000_001));
        for wrong in ["", ".5", "1.0000001", "-1", "1e3", "99999999999999999999"] {
            assert!(parse_seconds(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn lists_of_faults_and_profiles_are_read() {
        assert_eq!(
            parse_faults("kill,one-way").unwrap().0,
            vec![Fault::Kill, Fault::OneWay]
        );
        assert!(parse_faults("none").unwrap().0.is_empty());
        assert!(parse_faults("kill,flood").is_err());
        assert_eq!(parse_profiles("all").unwrap().0.len(), Profile::ALL.len());
        assert!(parse_profiles("chaos").is_err());
    }
}
