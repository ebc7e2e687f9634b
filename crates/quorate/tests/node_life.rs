//! How a node starts, stops, and refuses to start.
//!
//! Codes such as P7 name rules in `docs/internals/rules.md`.

use std::time::Duration;

use quorate::client::Reply;
use rustix::process::Signal;

use crate::support::tokens::{Load, Reader, judge};
use crate::support::{Cluster, ask, bulk, files_under, free_ports, ok, quorate, run_to_end, until};

const REFUSAL: Duration = Duration::from_secs(30);
/// The 7 s within which a node stops (docs/operations.md), and some for a busy machine.
const END: Duration = Duration::from_secs(10);

/// The node must exit with code 1, and print one line that begins with the program's name.
fn assert_refused(code: Option<i32>, said: &str, about: &[&str]) {
    let last = said.lines().last().unwrap_or_default();
    assert_eq!(code, Some(1), "{said}");
    assert!(last.starts_with("quorate: "), "{said}");
    for word in about {
        assert!(
            last.to_lowercase().contains(&word.to_lowercase()),
            "no `{word}` in: {last}"
        );
    }
}

#[test]
fn sigterm_ends_a_node_with_code_0_and_loses_nothing() {
    let mut cluster = Cluster::start(3, &[]);
    let addrs = cluster.addrs();
    let load = Load::start(&addrs, 8, 0);
    load.wait_progress(5, Duration::from_secs(30));
    for node in 0..3 {
        cluster.nodes[node].signal(Signal::TERM);
        let status = cluster.nodes[node].wait_exit(END);
        assert_eq!(status.code(), Some(0), "node {}", node + 1);
        cluster.nodes[node].start();
        cluster.wait_ready();
        load.wait_progress(3, Duration::from_secs(30));
    }
    let mut reader = Reader::new(&addrs);
    judge(&load.finish(), |key| reader.read(key)).check();
}

#[test]
fn a_node_alone_forms_a_cluster_and_finds_its_data_again() {
    let mut cluster = Cluster::start(1, &[]);
    assert_eq!(ask(&mut cluster.client(0), "SET k v"), ok());
    cluster.nodes[0].signal(Signal::TERM);
    assert_eq!(cluster.nodes[0].wait_exit(END).code(), Some(0));
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET k"), bulk("v"));
}

/// P7: only `--bootstrap` or the cluster that a node joins can give it an id.
#[test]
fn a_store_id_is_not_taken_from_a_flag() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = quorate();
    command
        .args(["serve", "--store-id", "2", "--data"])
        .arg(dir.path().join("empty"));
    for (flag, port) in ["--listen", "--peer", "--http"].iter().zip(free_ports::<3>()) {
        command.arg(flag).arg(format!("127.0.0.1:{port}"));
    }
    let (code, said) = run_to_end(command, REFUSAL);
    assert_refused(code, &said, &["--bootstrap", "empty"]);
}

/// P7: store 1 dials no other store, and store 3 dials all. Both must be refused before they write anything.
#[test]
fn x_04_a_wiped_store_is_refused_before_it_is_formatted_again() {
    let mut cluster = Cluster::start(3, &[]);
    for (node, store) in [(0, "store 1 is known here"), (2, "store 3 is known here")] {
        cluster.nodes[node].kill();
        let data = cluster.nodes[node].data.clone();
        let kept = data.with_extension("kept");
        std::fs::rename(&data, &kept).unwrap();
        let (code, said) = run_to_end(cluster.nodes[node].command(), REFUSAL);
        assert_refused(
            code,
            &said,
            &["--bootstrap refused", store, &data.display().to_string()],
        );
        assert!(!data.exists(), "nothing was written");
        // With its old directory the store is accepted again.
        std::fs::rename(&kept, &data).unwrap();
        cluster.nodes[node].start();
        cluster.wait_ready();
    }
}

#[test]
fn a_node_without_a_quorum_answers_within_the_deadline() {
    let mut cluster = Cluster::start(3, &["--request-timeout-ms", "500"]);
    // A sync may take longer than that.
    until("the cluster serves", || {
        ask(&mut cluster.client(0), "SET k v") == ok()
    });
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    // At first the node still leads some shards, and writes to those are unknown. Later it leads none.
    // After a while it closes its connections once, for the sake of Sentinel's clients.
    let ask_anew = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        let attempt = || cluster.client(0).command(&words);
        attempt().or_else(|_| attempt()).unwrap()
    };
    for key in 0..5 {
        let write = error_of(ask_anew(&format!("SET key-{key} v")));
        assert!(
            write.starts_with("UNKNOWN ") || write.starts_with("NOTAPPLIED "),
            "{write}"
        );
        let read = error_of(ask_anew(&format!("GET key-{key}")));
        assert!(read.starts_with("CLUSTERDOWN "), "{read}");
    }
    assert_eq!(ask_anew("PING"), Reply::Simple("PONG".into()));
}

fn error_of(reply: Reply) -> String {
    match reply {
        Reply::Error(text) => text,
        other => panic!("{other:?} instead of an error"),
    }
}

#[test]
fn a_directory_in_use_is_refused() {
    let cluster = Cluster::start(1, &[]);
    // The node gets other ports, so that only the directory is in use.
    let (code, said) = run_to_end(cluster.nodes[0].command_on(free_ports()), REFUSAL);
    assert_refused(
        code,
        &said,
        &["in use", &cluster.nodes[0].data.display().to_string()],
    );
}

#[test]
fn a_directory_of_another_store_is_refused() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.nodes[0].kill();
    let mut command = quorate();
    command
        .args(["serve", "--store-id", "2", "--data"])
        .arg(&cluster.nodes[0].data);
    for (flag, port) in ["--listen", "--peer", "--http"].iter().zip(free_ports::<3>()) {
        command.arg(flag).arg(format!("127.0.0.1:{port}"));
    }
    let (code, said) = run_to_end(command, REFUSAL);
    assert_refused(
        code,
        &said,
        &["store 1", &cluster.nodes[0].data.display().to_string()],
    );
}

#[test]
fn a_directory_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.nodes[0].kill();
    let mut other = Cluster::prepare(1, &[]);
    std::fs::rename(&cluster.nodes[0].data, &other.nodes[0].data).unwrap();
    other.nodes[0].start();
    let status = other.nodes[0].wait_exit(REFUSAL);
    let said = std::fs::read_to_string(other.nodes[0].log()).unwrap();
    assert_refused(
        status.code(),
        &said,
        &["cluster", &other.nodes[0].data.display().to_string()],
    );
}

/// Damages the first bytes of each of our files, one after the other. (Our files begin with our magic number; spare
/// files are left out.) The node must refuse to start and name the file.
#[test]
fn a_damaged_file_is_refused_by_name() {
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    for n in 0..100 {
        assert_eq!(ask(&mut client, &format!("SET key-{n} value-{n}")), ok());
    }
    drop(client);
    cluster.nodes[0].signal(Signal::TERM);
    cluster.nodes[0].wait_exit(END);

    let ours: Vec<_> = files_under(&cluster.nodes[0].data)
        .into_iter()
        .filter(|path| std::fs::read(path).is_ok_and(|bytes| bytes.len() >= 32 && bytes.starts_with(b"QUOR")))
        .filter(|path| {
            !path
                .file_name()
                .is_some_and(|name| name.to_string_lossy().contains("spare-"))
        })
        .collect();
    assert!(ours.len() >= 2, "the identity and the log at least: {ours:?}");
    for path in ours {
        let whole = std::fs::read(&path).unwrap();
        let mut damaged = whole.clone();
        // Behind the magic number: the version, the identity or their checksum.
        damaged[13] ^= 0x40;
        std::fs::write(&path, &damaged).unwrap();
        let (code, said) = run_to_end(cluster.nodes[0].command(), REFUSAL);
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        assert_refused(code, &said, &[&name]);
        std::fs::write(&path, &whole).unwrap();
    }
    cluster.nodes[0].start();
    cluster.wait_ready();
    assert_eq!(ask(&mut cluster.client(0), "GET key-99"), bulk("value-99"));
}

#[test]
fn invalid_settings_are_usage_errors_that_name_the_range() {
    let cases: [(&[&str], &[&str]); 5] = [
        (&["serve"], &["--data"]),
        (
            &["serve", "--data", "x", "--tick-ms", "1"],
            &["tick_ms", "from 5 to 1000"],
        ),
        (
            &["serve", "--data", "x", "--listen", "nowhere"],
            &["--listen", "HOST:PORT"],
        ),
        (&["serve", "--data", "x", "--log-level", "=loud="], &["log_level"]),
        (
            &["serve", "--config", "/nonexistent.toml"],
            &["/nonexistent.toml"],
        ),
    ];
    for (args, about) in cases {
        let mut command = quorate();
        command.args(args);
        let (code, said) = run_to_end(command, REFUSAL);
        assert_eq!(code, Some(2), "{said}");
        for word in about {
            assert!(said.contains(word), "no `{word}` in: {said}");
        }
    }
}

#[test]
fn flags_come_before_variables_and_these_before_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.toml");
    std::fs::write(&file, "data = \"x\"\ntick_ms = 3\n").unwrap();
    let mut command = quorate();
    command.args(["serve", "--config"]).arg(&file);
    let mut is_refused = |args: &[&str], variable: Option<&str>, value: &str| {
        command.args(args);
        if let Some(variable) = variable {
            command.env("QUORATE_TICK_MS", variable);
        }
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(&format!("tick_ms is {value}, ")), "{said}");
    };
    is_refused(&[], None, "3");
    is_refused(&[], Some("2"), "2");
    is_refused(&["--tick-ms", "1"], None, "1");
}
