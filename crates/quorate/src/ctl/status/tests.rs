//! Tests of what `ctl status` says about a cluster.

use super::super::rows::row;
use super::*;

/// Each shard is on three stores in a row.
fn cluster(stores: u64, shards: u64) -> ClusterStatus {
    let store = |id: u64| row(json!({"store": id, "state": "up", "free-bytes": (100 + id) << 30}));
    let shard = |at: u64| {
        let on = [0, 1, 2].map(|next| (at + next) % stores + 1);
        row(json!({
            "shard": at + 1, "first-slot": at * 16384 / shards, "last-slot": (at + 1) * 16384 / shards - 1,
            "leader": on[0], "stores": on, "replicas": 3, "replicas-wanted": 3, "bytes": 1 << 20,
        }))
    };
    ClusterStatus {
        stores: (1..=stores).map(store).collect(),
        shards: (0..shards).map(shard).collect(),
        answers: (1..=stores).map(|id| (id, answer("0.2.0", &[]))).collect(),
        ..ClusterStatus::default()
    }
}

fn answer(version: &str, warnings: &[&str]) -> Result<Answer, String> {
    Ok(Answer {
        version: version.to_owned(),
        warnings: warnings.iter().map(ToString::to_string).collect(),
        ..Answer::default()
    })
}

#[test]
fn what_only_the_stores_themselves_know_is_a_problem_too() {
    let mut seen = cluster(3, 3);
    for (id, answer) in &mut seen.answers {
        let answer = answer.as_mut().unwrap();
        answer.cluster_versions = Some((if *id == 2 { 1 } else { 12 }, 12));
        match id {
            1 => answer.unconnected = [3].into(),
            2 => answer.rebuilding = [1].into(),
            _ => (answer.unconnected, answer.held) = ([1].into(), [2].into()),
        }
    }
    assert_eq!(
        seen.problems(),
        [
            "shard 2 has had slots held by a transaction for over 10 s; see docs/repair.md",
            "stores 1 and 3 are up but not connected; check the network",
            "not all stores have switched to cluster version 12 yet; that takes seconds",
        ]
    );
    add_rebuilding(&mut seen.shards, &seen.answers);
    let lacks = seen.shards.iter().map(|row| shortage::lack(row, &seen.absent));
    assert_eq!(Vec::from_iter(lacks), [Some((2, 3)), None, None]);
    seen.answers.insert(3, answer("0.1.0", &[]));
    assert_eq!(seen.awaited_version(), None, "an older store prevents the switch");
}

#[test]
fn a_held_upgrade_is_a_warning_until_one_store_has_switched() {
    let mut seen = cluster(3, 3);
    for answer in seen.answers.values_mut().flatten() {
        (answer.cluster_versions, answer.is_upgrade_held) = (Some((11, 15)), true);
    }
    assert!(seen.problems().is_empty());
    assert!(seen.warnings()[0].starts_with("the upgrade is held"));
    let first = seen.answers.values_mut().flatten().next().unwrap();
    (first.cluster_versions, first.is_upgrade_held) = (Some((15, 15)), false);
    assert!(seen.problems()[0].starts_with("not all stores have switched"));
    assert!(seen.warnings().is_empty());
}

#[test]
fn warnings_are_gathered_and_are_no_problems() {
    let mut seen = cluster(4, 8);
    assert_eq!(
        seen.text(Format::Short),
        "stores: 4 of 4 up, version 0.2.0\nshards: 8\n\
         disks:  8.00 MiB of data; the fullest, of store 1, has 101.00 GiB free\nall is well\n"
    );
    seen.answers.extend([
        (
            1,
            answer("0.3.0", &["a:7001 serves anybody", "a:7201 serves anybody"]),
        ),
        (
            2,
            answer(
                "0.2.0",
                &["[::]:7001 serves anybody", "the node's certificate expires"],
            ),
        ),
        (4, Err("no route".to_owned())),
    ]);
    assert!(seen.problems().is_empty());
    assert_eq!(
        seen.warnings(),
        [
            "mixed versions, 0.2.0 on stores 2, 3, 0.3.0 on store 1; run one release on all",
            "stores 1, 2: each of ports 7001, 7201 serves anybody",
            "store 2: the node's certificate expires",
            "store 4 cannot be asked from here: no route",
        ]
    );
}

#[test]
fn a_large_cluster_in_ruins_takes_ten_lines() {
    let mut seen = cluster(100, 1000);
    seen.down = (1..=40).collect();
    seen.absent = seen.down.clone();
    seen.moving = 16;
    seen.shortage = Some("420 shards lack replicas".to_owned());
    seen.shards.pop();
    for store in &mut seen.stores[30..60] {
        store.extend(row(json!({"full": 1, "slow": 1})));
    }
    seen.answers
        .insert(99, answer("0.3.0", &["a:7001 serves anybody"]));
    let text = seen.text(Format::Short);
    assert_eq!(
        text.lines().count(),
        9,
        "the verdict is on standard error: {text}"
    );
    for part in [
        "stores: 60 of 100 up\n",
        "shards: 999, 409 without a leader, 16 moving\n",
        "problem: stores 1, 2, 3, 4, 5 and 35 more are down;",
        "problem: no leader has reported for 17 slots;",
        "problem: stores 41, 42, 43, 44, 45 and 15 more have full disks;",
        "and 3 more;",
    ] {
        assert!(text.contains(part), "{part} in {text}");
    }
    assert!(text.lines().all(|line| line.len() <= 110), "{text}");
    assert_eq!(seen.text(Format::Wide).lines().count(), 11);
}
