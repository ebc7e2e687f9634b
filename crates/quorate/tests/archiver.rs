//! `quorate archive` and `backup verify` as processes: signals, exit codes, a second archiver, damage and pruning.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate::client::Reply;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::http::http;
use crate::support::{Cluster, PATIENCE, ask, metric, ok, page, quorate, run_to_end, until};

const WITHIN: Duration = Duration::from_secs(60);

/// A process that is killed when this is dropped.
pub(crate) struct Archiver(Child);

impl Archiver {
    pub(crate) fn start(cluster: &Cluster, destination: &Path, flags: &[&str]) -> Self {
        let mut command = archive(cluster, destination);
        Self(command.args(flags).stderr(Stdio::null()).spawn().unwrap())
    }

    pub(crate) fn terminate(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap().code()
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn archive(cluster: &Cluster, destination: &Path) -> Command {
    let mut command = quorate();
    command
        .arg("archive")
        .arg(destination)
        .args(["--endpoints", &cluster.addrs().join(",")]);
    command
}

/// The exit code and the report of `backup verify`.
fn verify(destination: &Path) -> (Option<i32>, Value) {
    let output = quorate()
        .args(["backup", "verify", "--json"])
        .arg(destination)
        .output()
        .unwrap();
    (
        output.status.code(),
        serde_json::from_slice(&output.stdout).unwrap_or_default(),
    )
}

/// Writes to the cluster until the archive is sound and its report is as wanted.
pub(crate) fn verified(cluster: &Cluster, destination: &Path, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let (mut client, mut found) = (cluster.client(0), (None, Value::Null));
    until("the archive is as wanted", || {
        assert_eq!(ask(&mut client, "SET greeting hello"), ok());
        found = verify(destination);
        found.0 == Some(0) && is_wanted(&found.1)
    });
    found.1
}

#[track_caller]
fn assert_refused(command: Command, code: i32, why: &str) {
    let (status, error) = run_to_end(command, WITHIN);
    assert!(status == Some(code) && error.contains(why), "{status:?}: {error}");
}

#[test]
fn an_archiver_stops_resumes_and_recovers_from_damage_with_new_bases() {
    let cluster = Cluster::alone();
    let destination = cluster.dir.path().join("archive");
    let archiver = Archiver::start(&cluster, &destination, &[]);
    let first = verified(&cluster, &destination, |_| true);
    assert_refused(archive(&cluster, &destination), 1, "another archiver is writing");
    assert_eq!(archiver.terminate(), Some(0));
    assert_refused(
        archive(&Cluster::alone(), &destination),
        1,
        "this is the archive of cluster",
    );

    let archiver = Archiver::start(&cluster, &destination, &["--new-bases"]);
    let renewed = verified(&cluster, &destination, |report| report["checkpoints"] == 2);
    // The new checkpoint has times of its own only some rounds later.
    let pieces = renewed["pieces"].as_u64().unwrap() + 3;
    let second = verified(&cluster, &destination, |report| {
        report["pieces"].as_u64() >= Some(pieces)
    });
    assert_eq!(archiver.terminate(), Some(0));
    assert_eq!(second["times"].as_array().unwrap().len(), 1, "{second}");
    assert_eq!(second["times"][0]["from"], first["times"][0]["from"]);

    let printed = quorate()
        .args(["debug", "archive", "--piece", "1"])
        .arg(&destination)
        .output()
        .unwrap();
    let printed = String::from_utf8(printed.stdout).unwrap();
    assert!(
        printed.starts_with("piece 1, ") && printed.contains("Base"),
        "{printed}"
    );

    fs::write(destination.join("pieces/000000000/001"), "QRTA and then nonsense").unwrap();
    let (code, damaged) = verify(&destination);
    assert_eq!(code, Some(1));
    assert_eq!(
        damaged["problems"][0],
        "pieces/000000000/001 is damaged: its checksum is wrong"
    );
    assert!(
        damaged["times"][0]["from-ms"].as_u64() > first["times"][0]["to-ms"].as_u64(),
        "{damaged}"
    );

    // Pruning removes the damaged piece with its checkpoint.
    let archiver = Archiver::start(&cluster, &destination, &["--retention", "1s"]);
    verified(&cluster, &destination, |_| {
        !destination.join("pieces/000000000/001").exists()
    });
    assert_eq!(archiver.terminate(), Some(0));

    let has_age = || page(&cluster.nodes[0], "/metrics").contains("\nquorate_archive_age_seconds ");
    until("the node reports the archive's age", has_age);
    for (flags, code, text) in [(&[][..], 2, "--all"), (&["--all"], 0, "has forgotten")] {
        assert!(has_age());
        let mut forget = quorate();
        forget.args(["archive", "--forget", "--endpoints", &cluster.nodes[0].addr()]);
        forget.args(flags);
        assert_refused(forget, code, text);
    }
    until("the node reports no age", || !has_age());
}

#[test]
fn a_cluster_that_is_rebuilt_with_its_token_does_not_continue_the_old_logs() {
    let mut cluster = Cluster::prepare_each(1, 1, &[], |_, peers| peers.to_vec());
    let destination = cluster.dir.path().join("archive");
    // The second log is longer than the first, and so seems to continue it.
    for writes in [1, 50] {
        cluster.nodes[0].start();
        cluster.wait_ready();
        let mut client = cluster.client(0);
        (0..writes).for_each(|_| assert_eq!(ask(&mut client, &format!("SET {writes} 1")), ok()));
        let archiver = Archiver::start(&cluster, &destination, &[]);
        until("the archiver has reported", || {
            http(&cluster.nodes[0], "GET", "/v1/health", "").1["archives"][0]["restorable"] == true
        });
        // Asking the controller takes no permission beyond those of a backup.
        assert_eq!(
            ask(&mut client, "ACL SETUSER archiver on >pw %R~* +quorate|backup"),
            ok()
        );
        assert_eq!(ask(&mut client, "AUTH archiver pw"), ok());
        let listed = ask(&mut client, "QUORATE ARCHIVE LIST");
        assert!(
            matches!(&listed, quorate::client::Reply::Array(rows) if rows.len() == 1),
            "{listed:?}"
        );
        assert_eq!(archiver.terminate(), Some(0));
        cluster.nodes[0].kill();
        fs::remove_dir_all(&cluster.nodes[0].data).unwrap();
    }
    let (code, report) = verify(&destination);
    let ranges = report["times"].as_array().unwrap().len();
    assert_eq!((code, ranges), (Some(0), 2), "{report}");

    // The newest time lacks what was lost, so a restore asks which time is meant.
    cluster.nodes[0].start();
    cluster.wait_ready();
    let restore = |flags: &[&str]| {
        let mut command = quorate();
        command.arg("restore").arg(&destination).args(flags);
        command.args(["--existing=keep", "--endpoints", &cluster.nodes[0].addr()]);
        run_to_end(command, PATIENCE)
    };
    let (code, said) = restore(&[]);
    assert!(
        code == Some(1) && said.contains("may have been rebuilt"),
        "{said}"
    );
    let times = said
        .split("--at ")
        .skip(1)
        .filter_map(|rest| rest.split(' ').next());
    let restored = times.map(|time| {
        assert_eq!(restore(&["--at", time]).0, Some(0), "{time}");
        ["EXISTS 1", "EXISTS 50"].map(|command| ask(&mut cluster.client(0), command) == Reply::Int(1))
    });
    assert_eq!(Vec::from_iter(restored), [[true, false], [true, true]]);
}

/// Waits until `ctl status`, `/v1/health` and the metrics all have exactly these kinds of findings.
fn judged(cluster: &Cluster, kinds: &[&str], is_wanted: impl Fn(&Value) -> bool) {
    let node = &cluster.nodes[0];
    until(&format!("the findings are {kinds:?}"), || {
        let printed = quorate()
            .args(["ctl", "status", "--json", "--endpoints", &node.addr()])
            .output()
            .unwrap();
        let documents = [
            serde_json::from_slice(&printed.stdout).unwrap(),
            http(node, "GET", "/v1/health", "").1,
        ];
        let agrees = |document: &Value| {
            let findings = document["findings"].as_array().unwrap().iter();
            findings
                .map(|finding| finding["kind"].as_str().unwrap())
                .eq(kinds.iter().copied())
                && is_wanted(document)
        };
        let metrics = page(node, "/metrics");
        printed.status.success()
            && documents.iter().all(agrees)
            && metrics.contains(&format!("\nquorate_health_level_number {}\n", kinds.len().min(1)))
            && kinds
                .iter()
                .all(|kind| metrics.contains(&format!("quorate_health_findings{{kind=\"{kind}\"}} 1")))
    });
}

#[test]
fn the_verdict_covers_each_archive_and_the_holds() {
    let cluster = Cluster::alone_with(&["--replicas", "1"]);
    let destinations = ["one", "two"].map(|name| cluster.dir.path().join(name));
    let [first, _second] = destinations
        .each_ref()
        .map(|destination| Archiver::start(&cluster, destination, &[]));
    judged(&cluster, &[], |health| {
        health["archives"][1]["restorable"] == true
    });

    assert_eq!(first.terminate(), Some(0));
    until("the running archiver does not hide the stopped one", || {
        let archives = &http(&cluster.nodes[0], "GET", "/v1/health", "").1["archives"];
        let [stopped, running] = [0, 1].map(|nth| archives[nth]["age-seconds"].as_f64().unwrap());
        stopped.min(metric(&cluster.nodes[0], "archive_age_seconds")) > running + 3.0
    });

    fs::remove_file(destinations[0].join("pieces/000000000/001")).unwrap();
    let first = Archiver::start(&cluster, &destinations[0], &[]);
    let timestamp = ask(&mut cluster.client(0), "QUORATE TSO");
    let Reply::Int(timestamp) = timestamp else {
        panic!("{timestamp:?}")
    };
    ask(
        &mut cluster.client(0),
        &format!("TXN HOLD gc_worker {timestamp} {}", i64::MAX),
    );
    judged(&cluster, &["archive-incomplete", "safe-point"], |health| {
        health["archives"][0]["missing-piece"] == 1 && health["holds"][0]["service"] == "gc_worker"
    });

    assert_eq!(first.terminate(), Some(0));
    ask(&mut cluster.client(0), "TXN HOLD gc_worker 0 0");
    for (code, text) in [(0, "has forgotten"), (1, "no such archive")] {
        let mut forget = archive(&cluster, &destinations[0]);
        forget.arg("--forget");
        assert_refused(forget, code, text);
    }
    judged(&cluster, &[], |health| {
        health["archives"].as_array().unwrap().len() == 1
    });
}

#[test]
fn a_bucket_without_keys_is_refused_before_any_request() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", server.local_addr().unwrap());
    for words in ["archive", "backup verify", "restore"] {
        let mut command = quorate();
        command
            .args(words.split(' '))
            .args(["s3://bucket/prefix", "--s3-endpoint", &url]);
        command
            .env_clear()
            .env("AWS_METADATA_ENDPOINT", &url)
            .env("QUORATE_ENDPOINTS", &url["http://".len()..]);
        assert_refused(command, 2, "--s3-instance-credentials");
    }
    server.set_nonblocking(true).unwrap();
    assert!(server.accept().is_err());
}

#[test]
fn a_destination_that_looks_like_a_subcommand_gets_a_hint() {
    let (directory, silent) = (
        tempfile::tempdir().unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let mut command = quorate();
    command
        .args(["archive", "status", "--timeout-ms", "50", "--endpoints"])
        .arg(silent.local_addr().unwrap().to_string());
    command.current_dir(&directory).stdin(Stdio::null());
    assert_refused(command, 1, "has no subcommand `status`");
}
