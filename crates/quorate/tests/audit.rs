//! The audit log records each administrative command with its outcome.

use crate::support::{Cluster, ask};

#[test]
fn each_administrative_command_is_logged_with_its_outcome() {
    let cluster = Cluster::alone();
    let mut client = cluster.client(0);
    for (sent, command, outcome) in [
        ("QUORATE PLACE JOIN x=4", "QUORATE PLACE JOIN x=4", "ERR "),
        // Only the controller knows that there is no such store.
        ("QUORATE STORE DRAIN 9", "QUORATE STORE DRAIN 9", "ERR "),
        ("ACL LOG RESET", "ACL LOG RESET", "ok"),
        ("FLUSHALL", "FLUSHALL", "ok"),
        ("SELECT 1;SWAPDB 1 2", "SWAPDB 1 2", "ok"),
        ("MULTI;FLUSHDB", "FLUSHDB", "queued"),
        ("EXEC", "EXEC", "ok"),
        ("WATCH k;SET k 1;MULTI;FLUSHDB;EXEC", "EXEC", "not run"),
        ("MULTI;FLUSHDB;DISCARD;MULTI;GET k;EXEC", "DISCARD", "ok"),
    ] {
        for line in sent.split(';') {
            ask(&mut client, line);
        }
        let log = std::fs::read_to_string(cluster.nodes[0].log()).unwrap();
        let last = log.lines().rfind(|line| line.contains("quorate_audit")).unwrap();
        assert!(
            last.contains(&format!("command=\"{command}\" outcome=\"{outcome}")),
            "{sent}: {last}"
        );
    }
}
