//! Nodes that present the cluster as one Redis.

use std::time::Duration;

use quorate::client::Reply;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{Cluster, ask, ok, quorate};

const PATIENCE: Duration = Duration::from_secs(60);

fn text(reply: Reply) -> String {
    match reply {
        Reply::Bulk(bytes) => String::from_utf8(bytes).unwrap(),
        Reply::Simple(text) | Reply::Error(text) => text,
        other => format!("{other:?}"),
    }
}

#[test]
fn keys_of_any_slot_change_together_in_database_0() {
    let mut cluster = Cluster::start(3, &["--redis-mode", "single"]);
    let mut client = cluster.client(1);
    assert_eq!(ask(&mut client, "MSET a 1 b 2 c 3"), ok());
    assert_eq!(ask(&mut client, "RENAME a d"), ok());
    for line in ["MULTI", "INCR b", "RENAME c e"] {
        ask(&mut client, line);
    }
    assert_eq!(ask(&mut client, "EXEC"), Reply::Array(vec![Reply::Int(3), ok()]));
    assert_eq!(ask(&mut client, "MOVE d 1"), Reply::Int(1));
    assert_eq!(ask(&mut client, "COPY b f DB 1"), Reply::Int(1));
    let keyspace = text(ask(&mut client, "INFO keyspace"));
    assert!(
        keyspace.contains("db0:keys=2,") && keyspace.contains("db1:keys=2,"),
        "{keyspace}"
    );
    assert_eq!(ask(&mut client, "SWAPDB 0 1"), ok());
    assert_eq!(text(ask(&mut client, "GET f")), "3");
    assert!(text(ask(&mut client, "CLIENT INFO")).contains(" db=0 "));
    assert_eq!(text(ask(&mut client, "QUORATE MODE")), "single");

    // The last one is spread over the cluster.
    assert_eq!(ask(&mut client, "SELECT 15"), ok());
    assert_eq!(ask(&mut client, "SET spread 1"), ok());
    let refusal = text(ask(&mut client, "SWAPDB 15 0"));
    assert!(refusal.contains("spread over the cluster"), "{refusal}");
    assert_eq!(ask(&mut client, "RESET"), Reply::Simple("RESET".into()));
    assert_eq!(ask(&mut client, "EXISTS f spread"), Reply::Int(1));

    // The cluster's own numbers.
    for (database, key, value) in [("1", "f", "3"), ("0", "spread", "1")] {
        let mut command = quorate();
        command.env("QUORATE_ENDPOINTS", cluster.nodes[0].addr());
        let output = command
            .args(["get", "--database", database, key])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), value);
    }
    // Another mode shows the same keys under other numbers.
    let node = &mut cluster.nodes[1];
    node.signal(Signal::TERM);
    node.wait_exit(PATIENCE);
    for arg in node.args.iter_mut().filter(|arg| *arg == "single") {
        "proxy".clone_into(arg);
    }
    node.start();
    cluster.wait_ready();
    let mut client = cluster.client(1);
    assert_eq!(ask(&mut client, "EXISTS f spread"), Reply::Int(1));
    assert_eq!(ask(&mut client, "SELECT 1"), ok());
    assert_eq!(text(ask(&mut client, "GET f")), "3");

    let endpoints = cluster.nodes[0].addr();
    let listed = quorate()
        .args(["ctl", "database", "--json", "--endpoints", &endpoints])
        .output()
        .unwrap();
    let rows: Value = serde_json::from_slice(&listed.stdout).unwrap();
    let row = |at: usize| json!(["kind", "keys", "select"].map(|field| &rows[at][field]));
    assert_eq!(row(0), json!(["sharded", 1, [0, 15]]));
    assert_eq!(row(1), json!(["colocated", 2, [1, 0]]));
    let warning = String::from_utf8(listed.stderr).unwrap();
    assert!(warning.contains("on stores 1, 3 and not on store 2"), "{warning}");
}
