//! Automatic compaction, and what an administrator can do about a tenant's space.

use serde_json::{Value, json};

use super::{bound, command, expect, number, revision, start, start_with};
use crate::support::http::http;
use crate::support::{Cluster, until};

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
