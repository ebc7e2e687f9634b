//! kvload: a load generator for etcd, TiKV (both gRPC) and RESP servers.
//!
//! Every client has one operation (or one batch of --pipeline operations) outstanding and starts
//! the next as soon as it is answered, or with --rate when it is due. Threads share nothing but the
//! window: each runs its own single-threaded runtime with its share of the clients.

mod batch;
mod channel;
mod commands;
mod etcd;
mod grpc;
#[path = "../../../crates/frontends/tikv/src/messages/mod.rs"]
mod messages;
mod procstat;
mod resp;
mod stats;
mod tikv;
mod work;

use clap::{Parser, ValueEnum};
use procstat::Snapshot;
use serde_json::json;
use stats::{Gaps, Stats};
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
use work::Ctx;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Proto {
    Etcd,
    Resp,
    Tikv,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Op {
    Put,
    Get,
    Mixed,
    /// Read 100 pairs in a row (not resp).
    Scan,
    /// Move an amount between two of KEYS accounts in a transaction (not resp). A conflict counts as an error.
    Transfer,
    /// Write every key once, then exit: fills the store before a get run.
    Load,
    /// Send what --command says (resp only).
    Commands,
}

/// Load generator for etcd, TiKV (both gRPC) and RESP (Redis protocol) servers.
#[derive(Parser, Clone, Debug)]
pub struct Args {
    #[arg(long, value_enum)]
    pub proto: Proto,
    /// host:port of each server
    #[arg(long, value_delimiter = ',', required = true)]
    pub endpoints: Vec<String>,
    #[arg(long, value_enum)]
    pub op: Op,
    /// An operation of `--op commands`: commands that are separated by `;` and sent together. If there are several
    /// operations, each client sends them in turn. `%r` is a random number in 0..KEYS. `%n` is a serial number, which
    /// stays the same for one pass through the operations. Both have 12 digits
    #[arg(long, required_if_eq("op", "commands"))]
    pub command: Vec<String>,
    /// The database of `--op commands`
    #[arg(long, default_value_t = 0)]
    pub database: u8,
    #[arg(long, default_value_t = 16)]
    pub clients: usize,
    /// Commands per round trip (resp only)
    #[arg(long, default_value_t = 1)]
    pub pipeline: usize,
    /// Round trips per second of all clients together (resp only, not with `--op commands`). The latency of one that
    /// is late counts from when it was due, so a stall shows in every operation that it delays
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// Keys are `key-%012d`, uniform in 0..KEYS
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Bytes of fresh random data per put
    #[arg(long, default_value_t = 128)]
    pub value_size: usize,
    /// Length of the measured window
    #[arg(long, default_value_t = 10.0)]
    pub seconds: f64,
    /// Seconds of load before the window
    #[arg(long, default_value_t = 3.0)]
    pub warmup: f64,
    /// Share of gets of `--op mixed`
    #[arg(long, default_value_t = 0.5)]
    pub read_ratio: f64,
    /// Serializable (possibly stale, local) instead of linearizable gets
    #[arg(long)]
    pub etcd_serializable: bool,
    /// Send calls through BatchCommands, as TiKV's Go client does (tikv only)
    #[arg(long)]
    pub batch: bool,
    /// gRPC channels over all endpoints; rounded up to a multiple of the endpoints
    #[arg(long, default_value_t = 8)]
    pub channels: usize,
    /// Do not ask for CLUSTER SLOTS, neither at the start nor after a MOVED
    #[arg(long)]
    pub no_cluster_slots: bool,
    /// Load generator threads
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
    #[arg(long, default_value_t = 5000)]
    pub op_timeout_ms: u64,
    /// A client's pause after a failed operation
    #[arg(long, default_value_t = 5)]
    pub error_backoff_ms: u64,
    /// Report the longest interval without a successful operation, over all clients
    #[arg(long)]
    pub gaps: bool,
    /// Server processes whose CPU time, memory and writes to report
    #[arg(long, value_delimiter = ',')]
    pub server_pids: Vec<u32>,
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// One line of JSON
    #[arg(long)]
    pub json: bool,
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("runtime")
}

/// Runs the clients whose number is `thread` modulo the threads, until the window closes.
fn worker(ctx: Arc<Ctx>, thread: usize, cluster: resp::Cluster) -> Stats {
    let stats = Rc::new(RefCell::new(Stats::new()));
    let shared = stats.clone();
    let local = tokio::task::LocalSet::new();
    local.block_on(&runtime(), async move {
        let (clients, threads) = (ctx.args.clients, ctx.args.threads);
        let mine = (0..clients).filter(|id| id % threads == thread);
        let mut tasks = Vec::new();
        match ctx.args.proto {
            Proto::Resp if ctx.args.op == Op::Commands => {
                for id in mine {
                    let client = commands::client(ctx.clone(), id, shared.clone());
                    tasks.push(tokio::task::spawn_local(client));
                }
            }
            Proto::Resp => {
                let cluster = Rc::new(RefCell::new(cluster));
                for id in mine {
                    tasks.push(tokio::task::spawn_local(resp::client(
                        ctx.clone(),
                        id,
                        cluster.clone(),
                        shared.clone(),
                    )));
                }
            }
            Proto::Etcd | Proto::Tikv => {
                let all = grpc::channel_count(clients, ctx.args.channels, ctx.args.endpoints.len());
                let channels = match grpc::connect(&ctx.args, all.div_ceil(threads)).await {
                    Ok(channels) => Rc::new(channels),
                    Err(e) => {
                        shared.borrow_mut().error(&e.to_string(), 1);
                        return;
                    }
                };
                for id in mine {
                    tasks.push(tokio::task::spawn_local(grpc::client(
                        ctx.clone(),
                        id / threads,
                        channels.clone(),
                        shared.clone(),
                    )));
                }
            }
        }
        for task in tasks {
            task.await.expect("client task");
        }
    });
    Rc::try_unwrap(stats).ok().expect("clients are done").into_inner()
}

fn main() {
    let mut args = Args::parse();
    if args.proto == Proto::Resp && matches!(args.op, Op::Scan | Op::Transfer) {
        eprintln!("scans and transfers need --proto etcd or tikv");
        std::process::exit(2);
    }
    if args.proto != Proto::Resp && args.op == Op::Commands {
        eprintln!("commands need --proto resp");
        std::process::exit(2);
    }
    if args.rate.is_some() && (args.proto != Proto::Resp || args.op == Op::Commands) {
        eprintln!("--rate needs --proto resp, and another operation than commands");
        std::process::exit(2);
    }
    args.clients = args.clients.max(1);
    args.threads = args.threads.clamp(1, args.clients);
    args.pipeline = args.pipeline.max(1);
    args.keys = args.keys.max(1);
    if args.op == Op::Load {
        (args.warmup, args.seconds) = (0.0, 86_400.0);
    }

    let mut cluster = resp::Cluster::new(&args.endpoints, !args.no_cluster_slots);
    if args.proto == Proto::Resp && !args.no_cluster_slots {
        runtime().block_on(resp::discover(&mut cluster));
    }

    let t0 = Instant::now() + Duration::from_secs_f64(args.warmup);
    let t1 = t0 + Duration::from_secs_f64(args.seconds);
    let ctx = Arc::new(Ctx {
        gaps: args.gaps.then(|| Gaps::new(t0)),
        args,
        t0,
        t1,
        load_next: AtomicU64::new(0),
    });
    let workers: Vec<_> = (0..ctx.args.threads)
        .map(|thread| {
            let (ctx, cluster) = (ctx.clone(), cluster.clone());
            std::thread::spawn(move || worker(ctx, thread, cluster))
        })
        .collect();

    let pids = &ctx.args.server_pids;
    let mut before = Snapshot::default();
    let mut after = Snapshot::default();
    if ctx.args.op != Op::Load {
        std::thread::sleep(t0.saturating_duration_since(Instant::now()));
        before = Snapshot::take(pids);
        std::thread::sleep(t1.saturating_duration_since(Instant::now()));
        after = Snapshot::take(pids);
    }
    let mut total = Stats::new();
    for w in workers {
        total.merge(&w.join().expect("worker thread"));
    }
    let gap = ctx.gaps.as_ref().map(|g| g.finish(t1));
    let elapsed = if ctx.args.op == Op::Load {
        t0.elapsed().as_secs_f64()
    } else {
        ctx.args.seconds
    };
    report(&ctx, &total, &before, &after, elapsed, gap);
    if total.ops == 0 {
        std::process::exit(1);
    }
}

fn round(x: f64, digits: i32) -> f64 {
    let m = 10f64.powi(digits);
    (x * m).round() / m
}

fn report(
    ctx: &Ctx,
    total: &Stats,
    before: &Snapshot,
    after: &Snapshot,
    elapsed: f64,
    gap: Option<(f64, f64)>,
) {
    let args = &ctx.args;
    let us = |q: f64| round(total.hist.value_at_quantile(q) as f64 / 1e3, 1);
    let per_mop = |s: f64| (total.ops > 0).then(|| round(s / total.ops as f64 * 1e6, 2));
    let mut out = json!({
        "proto": format!("{:?}", args.proto).to_lowercase(),
        "op": format!("{:?}", args.op).to_lowercase(),
        "serializable": args.etcd_serializable,
        "clients": args.clients,
        "pipeline": args.pipeline,
        "keys": args.keys,
        "value_size": args.value_size,
        "seconds": round(elapsed, 3),
        "ops": total.ops,
        "ops_per_s": round(total.ops as f64 / elapsed, 1),
        "mean_us": round(total.hist.mean() / 1e3, 1),
        "p50_us": us(0.5),
        "p90_us": us(0.9),
        "p99_us": us(0.99),
        "p999_us": us(0.999),
        "max_us": round(total.hist.max() as f64 / 1e3, 1),
        "misses": total.misses,
        "errors": total.errors,
        "redirects": total.redirects,
        "error_texts": total.error_texts,
    });
    if let Some((ms, at_ms)) = gap {
        out["longest_gap_ms"] = json!(round(ms, 1));
        out["longest_gap_at_s"] = json!(round(at_ms / 1e3, 3));
    }
    if args.op != Op::Load {
        let own = after.own - before.own;
        out["client_cpu_s"] = json!(round(own, 2));
        out["client_cpu_s_per_mop"] = json!(per_mop(own));
        let mut used = 0.0;
        if !args.server_pids.is_empty() {
            let (mut written, mut each) = (0u64, Vec::new());
            for (b, a) in before.servers.iter().zip(&after.servers) {
                // A process that ended has no CPU time to read any more: it shows as null.
                let cpu = b.1.zip(a.1).map(|(b, a)| a - b);
                used += cpu.unwrap_or(0.0);
                written += b.2.zip(a.2).map_or(0, |(b, a)| a.saturating_sub(b));
                each.push(json!({
                    "pid": b.0,
                    "cpu_s": cpu.map(|c| round(c, 2)),
                    "rss_mib": procstat::process_rss_mib(b.0).map(|m| round(m, 1)),
                }));
            }
            out["server_cpu_s"] = json!(round(used, 2));
            out["server_cpu_s_per_mop"] = json!(per_mop(used));
            if total.ops > 0 {
                out["server_write_bytes_per_op"] = json!(round(written as f64 / total.ops as f64, 1));
            }
            out["servers"] = json!(each);
        }
        // What the machine spent on anything but the servers and this program: a noise check.
        let busy = after.busy - before.busy;
        out["other_cpu_s"] = json!(round((busy - used - own).max(0.0), 2));
        out["steal_s"] = json!(round(after.steal - before.steal, 2));
    }
    if args.json {
        println!("{out}");
        return;
    }
    let f = |k: &str| out[k].to_string();
    println!(
        "{} {} clients={} pipeline={} keys={} value={}B {}s",
        f("proto"),
        f("op"),
        args.clients,
        args.pipeline,
        args.keys,
        args.value_size,
        f("seconds")
    );
    println!("throughput  {} ops/s ({} ops)", f("ops_per_s"), f("ops"));
    println!(
        "latency us  mean {}  p50 {}  p90 {}  p99 {}  p99.9 {}  max {}",
        f("mean_us"),
        f("p50_us"),
        f("p90_us"),
        f("p99_us"),
        f("p999_us"),
        f("max_us")
    );
    println!(
        "errors {}  misses {}  redirects {}  {}",
        f("errors"),
        f("misses"),
        f("redirects"),
        f("error_texts")
    );
    if gap.is_some() {
        println!(
            "longest gap {} ms, {} s into the window",
            f("longest_gap_ms"),
            f("longest_gap_at_s")
        );
    }
    if args.op != Op::Load {
        println!(
            "client CPU  {} s, {} s/Mop",
            f("client_cpu_s"),
            f("client_cpu_s_per_mop")
        );
        if !args.server_pids.is_empty() {
            println!(
                "server CPU  {} s, {} s/Mop, {} bytes written/op",
                f("server_cpu_s"),
                f("server_cpu_s_per_mop"),
                f("server_write_bytes_per_op")
            );
        }
        println!("other CPU   {} s, steal {} s", f("other_cpu_s"), f("steal_s"));
    }
}
