//! `bench`: puts load on Quorate, or on any server that speaks Redis's protocol. Each client waits for its answers
//! before it sends more.
//!
//! `plan` has what the threads share, `worker` is one thread and `conn` one connection. `types` makes the commands,
//! `stats` counts, `report` prints, and `history` records operations for a check of linearizability.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Args;
use indicatif::{ProgressBar, ProgressDrawTarget};
use quorate_client::Endpoint;

use crate::cli::Failure;
use crate::client::Client;
use crate::client::slots::SlotMap;
use crate::credentials::with_advice;
use crate::kv::Target;
use plan::{Limit, Phase, Plan, Work};
use stats::Stats;
use types::Type;
use worker::Worker;

mod conn;
mod history;
mod plan;
mod report;
mod stats;
mod types;
mod worker;

/// `bench`
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Each client sends a batch of --pipeline commands, and waits for all replies before it sends the next. \
                  The latency of a command is the time from sending its batch to receiving its reply.\n\nKeys are named \
                  key-000000000000 and so on, and are chosen with equal probability. Values are random bytes. The keys are \
                  not deleted afterwards, and keys of these names are overwritten.",
    mut_arg("endpoints", |arg| arg.help("Addresses of the servers, HOST:PORT or URLs, separated by commas; the clients are spread over them")),
    mut_arg("timeout_ms", |arg| {
        arg.help("Milliseconds to wait for an answer; after them, the operation counts as failed")
            .default_value("10000")
            .value_parser(clap::value_parser!(u64).range(1..))
    })
)]
pub struct BenchArgs {
    /// Send each command to the node that leads the key's slot, as clients of Redis Cluster do
    #[arg(long)]
    cluster: bool,
    /// Number of concurrent clients
    #[arg(long, short, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Number of commands that a client sends at once
    #[arg(long, short = 'P', default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pipeline: u32,
    /// Size of each value, in bytes
    #[arg(long, default_value_t = 128, value_name = "BYTES", value_parser = clap::value_parser!(u32).range(0..=512 << 20))]
    value_size: u32,
    /// Type of the keys
    #[arg(long = "type", value_enum, default_value_t = Type::String, value_name = "TYPE", conflicts_with = "history")]
    key_type: Type,
    /// Number of different elements of each hash, set or sorted set; with --fill also the length of each list
    #[arg(long, default_value_t = 100, value_name = "N", requires = "key_type", value_parser = clap::value_parser!(u64).range(1..=999_999_999_999))]
    elements: u64,
    /// Share of reads, from 0 (only writes) to 1 (only reads) [default: 0, or 0.5 with --history]
    #[arg(long, value_name = "SHARE", value_parser = parse_share)]
    read_share: Option<f64>,
    /// Number of different keys [default: 100000 strings, 1000 collections, or 16 with --history]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=999_999_999_999))]
    keys: Option<u64>,
    /// Length of the measurement, in seconds
    #[arg(long, default_value_t = 10.0, value_name = "S", value_parser = parse_seconds, conflicts_with = "ops")]
    seconds: f64,
    /// Measure this number of operations, instead of a fixed time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    ops: Option<u64>,
    /// Length of the load before the measurement, in seconds
    #[arg(long, default_value_t = 1.0, value_name = "S", value_parser = parse_seconds)]
    warmup: f64,
    /// Send each write with ONCE, to measure writes that run exactly once
    #[arg(long, conflicts_with = "history")]
    once: bool,
    /// Write every key and element before the measurement, so that reads find values
    #[arg(long)]
    fill: bool,
    /// Number of threads of the load generator
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256))]
    threads: u32,
    /// Seed for the random keys and values
    #[arg(long, default_value_t = 1, value_name = "N")]
    seed: u64,
    /// Record every operation in this file, for `quorate check`. All clients then share a few new keys, and also use SET
    /// with NX, XX and GET, APPEND, DEL, GETDEL and INCR
    #[arg(long, value_name = "FILE", conflicts_with_all = ["fill", "value_size"])]
    history: Option<PathBuf>,
    /// Print one line of JSON, with latencies in microseconds
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// Runs the load and prints the report. Fails if no operation succeeded.
pub fn run(mut args: BenchArgs) -> Result<(), Failure> {
    if args.history.is_some() && args.keys.is_some_and(|keys| keys > plan::HISTORY_KEYS_MAX) {
        let message = format!("--history allows {} --keys at most", plan::HISTORY_KEYS_MAX);
        return Err(Failure::usage(message));
    }
    let common;
    (args.target.endpoints, common) = args.target.credentials.with(&args.target.endpoints, 0)?;
    let map = discover(&args, &common)?;
    let plan = Arc::new(plan(&args, common));
    let workers = (0..plan.threads)
        .map(|thread| Worker::new(plan.clone(), thread, map.clone()))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| Failure::new(format!("cannot watch sockets: {error}")))?;
    stop_on_signal(&plan)?;

    let threads: Vec<_> = workers
        .into_iter()
        .map(|worker| std::thread::spawn(move || worker.run()))
        .collect();
    show_progress(&plan, args.json, || {
        threads.iter().all(|thread| thread.is_finished())
    });
    let finished = Instant::now();
    let mut total = Stats::new();
    let mut histories = Vec::new();
    for thread in threads {
        match thread.join() {
            Ok((stats, history)) => {
                total.merge(&stats);
                histories.extend(history);
            }
            Err(_) => return Err(Failure::new("a thread of the load generator panicked")),
        }
    }

    let elapsed = elapsed(&plan, finished);
    if args.json {
        println!("{}", report::json(&plan, &total, elapsed));
    } else {
        print!("{}", report::text(&plan, &total, elapsed));
    }
    if let Some(path) = &args.history {
        let count = history::save(histories, path)
            .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))?;
        let path = path.display();
        let warmup = if args.warmup > 0.0 {
            " (with those of the warm-up)"
        } else {
            ""
        };
        eprintln!("recorded {count} operations in {path}{warmup}; check them with: quorate check {path}");
    }
    if total.ops() == 0 {
        return Err(Failure::new("no operation succeeded"));
    }
    Ok(())
}

/// Connects to every endpoint, so that a wrong address is one error now instead of many later. With `--cluster`, also
/// reads the map of slots.
fn discover(args: &BenchArgs, common: &Endpoint) -> Result<SlotMap, Failure> {
    let timeout = Duration::from_millis(args.target.timeout_ms.min(5000));
    let mut map = SlotMap::default();
    for endpoint in &args.target.endpoints {
        map.intern(endpoint);
    }
    let mut routed = false;
    for endpoint in &args.target.endpoints {
        let mut client = Client::open(&common.at(endpoint), timeout)
            .map_err(|error| Failure::new(with_advice(&error.to_string())))?;
        if args.cluster && !routed {
            // In proxy mode, a node claims all slots for one node, unless the client asks for cluster mode first. Other
            // servers refuse this command and return their map anyway.
            let _ = client.command(&[b"QUORATE", b"MODE", b"cluster"]);
            let reply = client
                .command(&[b"CLUSTER", b"SLOTS"])
                .map_err(|error| Failure::new(error.to_string()))?;
            routed = map.take(&reply, endpoint);
            if !routed {
                return Err(Failure::new(format!(
                    "--cluster needs CLUSTER SLOTS, to which {endpoint} replied: {reply:?}"
                )));
            }
        }
    }
    Ok(map)
}

fn plan(args: &BenchArgs, common: Endpoint) -> Plan {
    let clients = args.clients as usize;
    let threads = (args.threads as usize).min(clients);
    let records = args.history.is_some();
    let (keys, elements) = match args.key_type {
        Type::String if records => (16, 1),
        Type::String => (100_000, 1),
        _ => (1000, args.elements),
    };
    let keys = args.keys.unwrap_or(keys);
    let places = keys.saturating_mul(elements);
    let seconds = |s: f64| Limit::Time(Duration::from_secs_f64(s));
    let mut phases = vec![Phase::new(Work::Connect, Limit::Ops(clients as u64), false)];
    if args.fill {
        phases.push(Phase::new(Work::Fill, Limit::Ops(places), false));
    }
    if args.warmup > 0.0 {
        phases.push(Phase::new(Work::Mix, seconds(args.warmup), false));
    }
    phases.push(Phase::new(
        Work::Mix,
        args.ops.map_or(seconds(args.seconds), Limit::Ops),
        true,
    ));
    Plan {
        endpoints: args.target.endpoints.clone(),
        common,
        threads,
        clients,
        pipeline: args.pipeline as usize,
        value_size: args.value_size as usize,
        read_share: args.read_share.unwrap_or(if records { 0.5 } else { 0.0 }),
        key_type: args.key_type,
        keys,
        places,
        timeout: Duration::from_millis(args.target.timeout_ms),
        seed: args.seed,
        once: args.once,
        history: records.then(tag),
        epoch: Instant::now(),
        phases,
        gate: Barrier::new(threads),
        stop: AtomicBool::new(false),
    }
}

/// A tag that no earlier run is likely to have had. The keys of a history must not exist before it begins.
fn tag() -> u32 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    (since.as_micros() as u64 >> 4) as u32 ^ std::process::id().rotate_left(16)
}

/// Ctrl-C ends the load early, and the report is still printed. A second Ctrl-C ends the process.
fn stop_on_signal(plan: &Arc<Plan>) -> Result<(), Failure> {
    let failure = |error| Failure::new(format!("cannot watch for signals: {error}"));
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 130, flag.clone()).map_err(failure)?;
        signal_hook::flag::register(signal, flag.clone()).map_err(failure)?;
    }
    let plan = plan.clone();
    std::thread::spawn(move || {
        while !flag.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(50));
        }
        plan.stop.store(true, Ordering::Relaxed);
    });
    Ok(())
}

fn show_progress(plan: &Plan, json: bool, finished: impl Fn() -> bool) {
    let shown = !json && std::io::stderr().is_terminal();
    let bar = ProgressBar::with_draw_target(
        Some(1000),
        if shown {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        },
    );
    crate::output::style(&bar, "{prefix:>8} [{bar:40}] {msg}");
    let mut last = (Instant::now(), 0u64, 0usize);
    while !finished() {
        std::thread::sleep(Duration::from_millis(if shown { 100 } else { 10 }));
        let Some((n, phase)) = plan
            .phases
            .iter()
            .enumerate()
            .rev()
            .find(|(_, phase)| phase.begun().is_some())
        else {
            continue;
        };
        let (done, now) = (phase.done.load(Ordering::Relaxed), Instant::now());
        if n != last.2 {
            last = (phase.begin(), 0, n);
        }
        let since = now.saturating_duration_since(last.0);
        if !shown || since < Duration::from_millis(100) {
            continue;
        }
        bar.set_prefix(match (phase.work, phase.measured) {
            (Work::Connect, _) => "connect",
            (Work::Fill, _) => "fill",
            (Work::Mix, false) => "warm up",
            (Work::Mix, true) => "measure",
        });
        let share = match phase.limit {
            Limit::Time(length) => phase.begin().elapsed().as_secs_f64() / length.as_secs_f64().max(1e-9),
            Limit::Ops(ops) => done as f64 / ops.max(1) as f64,
        };
        bar.set_position((share.min(1.0) * 1000.0) as u64);
        bar.set_message(format!(
            "{:.0} operations/s",
            (done - last.1) as f64 / since.as_secs_f64()
        ));
        last = (now, done, n);
    }
    bar.finish_and_clear();
}

/// The length of the measured phase: the requested time, or the time until the last answer.
fn elapsed(plan: &Plan, finished: Instant) -> Duration {
    let Some(phase) = plan.phases.last() else {
        return Duration::ZERO;
    };
    let real = phase
        .begun()
        .map_or(Duration::ZERO, |begun| finished.saturating_duration_since(begun));
    match phase.limit {
        Limit::Time(length) => length.min(real),
        Limit::Ops(_) => real,
    }
}

fn parse_share(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(share) if (0.0..=1.0).contains(&share) => Ok(share),
        _ => Err("it must be a number from 0 to 1".to_owned()),
    }
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.0..=1e6).contains(&seconds) => Ok(seconds),
        _ => Err("it must be a number of seconds from 0 to 1000000".to_owned()),
    }
}
