//! What a node does for etcd's clients while it has no majority.

use serde_json::{Value, json};

use super::{base64, bound, number, revision, start, start_with};
use crate::support::control::{ctl, done};
use crate::support::until;

#[test]
fn users_keep_their_local_reads_and_their_writes_wait_for_the_majority() {
    let (mut cluster, [port, ..]) = start::<3>();
    let written = revision(&port.put("/a", "1", 0));
    let user = bound(&cluster, &port, "default");
    assert_eq!(user.all()["count"], "1");

    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    assert_eq!(user.all()["message"], "etcdserver: request timed out");
    let serializable = json!({ "key": base64("/a"), "serializable": true });
    assert_eq!(user.call("kv/range", serializable.clone())["count"], "1");
    assert_eq!(
        port.call("kv/range", serializable)["message"],
        "etcdserver: user name is empty"
    );
    assert_eq!(user.watch("", written).events(1), [format!("{written} /a")]);

    let put = user.open_unread("kv/put", &json!({ "key": base64("/b") }));
    put.set_read_timeout(Some(std::time::Duration::from_millis(500)))
        .unwrap();
    assert!(put.peek(&mut [0]).is_err(), "the write fails at once");
}

/// The node cannot confirm its users, but the key space has its majority, and would let the lease expire.
#[test]
fn a_node_that_is_cut_off_from_the_controller_passes_on_renewals() {
    let (mut cluster, [.., port]) = start_with::<5>(&["--schedule", "off"]);
    let rows = |words| serde_json::from_str::<Vec<Value>>(&ctl(&cluster, 0, words).1).unwrap();
    until("the key space is listed", || !rows("etcd list --json").is_empty());
    let shard = rows("etcd list --json")[0]["shard"].clone();
    let row = rows("shards --json")
        .into_iter()
        .find(|row| row["shard"] == shard);
    let stores: Vec<u64> = serde_json::from_value(row.unwrap()["stores"].take()).unwrap();
    let missing = [4, 5].into_iter().filter(|store| !stores.contains(store));
    for (to, from) in missing.zip(stores.iter().filter(|store| **store < 4)) {
        done(&cluster, 0, &format!("replica move {shard} {from} {to}"));
    }
    let user = bound(&cluster, &port, "default");
    user.call("lease/grant", json!({ "ID": 1, "TTL": 600 }));

    cluster.nodes[..3].iter_mut().for_each(|node| node.kill());
    until("the node is cut off", || {
        user.all()["message"] == "etcdserver: request timed out"
    });
    until("the lease is renewed", || {
        user.call("lease/keepalive", json!({ "ID": 1 }))["TTL"] == "600"
    });
}

#[test]
fn watches_locks_and_liveness_outlast_the_loss_of_the_majority() {
    let (mut cluster, [etcd, other, _]) = start::<3>();
    let [first, second, impatient] = [1, 2, 3].map(|id| {
        etcd.call("lease/grant", json!({ "ID": id, "TTL": 600 }));
        json!({ "name": base64("lock"), "lease": id })
    });
    etcd.call("lock/lock", first);
    let waiter = etcd.open_unread("lock/lock", &second);
    until("the second contender has joined", || etcd.all()["count"] == "2");
    let impatient = etcd.open_unread("lock/lock", &impatient);
    until("the third contender has joined", || etcd.all()["count"] == "3");
    let written = revision(&etcd.put("/a", "1", 0));
    let serializable = json!({ "key": base64("/a"), "serializable": true });
    assert_eq!(etcd.call("kv/range", serializable.clone())["count"], "1");

    cluster.nodes[1..].iter_mut().for_each(|node| node.kill());
    until("the leader is missed", || {
        number(&etcd.call("maintenance/status", json!({}))["leader"]) == 0
    });
    for (path, status) in [
        ("/health", 503),
        ("/readyz", 503),
        ("/health?serializable=true", 200),
        ("/livez/serializable_read", 200),
    ] {
        assert_eq!(etcd.status_of("GET", path), status, "{path}");
    }
    // Go's client would take `no leader` as final.
    assert_eq!(etcd.all()["message"], "etcdserver: request timed out");
    assert_eq!(etcd.call("kv/range", serializable.clone())["count"], "1");
    for (path, body) in [("kv/range", &serializable), ("auth/status", &json!({}))] {
        let refused = super::Responses::of(etcd.open_with("hasleader: true\r\n", path, body)).next();
        assert_eq!(refused["message"], "etcdserver: no leader", "{path}");
    }
    assert_eq!(
        etcd.call("lease/leases", json!({}))["leases"]
            .as_array()
            .unwrap()
            .len(),
        3
    );
    drop(impatient);
    let mut watch = etcd.watch("", written);
    assert_eq!(watch.events(1), [format!("{written} /a")]);

    cluster.nodes[1..].iter_mut().for_each(|node| node.start());
    cluster.wait_ready();
    until("the third contender is withdrawn", || {
        revision(&other.all()) == written + 1
    });
    other.put("/b", "1", 0);
    assert_eq!(watch.events(1), [format!("{} /b", written + 2)]);
    other.call("lock/unlock", json!({ "key": base64("lock/1") }));
    assert_eq!(super::Responses::of(waiter).next()["key"], base64("lock/2"));

    // The replica may have lost what it had applied, so it must not answer by itself.
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    cluster.nodes[0].start();
    until("the node listens", || {
        std::net::TcpStream::connect(("127.0.0.1", etcd.0)).is_ok()
    });
    assert_eq!(etcd.call("kv/range", serializable)["code"], 14);
}
