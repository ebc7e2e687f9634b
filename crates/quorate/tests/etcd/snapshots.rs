//! etcd's snapshot files, out of a key space and into one. `scripts/etcd/check` has etcd's own tools on the other side.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{Etcd, bound, command, expect, number, revision, start, start_with};
use crate::support::control::{ctl, done};
use crate::support::until;

/// What `etcdctl snapshot save` would store.
fn save(client: &Etcd) -> Vec<u8> {
    let (mut responses, mut file) = (client.open("maintenance/snapshot", &json!({})), Vec::new());
    while file.len() % 512 == 0 {
        let response = responses.next();
        let blob = response["blob"].as_str().unwrap_or_else(|| panic!("{response}"));
        file.extend(BASE64.decode(blob.as_bytes()).unwrap());
    }
    file
}

#[test]
fn a_snapshot_has_the_callers_key_space_and_its_import_cancels_old_watches() {
    let (cluster, [port]) = start::<1>();
    expect(&cluster, "ctl etcd create alpha", 0, "");
    expect(
        &cluster,
        "ctl etcd create copy --quota 1MiB --retention 1h",
        0,
        "",
    );
    let [alpha, copy] = ["alpha", "copy"].map(|name| bound(&cluster, &port, name));
    port.put("/secret", "of another tenant", 0);
    alpha.call("lease/grant", json!({ "ID": 7, "TTL": 600 }));
    alpha.call("lease/grant", json!({ "ID": 8, "TTL": 600 }));
    for nth in 0..30 {
        let value = "v".repeat(if nth < 25 { nth } else { 1_000_000 });
        alpha.put(
            &format!("/{}/{}", nth % 2, nth % 20),
            &value,
            7 * (nth as i64 % 2),
        );
    }
    let (file, saved) = (save(&alpha), alpha.all());
    assert!(!file.windows(7).any(|bytes| bytes == b"/secret"));
    std::fs::write(cluster.dir.path().join("alpha.db"), &file).unwrap();
    expect(&cluster, "ctl etcd create same", 0, "");
    expect(&cluster, "import alpha.db --etcd-key-space same", 0, "");
    let compare = format!(
        "compare etcd://alpha:pw@127.0.0.1:{} --etcd-key-space same",
        port.0
    );
    expect(&cluster, &compare, 0, " 0 different");
    let seen = revision(&alpha.put("/later", "", 0));
    expect(&cluster, &compare, 1, "only in etcd");

    expect(
        &cluster,
        "import alpha.db --dry-run",
        0,
        "would import 20 keys with 2 leases at revision 31",
    );
    expect(
        &cluster,
        "import alpha.db --etcd-key-space copy",
        1,
        "the quota is 1048576",
    );
    expect(&cluster, "import alpha.db --etcd-key-space alpha", 1, "is in use");
    expect(
        &cluster,
        "import alpha.db --etcd-key-space alpha --etcd-prefix /0/ --existing replace",
        2,
        "outside --etcd-prefix",
    );
    expect(
        &cluster,
        "import alpha.db --etcd-key-space copy --etcd-prefix /typo/",
        1,
        "no key has that prefix",
    );
    let mut piped = command(&cluster, "import - --etcd-prefix /1/ --dry-run")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    piped.stdin.take().unwrap().write_all(&file).unwrap();
    assert!(
        piped
            .wait_with_output()
            .unwrap()
            .stdout
            .starts_with(b"would import 10 keys")
    );
    assert_eq!(revision(&copy.all()), 1);
    expect(&cluster, "ctl etcd quota copy 1GiB", 0, "");
    expect(
        &cluster,
        "import alpha.db --etcd-key-space copy --etcd-prefix /0/",
        0,
        "imported 10 keys and 0 leases",
    );
    expect(&cluster, "ctl etcd list", 0, "1h");

    expect(
        &cluster,
        "import alpha.db --etcd-key-space alpha --existing replace",
        0,
        "imported 20 keys and 2 leases",
    );
    let restored = alpha.all();
    assert_eq!(restored["kvs"], saved["kvs"]);
    assert!((seen + 1..100_000_000_000_000).contains(&revision(&restored)));
    assert_eq!(
        number(&alpha.watch("", seen + 1).next()["compact_revision"]),
        revision(&restored)
    );
    alpha.call("lease/revoke", json!({ "ID": 7 }));
    assert_eq!(alpha.all()["count"], "10");
}

#[test]
fn a_file_that_is_cut_damaged_or_foreign_changes_nothing() {
    let (cluster, [etcd]) = start::<1>();
    etcd.put("/a", &"v".repeat(50_000), 0);
    let (file, before) = (save(&etcd), etcd.all());
    let mut damaged = file.clone();
    damaged[file.len() / 2] ^= 1;
    for (contents, cause) in [
        (&file[..file.len() / 2], "cut"),
        (&damaged[..], "checksum"),
        (&b"\x1f\x8b\x08 and so on"[..], "gzip"),
        (&b"SET a b\n"[..], "a text file"),
        (&[][..], "an empty file"),
    ] {
        std::fs::write(cluster.dir.path().join("bad.db"), contents).unwrap();
        expect(
            &cluster,
            "import bad.db --etcd-key-space default --existing replace",
            1,
            cause,
        );
    }
    assert_eq!(etcd.all(), before);
}

#[test]
fn cancelled_snapshots_leave_views_for_a_backup() {
    let (cluster, etcd) = start::<3>();
    etcd[0].put("/a", "v", 0);
    for nth in 0..300 {
        let _call = etcd[nth % 3].open_unread("maintenance/snapshot", &json!({}));
        std::thread::sleep(Duration::from_micros(20 * nth as u64));
    }
    assert!(save(&etcd[0]).len() > 512);
    expect(&cluster, "backup all", 0, "");
}

#[test]
fn snapshots_are_whole_while_the_shard_leaves_its_leader() {
    let (cluster, [etcd, ..]) = start_with::<4>(&["--schedule", "off"]);
    for nth in 0..12 {
        etcd.put(&format!("/{nth}"), &"v".repeat(500_000), 0);
    }
    let rows = |words| serde_json::from_str::<Vec<Value>>(&ctl(&cluster, 0, words).1).unwrap();
    until("the key space is listed", || !rows("etcd list --json").is_empty());
    let shard = rows("etcd list --json")[0]["shard"].clone();
    let shards = rows("shards --json");
    let row = shards.iter().find(|row| row["shard"] == shard).unwrap();
    let stores: Vec<u64> = serde_json::from_value(row["stores"].clone()).unwrap();
    let to = (1..=4).find(|store| !stores.contains(store)).unwrap();
    let before = save(&etcd);
    std::thread::scope(|scope| {
        let words = format!("replica move {shard} {} {to}", row["leader"]);
        let cluster = &cluster;
        let moving = scope.spawn(move || done(cluster, 0, &words));
        loop {
            assert!(save(&etcd) == before, "the file differs");
            if moving.is_finished() {
                break;
            }
        }
    });
}
