//! `import` and `export`, between clusters of real processes and a real redis-server.

mod compare;
mod failovers;
mod fields;
mod functions;
mod indexes;
mod interrupted;
mod keys;
mod logs;
mod module_types;
mod own_keys;
pub(crate) mod redis;
mod released;
mod replica;
mod sources;
mod standby;
mod streams;
mod suspects;
mod users;

use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::{Cluster, quorate};

/// A command against the first node, in the cluster's directory. `line` has words between spaces.
fn command(cluster: &Cluster, line: &str) -> Command {
    let mut command = quorate();
    command
        .args(line.split(' '))
        .args(["--json", "--endpoints", &cluster.nodes[0].addr()])
        .current_dir(&cluster.dir)
        .stdin(Stdio::null());
    command
}

/// Runs the command, which must exit with `code`. Returns the counts that it prints as JSON, and its standard
/// error.
#[track_caller]
fn run(cluster: &Cluster, line: &str, code: i32) -> (Value, String) {
    finish(command(cluster, line), code)
}

#[track_caller]
fn finish(mut command: Command, code: i32) -> (Value, String) {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(!said.contains(redis::PASSWORD), "{said}");
    (serde_json::from_slice(&output.stdout).unwrap_or_default(), said)
}
