//! Commands in pipes, and what they do when the reader has closed the pipe.

use std::fs::File;
use std::io::PipeWriter;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use rustix::process::Signal;

use crate::support::control::shards;
use crate::support::{Cluster, ask, bulk, ok, quorate};

/// A pipe whose reader has been closed.
fn unread() -> PipeWriter {
    std::io::pipe().unwrap().1
}

fn ends_quietly(mut command: Command) {
    let Output { status, stderr, .. } = command.stdout(unread()).output().unwrap();
    let said = String::from_utf8(stderr).unwrap();
    let by = status.signal();
    assert_eq!(
        (by, said.as_str()),
        (Some(Signal::PIPE.as_raw()), ""),
        "{command:?}"
    );
}

fn with(args: &[&str]) -> Command {
    let mut command = quorate();
    command.args(args).current_dir(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../testing/linearizability/tests/histories"),
    );
    command
}

#[test]
fn commands_for_a_cluster_end_quietly_when_the_reader_has_gone() {
    let mut cluster = Cluster::alone();
    let mut client = cluster.client(0);
    assert_eq!(ask(&mut client, "SET k v"), ok());
    // Until then, `ctl shards` prints a note on standard error.
    shards(&cluster, 0);
    let endpoint = cluster.nodes[0].addr();
    let at = |args: &[&str]| {
        let mut command = with(args);
        command.env("QUORATE_ENDPOINTS", &endpoint);
        command
    };
    ends_quietly(at(&["ctl", "shards"]));
    ends_quietly(at(&["ctl", "--json", "config"]));
    ends_quietly(at(&["get", "k"]));
    ends_quietly(at(&["append", "k", "ed"]));
    // The command was carried out all the same.
    assert_eq!(ask(&mut client, "GET k"), bulk("ved"));

    let node = &mut cluster.nodes[0];
    node.signal(Signal::TERM);
    assert_eq!(node.wait_exit(Duration::from_secs(30)).code(), Some(0));
    let data = node.data.to_str().unwrap();
    ends_quietly(with(&["debug", "shards", "--data", data]));
    ends_quietly(with(&["debug", "digest", "--json", "--data", data]));
}

#[test]
fn commands_without_a_cluster_end_quietly_when_the_reader_has_gone() {
    ends_quietly(with(&["check", "cas-ok.jsonl", "register-ok.jsonl"]));
    ends_quietly(with(&["sim", "--seed", "1", "--short"]));
    let mut complains = with(&["check", "stale-read-bad.jsonl"]);
    let Output { status, stdout, .. } = complains.stderr(unread()).output().unwrap();
    let by = status.signal();
    assert_eq!(by, Some(Signal::PIPE.as_raw()), "standard error has no reader");
    assert_eq!(stdout, b"stale-read-bad.jsonl: not linearizable\n");
}

#[test]
fn a_full_disk_is_reported() {
    let full = File::options().write(true).open("/dev/full").unwrap();
    let Output { status, stderr, .. } = with(&["check", "cas-ok.jsonl"]).stdout(full).output().unwrap();
    let said = String::from_utf8(stderr).unwrap();
    assert!(
        said.starts_with("quorate: cannot write to standard output: No space left"),
        "{said}"
    );
    assert_eq!(status.code(), Some(1));
}

#[test]
fn the_version_names_the_commit() {
    let head = Command::new("git").args(["rev-parse", "HEAD"]).output();
    let head = String::from_utf8(head.map(|head| head.stdout).unwrap_or_default()).unwrap();
    let unstamped = cfg!(debug_assertions).then_some("development build");
    let commit = option_env!("QUORATE_COMMIT").or(unstamped).or(head.get(..9));
    let version = env!("CARGO_PKG_VERSION");
    let expected = format!("quorate {version} ({})\n", commit.unwrap_or("unknown commit"));
    let said = with(&["--version"]).output().unwrap().stdout;
    assert_eq!(String::from_utf8(said).unwrap(), expected);
}
