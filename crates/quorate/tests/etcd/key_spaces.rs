//! Several key spaces in one cluster: their separation, quotas, deletion and backups.

use quorate_client::resp::Reply;
use serde_json::{Value, json};

use super::{Etcd, base64, bound, expect, revision, start};
use crate::archiver::{Archiver, verified};
use crate::support::http::http;
use crate::support::{ask, metric, ok, until};

fn is_missing(client: &Etcd) -> bool {
    client.all()["message"]
        .as_str()
        .is_some_and(|text| text.contains("does not exist"))
}

/// A transaction that counts all keys `times` squared times.
fn counts(times: usize) -> Value {
    let count = json!({ "request_range": { "key": "AA==", "range_end": "AA==", "count_only": true } });
    json!({ "success": vec![json!({ "request_txn": { "success": vec![count; times] } }); times] })
}

#[test]
fn a_tenant_with_endless_reads_leaves_threads_to_others_and_its_reads_end_with_its_calls() {
    let (cluster, [port]) = start::<1>();
    let [greedy, modest] = ["greedy", "modest"].map(|name| {
        let client = bound(&cluster, &port, name);
        expect(&cluster, &format!("ctl etcd create {name}"), 0, "created");
        for hundred in 0..50 {
            let put = |nth| json!({ "request_put": { "key": base64(format!("{hundred}.{nth}")) } });
            client.call("kv/txn", json!({ "success": Vec::from_iter((0..100).map(put)) }));
        }
        client
    });
    let count = |name| metric(&cluster.nodes[0], name);
    let calls = [(); 5].map(|()| greedy.open_unread("kv/txn", &counts(64)));
    until("all threads are taken", || count("store_long_jobs_total") >= 5.0);
    assert_eq!(modest.call("kv/txn", counts(5))["succeeded"], true);
    until("a read was preempted", || {
        count("store_reads_preempted_total") >= 1.0
    });
    drop(calls);
    until("the reads are cancelled", || {
        count("store_reads_cancelled_total") >= 1.0
    });
    until("their jobs end", || count("store_jobs") == 0.0);
}

#[test]
fn tenants_share_nothing_with_each_other_or_with_a_deleted_key_space() {
    let (cluster, [default, other]) = start::<2>();
    let [alpha, beta] = ["alpha", "beta"].map(|name| bound(&cluster, &other, name));
    assert!(is_missing(&alpha));
    expect(&cluster, "ctl etcd create beta", 0, "created");
    expect(&cluster, "ctl etcd create beta", 1, "exists already");
    expect(&cluster, "ctl etcd create a/b", 2, "1 to 63 letters");
    let post = |verb, body| http(&cluster.nodes[1], "POST", &format!("/v1/etcd-{verb}"), body).0;
    assert_eq!(post("delete", r#"{"name": "gamma"}"#), 404);
    assert_eq!(post("create", r#"{"name": "alpha"}"#), 200);

    let mut watches = [&alpha, &beta].map(|client| client.watch("", 0));
    for (client, key) in [(&default, "/d"), (&alpha, "/a"), (&beta, "/b")] {
        assert_eq!(
            client.call("lease/grant", json!({ "ID": 1, "TTL": 600 }))["TTL"],
            "600"
        );
        assert_eq!(revision(&client.put(key, "1", 1)), 2);
        assert_eq!(client.all()["count"], "1");
    }
    assert_eq!(
        watches.each_mut().map(|watch| watch.events(1)),
        [["2 /a"], ["2 /b"]]
    );
    let cluster_id = |client: &Etcd| client.all()["header"]["cluster_id"].clone();
    assert_ne!(cluster_id(&alpha), cluster_id(&beta));
    until("all key spaces are listed", || {
        let (_, rows) = http(&cluster.nodes[0], "GET", "/v1/etcd", "");
        let brief = |row: &Value| json!([row["name"], row["revision"], row["watches"]]);
        Value::from_iter(rows.as_array().unwrap().iter().map(brief))
            == json!([["default", 2, 0], ["alpha", 2, 1], ["beta", 2, 1]])
    });
    expect(&cluster, "ctl etcd list", 0, "alpha    serving");

    let mut redis = cluster.client(0);
    assert_eq!(ask(&mut redis, "AUTH alpha pw"), ok());
    for line in [
        "GET a",
        "RAW GET a",
        "EVAL return 0",
        "ACL SETUSER alpha resetetcd",
        "QUORATE ETCD DELETE beta",
        "QUORATE BACKUP ORDERED ETCD beta OPEN",
    ] {
        assert!(
            matches!(ask(&mut redis, line), Reply::Error(why) if why.starts_with("NOPERM")),
            "{line}"
        );
    }

    expect(&cluster, "ctl etcd delete alpha", 2, "--yes");
    expect(&cluster, "ctl etcd delete alpha --yes", 0, "deleted");
    expect(&cluster, "ctl etcd create alpha", 0, "created");
    assert_eq!(alpha.all()["message"], "etcdserver: invalid auth token");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER alpha on"), ok());
    assert_eq!((revision(&alpha.all()), &alpha.all()["kvs"]), (1, &Value::Null));
    assert!(alpha.call("lease/keepalive", json!({ "ID": 1 }))["TTL"].is_null());
    (0..2).for_each(|_| drop(alpha.put("/new", "1", 0)));
    assert_eq!(
        watches[0].next()["error"]["message"],
        "quorate: there is no such key space"
    );
    assert_eq!(alpha.watch("", 1).events(2), ["2 /new", "3 /new"]);

    // A watch ends when its user is bound to another key space.
    let second = bound(&cluster, &other, "second");
    for rules in ["second etcd=beta", "beta etcd=alpha"] {
        assert_eq!(ask(&mut cluster.client(0), &format!("ACL SETUSER {rules}")), ok());
    }
    assert_eq!(revision(&second.put("/secret", "1", 0)), 3);
    assert_eq!(watches[1].next()["canceled"], true);

    assert_eq!(post("delete", r#"{"name": "beta"}"#), 200);
    until("the name is free", || {
        post("create", r#"{"name": "beta"}"#) == 200
    });
    assert_eq!(second.all()["message"], "etcdserver: invalid auth token");
    assert_eq!(revision(&alpha.all()), 3, "other tenants go on");
}

#[test]
fn a_replica_that_has_missed_a_deletion_shows_the_next_tenant_nothing() {
    let (mut cluster, [first, _, last]) = start::<3>();
    let secret = json!({ "key": base64("secret"), "serializable": true });
    expect(&cluster, "ctl etcd create alpha", 0, "created");
    let former = bound(&cluster, &first, "alpha");
    former.put("secret", "1", 0);
    until("the replica has the key", || {
        Etcd(last.0, former.1.clone()).call("kv/range", secret.clone())["count"] == "1"
    });
    cluster.nodes[2].signal(rustix::process::Signal::TERM);
    cluster.nodes[2].wait_exit(crate::support::PATIENCE);
    expect(&cluster, "ctl etcd delete alpha --yes", 0, "deleted");
    expect(&cluster, "ctl etcd create alpha", 0, "created");
    let next = bound(&cluster, &first, "next");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER next etcd=alpha"), ok());
    // The replica takes a while to catch up with these.
    for nth in 0..30 {
        assert!(revision(&next.put(&nth.to_string(), &"v".repeat(1 << 20), 0)) > 1);
    }
    cluster.nodes[2].start();
    until("the port is open", || {
        std::net::TcpStream::connect(("127.0.0.1", last.0)).is_ok()
    });
    let deadline = std::time::Instant::now() + crate::support::PATIENCE;
    loop {
        let answer = Etcd(last.0, next.1.clone()).call("kv/range", secret.clone());
        assert!(
            answer["kvs"].is_null() && std::time::Instant::now() < deadline,
            "{answer}"
        );
        if revision(&answer) > 30 {
            break;
        }
    }
}

#[test]
fn only_the_default_key_space_begins_without_a_quota() {
    let (cluster, [_]) = start::<1>();
    expect(&cluster, "ctl etcd create a", 0, "created");
    expect(&cluster, "ctl etcd create b --quota 0", 0, "created");
    let node = &cluster.nodes[0];
    assert_eq!(http(node, "POST", "/v1/etcd-create", r#"{"name": "c"}"#).0, 200);
    until("all are listed with their quotas", || {
        let (_, rows) = http(node, "GET", "/v1/etcd", "");
        let quotas = rows
            .as_array()
            .unwrap()
            .iter()
            .map(|row| row["quota-bytes"].clone());
        Value::from_iter(quotas) == json!([null, 8_u64 << 30, null, 8_u64 << 30])
    });
}

#[test]
fn a_full_key_space_stops_nobody_else_and_recovers() {
    let (cluster, [default]) = start::<1>();
    expect(&cluster, "ctl etcd create small --quota 1KiB", 0, "created");
    let small = bound(&cluster, &default, "small");
    assert_eq!(revision(&small.put("a", &"v".repeat(2_000), 0)), 2);
    assert_eq!(
        small.put("b", "", 0)["message"],
        "etcdserver: mvcc: database space exceeded"
    );
    assert_eq!(
        small.call("maintenance/alarm", json!({}))["alarms"][0]["alarm"],
        "NOSPACE"
    );
    assert_eq!(revision(&default.put("b", "", 0)), 2);
    expect(&cluster, "ctl etcd list", 0, "full");
    // The exit code is that of a cluster with too few stores.
    expect(
        &cluster,
        "ctl status",
        1,
        "warning: etcd's key space small is full",
    );
    assert_eq!(
        revision(&small.call("kv/deleterange", json!({ "key": base64("a") }))),
        3
    );
    small.call("kv/compaction", json!({ "revision": 3 }));
    until("there is room again", || revision(&small.put("b", "", 0)) == 4);
    expect(&cluster, "ctl etcd quota small 2KiB", 0, "its quota is 2.00 KiB");
    assert_eq!(small.call("maintenance/status", json!({}))["dbSizeQuota"], "2048");
}

#[test]
fn key_spaces_are_restored_together_alone_or_under_another_name() {
    let (cluster, [default]) = start::<1>();
    let archive = cluster.dir.path().join("archive");
    let archiver = Archiver::start(&cluster, &archive, &[]);
    let [alpha, beta, gone, copy] =
        ["alpha", "beta", "gone", "copy"].map(|name| bound(&cluster, &default, name));
    for (name, client) in [("alpha", &alpha), ("beta", &beta), ("gone", &gone)] {
        expect(&cluster, &format!("ctl etcd create {name} --quota 1MiB"), 0, "");
        client.call("lease/grant", json!({ "ID": 1, "TTL": 600 }));
        assert_eq!(revision(&client.put("/key", name, 1)), 2);
    }
    expect(&cluster, "ctl etcd delete gone --yes", 0, "");
    let keys = |client: &Etcd| client.all()["kvs"].clone();
    let (saved, written_ms) = (
        [&alpha, &beta].map(keys),
        std::time::UNIX_EPOCH.elapsed().unwrap().as_millis(),
    );
    verified(&cluster, &archive, |report| {
        report["times"][0]["to-ms"].as_u64().map(u128::from) > Some(written_ms)
    });
    assert_eq!(archiver.terminate(), Some(0));
    assert_eq!(ask(&mut cluster.client(0), "FLUSHALL"), ok());
    expect(&cluster, "backup all", 0, "1 keys in beta at revision 2");
    expect(&cluster, "backup one --etcd-key-space alpha", 0, "in alpha");
    expect(&cluster, "backup none --etcd-key-space gone", 1, "does not exist");

    alpha.put("/later", "", 0);
    expect(
        &cluster,
        "restore one --etcd-key-space beta",
        1,
        "has no key space beta",
    );
    expect(&cluster, "restore one --etcd-key-space alpha", 1, "is in use");
    for flags in ["--key-space etcd --replace-ordered", "--replace-ordered"] {
        let advice =
            "nothing was written. To replace only alpha, give --etcd-key-space alpha --replace-ordered";
        expect(&cluster, &format!("restore one {flags}"), 1, advice);
        assert_eq!(keys(&beta), saved[1], "a backup of one tenant deletes no other");
        assert_eq!(alpha.all()["count"], "2");
    }
    expect(
        &cluster,
        "restore one --etcd-key-space alpha --replace-ordered",
        0,
        "restored 1 key",
    );
    expect(
        &cluster,
        "restore archive --etcd-key-space beta --as copy",
        0,
        "restored 1 key",
    );
    assert_eq!([&alpha, &copy].map(keys), saved);
    assert_eq!(revision(&beta.all()), 2, "the others are left alone");
    assert_eq!(
        copy.call("maintenance/status", json!({}))["dbSizeQuota"],
        "1048576"
    );

    expect(&cluster, "ctl etcd delete beta --yes", 0, "");
    expect(&cluster, "restore all", 1, "the key space etcd has keys");
    expect(&cluster, "restore all --replace-ordered", 0, "restored");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER beta on"), ok());
    assert_eq!([&alpha, &beta].map(keys), saved);
    // The restore has deleted `copy`, whose user must not get the next key space of that name.
    let users = ask(&mut cluster.client(0), "ACL LIST");
    let is_off = |user: &Reply| matches!(user, Reply::Bulk(rules) if rules.starts_with(b"user copy off "));
    assert!(
        matches!(&users, Reply::Array(users) if users.iter().any(is_off)),
        "{users:?}"
    );
    for name in ["copy", "gone"] {
        assert_eq!(
            ask(&mut cluster.client(0), &format!("ACL SETUSER {name} on")),
            ok()
        );
    }
    assert!(is_missing(&copy) && is_missing(&gone));
}
