//! JSON documents and Bloom filters as applications use them.

use std::collections::BTreeMap;
use std::process::Command;

use quorate::client::Reply;
use quorate_client::blocking::Client;
use quorate_client::{Error, Options};
use serde_json::json;

use crate::support::{Cluster, ask, bulk, ok, until};

/// A node that has switched to the cluster version of these types.
pub(crate) fn node() -> Cluster {
    let cluster = Cluster::alone();
    until("the node has Bloom filters", || {
        ask(&mut cluster.client(0), "BF.CARD none") == Reply::Int(0)
    });
    cluster
}

#[test]
fn the_rust_client_converts_documents_with_serde() {
    let cluster = node();
    let client = Client::connect(cluster.addrs(), Options::default()).unwrap();
    let ids = BTreeMap::from([("ann".to_owned(), vec![1, u64::MAX])]);
    assert_eq!(client.json_set("k", "$", &ids), Ok(true));
    assert_eq!(client.json_set("k", "$.none.x", "text"), Ok(false));
    assert_eq!(client.json_merge("k", "$", &json!({"bob": [2]})), Ok(true));
    assert_eq!(client.json_select("k", "$.*[0]"), Ok(vec![1, 2]));
    assert_eq!(client.json_delete("k", "$.bob"), Ok(1));
    assert_eq!(client.json_get("k"), Ok(Some(ids)));
    assert_eq!(client.json_get::<u8>("none"), Ok(None));
    assert!(matches!(client.json_get::<u8>("k"), Err(Error::Refused(_))));
    assert!(matches!(
        client.json_select::<u64>("k", ".ann"),
        Err(Error::Refused(_))
    ));
}

#[test]
fn scans_scripts_and_events_know_the_types() {
    let cluster = node();
    let mut client = cluster.client(0);
    let mut listener = crate::queues::Line::open(&cluster, 0, 0);
    assert_eq!(ask(&mut client, "CONFIG SET notify-keyspace-events Kd"), ok());
    listener.send("PSUBSCRIBE __keyspace*");
    listener.read();
    let script = "redis.setresp(3)return(type(redis.call('BF.ADD','f',1))..redis.call('JSON.TYPE','j')[1])";
    assert_eq!(ask(&mut client, "JSON.SET j $ {}"), ok());
    assert_eq!(
        ask(&mut client, &format!("EVAL {script} 2 f j")),
        bulk("booleanobject")
    );
    for (kind, key, event) in [("ReJSON-RL", "j", "json.set"), ("MBbloom--", "f", "bloom.add")] {
        let page = Reply::Array(vec![bulk("0"), Reply::Array(vec![bulk(key)])]);
        assert_eq!(ask(&mut client, &format!("SCAN 0 COUNT 1000 TYPE {kind}")), page);
        assert!(listener.read().ends_with(&format!(":{key} {event}")));
    }
}

#[test]
#[ignore = "needs node-redis"]
fn node_redis_uses_them_in_both_protocols() {
    let cluster = node();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts/node_redis_json.js");
    let output = Command::new("node")
        .arg(script)
        .args(cluster.addrs())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
