//! What a new user does: `dev`, a client on each port, Ctrl-C, and `dev` again in the same directory.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use quorate::client::{Client, Reply};
use quorate::dev::probe;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{PATIENCE, bulk, ok, quorate};

/// A running `dev`, and the lines that it prints.
struct Dev {
    child: Child,
    lines: mpsc::Receiver<String>,
    base: u16,
}

impl Dev {
    fn start(data: &Path, base: u16, more: &[&str]) -> Self {
        Self::start_as(quorate(), data, base, more)
    }

    fn start_as(mut command: Command, data: &Path, base: u16, more: &[&str]) -> Self {
        command
            .arg("dev")
            .arg("--data")
            .arg(data)
            .args(["--base-port", &base.to_string()])
            .args(more);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let out = child.stdout.take().unwrap();
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in BufReader::new(out).lines() {
                let Ok(line) = line else { break };
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        Self { child, lines, base }
    }

    /// Waits for a line that begins with `text`. Returns all lines up to it.
    fn wait_for(&self, text: &str) -> Vec<String> {
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut seen = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) => {
                    seen.push(line);
                    if seen.last().is_some_and(|line| line.starts_with(text)) {
                        return seen;
                    }
                }
                Err(error) => panic!("no `{text}` ({error}) in:\n{}", seen.join("\n")),
            }
        }
    }

    fn client(&self, node: u16) -> Client {
        Client::connect(&format!("127.0.0.1:{}", self.base + node), PATIENCE).unwrap()
    }

    fn stop(mut self, signal: Signal) -> Option<i32> {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        self.child.wait().unwrap().code()
    }

    fn any_port_is_open(&self) -> bool {
        (0..3).any(|n| probe::get(self.base + 200 + n, "/healthz").is_ok())
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The nodes stop by themselves.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn free_base() -> u16 {
    quorate_testing::turn::beside_others();
    quorate_testing::ports::block().start
}

#[test]
fn set_on_one_node_read_on_the_others_and_find_it_again() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("cluster");
    let base = free_base();

    // The first node goes without gRPC.
    let _taken = std::net::TcpListener::bind(("127.0.0.1", base + 150)).unwrap();
    let dev = Dev::start(&data, base, &[]);
    let table = dev.wait_for("ready after").join("\n");
    for port in [base, base + 101, base + 202] {
        assert!(table.contains(&format!("127.0.0.1:{port}")), "{table}");
    }
    let hints = dev.wait_for("Ctrl-C").join("\n");
    assert!(hints.contains(&format!("{} for raw keys", base + 51)), "{hints}");
    let sentinels = [30, 31, 32].map(|port| format!("127.0.0.1:{}", base + port));
    let line = format!(
        "Sentinel clients use {} and the master name mymaster",
        sentinels.join(",")
    );
    assert!(hints.contains(&line), "{hints}");
    let role = Client::connect(&sentinels[2], PATIENCE)
        .unwrap()
        .command(&[b"ROLE"]);
    assert!(matches!(role.unwrap(), Reply::Array(role) if role[0] == bulk("sentinel")));
    assert!(
        hints.contains(&format!("Applications use redis://127.0.0.1:{base}")),
        "{hints}"
    );
    assert_eq!(
        dev.client(0).command(&[b"SET", b"greeting", b"hello"]).unwrap(),
        ok()
    );
    for node in 1..3 {
        assert_eq!(
            dev.client(node).command(&[b"GET", b"greeting"]).unwrap(),
            bulk("hello")
        );
    }

    // Other commands, on the same cluster.
    let live = format!("127.0.0.1:{}", base + 1);
    // No node listens on port 1, so the next endpoint is asked.
    let endpoints = format!("127.0.0.1:1,{live}");
    let run = |args: &[&str]| {
        let output = quorate()
            .args(args)
            .args(["--endpoints", &endpoints])
            .output()
            .unwrap();
        (output.status.code(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(run(&["put", "k", "-5"]), (Some(0), "OK\n".to_owned()));
    assert_eq!(run(&["append", "k", "0"]), (Some(0), "3\n".to_owned()));
    assert_eq!(run(&["get", "k"]), (Some(0), "-50".to_owned()));
    assert_eq!(run(&["delete", "k", "absent"]), (Some(0), "1\n".to_owned()));
    assert_eq!(run(&["get", "k"]), (Some(1), String::new()));
    let bench = [
        "bench",
        "--ops",
        "500",
        "--warmup",
        "0",
        "--clients",
        "4",
        "--fill",
        "--keys",
        "20",
        "--json",
    ];
    let output = quorate()
        .args(bench)
        .args(["--endpoints", &live])
        .output()
        .unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0), "{report}");
    assert!(
        report.contains("\"ops\":500") && report.contains("\"errors\":0"),
        "{report}"
    );

    assert_eq!(dev.stop(Signal::INT), Some(0));

    let dev = Dev::start(&data, base, &[]);
    let table = dev.wait_for("ready after").join("\n");
    assert!(table.contains("existing data"), "{table}");
    assert_eq!(
        dev.client(2).command(&[b"GET", b"greeting"]).unwrap(),
        bulk("hello")
    );
    let second = quorate()
        .args(["dev", "--base-port", &base.to_string(), "--data"])
        .arg(&data)
        .output()
        .unwrap();
    let said = String::from_utf8(second.stderr).unwrap();
    assert_eq!(second.status.code(), Some(1));
    assert!(
        said.contains(&format!("port {base}")) && said.contains("in use"),
        "{said}"
    );
    let elsewhere = dir.path().join("elsewhere");
    let third = quorate()
        .args(["dev", "--base-port", &base.to_string(), "--data"])
        .arg(&elsewhere)
        .output()
        .unwrap();
    assert_eq!((third.status.code(), elsewhere.exists()), (Some(1), false));
    assert_eq!(dev.stop(Signal::TERM), Some(0));
}

#[test]
fn controllers_and_groups_have_nodes_of_their_own() {
    let dir = tempfile::tempdir().unwrap();
    let (data, base) = (dir.path().join("cluster"), free_base());
    let layout = [
        "--controllers",
        "1",
        "--groups",
        "2",
        "--stores",
        "1",
        "--shards",
        "2",
    ];
    let dev = Dev::start(&data, base, &layout);
    let table = dev.wait_for("ready after ").join("\n");
    assert!(
        table.contains(" controller ") && table.contains(" group 2 "),
        "{table}"
    );
    assert_eq!(dev.client(2).command(&[b"SET", b"k", b"v"]).unwrap(), ok());
    let endpoint = format!("127.0.0.1:{base}");
    let listed = |what: &str| -> serde_json::Value {
        let command = ["ctl", "--endpoints", &endpoint, what, "--json"];
        let output = quorate().args(command).output().unwrap();
        serde_json::from_slice(&output.stdout).unwrap()
    };
    let groups = serde_json::json!([
        {"group": 1, "stores": [2], "shards": 1},
        {"group": 2, "stores": [3], "shards": 1},
    ]);
    assert_eq!(listed("config")["groups"], groups);
    let held: Vec<_> = listed("shards")
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["stores"][0].clone())
        .collect();
    assert_eq!(held.len(), 3);
    assert!(
        [1, 2, 3]
            .iter()
            .all(|store| held.contains(&serde_json::json!(store))),
        "{held:?}"
    );
    assert_eq!(dev.stop(Signal::INT), Some(0));

    // The second run finds the layout without flags.
    let dev = Dev::start(&data, base, &[]);
    dev.wait_for("ready after ");
    assert_eq!(dev.client(1).command(&[b"GET", b"k"]).unwrap(), bulk("v"));
    assert_eq!(listed("config")["groups"], groups);
    assert_eq!(dev.stop(Signal::TERM), Some(0));
    let other = quorate()
        .args(["dev", "--stores", "5", "--data"])
        .arg(&data)
        .output()
        .unwrap();
    let said = String::from_utf8(other.stderr).unwrap();
    assert!(said.contains("1 controllers and 2 groups of 1 stores"), "{said}");
}

#[test]
fn a_dead_node_is_reported_and_no_node_outlives_dev() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), free_base(), &["--shards", "2"]);
    let lines = dev.wait_for("ready after");
    let row = lines
        .iter()
        .find(|line| line.trim_start().starts_with("2 "))
        .expect("the row of node 2");
    let pid: i32 = row.split_whitespace().nth(4).unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    let told = dev.wait_for("the other nodes continue").join("\n");
    assert!(told.contains("node 2") && told.contains("signal 9"), "{told}");
    // Two of the three nodes still serve.
    let deadline = Instant::now() + PATIENCE;
    while dev.client(0).command(&[b"SET", b"k", b"v"]).unwrap() != ok() {
        assert!(Instant::now() < deadline, "the remaining two nodes do not serve");
    }
    assert!(matches!(
        dev.client(2).command(&[b"GET", b"k"]).unwrap(),
        Reply::Bulk(_)
    ));

    assert!(
        told.ends_with(&format!("kill -USR1 {}", dev.child.id())),
        "{told}"
    );
    kill_process(Pid::from_child(&dev.child), Signal::USR1).unwrap();
    dev.wait_for("node 2 runs again");
    crate::support::until("node 2 is ready", || probe::ready(dev.base + 201).is_ok());

    kill_process(Pid::from_child(&dev.child), Signal::KILL).unwrap();
    let deadline = Instant::now() + PATIENCE;
    while dev.any_port_is_open() {
        assert!(Instant::now() < deadline, "nodes still run after dev has ended");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Nodes use what is newer than version 1 of a cluster once all of them know it, which they tell each other.
#[test]
fn three_nodes_serve_all_types_transactions_and_databases() {
    let dir = tempfile::tempdir().unwrap();
    let dev = Dev::start(dir.path(), free_base(), &["--shards", "2"]);
    dev.wait_for("ready after");
    let ask = |client: &mut Client, line: &str| {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        client.command(&words).unwrap()
    };
    let (mut one, mut other) = (dev.client(0), dev.client(1));
    let deadline = Instant::now() + PATIENCE;
    while ask(&mut one, "SELECT 1") != ok() || ask(&mut other, "SELECT 1") != ok() {
        assert!(Instant::now() < deadline, "the cluster does not switch");
        std::thread::sleep(Duration::from_millis(50));
    }
    assert_eq!(ask(&mut one, "HSET h field value"), Reply::Int(1));
    assert_eq!(ask(&mut other, "HGET h field"), bulk("value"));
    assert_eq!(ask(&mut one, "MULTI"), ok());
    ask(&mut one, "RPUSH list a b");
    ask(&mut one, "INCR counter");
    let done = Reply::Array(vec![Reply::Int(2), Reply::Int(1)]);
    assert_eq!(ask(&mut one, "EXEC"), done);
    assert_eq!(ask(&mut other, "SELECT 0"), ok());
    assert_eq!(ask(&mut other, "EXISTS h"), Reply::Int(0));
    assert_eq!(ask(&mut other, "SADD s x"), Reply::Int(1));
}

/// The directory belongs to `dev`. A user who removes a part of it wants it to be created again.
#[test]
fn a_removed_directory_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    let (data, base) = (dir.path().join("cluster"), free_base());
    for removed in [None, Some(data.join("node-1")), Some(data.clone())] {
        if let Some(removed) = removed {
            std::fs::remove_dir_all(removed).unwrap();
        }
        let dev = Dev::start(&data, base, &["--stores", "1"]);
        dev.wait_for("ready after");
        assert_eq!(dev.client(0).command(&[b"EXISTS", b"k"]).unwrap(), Reply::Int(0));
        assert_eq!(dev.client(0).command(&[b"SET", b"k", b"v"]).unwrap(), ok());
        assert_eq!(dev.stop(Signal::TERM), Some(0));
    }
}

#[test]
fn each_variable_is_taken_or_named() {
    let dir = tempfile::tempdir().unwrap();
    let errors = dir.path().join("errors");
    let mut command = quorate();
    command.stderr(std::fs::File::create(&errors).unwrap()).envs([
        ("QUORATE_REDIS_MODE", "single"),
        ("QUORATE_SHARDS", "2"),
        ("QUORATE_STORE_ID", "7"),
        ("QUORATE_COLOUR", "red"),
    ]);
    let dev = Dev::start_as(command, &dir.path().join("cluster"), free_base(), &[]);
    assert!(dev.wait_for("Ctrl-C")[0].contains(" 2 shards"));
    assert_eq!(
        dev.client(0).command(&[b"QUORATE", b"MODE"]).unwrap(),
        bulk("single")
    );
    let errors = std::fs::read_to_string(errors).unwrap();
    for warning in ["QUORATE_STORE_ID is ignored", "QUORATE_COLOUR is no setting"] {
        assert!(errors.contains(warning), "{errors}");
    }
}
