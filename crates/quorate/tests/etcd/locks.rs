//! etcd's lock service, when a client hangs up during its `Lock` call and then calls again. Each contender
//! for the lock has a key `lock/LEASE`; to *withdraw* a contender is to delete that key.

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Etcd, base64, number, revision, start};
use crate::support::{page, until};

/// Grants a lease, and returns the request for the lock under it.
fn contender(etcd: &Etcd, id: i64) -> Value {
    etcd.call("lease/grant", json!({ "ID": id, "TTL": 600 }));
    json!({ "name": base64("lock"), "lease": id })
}

#[test]
fn a_lock_passes_to_the_next_contender() {
    let (_cluster, [etcd]) = start::<1>();
    let [first, second] = [1, 2].map(|id| contender(&etcd, id));
    assert_eq!(etcd.call("lock/lock", first)["key"], base64("lock/1"));
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| etcd.call("lock/lock", second));
        until("the second contender has joined", || etcd.all()["count"] == "2");
        let released = etcd.call("lease/revoke", json!({ "ID": 1 }));
        let locked = waiter.join().unwrap();
        assert_eq!(
            (&locked["key"], revision(&locked)),
            (&json!(base64("lock/2")), revision(&released))
        );
    });
}

#[test]
fn a_holder_that_asks_again_and_hangs_up_keeps_its_lock() {
    let (_cluster, [etcd]) = start::<1>();
    let request = contender(&etcd, 1);
    let locked = revision(&etcd.call("lock/lock", request.clone()));
    for nth in 0..200 {
        let call = etcd.open_unread("lock/lock", &request);
        std::thread::sleep(std::time::Duration::from_micros(nth * 25));
        drop(call);
        assert_eq!(revision(&etcd.call("lock/lock", request.clone())), locked);
    }
}

#[test]
fn a_waiter_that_hangs_up_is_withdrawn_and_its_repeated_call_joins_again() {
    let (cluster, [etcd]) = start::<1>();
    let [first, second] = [1, 2].map(|id| contender(&etcd, id));
    etcd.call("lock/lock", first);
    let abandoned = etcd.open_unread("lock/lock", &second);
    until("the second contender has joined", || etcd.all()["count"] == "2");
    std::thread::scope(|scope| {
        let repeated = scope.spawn(|| etcd.call("lock/lock", second));
        until("both calls wait", || {
            page(&cluster.nodes[0], "/metrics").contains("\netcd_debugging_mvcc_watcher_total 2\n")
        });
        drop(abandoned);
        until("the key is withdrawn", || etcd.all()["count"] == "1");
        etcd.call("lock/unlock", json!({ "key": base64("lock/1") }));
        assert_eq!(repeated.join().unwrap()["key"], base64("lock/2"));
    });
    assert_eq!(etcd.all()["kvs"][0]["key"], base64("lock/2"));
}

#[test]
fn a_late_withdrawal_leaves_the_lock_to_the_repeated_call_that_has_won() {
    let (cluster, etcd) = start::<3>();
    let leader = number(&etcd[0].call("maintenance/status", json!({}))["leader"]) as usize - 1;
    let follower = (leader + 1) % 3;
    let (near, far, node) = (&etcd[leader], &etcd[follower], &cluster.nodes[follower]);
    let has_waiters =
        |count| page(node, "/metrics").contains(&format!("\netcd_debugging_mvcc_watcher_total {count}\n"));
    let [first, second] = [1, 2].map(|id| contender(near, id));
    near.call("lock/lock", first);
    let abandoned = far.open_unread("lock/lock", &second);
    until("the first call waits", || has_waiters(1));

    // The node learns only after its pause that the client has hung up.
    node.signal(Signal::STOP);
    drop(abandoned);
    near.call("lock/unlock", json!({ "key": base64("lock/1") }));
    assert_eq!(near.call("lock/lock", second)["key"], base64("lock/2"));
    node.signal(Signal::CONT);
    until("the first call has ended", || has_waiters(0));
    // These writes take the same way as the withdrawal, which began before them.
    for _ in 0..5 {
        assert!(revision(&far.put("other", "", 0)) > 0);
    }
    assert_eq!(near.all()["kvs"][0]["key"], base64("lock/2"));
}
