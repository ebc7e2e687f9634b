//! Runs `quorate ctl` on a cluster of the tests.

use std::time::{Duration, Instant};

use super::{Cluster, PATIENCE, quorate};

/// Returns the exit code, standard output and standard error.
pub fn ctl(cluster: &Cluster, via: usize, words: &str) -> (Option<i32>, String, String) {
    let output = quorate()
        .args(["ctl", "--endpoints", &cluster.nodes[via].addr()])
        .args(words.split(' '))
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// The exit code for a write whose outcome is unknown.
const UNKNOWN: Option<i32> = Some(3);

/// Whether `ctl` failed because a leader was missing, changing or busy. It prints its own words for `NOTAPPLIED`,
/// `UNKNOWN` and `CLUSTERDOWN`.
pub fn is_passing(code: Option<i32>, err: &str) -> bool {
    let reasons = [
        "quorate: not applied: ",
        "quorate: no answer: ",
        "quorate: busy: ",
    ];
    code == UNKNOWN || reasons.iter().any(|why| err.contains(why))
}

/// As [`ctl`], but asks until a leader accepts or refuses the command, or gives a whole list. For commands that may run
/// twice.
pub fn answered(cluster: &Cluster, via: usize, words: &str) -> (Option<i32>, String, String) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let (code, out, err) = ctl(cluster, via, words);
        let is_partial = err.contains("the controller does not answer") || err.contains("the list lacks");
        if !is_partial && !is_passing(code, &err) {
            return (code, out, err);
        }
        assert!(Instant::now() < deadline, "{words}: {code:?} {out} {err}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// Repeats a change of a shard until it is accepted. At first the leader may not be connected to every node, or another
/// change may just be ending, or the node may not have heard of a new shard.
///
/// Returns standard output, or `None` if an attempt of unknown outcome has made the change.
pub fn accepted(cluster: &Cluster, via: usize, words: &str) -> Option<String> {
    let deadline = Instant::now() + PATIENCE;
    let mut may_have_run = false;
    loop {
        let (code, out, err) = ctl(cluster, via, words);
        if code == Some(0) {
            return Some(out);
        }
        let says = |reasons: &[&str]| reasons.iter().any(|why| err.contains(why));
        // While the change is under way, the answer is "busy".
        if may_have_run && says(&["of the shard already", "holds no voter", "cannot be split there"]) {
            return None;
        }
        may_have_run |= code == UNKNOWN;
        let may_split_twice = may_have_run && words.starts_with("split") && !words.contains("--slot");
        let passes =
            is_passing(code, &err) || says(&["not connected", "lags behind", "no such shard is known here"]);
        assert!(
            passes && !may_split_twice && Instant::now() < deadline,
            "{words}: {err}"
        );
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// As [`accepted`], for a change whose end `ctl` waits for.
pub fn done(cluster: &Cluster, via: usize, words: &str) {
    if let Some(out) = accepted(cluster, via, words) {
        let ends = ["done\n", "hands over\n", "split; "];
        assert!(ends.iter().any(|end| out.contains(end)), "{words}: {out}");
    }
}

/// A shard as `ctl shards` lists it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shard {
    pub id: u64,
    pub slots: std::ops::RangeInclusive<u16>,
    pub leader: Option<u64>,
    pub term: u64,
    pub stores: Vec<u64>,
}

/// Waits until the controller knows every slot. Returns the shards by slot.
pub fn shards(cluster: &Cluster, via: usize) -> Vec<Shard> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = listed(cluster, via);
        let slots = found.iter().map(|shard| shard.slots.len());
        if slots.sum::<usize>() == 16384 {
            return found;
        }
        assert!(Instant::now() < deadline, "{found:#?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn listed(cluster: &Cluster, via: usize) -> Vec<Shard> {
    let (code, out, err) = ctl(cluster, via, "shards --json");
    assert_eq!(code, Some(0), "{err}");
    let rows: serde_json::Value = serde_json::from_str(&out).unwrap();
    let slot = |value: &serde_json::Value| value.as_u64().unwrap().try_into().unwrap();
    let shard = |row: &serde_json::Value| Shard {
        id: row["shard"].as_u64().unwrap(),
        slots: slot(&row["first-slot"])..=slot(&row["last-slot"]),
        leader: row["leader"].as_u64(),
        term: row["term"].as_u64().unwrap(),
        stores: row["stores"]
            .as_array()
            .unwrap()
            .iter()
            .map(|store| store.as_u64().unwrap())
            .collect(),
    };
    // The controller's own shard has no slots.
    let rows = rows.as_array().unwrap().iter();
    rows.filter(|row| !row["first-slot"].is_null())
        .map(shard)
        .collect()
}
