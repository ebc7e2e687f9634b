//! The archiver (`quorate archive`) copies the nodes' Raft logs into a continuous backup. These tests cover
//! what happens while it or a node is away, and which permissions it needs.

use std::path::Path;
use std::process::Stdio;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate::client::Reply;
use serde_json::Value;

use super::{assert_refused, done, insist, patient, say, start, tool};
use crate::archiver::Archiver;
use crate::support::control::ctl;
use crate::support::{Cluster, ask, metric, page, until};

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

/// Waits until the archive reaches the present. Returns the ranges of time that it can restore, in
/// milliseconds. More than one range means that the archive has a hole.
pub(crate) fn times_once_current(cluster: &Cluster, path: &Path) -> Vec<(u64, u64)> {
    let (now_ms, mut times) = (now_ms(), Vec::new());
    until("the archive has the present", || {
        let output = tool(cluster, "backup verify", path)
            .stderr(Stdio::null())
            .output()
            .unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let range = |range: &Value| Some((range["from-ms"].as_u64()?, range["to-ms"].as_u64()?));
        times = report["times"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(range)
            .collect();
        times.last().is_some_and(|(_, to_ms)| *to_ms >= now_ms)
    });
    times
}

fn persistence(cluster: &Cluster) -> String {
    let Reply::Bulk(info) = say(&mut patient(cluster), "INFO persistence") else {
        panic!("no text")
    };
    String::from_utf8(info).unwrap()
}

fn all_know_of_the_archive(cluster: &Cluster) -> bool {
    let knows = |node| page(node, "/metrics").contains("\nquorate_archive_age_seconds ");
    cluster.nodes.iter().all(knows)
}

#[test]
fn nodes_keep_their_logs_for_an_absent_archiver_but_only_so_much() {
    let logs = "--log-segment-bytes 1MiB --log-retention-bytes 8MiB --log-retention-bytes-per-shard 64KiB";
    let mut cluster = start(3, 1, &Vec::from_iter(logs.split(' ')));
    let path = cluster.dir.path().join("archive");
    let write = |cluster: &Cluster, values: usize| {
        let mut client = patient(cluster);
        (0..values).for_each(|_| drop(insist(&mut client, &[b"SET", b"k", &vec![b'x'; 100_000]])));
    };
    let archiver = Archiver::start(&cluster, &path, &[]);
    times_once_current(&cluster, &path);
    until("the nodes know of the archive", || {
        all_know_of_the_archive(&cluster)
    });
    drop(archiver);

    write(&cluster, 10);
    cluster.restart();
    until("they still do", || all_know_of_the_archive(&cluster));
    write(&cluster, 5);
    let archiver = Archiver::start(&cluster, &path, &[]);
    assert_eq!(times_once_current(&cluster, &path).len(), 1);
    drop(archiver);

    write(&cluster, 120);
    let lost_ms = now_ms();
    let _archiver = Archiver::start(&cluster, &path, &[]);
    let times = times_once_current(&cluster, &path);
    assert!(
        matches!(times[..], [(_, to_ms), (from_ms, _)] if to_ms < lost_ms && lost_ms < from_ms),
        "{times:?}"
    );
    for (words, code) in [("backup verify", 0), ("backup verify --fail-on-holes", 1)] {
        assert_refused(
            &tool(&cluster, words, &path).output().unwrap(),
            code,
            "the archive has a hole",
        );
    }
}

#[test]
fn a_new_replica_that_leads_leaves_no_gap() {
    let cluster = start(2, 1, &["--replicas", "1", "--schedule", "off"]);
    let (path, mut client) = (cluster.dir.path().join("archive"), patient(&cluster));
    let archiver = Archiver::start(&cluster, &path, &[]);
    times_once_current(&cluster, &path);
    drop(archiver);
    say(&mut client, "SET k v");
    let new = 1 - cluster.wait_leader_of(0);
    until("the new replica leads", || {
        ask(&mut client, &format!("QUORATE REPLICA ADD 1 {}", new + 1));
        ask(&mut client, &format!("QUORATE TRANSFER 1 {}", new + 1));
        cluster.leader_of(0) == Some(new)
    });
    let _archiver = Archiver::start(&cluster, &path, &[]);
    assert_eq!(times_once_current(&cluster, &path).len(), 1);
}

#[test]
fn an_idle_cluster_hibernates_while_its_archive_advances_and_shows_the_ages() {
    let cluster = start(3, 2, &["--sleep-after-ticks", "40"]);
    let path = cluster.dir.path().join("archive");
    assert!(persistence(&cluster).contains("rdb_last_bgsave_status:ok\r\naof"));
    let _archiver = Archiver::start(&cluster, &path, &[]);
    times_once_current(&cluster, &path);
    until("the shards hibernate", || {
        let is_asleep = |node| metric(node, "store_replicas_asleep") >= 2.0;
        cluster.nodes.iter().all(is_asleep)
    });
    assert_eq!(times_once_current(&cluster, &path).len(), 1);

    done(&cluster, "backup", &cluster.dir.path().join("backup"));
    until("the status has both ages", || {
        let (_, text, _) = ctl(&cluster, 1, "status");
        text.contains("\ncopies: the archive is ") && text.contains(" behind; the last backup is ")
    });
    until("INFO has them", || {
        let info = persistence(&cluster);
        info.contains("rdb_last_bgsave_status:ok\r\nbackup_age_seconds:")
            && info.contains("archive_restorable:1")
    });
}

#[test]
fn logs_need_the_rights_of_a_backup_and_never_show_the_users() {
    let cluster = start(1, 1, &[]);
    let mut client = patient(&cluster);
    for rules in [
        "saver %R~* +quorate|backup",
        "reader %R~* +@read",
        "narrow ~app:* +quorate|backup",
    ] {
        say(&mut client, &format!("ACL SETUSER {rules} on >secret"));
    }
    let mut refusal = |user: &str, step: &str| {
        say(&mut client, &format!("AUTH {user} secret"));
        match ask(&mut client, &format!("QUORATE ARCHIVE {step}")) {
            Reply::Error(text) => text,
            _ => String::new(),
        }
    };
    for step in ["SHARDS", "LOG 1 1 1", "OPEN 1", "FORGET"] {
        assert_eq!(refusal("saver", step), "");
        for user in ["reader", "narrow"] {
            assert!(refusal(user, step).starts_with("NOPERM"), "{user} {step}");
        }
    }
    for step in ["LOG 0 1 1", "OPEN 0"] {
        assert_eq!(
            refusal("saver", step),
            "ERR the controller's shard is not archived"
        );
    }
    for step in ["", "LOG 1", "LOG 1 -1 1", "PAGE 1 x 0", "REACHED soon"] {
        assert!(refusal("saver", step).starts_with("ERR"), "{step}");
    }
}
