//! `import` and `compare` with an `etcd://` address. Another cluster is the source here; `scripts/etcd/check` has a real etcd.

use std::fs::File;
use std::process::Child;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_client::resp::Reply;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{base64, bound, command, expect, revision, start};
use crate::support::http::http;
use crate::support::{Cluster, ask, free_ports, ok, until};

/// An import that has caught up. Dropping it is a crash.
struct Following(Child);

impl Following {
    fn start(cluster: &Cluster, words: &str) -> Self {
        let log = cluster.dir.path().join("import.log");
        let mut import = Self(
            command(cluster, words)
                .arg("--follow")
                .stderr(File::create(&log).unwrap())
                .spawn()
                .unwrap(),
        );
        until("the import has caught up", || {
            let said = std::fs::read_to_string(&log).unwrap();
            assert!(import.0.try_wait().unwrap().is_none(), "{said}");
            said.contains("caught up")
        });
        import
    }

    fn cut_over(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap().code()
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn an_import_resumes_and_keeps_revisions_versions_and_leases() {
    let ((from, [admin]), (cluster, [default])) = (start::<1>(), start::<1>());
    expect(&from, "ctl etcd create old", 0, "");
    let (source, target) = (bound(&from, &admin, "old"), bound(&cluster, &default, "new"));
    let [closed] = free_ports();
    let sides = format!(
        "etcd://old:pw@127.0.0.1:{closed},127.0.0.1:{} --etcd-key-space new",
        source.0
    );
    let (import, compare) = (&format!("import {sides}"), &format!("compare {sides}"));
    expect(
        &cluster,
        &import.replace(":pw", ":wrong"),
        1,
        "authentication failed",
    );
    expect(
        &cluster,
        &import.replace("etcd://", "http://"),
        2,
        "write etcd://",
    );
    expect(&cluster, import, 1, "no such key space");
    expect(&cluster, "ctl etcd create new", 0, "");
    source.call("lease/grant", json!({ "ID": 7, "TTL": 600 }));
    for nth in 0..30 {
        source.put(
            &format!("/{}", nth % 20),
            &"v".repeat(if nth < 27 { 1 } else { 1_500_000 }),
            7 * (nth % 2),
        );
    }
    drop(Following::start(&cluster, import));
    assert_eq!(
        target.all()["message"],
        "quorate: the key space is being restored or imported"
    );
    expect(&cluster, "backup unfinished", 5, "new is left out");
    expect(
        &cluster,
        &import.replace("old:pw@", ""),
        1,
        "import of another etcd",
    );

    source.put("/missed", "", 0);
    source.call(
        "kv/compaction",
        json!({ "revision": revision(&source.put("/missed", "", 0)) }),
    );
    expect(&cluster, import, 1, "compacted its history beyond revision 31");
    drop(Following::start(&cluster, &format!("{import} --copy-again")));
    source.put("/resumed", "", 7);
    expect(&cluster, compare, 0, "compared 21 keys");
    let following = Following::start(&cluster, import);
    source.put("/last", "", 0);
    assert_eq!(following.cut_over(), Some(0));

    assert_eq!(
        (revision(&target.all()), &target.all()["kvs"]),
        (35, &source.all()["kvs"])
    );
    assert_eq!(target.watch("", 34).events(2), ["34 /resumed", "35 /last"]);
    assert_eq!(target.watch("", 33).next()["compact_revision"], "34");
    expect(&cluster, compare, 0, "0 different");
    expect(&cluster, import, 1, "has been written to");
    target.put("/last", "", 0);
    target.call("lease/revoke", json!({ "ID": 7 }));
    for line in [
        "\"/last\": the revisions or versions differ",
        "\"/resumed\": only in etcd",
        "lease 7: only in etcd",
        "37 in the cluster, 35 in etcd",
    ] {
        expect(&cluster, compare, 1, line);
    }
}

#[test]
fn a_cutover_notices_a_client_that_writes_once_a_second() {
    let ((_from, [source]), (cluster, [target])) = (start::<1>(), start::<1>());
    let following = Following::start(&cluster, &format!("import etcd://127.0.0.1:{}", source.0));
    let (code, longest_pause) = std::thread::scope(|scope| {
        let cutover = scope.spawn(|| following.cut_over());
        let (mut last_sent, mut longest_pause) = (Instant::now(), Duration::ZERO);
        while !cutover.is_finished() {
            let sent = Instant::now();
            source.put("/leader", "", 0);
            longest_pause = longest_pause.max(std::mem::replace(&mut last_sent, sent).elapsed());
            std::thread::sleep(Duration::from_secs(1));
        }
        (cutover.join().unwrap(), longest_pause.max(last_sent.elapsed()))
    });
    // A busy machine can hold the writer up for as long as the manual allows.
    if longest_pause < Duration::from_secs(3) {
        assert_eq!(code, Some(1));
        assert_eq!(
            target.all()["message"],
            "quorate: the key space is being restored or imported"
        );
        expect(&cluster, "ctl status", 1, "default is importing");
    }
}

#[test]
fn an_imported_lease_expires() {
    let ((_from, [source]), (cluster, [target])) = (start::<1>(), start::<1>());
    source.call("lease/grant", json!({ "ID": 7, "TTL": 10 }));
    source.put("/a", "", 7);
    expect(
        &cluster,
        &format!("import etcd://127.0.0.1:{}", source.0),
        0,
        "imported 1 keys and 1 leases",
    );
    assert_eq!(target.watch("", 3).events(1), ["3 -/a"]);
}

#[test]
fn a_prefix_moves_with_its_leases_and_roles_while_others_go_on_writing() {
    let ((_from, [source]), (cluster, [target])) = (start::<1>(), start::<1>());
    for (id, team) in [(1, "a"), (2, "b")] {
        source.add_team(team);
        source.call("lease/grant", json!({ "ID": id, "TTL": 600 }));
        source.put(&format!("/{team}/old"), "1", id);
        expect(&cluster, &format!("ctl etcd create {team}"), 0, "");
    }
    let url = format!("etcd://127.0.0.1:{}", source.0);
    let of_a = format!("{url} --etcd-prefix /a/ --etcd-key-space a");
    expect(
        &cluster,
        &format!("import {url} --dry-run"),
        0,
        "not copied without --users",
    );
    expect(
        &cluster,
        &format!("import {of_a} --dry-run"),
        0,
        "roles: a\nusers: a\npasswords cannot be copied: a;",
    );
    assert_eq!(ask(&mut cluster.client(0), "ACL GETUSER a"), Reply::Nil);

    drop(Following::start(&cluster, &format!("import {of_a}")));
    let puts = ["/b/1", "/a/new", "/b/2"].map(|key| json!({ "request_put": { "key": base64(key) } }));
    let changed = revision(&source.call("kv/txn", json!({ "success": puts })));
    expect(
        &cluster,
        &format!("import {}", of_a.replace("/a/", "/b/")),
        1,
        "import of other prefixes",
    );
    let (import, is_done) = (
        Following::start(&cluster, &format!("import {of_a}")),
        AtomicBool::new(false),
    );
    source.call("lease/grant", json!({ "ID": 3, "TTL": 600 }));
    let seen = revision(&source.put("/a/last", "", 3));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                source.put("/b/busy", "", 0);
            }
        });
        let code = import.cut_over();
        is_done.store(true, Relaxed);
        assert_eq!(code, Some(0));
    });
    expect(&cluster, &format!("compare {of_a}"), 0, "compared 3 keys");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER a >pw"), ok());
    let team = target.log_in("a");
    assert_eq!(
        team.call("lease/leases", json!({}))["leases"],
        json!([{ "ID": "1" }, { "ID": "3" }])
    );
    assert_eq!(
        team.watch("/a", changed).events(2),
        [format!("{changed} /a/new"), format!("{seen} /a/last")]
    );
    assert!(revision(&team.put("/a/more", "", 0)) > seen);
    assert_eq!(team.put("/b/1", "", 0)["code"], 7);

    // A team's own login is enough while its clients are stopped. Its name is taken here.
    let of_b = format!(
        "import {} --etcd-prefix /b/ --etcd-key-space b",
        url.replace("//", "//b:pw@")
    );
    assert_eq!(
        ask(&mut cluster.client(0), "ACL SETUSER b on >other ~* +@all"),
        ok()
    );
    expect(
        &cluster,
        &format!("{of_b} --dry-run"),
        5,
        "ACL SETUSER NAME on etcd=b role=b",
    );
    expect(&cluster, &format!("{of_b} --follow"), 1, "who may read all keys");
    expect(&cluster, &of_b, 5, "left out: user \"b\"");
}

#[test]
fn several_prefixes_move_together_and_the_dry_run_names_rights_beyond_them() {
    let ((_from, [source]), (cluster, [target])) = (start::<1>(), start::<1>());
    for team in ["a", "b", "c"] {
        source.add_team(team);
        source.put(&format!("/{team}/k"), team, 0);
    }
    source.auth("user/grant", json!({ "user": "a", "role": "c" }));
    let import = format!("import etcd://127.0.0.1:{} --etcd-prefix /a/", source.0);
    expect(
        &cluster,
        &format!("{import} --dry-run"),
        0,
        "outside the prefixes: a (from /c/)",
    );
    expect(
        &cluster,
        &format!("{import} --etcd-prefix /c/"),
        0,
        "roles: a, c\nusers: a, c\npasswords",
    );
    let keys = Vec::from_iter(
        target.all()["kvs"]
            .as_array()
            .unwrap()
            .iter()
            .map(|pair| pair["key"].clone()),
    );
    assert_eq!(keys, [base64("/a/k"), base64("/c/k")]);

    // After a trial, the users are there, but off and without their roles.
    expect(&cluster, "ctl etcd delete default --yes", 0, "");
    expect(
        &cluster,
        &import.replace("/a/", "/typo/"),
        1,
        "no key has that prefix",
    );
    expect(&cluster, &import, 0, "and are off: a;");
    assert_eq!(ask(&mut cluster.client(0), "ACL SETUSER a on >pw"), ok());
    assert!(revision(&target.log_in("a").put("/a/k", "", 0)) > 0);
}

#[test]
fn a_prefix_whose_revision_is_compacted_during_the_comparison_ends_with_advice() {
    let ((_from, [source]), (cluster, _)) = (start::<1>(), start::<1>());
    (0..40).for_each(|nth| _ = source.put(&format!("/a/{nth}"), "", 0));
    let import = format!("import etcd://127.0.0.1:{} --etcd-prefix /a/ --rate 10", source.0);
    std::thread::scope(|scope| {
        scope.spawn(|| expect(&cluster, &import, 1, "--copy-again begins anew"));
        until("all keys are copied", || {
            let (_, listed) = http(&cluster.nodes[0], "GET", "/v1/etcd", "");
            listed[0]["bytes"] == 190
        });
        let later = revision(&source.put("/b", "", 0));
        source.call("kv/compaction", json!({ "revision": later }));
    });
}
