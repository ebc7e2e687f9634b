//! `sim throughput`: measures the throughput of simulated clusters. See docs/internals/benchmarks.md.

use clap::{Args, value_parser};
use quorate_proto::CLUSTER_VERSION_MAX;
use quorate_sim::{Benchmark, BenchmarkLoad, Throughput};
use serde_json::{Map, Value, json};

use crate::cli::Failure;

/// `sim throughput`
#[derive(Args, Clone, Debug)]
#[command(after_help = "Loads:
  keys          SET of a random key
  pipelines     a pipeline of 16 SETs of random keys
  transactions  MULTI with two SETs of random keys
  databases     SET of a random key in databases 1 to 9
  tikv          an optimistic transaction that reads and writes two random ordered keys
  hot           MULTI with two SETs, always of the same keys
  skewed        MULTI with two SETs of keys with a Zipf distribution
  etcd          etcd's put of a random key, with a key space for every 16 clients

Each cluster has default settings, and settles under a light load. Then all clients send as fast as they are answered. \
                  Workers take as long for their work as those of real nodes. The results do not depend on this machine. \
                  See docs/internals/benchmarks.md.")]
pub(super) struct ThroughputArgs {
    /// Loads to measure, separated by commas [default: all]
    #[arg(long, value_name = "LOADS", value_delimiter = ',')]
    load: Vec<BenchmarkLoad>,
    /// Sizes of the clusters, separated by commas
    #[arg(long, default_value = "3,9,27", value_name = "N", value_delimiter = ',', value_parser = value_parser!(u64).range(2..=100))]
    nodes: Vec<u64>,
    /// Number of workers of each node; each has one core
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = value_parser!(u8).range(1..=8))]
    workers: u8,
    /// Number of clients of each node
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = value_parser!(u64).range(1..=1024))]
    clients: u64,
    /// Version of the clusters; an older one lacks the features that came later
    #[arg(long, default_value_t = CLUSTER_VERSION_MAX, value_name = "V", value_parser = value_parser!(u16).range(versions()))]
    cluster_version: u16,
    /// Longest time for a cluster to settle, in simulated seconds
    #[arg(long, default_value_t = 120, value_name = "S", value_parser = value_parser!(u64).range(..=3600))]
    settle: u64,
    /// Seed for the keys and the timing
    #[arg(long, default_value_t = 1, value_name = "S")]
    seed: u64,
    /// Print one line of JSON for each measurement, also with what the busiest node spends its time on
    #[arg(long)]
    json: bool,
}

fn versions() -> std::ops::RangeInclusive<i64> {
    quorate_proto::CLUSTER_VERSION_MIN.into()..=CLUSTER_VERSION_MAX.into()
}

/// Measures each load at each size, and prints the results as they come.
pub(super) fn run(args: &ThroughputArgs) -> Result<(), Failure> {
    let loads = if args.load.is_empty() {
        &BenchmarkLoad::ALL[..]
    } else {
        &args.load
    };
    if !args.json {
        println!(
            "load          nodes  per second  failed  busiest node  it is busy  shards  coordinators  settled"
        );
    }
    for &load in loads {
        for &nodes in &args.nodes {
            let benchmark = Benchmark {
                workers: args.workers.into(),
                clients: args.clients,
                version: args.cluster_version,
                settle_s_max: args.settle,
                seed: args.seed,
                ..Benchmark::new(load, nodes)
            };
            let result = benchmark.run().map_err(|violation| {
                let (property, detail) = (violation.property, violation.detail);
                Failure::new(format!(
                    "load {load} on {nodes} nodes failed: {property}: {detail}"
                ))
            })?;
            if args.json {
                println!("{}", as_json(&benchmark, &result));
            } else {
                println!("{}", as_row(&benchmark, &result));
            }
        }
    }
    Ok(())
}

fn as_row(benchmark: &Benchmark, result: &Throughput) -> String {
    format!(
        "{:12}  {:5}  {:10.0}  {:6}  {:10.0} %  {:8.0} %  {:6}  {:12}  {:>7}",
        benchmark.load,
        benchmark.nodes,
        result.per_second,
        result.failed,
        100.0 * result.busiest_share,
        100.0 * result.busiest_utilization,
        result.shards,
        result.coordinators,
        result
            .settled_s
            .map_or("no".into(), |seconds| format!("{seconds} s")),
    )
}

fn as_json(benchmark: &Benchmark, result: &Throughput) -> Value {
    let rounded = |number: f64| (number * 1000.0).round() / 1000.0;
    let items = result.busiest_us.iter();
    let items = items.map(|(item, us)| (format!("{item:?}").to_lowercase(), json!(rounded(*us))));
    json!({
        "load": benchmark.load.name(),
        "nodes": benchmark.nodes,
        "workers": benchmark.workers,
        "clients_per_node": benchmark.clients,
        "cluster_version": benchmark.version,
        "ops_per_s": result.per_second.round() as u64,
        "failed": result.failed,
        "busiest_share": rounded(result.busiest_share),
        "busiest_utilization": rounded(result.busiest_utilization),
        "busiest_us_per_op": Map::from_iter(items),
        "shards": result.shards,
        "coordinators": result.coordinators,
        "settled_s": result.settled_s,
    })
}
