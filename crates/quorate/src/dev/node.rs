//! One node of the development cluster: a child process with its log file.

use std::fs::OpenOptions;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::net::TcpListener;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use clap::ValueEnum as _;
use quorate_server::config::RedisMode;
use rustix::process::{Pid, Signal, kill_process};

use super::saved::SavedCluster;

/// Lines of its log that are shown when a node has stopped.
const TAIL_LINES: usize = 12;
/// Unless this variable is set, the nodes split among them the cache size that a single node would use.
const CACHE_BYTES: &str = "QUORATE_CACHE_BYTES";
/// Settings for a single node. In the environment they would affect all nodes.
pub(super) const NOT_INHERITED: [&str; 23] = [
    "QUORATE_CONFIG",
    "QUORATE_DATA",
    "QUORATE_LISTEN",
    "QUORATE_PEER",
    "QUORATE_HTTP",
    "QUORATE_STORE_ID",
    "QUORATE_BOOTSTRAP",
    "QUORATE_BOOTSTRAP_TOKEN",
    "QUORATE_JOIN_TOKEN",
    "QUORATE_JOIN",
    "QUORATE_NEW_CLUSTER",
    "QUORATE_ROLES",
    "QUORATE_ADVERTISE_LISTEN",
    "QUORATE_ADVERTISE_PEER",
    "QUORATE_ADVERTISE_HTTP",
    "QUORATE_GRPC_RAW",
    "QUORATE_GRPC_TXN",
    "QUORATE_ADVERTISE_GRPC_RAW",
    "QUORATE_ADVERTISE_GRPC_TXN",
    "QUORATE_ETCD_LISTEN",
    "QUORATE_ADVERTISE_ETCD",
    "QUORATE_SENTINEL_LISTEN",
    "QUORATE_ADVERTISE_SENTINEL",
];

/// A node's ports, on loopback.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub(super) client: u16,
    pub(super) peer: u16,
    pub(super) http: u16,
    /// For raw and transactional keys. `None` if one of them is taken.
    pub(super) grpc: Option<[u16; 2]>,
    /// For etcd's clients. `None` if it is taken.
    pub(super) etcd: Option<u16>,
    /// `None` if it is taken, or if the node is not to be a Sentinel.
    pub(super) sentinel: Option<u16>,
}

impl Ports {
    /// The ports of node `n`, counted from 0, in a cluster of `nodes` nodes.
    pub(super) fn of(base: u16, n: u16, nodes: u16, is_sentinel: bool) -> Self {
        let grpc = [base + 50 + n, base + 150 + n];
        let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
        // In a large cluster, the gRPC ports may collide with other nodes' ports.
        let has_grpc = (nodes..100).contains(&(50 + n)) && grpc.into_iter().all(is_free);
        let has_etcd = nodes <= 20 && is_free(base + 70 + n);
        let has_sentinel = is_sentinel && (nodes..50).contains(&(30 + n)) && is_free(base + 30 + n);
        Self {
            client: base + n,
            peer: base + 100 + n,
            http: base + 200 + n,
            grpc: has_grpc.then_some(grpc),
            etcd: has_etcd.then_some(base + 70 + n),
            sentinel: has_sentinel.then_some(base + 30 + n),
        }
    }
}

/// A child process.
///
/// Its standard input is a pipe, and it stops when the pipe closes. That happens however `dev` ends, even by SIGKILL,
/// so no node is left behind.
pub(super) struct Node {
    id: u16,
    ports: Ports,
    child: Child,
    log: PathBuf,
    /// The length of the log when the child was started. Earlier lines belong to another run.
    log_from: u64,
    ended: Option<ExitStatus>,
    /// Whether its end was reported.
    reported: bool,
}

impl Node {
    /// Starts node `id`. `all` has the ports of all nodes.
    pub(super) fn start(
        id: u16,
        data: &Path,
        all: &[Ports],
        saved: &SavedCluster,
        mode: RedisMode,
    ) -> Result<Self, String> {
        let ports = all[usize::from(id) - 1];
        let log = data.join(format!("node-{id}.log"));
        let cannot = |what: &str, error: &dyn std::fmt::Display| format!("cannot {what}: {error}");
        let out = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&log)
            .map_err(|e| cannot(&format!("write {}", log.display()), &e))?;
        let log_from = out.metadata().map_or(0, |meta| meta.len());
        let err = out.try_clone().map_err(|e| cannot("share the log file", &e))?;
        let layout = saved.layout;
        let first = usize::from(layout.first_members());
        let mut first_start = Vec::new();
        if usize::from(id) > first {
            first_start.push(("--join", format!("127.0.0.1:{}", all[0].client)));
        } else if first == 1 {
            if !Self::is_formatted(id, data) {
                // The directory belongs to `dev`. A user who removes it wants a new cluster.
                first_start.push(("--new-cluster", "on".to_owned()));
                first_start.extend(saved.shards_flag());
            }
        } else if !saved.bootstrap_token.is_empty() {
            let members = all[..first].iter().enumerate();
            let members = members.map(|(n, p)| format!("{}=127.0.0.1:{}", n + 1, p.peer));
            first_start.extend(saved.shards_flag());
            first_start.push(("--store-id", id.to_string()));
            first_start.push(("--bootstrap", members.collect::<Vec<_>>().join(",")));
            first_start.push(("--bootstrap-token", saved.bootstrap_token.clone()));
        }
        let mode = mode
            .to_possible_value()
            .map(|v| v.get_name().to_owned())
            .unwrap_or_default();

        let exe = std::env::current_exe().map_err(|e| cannot("find the own executable", &e))?;
        let mut command = Command::new(exe);
        if std::env::var_os(CACHE_BYTES).is_none() {
            let mib = quorate_server::for_cache_mib(all.len() as u64);
            command.env(CACHE_BYTES, format!("{mib}MiB"));
        }
        command
            .arg("serve")
            .arg("--exit-with-stdin")
            .arg("--data")
            .arg(data.join(format!("node-{id}")));
        for (flag, value) in [
            ("--roles", layout.roles(id).to_owned()),
            ("--listen", format!("127.0.0.1:{}", ports.client)),
            ("--peer", format!("127.0.0.1:{}", ports.peer)),
            ("--http", format!("127.0.0.1:{}", ports.http)),
            ("--redis-mode", mode),
        ]
        .into_iter()
        .chain(first_start)
        {
            command.arg(flag).arg(value);
        }
        for (flag, port) in ["--grpc-raw", "--grpc-txn"]
            .into_iter()
            .zip(ports.grpc.into_iter().flatten())
            .chain(ports.etcd.map(|port| ("--etcd-listen", port)))
            .chain(ports.sentinel.map(|port| ("--sentinel-listen", port)))
        {
            command.arg(flag).arg(format!("127.0.0.1:{port}"));
        }
        for name in NOT_INHERITED {
            command.env_remove(name);
        }
        // The child gets its own process group, so that Ctrl-C in the terminal reaches only `dev`. That stops the nodes
        // once; a node that gets two signals ends at once.
        let child = command
            .stdin(Stdio::piped())
            .stdout(out)
            .stderr(err)
            .process_group(0)
            .spawn()
            .map_err(|e| cannot(&format!("start node {id}"), &e))?;
        Ok(Self {
            id,
            ports,
            child,
            log,
            log_from,
            ended: None,
            reported: false,
        })
    }

    /// Whether the directory of node `id` has a store.
    pub(super) fn is_formatted(id: u16, data: &Path) -> bool {
        data.join(format!("node-{id}")).join("STORE").exists()
    }

    pub(super) fn id(&self) -> u16 {
        self.id
    }

    pub(super) fn ports(&self) -> Ports {
        self.ports
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn log(&self) -> &Path {
        &self.log
    }

    /// Whether the node was running at the last check.
    pub(super) fn is_running(&self) -> bool {
        self.ended.is_none()
    }

    /// Checks whether the node is running.
    pub(super) fn check_running(&mut self) -> bool {
        if self.ended.is_none() {
            // This fails only if there is no such child, which is impossible before its end was noticed.
            self.ended = self.child.try_wait().unwrap_or(None);
        }
        self.ended.is_none()
    }

    /// Checks whether the node is running. The first time that it is not, returns how it ended and the end of its log.
    pub(super) fn newly_dead(&mut self) -> Option<String> {
        if self.check_running() || self.reported {
            return None;
        }
        self.reported = true;
        let status = self.ended?;
        let how = match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit code {code}"),
            (None, Some(signal)) => format!("signal {signal}"),
            (None, None) => status.to_string(),
        };
        let mut text = format!("\nnode {} (pid {}) stopped: {how}", self.id, self.pid());
        match self.tail() {
            Ok(tail) if tail.is_empty() => text.push_str("; it logged nothing"),
            Ok(tail) => {
                text.push_str(&format!("; the end of {}:", self.log.display()));
                for line in tail {
                    text.push_str("\n  | ");
                    text.push_str(&line);
                }
            }
            Err(error) => text.push_str(&format!("; its log cannot be read: {error}")),
        }
        Some(text)
    }

    /// Asks the node to stop.
    pub(super) fn terminate(&mut self) {
        if self.check_running() {
            // The end of the child was not noticed yet, so the pid still belongs to it. If it has ended since, there is
            // nothing to do.
            let _ = kill_process(Pid::from_child(&self.child), Signal::TERM);
        }
    }

    /// Kills the node, and waits until it has ended.
    pub(super) fn kill(&mut self) {
        let _ = self.child.kill();
        self.ended = self.child.wait().ok();
    }

    fn tail(&self) -> std::io::Result<Vec<String>> {
        let mut file = std::fs::File::open(&self.log)?;
        let end = file.metadata()?.len();
        file.seek(SeekFrom::Start(self.log_from.max(end.saturating_sub(16 * 1024))))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<&str> = text.lines().collect();
        let from = lines.len().saturating_sub(TAIL_LINES);
        Ok(lines[from..].iter().map(|line| (*line).to_owned()).collect())
    }
}
