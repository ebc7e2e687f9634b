//! What operators do with stores, on real sockets and disks: label them, drain them and remove them.

use std::time::Duration;

use quorate::client::Reply;
use serde_json::Value;

use crate::support::control::answered;
use crate::support::{Cluster, Node, ask, until};

const PATIENCE: Duration = Duration::from_secs(60);

/// What the controller lists for a store, once it has registered.
fn listed(cluster: &Cluster, store: u64) -> Value {
    let mut row = None;
    until(&format!("store {store} is listed"), || {
        let (code, out, err) = answered(cluster, 0, "stores --json");
        assert_eq!(code, Some(0), "{err}");
        let rows: Vec<Value> = serde_json::from_str(&out).unwrap();
        row = rows.into_iter().find(|row| row["store"] == store);
        row.is_some()
    });
    row.unwrap()
}

fn expect_output(cluster: &Cluster, words: &str, what: &str) {
    let (code, out, err) = answered(cluster, 0, words);
    assert_eq!((code, out.trim_end()), (Some(0), what), "{words}: {err}");
}

fn refused(cluster: &Cluster, words: &str, why: &str) {
    let (code, out, err) = answered(cluster, 0, words);
    assert!(
        code == Some(1) && err.contains(why),
        "{words}: {code:?} {out} {err}"
    );
}

#[test]
fn a_store_is_labelled_drained_and_removed_and_its_id_is_gone() {
    let mut cluster = Cluster::alone();
    let first = cluster.nodes[0].addr();
    cluster.add(&["--join", &first, "--label", "zone=b,disk=ssd"]);
    cluster.wait_ready();
    let row = listed(&cluster, 2);
    assert_eq!(row["service"], "active");
    assert_eq!(row["labels"], serde_json::json!(["disk=ssd", "zone=b"]));

    // Both know the other's peer port, although no list of members has it.
    for (node, other) in [(0, 1), (1, 0)] {
        let Node { client, peer, .. } = cluster.nodes[other];
        until("CLUSTER NODES has the peer port", || {
            let mut asked = cluster.client(node);
            ask(&mut asked, "QUORATE MODE cluster");
            let Reply::Bulk(text) = ask(&mut asked, "CLUSTER NODES") else {
                return false;
            };
            let text = String::from_utf8(text).unwrap();
            assert!(!text.contains("@0 "), "{text}");
            text.contains(&format!(":{client}@{peer} "))
        });
    }

    refused(&cluster, "remove 2", "drain it first");
    for command in ["drain 9", "undrain 9", "remove 9"] {
        refused(
            &cluster,
            command,
            "no id of this cluster; store 9 never registered",
        );
    }
    for _ in 0..2 {
        expect_output(&cluster, "drain 2", "store 2: draining");
    }
    assert_eq!(listed(&cluster, 2)["service"], "draining");
    let by_address = format!("undrain {}", cluster.nodes[1].addr());
    expect_output(&cluster, &by_address, "store 2: active");
    expect_output(&cluster, "drain 2 --json", r#"{"service":"draining","store":2}"#);
    let why =
        "quorate: store 2 is draining, so it takes no new replicas; `quorate ctl undrain 2` ends the drain";
    refused(&cluster, "replica add 1 2", why);
    for _ in 0..2 {
        let said = "store 2: removed\nits process may be stopped now, and its directory erased";
        expect_output(&cluster, "remove 2", said);
    }
    assert_eq!(listed(&cluster, 2)["service"], "removed");
    refused(&cluster, "undrain 2", "gone for good");
    refused(&cluster, "replica add 1 2", "store 2 was removed");

    // A removed store may not come back (P7 in docs/internals/rules.md).
    cluster.nodes[1].kill();
    cluster.nodes[1].start();
    assert_eq!(cluster.nodes[1].wait_exit(PATIENCE).code(), Some(1));
    let log = std::fs::read_to_string(cluster.nodes[1].log()).unwrap();
    assert!(
        log.contains("not admitted") && log.contains("gone for good"),
        "{log}"
    );
    std::fs::remove_dir_all(&cluster.nodes[1].data).unwrap();
    cluster.nodes[1].start();
    cluster.wait_ready();
    assert_eq!(listed(&cluster, 3)["service"], "active");
}
