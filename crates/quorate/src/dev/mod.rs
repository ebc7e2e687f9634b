//! `dev`: a cluster on this machine, for trying things out. It has three nodes, or controllers and groups of stores.
//!
//! Each node is a process of its own (`serve` of the same executable), so that you can kill one and see what happens.
//! `dev` starts the nodes, prints their addresses, and stops them when it ends. A small file beside the data has what
//! the next `dev` in the same directory needs: the bootstrap token, the number of shards and the layout.
//!
//! `layout` says which nodes there are, `node` runs one, `probe` asks whether it is ready, `groups` assigns the stores to
//! groups, and `saved` is that file.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_server::config::RedisMode;
use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR1};

use crate::cli::Failure;
use groups::Groups;
use layout::{Layout, LayoutArgs};
use node::{Node, Ports};
use saved::SavedCluster;

mod groups;
mod layout;
mod node;
pub mod probe;
mod saved;

/// How often the nodes and signals are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// If the cluster is not ready after this time, the reasons are printed.
const SLOW_START: Duration = Duration::from_secs(15);

/// `dev`
#[derive(Args, Debug)]
#[command(
    after_help = "All data is on one machine, so use this only to try things out. Ctrl-C stops the nodes. The data stays, and \
                  the next `quorate dev` with the same --data continues with it. SIGUSR1 starts the nodes again that have \
                  stopped.\n\n\
                  Example: `quorate dev --controllers 3 --groups 2 --stores 3` runs nine nodes: three controllers, and two \
                  groups of three stores.\n\n\
                  Other settings of the nodes are taken from the environment, such as QUORATE_TICK_MS=20. `quorate serve \
                  --help` lists them."
)]
pub struct DevArgs {
    /// Directory for the data and the log files of the nodes
    #[arg(long, default_value = "quorate-dev", value_name = "DIR")]
    data: PathBuf,
    /// First port for clients; the ports for peers begin 100 above it, those for HTTP 200, those for Sentinel 30, those for gRPC 50 and 150, those for etcd's clients 70
    #[arg(long, default_value_t = 7001, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=65_000))]
    base_port: u16,
    /// Number of shards of a new cluster, 1 to 16384 [default: as many as it needs]
    #[arg(long, env = "QUORATE_SHARDS", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=16_384))]
    shards: Option<u32>,
    #[command(flatten)]
    nodes: LayoutArgs,
    /// How the nodes serve Redis clients
    #[arg(
        long,
        env = "QUORATE_REDIS_MODE",
        ignore_case = true,
        default_value = "proxy",
        value_name = "MODE"
    )]
    redis_mode: RedisMode,
}

/// Starts the nodes, and waits until it is told to stop.
pub fn run(args: DevArgs) -> Result<(), Failure> {
    let signals = Signals::watch(&[SIGTERM, SIGINT])?;
    let restarts = Signals::watch(&[SIGUSR1])?;
    crate::serve::keep_files_private();
    quorate_server::config::check_tilde(&args.data).map_err(|error| Failure::usage(error.to_string()))?;
    for name in node::NOT_INHERITED
        .iter()
        .filter(|name| std::env::var_os(name).is_some())
    {
        eprintln!("quorate: warning: {name} is ignored: it is for a single node, and `dev` sets up its own");
    }
    let mut saved = SavedCluster::open(&args.data, args.shards, args.nodes).map_err(Failure::new)?;
    let layout = saved.layout;
    // A node that only runs the controller would make a poor master, because it forwards every command.
    let is_sentinel = |id| args.redis_mode != RedisMode::Cluster && layout.group(id).is_some();
    let ports: Vec<Ports> = (0..layout.nodes())
        .map(|n| Ports::of(args.base_port, n, layout.nodes(), is_sentinel(n + 1)))
        .collect();
    check_ports(&ports)?;
    // The file is written only now, so that a refused start leaves nothing behind.
    saved.write(&args.data).map_err(Failure::new)?;

    let started = Instant::now();
    print_title(&args.data, &saved);
    let mut nodes: Vec<Node> = Vec::new();
    let mut stage = Stage::Starting { complained: false };
    // The first members are in their group from the start.
    let mut groups = if saved.is_grouped || layout.first_members() == layout.nodes() {
        Groups::Done
    } else {
        Groups::Config
    };
    while !signals.take() {
        // If this function returns an error, the nodes that were started stop because their standard input ends.
        while let Some(id) = next_to_start(&nodes, layout, &args.data) {
            let node = Node::start(id, &args.data, &ports, &saved, args.redis_mode).map_err(Failure::new)?;
            print_row(&node, layout);
            nodes.push(node);
        }
        let restarts = restarts.take();
        for node in &mut nodes {
            if let Some(why) = node.newly_dead() {
                println!("{why}");
                println!(
                    "the other nodes continue; to start it again: kill -USR1 {}",
                    std::process::id()
                );
            }
            if restarts && !node.is_running() {
                *node = Node::start(node.id(), &args.data, &ports, &saved, args.redis_mode)
                    .map_err(Failure::new)?;
                println!("node {} runs again (pid {})", node.id(), node.pid());
            }
        }
        if nodes.iter().all(|node| !node.is_running()) {
            return Err(Failure::new("all nodes have stopped"));
        }
        let unstarted = usize::from(layout.nodes()) - nodes.len();
        stage = stage.next(started, &nodes, unstarted, args.redis_mode, || {
            groups = groups.next(args.base_port, layout);
            groups == Groups::Done
        });
        if matches!(stage, Stage::Ready) && !saved.is_grouped {
            saved.set_grouped(&args.data).map_err(Failure::new)?;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    println!("stopping");
    stop(nodes, &signals);
    Ok(())
}

/// The next node to start, if one can start now. A new node that joins waits until the one before it is ready, so that
/// it gets the next id.
fn next_to_start(nodes: &[Node], layout: Layout, data: &Path) -> Option<u16> {
    let id = nodes.len() as u16 + 1;
    let may_start = id <= layout.first_members()
        || Node::is_formatted(id, data)
        || nodes
            .last()
            .is_some_and(|last| probe::ready(last.ports().http).is_ok());
    (id <= layout.nodes() && may_start).then_some(id)
}

/// The progress of the start, as far as it was printed.
enum Stage {
    Starting { complained: bool },
    Ready,
}

impl Stage {
    fn next(
        self,
        started: Instant,
        nodes: &[Node],
        unstarted: usize,
        mode: RedisMode,
        mut is_formed: impl FnMut() -> bool,
    ) -> Self {
        let Self::Starting { complained } = self else {
            return self;
        };
        let mut waiting: Vec<(u16, String)> = nodes
            .iter()
            .filter(|node| node.is_running())
            .filter_map(|node| probe::ready(node.ports().http).err().map(|why| (node.id(), why)))
            .collect();
        if waiting.is_empty() && unstarted == 0 && !is_formed() {
            waiting.push((1, "shards are still moving to their groups".to_owned()));
        }
        if waiting.is_empty() && unstarted == 0 {
            println!("\nready after {:.1} s", started.elapsed().as_secs_f64());
            print_hints(nodes, mode);
            return Self::Ready;
        }
        if !complained && started.elapsed() > SLOW_START {
            println!("\nnot ready after {} s:", SLOW_START.as_secs());
            for (id, why) in waiting {
                println!("  node {id}: {why}");
            }
            return Self::Starting { complained: true };
        }
        Self::Starting { complained }
    }
}

/// Binds each port for a moment, because an error that names the port helps more than three nodes that stop. Another
/// program may still take the port before the node does; then the node reports it.
fn check_ports(ports: &[Ports]) -> Result<(), Failure> {
    for (n, ports) in ports.iter().enumerate() {
        for (port, whose) in [
            (ports.client, "clients"),
            (ports.peer, "peers"),
            (ports.http, "HTTP"),
        ] {
            if let Err(error) = TcpListener::bind(("127.0.0.1", port)) {
                let why = match error.kind() {
                    std::io::ErrorKind::AddrInUse => "it is already in use".to_owned(),
                    _ => error.to_string(),
                };
                return Err(Failure::new(format!(
                    "cannot listen on port {port} ({whose} of node {}): {why}; stop the program that uses it, or \
                     choose other ports with --base-port",
                    n + 1
                )));
            }
        }
    }
    Ok(())
}

fn print_title(data: &Path, saved: &SavedCluster) {
    let layout = saved.layout;
    let nodes = match layout.nodes() {
        3 => "three nodes".to_owned(),
        nodes => format!("{nodes} nodes"),
    };
    // Existing data may have any number by now.
    let shards = (saved.fixed_shards().filter(|_| !saved.found)).map(|shards| format!("{shards} shards, "));
    println!(
        "Quorate {}: {nodes} on this machine, {}{} data in {}\n",
        env!("CARGO_PKG_VERSION"),
        shards.unwrap_or_default(),
        if saved.found { "existing" } else { "new" },
        data.display()
    );
    println!(
        "  {:<6}{:<18}{:<18}{:<18}{:<9}{:<12}log",
        "node", "clients", "peers", "http", "pid", "holds"
    );
}

fn print_row(node: &Node, layout: Layout) {
    let at = |port: u16| format!("127.0.0.1:{port}");
    let ports = node.ports();
    let holds = match layout.group(node.id()) {
        None => "controller".to_owned(),
        Some(group) if layout.groups() > 1 => format!("group {group}"),
        Some(_) => "shards".to_owned(),
    };
    println!(
        "  {:<6}{:<18}{:<18}{:<18}{:<9}{holds:<12}{}",
        node.id(),
        at(ports.client),
        at(ports.peer),
        at(ports.http),
        node.pid(),
        node.log().display()
    );
}

fn print_hints(nodes: &[Node], mode: RedisMode) {
    let flag = if mode == RedisMode::Cluster { " -c" } else { "" };
    // There may be only one node.
    let port = |n: usize| nodes[n % nodes.len()].ports().client;
    // The name by which this program was called. After a build, `quorate` is not on the path.
    let quorate = std::env::args().next().unwrap_or_else(|| "quorate".to_owned());
    println!("\n  redis-cli{flag} -p {} set greeting hello", port(0));
    println!("  redis-cli{flag} -p {} get greeting", port(1));
    println!("  {quorate} shell -p {}", port(2));
    println!("  {quorate} ctl status -p {}", port(0));
    println!("  {quorate} bench -p {}", port(0));
    if mode != RedisMode::Cluster {
        println!("\nApplications use redis://127.0.0.1:{}", port(0));
        print_sentinels(nodes);
    }
    match nodes.iter().find_map(|node| node.ports().grpc) {
        Some([raw, txn]) => {
            println!("TiKV's clients use 127.0.0.1:{raw} for raw keys, and 127.0.0.1:{txn} for transactions")
        }
        None => println!("gRPC is off, because its ports are taken; choose others with --base-port"),
    }
    match nodes.iter().find_map(|node| node.ports().etcd) {
        Some(port) => println!(
            "etcd's clients use 127.0.0.1:{port}: etcdctl --endpoints 127.0.0.1:{port} put greeting hello"
        ),
        None => println!("etcd's API is off, because its ports are taken; choose others with --base-port"),
    }
    if cfg!(unoptimized) {
        println!("\nThis build is not optimized. To measure speed, build with `cargo build --release`.");
    }
    println!(
        "\nWatch the cluster at http://127.0.0.1:{}/",
        nodes[0].ports().http
    );
    if let [_, _, .., last] = nodes {
        println!(
            "Kill a node with `kill -9 {}`, and start it again with `kill -USR1 {}`.",
            last.pid(),
            std::process::id()
        );
    }
    println!("Ctrl-C stops all nodes; the data stays.");
}

fn print_sentinels(nodes: &[Node]) {
    let ports = nodes.iter().filter_map(|node| node.ports().sentinel);
    let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    if addresses.is_empty() {
        return println!("Sentinel is off, because its ports are taken; choose others with --base-port");
    }
    let name = std::env::var("QUORATE_SENTINEL_NAME").unwrap_or_else(|_| "mymaster".to_owned());
    println!(
        "Sentinel clients use {} and the master name {name}",
        addresses.join(",")
    );
}

/// Sends SIGTERM to all nodes, and SIGKILL to those that still run after 5 seconds. Another signal to `dev` ends the
/// wait.
fn stop(mut nodes: Vec<Node>, signals: &Signals) {
    let asked = Instant::now();
    for node in &mut nodes {
        node.terminate();
    }
    while nodes.iter_mut().any(|node| node.check_running())
        && asked.elapsed() < Duration::from_secs(5)
        && !signals.take()
    {
        std::thread::sleep(Duration::from_millis(10));
    }
    for node in &mut nodes {
        if node.check_running() {
            println!(
                "node {} did not stop in time and was killed; its data is safe",
                node.id()
            );
            node.kill();
        }
    }
}

/// A flag that any of several signals sets.
struct Signals(Arc<AtomicBool>);

impl Signals {
    fn watch(signals: &[i32]) -> Result<Self, Failure> {
        let flag = Arc::new(AtomicBool::new(false));
        for signal in signals {
            signal_hook::flag::register(*signal, flag.clone())
                .map_err(|error| Failure::new(format!("cannot watch for signals: {error}")))?;
        }
        Ok(Self(flag))
    }

    /// Whether a signal has come since the last call.
    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}
