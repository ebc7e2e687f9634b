//! What a node does for etcd's clients while it has no majority.

use serde_json::json;

use super::{base64, number, revision, start};
use crate::support::until;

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
