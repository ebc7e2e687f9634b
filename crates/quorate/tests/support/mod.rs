//! Clusters of real processes for the tests.

#![allow(unreachable_pub, reason = "part of a test program")]

pub mod bulk;
pub mod control;
pub mod host;
pub mod http;
pub mod indexes;
pub mod proxy;
pub mod record;
pub mod tokens;

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use quorate::client::slots::SlotMap;
use quorate::client::{Client, Reply};
use quorate::dev::probe;
use quorate_testing::{ports, turn};
use rustix::process::{Pid, Signal, kill_process};

pub const SHARDS: u16 = 8;
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a test waits for what must happen.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Arguments for nodes that run heavy commands or scripts. An unoptimized node on a busy machine exceeds the default
/// timeouts. These end before [`PATIENCE`], so a test that hangs shows the node's error.
pub const LONG_TIMEOUTS: &[&str] = &["--request-timeout-ms=50000", "--script-timeout-ms=40000"];

/// Waits until the condition holds.
#[track_caller]
pub fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !is_so() {
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

pub fn quorate() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    // The caller's environment must not influence the tests.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("QUORATE_") && !name.to_string_lossy().contains("_STUB_") {
            command.env_remove(name);
        }
    }
    command
}

/// Ports that this test has for itself. Whoever needs them starts processes, so this waits for the test's turn.
pub fn free_ports<const N: usize>() -> [u16; N] {
    turn::beside_others();
    std::array::from_fn(|_| ports::one())
}

/// A node: how to start it, and its process while it runs.
pub struct Node {
    pub id: u16,
    pub client: u16,
    pub peer: u16,
    pub http: u16,
    pub data: PathBuf,
    pub child: Option<Child>,
    pub args: Vec<String>,
}

impl Node {
    pub fn addr(&self) -> String {
        format!("127.0.0.1:{}", self.client)
    }

    pub fn command(&self) -> Command {
        self.command_on([self.client, self.peer, self.http])
    }

    /// The same node on other ports.
    pub fn command_on(&self, [client, peer, http]: [u16; 3]) -> Command {
        let mut command = quorate();
        // Segments are written before they are used, which keeps the disk busy while clusters start side by side. The long
        // runs of optimized builds report figures, and keep the default.
        if cfg!(debug_assertions) {
            command.env("QUORATE_LOG_SEGMENT_BYTES", "8MiB");
        }
        // So every cluster has nodes of both kinds, on any machine.
        let workers = if self.id == 2 { "3" } else { "1" };
        command.env(
            "QUORATE_WORKERS",
            std::env::var("QUORATE_TEST_WORKERS")
                .as_deref()
                .unwrap_or(workers),
        );
        command
            .arg("serve")
            .args(&self.args)
            .arg("--data")
            .arg(&self.data);
        for (flag, port) in [("--listen", client), ("--peer", peer), ("--http", http)] {
            command.arg(flag).arg(format!("127.0.0.1:{port}"));
        }
        command
    }

    pub fn start(&mut self) {
        assert!(self.child.is_none(), "node {} runs already", self.id);
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log())
            .unwrap();
        // The node stops when its standard input ends, so it does not outlive the test program.
        let mut command = self.command();
        command.arg("--exit-with-stdin");
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// Takes `--shards` from the arguments of a first member.
    pub fn omit_shards(&mut self) {
        let at = self.args.iter().position(|arg| arg == "--shards").unwrap();
        self.args.drain(at..at + 2);
    }

    pub fn log(&self) -> PathBuf {
        self.data.with_extension("log")
    }

    /// Bytes of memory that the process uses now (`VmRSS`) or has used at most (`VmHWM`).
    pub fn memory(&self, which: &str) -> u64 {
        let id = self.child.as_ref().expect("the node runs").id();
        let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap();
        let line = status.lines().find(|line| line.starts_with(which)).unwrap();
        let kib: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
        kib * 1024
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self) {
        let mut child = self.child.take().expect("the node runs");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(
            Pid::from_child(self.child.as_ref().expect("the node runs")),
            signal,
        )
        .unwrap();
    }

    pub fn wait_exit(&mut self, within: Duration) -> ExitStatus {
        let deadline = Instant::now() + within;
        let child = self.child.as_mut().expect("the node runs");
        loop {
            if let Some(status) = child.try_wait().unwrap() {
                self.child = None;
                return status;
            }
            assert!(
                Instant::now() < deadline,
                "node {} has not stopped after {within:?}",
                self.id
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

/// A cluster on loopback, with its data in a temporary directory.
pub struct Cluster {
    pub nodes: Vec<Node>,
    pub dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts `n` nodes with these further arguments, and waits until they are ready.
    pub fn start(n: u16, more: &[&str]) -> Self {
        let mut cluster = Self::prepare(n, more);
        for node in &mut cluster.nodes {
            node.start();
        }
        cluster.wait_ready();
        cluster
    }

    /// Starts a single node, which forms a cluster of [`SHARDS`] shards by itself.
    pub fn alone() -> Self {
        Self::alone_with(&[])
    }

    /// As [`Cluster::alone`], with further arguments.
    pub fn alone_with(args: &[&str]) -> Self {
        let shards = format!("--shards={SHARDS}");
        let is_chosen = args.iter().any(|arg| arg.starts_with("--shards"));
        let more = if is_chosen { None } else { Some(shards.as_str()) };
        let mut cluster = Self::alone_by_default(&Vec::from_iter(args.iter().copied().chain(more)));
        // At a restart the flag would cause a warning.
        cluster.nodes[0].args.truncate(args.len());
        cluster
    }

    /// As [`Cluster::alone_with`], but the node chooses its shards.
    pub fn alone_by_default(args: &[&str]) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            dir: tempfile::Builder::new()
                .prefix("quorate-test-")
                .tempdir()
                .unwrap(),
        };
        cluster.add(args);
        cluster.wait_ready();
        cluster
    }

    /// As [`Cluster::start`], but the nodes are not started yet.
    pub fn prepare(n: u16, more: &[&str]) -> Self {
        Self::prepare_each(n, SHARDS, more, |_, peers| peers.to_vec())
    }

    /// As [`Cluster::prepare`], with this many shards. `reached_by` gets a node's number, counted from 0, and the peer
    /// ports of all nodes. It returns the ports at which that node is to reach the others.
    pub fn prepare_each(
        n: u16,
        shards: u16,
        more: &[&str],
        mut reached_by: impl FnMut(usize, &[u16]) -> Vec<u16>,
    ) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("quorate-test-")
            .tempdir()
            .unwrap();
        let ports: Vec<[u16; 3]> = (0..n).map(|_| free_ports()).collect();
        let peers: Vec<u16> = ports.iter().map(|[_, peer, _]| *peer).collect();
        let nodes = (1..)
            .zip(ports)
            .map(|(id, [client, peer, http]): (u16, _)| {
                let data = dir.path().join(format!("node-{id}"));
                let reached = reached_by(usize::from(id) - 1, &peers);
                let is_direct = reached == peers;
                let members: Vec<String> = (1..)
                    .zip(reached)
                    .map(|(id, peer): (u16, _)| format!("{id}=127.0.0.1:{peer}"))
                    .collect();
                let mut args: Vec<String> = Vec::new();
                for (flag, value) in [
                    ("--store-id", id.to_string()),
                    ("--bootstrap", members.join(",")),
                    ("--bootstrap-token", dir.path().display().to_string()),
                    ("--shards", shards.to_string()),
                ] {
                    args.extend([flag.to_owned(), value]);
                }
                if !is_direct {
                    // A node that others cannot reach announces its address. They must not reach it there and bypass
                    // the proxy.
                    args.extend(["--advertise-peer", "127.0.0.1:1"].map(str::to_owned));
                }
                args.extend(more.iter().map(|arg| (*arg).to_owned()));
                Node {
                    id,
                    client,
                    peer,
                    http,
                    data,
                    child: None,
                    args,
                }
            })
            .collect();
        Self { nodes, dir }
    }

    /// Starts a node that is not one of the first members, and does not wait for it. With `--join` it joins a cluster,
    /// otherwise it begins its own.
    pub fn add(&mut self, args: &[&str]) {
        let id = self.nodes.len() as u16 + 1;
        let [client, peer, http] = free_ports();
        let mut node = Node {
            id,
            client,
            peer,
            http,
            data: self.dir.path().join(format!("node-{id}")),
            child: None,
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
        };
        node.start();
        self.nodes.push(node);
    }

    /// Kills all nodes with SIGKILL, one after the other, starts them and waits until they are ready.
    pub fn restart(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
        for node in &mut self.nodes {
            node.start();
        }
        self.wait_ready();
    }

    pub fn addrs(&self) -> Vec<String> {
        self.nodes.iter().map(Node::addr).collect()
    }

    /// Waits until every running node is ready. After a minute it panics with the node's log.
    pub fn wait_ready(&mut self) {
        let deadline = Instant::now() + Duration::from_secs(60);
        for node in self.nodes.iter_mut() {
            let Some(child) = &mut node.child else { continue };
            while let Err(why) = probe::ready(node.http) {
                let ended = child.try_wait().unwrap();
                if ended.is_some() || Instant::now() > deadline {
                    let log = std::fs::read_to_string(node.data.with_extension("log")).unwrap_or_default();
                    let tail: Vec<&str> = log.lines().rev().take(20).collect();
                    let tail: Vec<&str> = tail.into_iter().rev().collect();
                    panic!(
                        "node {} is not ready: {why}; ended: {ended:?}\n{}",
                        node.id,
                        tail.join("\n")
                    );
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
    }

    /// The node that leads the shard of `slot`, as the first node that answers reports it. `None` if no leader is
    /// known.
    pub fn leader_of(&self, slot: u16) -> Option<usize> {
        let asked = self
            .nodes
            .iter()
            .filter(|node| node.child.is_some())
            .find_map(|node| {
                let mut client = Client::connect(&node.addr(), Duration::from_secs(2)).ok()?;
                // After a choice of the mode, the node lists the leaders, with gaps where it knows none.
                client.command(&[b"QUORATE", b"MODE", b"proxy"]).ok()?;
                let reply = client.command(&[b"CLUSTER", b"SLOTS"]).ok()?;
                let mut map = SlotMap::default();
                map.take(&reply, &node.addr()).then_some(map)
            })?;
        let addr = &asked.addrs()[asked.node_of_slot(slot)?];
        self.nodes.iter().position(|node| node.addr() == *addr)
    }

    /// As [`Cluster::leader_of`], but waits until a leader is known. If none is, the test fails, because a test that
    /// kills leaders must not silently kill another node.
    pub fn wait_leader_of(&self, slot: u16) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            if let Some(node) = self.leader_of(slot) {
                return node;
            }
            assert!(
                Instant::now() < deadline,
                "CLUSTER SLOTS names no leader for slot {slot}"
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn client(&self, node: usize) -> Client {
        Client::connect(&self.nodes[node].addr(), PATIENCE).unwrap()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut child) = node.child.take() {
                let _ = child.kill();
                let _ = child.wait();
            }
        }
        if std::thread::panicking() {
            for node in &self.nodes {
                let log = std::fs::read_to_string(node.log()).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let from = lines.len().saturating_sub(15);
                eprintln!("--- end of node {}'s log\n{}", node.id, lines[from..].join("\n"));
            }
            return;
        }
        // A node outlives the panic of a request, which no test may overlook.
        for node in &self.nodes {
            let log = std::fs::read(node.log()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            let report = log.lines().find(|line| line.contains("a request has met a bug"));
            assert_eq!(report, None, "node {}", node.id);
        }
    }
}

/// Runs a command. Error replies are returned like others.
pub fn ask(client: &mut Client, command: &str) -> Reply {
    let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
    client.command(&words).unwrap()
}

pub fn ok() -> Reply {
    Reply::Simple("OK".to_owned())
}

pub fn bulk(text: &str) -> Reply {
    Reply::Bulk(text.as_bytes().to_vec())
}

/// Runs a command that should end by itself. Returns its exit code and standard error.
pub fn run_to_end(mut command: Command, within: Duration) -> (Option<i32>, String) {
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut pipe = child.stderr.take().unwrap();
    let reader = std::thread::spawn(move || {
        let mut text = String::new();
        let _ = pipe.read_to_string(&mut text);
        text
    });
    let deadline = Instant::now() + within;
    let code = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break status.code();
        }
        if Instant::now() > deadline {
            child.kill().unwrap();
            child.wait().unwrap();
            panic!(
                "still running after {within:?}; it said: {}",
                reader.join().unwrap()
            );
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    (code, reader.join().unwrap())
}

/// A page of the node's HTTP port. The request is repeated if it takes long, because the machine may be busy.
pub fn page(node: &Node, path: &str) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match probe::get(node.http, path) {
            Ok((code, body)) => {
                assert_eq!(code, 200, "{path} of node {}: {body}", node.id);
                return body;
            }
            Err(error) => assert!(Instant::now() < deadline, "{path} of node {}: {error}", node.id),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A value in `/metrics`. `name` is the name without `quorate_`, with labels. Without labels, it is the sum over all of
/// them.
pub fn metric(node: &Node, name: &str) -> f64 {
    let body = page(node, "/metrics");
    let of = |line: &str| {
        let (left, value) = line.strip_prefix("quorate_")?.rsplit_once(' ')?;
        let matches = left == name || left.split_once('{').is_some_and(|(family, _)| family == name);
        matches.then(|| value.parse::<f64>().unwrap())
    };
    let found: Vec<f64> = body.lines().filter_map(of).collect();
    assert!(!found.is_empty(), "no metric {name}");
    found.iter().sum()
}

/// The bytes of all files below a directory. Files that disappear meanwhile are skipped.
pub fn bytes_under(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(about) if about.is_dir() => bytes_under(&entry.path()),
            Ok(about) => about.len(),
            Err(_) => 0,
        })
        .sum()
}

/// All files below a directory.
pub fn files_under(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![dir.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path)
            } else {
                found.push(path)
            }
        }
    }
    found.sort();
    found
}
