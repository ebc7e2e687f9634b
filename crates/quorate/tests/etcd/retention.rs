//! Automatic compaction, and what an administrator can do about a tenant's space.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use quorate::client::Reply;
use serde_json::{Value, json};

use super::{base64, bound, command, expect, number, revision, start, start_with};
use crate::support::http::http;
use crate::support::{Cluster, ask, ok, until};

fn listed(cluster: &Cluster, name: &str) -> Value {
    let (_, rows) = http(&cluster.nodes[0], "GET", "/v1/etcd", "");
    let rows = rows.as_array().unwrap();
    rows.iter().find(|row| row["name"] == name).unwrap().clone()
}

#[test]
fn a_tenant_that_rewrites_ten_times_its_quota_fills_it_only_without_a_retention() {
    let (cluster, [port]) = start_with::<1>(&["--etcd-retention", "1h"]);
    expect(&cluster, "ctl etcd create alpha --quota 4MiB", 0, "created");
    expect(
        &cluster,
        "ctl etcd create beta --quota 4MiB --retention forever",
        0,
        "created",
    );
    let [alpha, beta] = ["alpha", "beta"].map(|name| bound(&cluster, &port, name));
    assert_eq!(listed(&cluster, "alpha")["retention"], "1h");
    let value = "v".repeat(100_000);
    let mut watch = alpha.watch("", 0);
    for nth in 0..420 {
        assert_eq!(revision(&alpha.put("/a", &value, 0)), nth + 2);
        assert_eq!(watch.events(1), [format!("{} /a", nth + 2)]);
    }
    let refused = (0..420).position(|_| beta.put("/b", &value, 0)["code"] == 8);
    assert_eq!(refused, Some(42));

    let usage = command(&cluster, "ctl etcd usage beta --json").output().unwrap();
    let usage: Value = serde_json::from_slice(&usage.stdout).unwrap();
    let version = 2 + 100_000 + 64;
    assert_eq!(
        usage["prefixes"],
        json!([{ "prefix": "/b", "keys": 1, "live-bytes": version, "history-bytes": 41 * version }])
    );
    expect(&cluster, "ctl etcd usage gamma", 1, "no such key space");
    expect(&cluster, "ctl etcd compact beta 44", 1, "future revision");
    for _ in 0..2 {
        expect(&cluster, "ctl etcd compact beta", 0, "up to revision 43");
    }
    until("there is room", || revision(&beta.put("/b", "", 0)) == 44);
}

/// Live keys fill the quota, so each write compacts all history, and does so between any two pages of a range.
#[test]
fn a_large_range_sees_one_revision_although_compaction_overtakes_it() {
    const KEYS: usize = 160;
    let (cluster, ports) = start::<3>();
    expect(&cluster, "ctl etcd create alpha --retention 1h", 0, "created");
    let alpha = bound(&cluster, &ports[0], "alpha");
    for nth in 0..KEYS {
        alpha.put(&format!("/{nth:03}"), &"v".repeat(100_000), 0);
    }
    // The first key and the last one are always written together.
    let write = |nth: u64| {
        let puts = ["/", "/z"].map(
            |key| json!({ "request_put": { "key": base64(key), "value": base64(format!("{nth:09}")) } }),
        );
        let written = alpha.call("kv/txn", json!({ "success": puts }));
        assert!(revision(&written) > 0, "{written}");
    };
    write(0);
    let quota = listed(&cluster, "alpha")["bytes"].as_u64().unwrap() + 200;
    expect(&cluster, &format!("ctl etcd quota alpha {quota}"), 0, "");
    // This user may not read the whole key space, as a snapshot would need.
    ask(
        &mut cluster.client(0),
        "ACL SETUSER reader on >pw etcd=alpha ~/* +get",
    );
    let is_done = AtomicBool::new(false);
    let (mut ranges, mut hashes) = (Vec::new(), Vec::new());
    std::thread::scope(|scope| {
        scope.spawn(|| (1..).take_while(|_| !is_done.load(Relaxed)).for_each(write));
        for (port, order) in ports.iter().zip(["ASCEND", "DESCEND", "NONE"]) {
            let login = port.call("auth/authenticate", json!({ "name": "reader", "password": "pw" }));
            let reader = super::Etcd(port.0, login["token"].as_str().unwrap_or_default().to_owned());
            let range = json!({ "key": base64("/"), "range_end": base64("0"), "sort_order": order });
            ranges.push(reader.call("kv/range", range));
            hashes.push(alpha.call("maintenance/hashkv", json!({})));
        }
        is_done.store(true, Relaxed);
    });
    for range in ranges {
        let pairs = range["kvs"].as_array().unwrap_or_else(|| panic!("{range}"));
        assert_eq!(
            (pairs.len(), number(&range["count"])),
            (KEYS + 2, KEYS as i64 + 2)
        );
        let ends = [&pairs[0], &pairs[KEYS + 1]].map(|pair| number(&pair["mod_revision"]));
        assert_eq!(ends, [revision(&range); 2]);
    }
    assert!(hashes.iter().all(|hash| hash["hash"].is_number()), "{hashes:?}");
}

#[test]
fn scripts_transactions_and_once_refuse_to_change_a_history() {
    let (cluster, [etcd]) = start::<1>();
    (0..3).for_each(|_| _ = etcd.put("/a", "", 0));
    let mut client = cluster.client(0);
    let Reply::Bulk(session) = ask(&mut client, "ONCE OPEN") else {
        panic!("no session");
    };
    let session = session.escape_ascii();
    for words in [
        "QUORATE ETCD RETENTION default 1revisions",
        "QUORATE ETCD COMPACT default 3",
    ] {
        let script = format!("EVAL return(redis.call(unpack(ARGV))) 0 {words}");
        assert_eq!(ask(&mut client, "MULTI"), ok());
        for command in [words, "EXEC", &script, &format!("ONCE {session} 1 {words}")] {
            let reply = ask(&mut client, command);
            assert!(matches!(reply, Reply::Error(_)), "{command}: {reply:?}");
        }
    }
    assert_eq!(listed(&cluster, "default")["retention"], "forever");
    assert_eq!(etcd.watch("", 2).events(3)[0], "2 /a");
}

#[test]
fn history_is_kept_until_a_retention_is_chosen_and_a_backup_has_that() {
    let (cluster, [etcd]) = start::<1>();
    (0..30).for_each(|_| _ = etcd.put("/a", "", 0));
    assert_eq!(listed(&cluster, "default")["retention"], "forever");
    expect(
        &cluster,
        "ctl etcd retention default 5",
        2,
        "such as 10000revisions",
    );
    expect(
        &cluster,
        "ctl etcd retention gamma 5m",
        1,
        "there is no key space gamma",
    );
    assert_eq!(etcd.watch("", 2).events(30)[0], "2 /a");
    expect(
        &cluster,
        "ctl etcd retention default 10revisions",
        0,
        "10revisions",
    );
    until("it is compacted", || {
        listed(&cluster, "default")["compacted"] == 21
    });
    assert_eq!(number(&etcd.watch("", 20).next()["compact_revision"]), 21);

    let post = |verb, body| http(&cluster.nodes[0], "POST", &format!("/v1/etcd-{verb}"), body);
    assert_eq!(
        post("compact", r#"{"name": "default", "revision": 25}"#).1["compacted"],
        25
    );
    assert_eq!(
        post("retention", r#"{"name": "default", "retention": "soon"}"#).0,
        400
    );
    assert_eq!(
        post("retention", r#"{"name": "default", "retention": "2s"}"#).1["retention"],
        "2s"
    );
    until("the age has passed", || {
        listed(&cluster, "default")["compacted"] == 31
    });
    expect(&cluster, "backup one --etcd-key-space default", 0, "");
    expect(&cluster, "restore one --etcd-key-space default --as copy", 0, "");
    until("the copy is listed", || {
        http(&cluster.nodes[0], "GET", "/v1/etcd", "").1[1]["name"] == "copy"
    });
    assert_eq!(listed(&cluster, "copy")["retention"], "2s");
}
