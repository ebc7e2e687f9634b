//! Tests of the verdict.

use serde_json::{Value, json};

use super::rows::row;
use super::*;

const DAY_MS: u64 = 86_400_000;
const NOW_MS: u64 = 100 * DAY_MS;

struct Facts {
    controller: ControllerLists,
    reports: Reports,
}

impl Facts {
    /// Each shard is on three stores in a row.
    fn new(stores: u64, shards: u64) -> Self {
        let store = |id: u64| row(json!({"store": id, "state": "up", "free-bytes": 100 + id}));
        let shard = |at: u64| {
            let on = [0, 1, 2].map(|next| (at + next) % stores + 1);
            row(json!({
                "shard": at + 1, "first-slot": at * 16384 / shards, "last-slot": (at + 1) * 16384 / shards - 1,
                "leader": on[0], "stores": on, "replicas": 3, "replicas-wanted": 3, "bytes": 10,
            }))
        };
        let report = NodeReport {
            version: "0.2.0".to_owned(),
            wall_ms: Some(NOW_MS),
            ..NodeReport::default()
        };
        Self {
            controller: ControllerLists {
                stores: (1..=stores).map(store).collect(),
                shards: (0..shards).map(shard).collect(),
                ..ControllerLists::default()
            },
            reports: (1..=stores).map(|id| (id, Ok(report.clone()))).collect(),
        }
    }

    fn report(&mut self, store: u64) -> &mut NodeReport {
        self.reports.get_mut(&store).unwrap().as_mut().unwrap()
    }

    fn health(&self) -> ClusterHealth {
        let lists = Lists {
            controller: Some(self.controller.clone()),
            ..Lists::default()
        };
        ClusterHealth::new(lists, |_| self.reports.clone())
    }

    fn verdict(&self) -> HealthVerdict {
        self.health().verdict()
    }

    fn summary(&self) -> Vec<String> {
        self.health().summary(|bytes| format!("{bytes} B"))
    }
}

#[test]
fn what_only_the_stores_themselves_know_is_a_problem_too() {
    let mut facts = Facts::new(3, 3);
    for (store, version) in [(1, 12), (2, 1), (3, 12)] {
        facts.report(store).cluster_versions = Some((version, 12));
    }
    facts.report(1).unconnected = [3].into();
    facts.report(2).rebuilding = [1].into();
    facts.report(3).unconnected = [1].into();
    facts.report(3).held_ms = vec![(1, 10_000), (2, 10_001)];
    assert_eq!(
        facts.verdict().problems(),
        [
            "shard 2 has had slots held by a transaction for over 10 s; see docs/repair.md",
            "stores 1 and 3 are up but not connected; check the network",
            "1 shard has 2 of 3 replicas: store 2 is behind or damaged; stop no other node",
            "not all stores have switched to cluster version 12 yet; that takes seconds",
        ]
    );
    facts.report(3).cluster_versions = None;
    assert_eq!(
        facts.verdict().problems().len(),
        3,
        "an older store prevents the switch"
    );
}

#[test]
fn a_lasting_saturation_is_a_warning_that_names_the_heaviest_clients() {
    let saturation = |for_ms, waited_ms| Saturation {
        for_ms,
        requests: 240,
        waited_ms,
        clients: vec![WaitingClient {
            store: 3,
            client: "id=17".to_owned(),
            percent: 98,
        }],
    };
    let mut facts = Facts::new(3, 3);
    facts.report(1).saturated = vec![(1, saturation(1_999, 9_000))];
    assert_eq!(facts.verdict().level, Level::Well);
    facts.report(2).saturated = vec![(2, saturation(12_000, 3_140)), (3, saturation(50_000, 200))];
    assert_eq!(facts.verdict().headline, "serving, but overloaded");
    assert_eq!(
        facts.verdict().warnings(),
        [
            "shard 2 has been saturated for 12 s, like 1 other: 240 requests wait for up to 3.1 s, \
          98 % from id=17 at store 3; see docs/diagnosis.md"
        ]
    );
}

#[test]
fn a_held_upgrade_is_a_warning_until_one_store_has_switched() {
    let mut facts = Facts::new(3, 3);
    for report in facts.reports.values_mut().flatten() {
        (report.cluster_versions, report.is_upgrade_held) = (Some((11, 15)), true);
    }
    assert_eq!(facts.verdict().level, Level::Warning);
    assert!(facts.verdict().warnings()[0].starts_with("the upgrade is held"));
    let first = facts.report(1);
    (first.cluster_versions, first.is_upgrade_held) = (Some((15, 15)), false);
    assert!(facts.verdict().problems()[0].starts_with("not all stores have switched"));
    assert!(facts.verdict().warnings().is_empty());
}

#[test]
fn warnings_are_gathered_and_are_no_problems() {
    let mut facts = Facts::new(4, 8);
    assert_eq!(
        facts.summary(),
        [
            "stores: 4 of 4 up, version 0.2.0",
            "shards: 8",
            "disks:  80 B of data; the fullest, of store 1, has 101 B free"
        ]
    );
    assert_eq!(facts.verdict().headline, "all is well");
    facts.report(1).version = "0.3.0".into();
    facts.report(1).warnings = vec!["a:7001 serves anybody".into(), "a:7201 serves anybody".into()];
    facts.report(2).warnings = vec![
        "[::]:7001 serves anybody".into(),
        "the node's certificate expires".into(),
    ];
    facts.reports.insert(4, Err("no route".to_owned()));
    assert_eq!(facts.verdict().level, Level::Warning);
    assert_eq!(
        facts.verdict().warnings(),
        [
            "mixed versions, 0.2.0 on stores 2, 3, 0.3.0 on store 1; run one release on all",
            "stores 1, 2: each of ports 7001, 7201 serves anybody",
            "store 2: the node's certificate expires",
            "store 4 cannot be asked from here: no route",
        ]
    );
}

#[test]
fn a_large_cluster_in_ruins_has_few_and_short_findings() {
    let mut facts = Facts::new(100, 1000);
    let ControllerLists {
        stores,
        shards,
        moves,
        ..
    } = &mut facts.controller;
    stores[..40]
        .iter_mut()
        .for_each(|store| store["state"] = "down".into());
    stores[30..60]
        .iter_mut()
        .for_each(|store| store.extend(row(json!({"full": 1, "slow": 1}))));
    moves.extend_from_slice(&shards[..16]);
    shards.pop();
    assert_eq!(facts.summary()[1], "shards: 999, 409 without a leader, 16 moving");
    let verdict = facts.verdict();
    let problems = verdict.problems();
    assert_eq!(
        (verdict.headline, problems.len()),
        ("some keys are not served", 6)
    );
    for start in [
        "stores 1, 2, 3, 4, 5 and 35 more are down;",
        "no leader has reported for 17 slots;",
        "stores 41, 42, 43, 44, 45 and 15 more have full disks;",
    ] {
        assert!(
            problems.iter().any(|problem| problem.starts_with(start)),
            "{start} in {problems:?}"
        );
    }
    assert!(
        problems.iter().all(|problem| problem.len() <= 101),
        "{problems:?}"
    );
}

#[test]
fn all_is_well_only_while_every_archive_can_restore_all_its_times() {
    let range =
        |from_s: u64, to_s: u64| json!({"from-ms": NOW_MS - from_s * 1000, "to-ms": NOW_MS - to_s * 1000});
    let verdict = |fault: Value| {
        let mut facts = Facts::new(3, 3);
        facts.report(1).wall_ms = Some(NOW_MS + DAY_MS);
        let archive = |name| {
            row(
                json!({"destination": name, "time-ms": NOW_MS - 2000, "restorable": 1, "times": [range(900, 2)]}),
            )
        };
        facts.controller.archives = vec![archive("/a"), archive("/b")];
        facts.controller.archives[1].extend(row(fault));
        facts.verdict()
    };
    assert_eq!(verdict(json!({})).level, Level::Well);
    for (fault, warning) in [
        (
            json!({"time-ms": NOW_MS - 90_000}),
            "the archive /b lacks the last 90 s;",
        ),
        (
            json!({"restorable": 0, "times": []}),
            "the archive /b cannot restore any time;",
        ),
        (json!({"missing-piece": 1}), "the archive /b has lost piece 1;"),
        (
            json!({"times": [range(900, 600), range(60, 2)]}),
            "the archive /b has 1 hole from 10 min ago to 60 s ago;",
        ),
        (
            json!({"clock-difference-ms": 3_600_000}),
            "of the archive /b differ by 60 min;",
        ),
    ] {
        let verdict = verdict(fault);
        assert_eq!(verdict.headline, "serving, but not all can be restored");
        assert!(
            matches!(verdict.warnings()[..], [only] if only.contains(warning)),
            "{verdict:?}"
        );
    }
}

#[test]
fn an_export_is_a_warning_while_it_is_late_or_has_no_copy() {
    for (lag_s, times, state, level) in [
        (2, json!([{"to-ms": 1}]), "is 2 s behind", Level::Well),
        (90, json!([{"to-ms": 1}]), "is 90 s behind", Level::Warning),
        (2, json!([]), "has no complete copy", Level::Warning),
    ] {
        let mut facts = Facts::new(3, 3);
        facts.controller.archives = vec![row(
            json!({"destination": "redis://a:1", "time-ms": NOW_MS - lag_s * 1000, "times": times}),
        )];
        assert_eq!(
            facts.summary().last(),
            Some(&format!("export: redis://a:1 {state}"))
        );
        assert_eq!(facts.verdict().level, level);
    }
}

#[test]
fn an_old_backup_is_a_warning_unless_there_is_an_archive() {
    let mut facts = Facts::new(3, 3);
    facts.report(1).backup_age_s = Some(9 * 86_400);
    assert!(facts.verdict().warnings()[0].starts_with("the last backup is 9 days old;"));
    (
        facts.report(1).archive_age_s,
        facts.report(1).is_archive_restorable,
    ) = (Some(1), true);
    assert_eq!(facts.verdict().level, Level::Well);
}

#[test]
fn holds_are_listed_until_they_expire_and_old_or_endless_ones_are_warnings() {
    for (time_ms, until_ms, lines, level) in [
        (NOW_MS - 1000, NOW_MS + 1000, 4, Level::Well),
        (NOW_MS - 2 * DAY_MS, NOW_MS - 1000, 3, Level::Well),
        (NOW_MS - 2 * DAY_MS, NOW_MS + 1000, 4, Level::Warning),
        (NOW_MS - 1000, u64::MAX, 4, Level::Warning),
    ] {
        let mut facts = Facts::new(3, 3);
        facts.controller.holds.push(row(
            json!({"service": "br", "timestamp": 1, "time-ms": time_ms, "until-ms": until_ms}),
        ));
        assert_eq!((facts.summary().len(), facts.verdict().level), (lines, level));
    }
}
