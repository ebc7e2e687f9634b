//! `ctl merge` and `ctl moves --recent` on real nodes.

use serde_json::{Value, json};

use crate::support::control::{answered, done, shards};
use crate::support::http::http;
use crate::support::{Cluster, ask, bulk, ok, until};

#[test]
fn shards_on_different_stores_are_merged_on_request_although_the_scheduler_is_off() {
    // Only the controller's leader remembers the recent operations, so a busy machine must not cause an election.
    let cluster = Cluster::start(4, &["--schedule", "off", "--election-ticks", "40"]);
    let ctl = |words: &str| answered(&cluster, 0, words);
    let mut client = cluster.client(0);
    for n in 0..100 {
        until("a write", || ask(&mut client, &format!("SET key{n} {n}")) == ok());
    }
    let before = shards(&cluster, 0);
    let (left, right) = (&before[0], &before[1]);
    if left.stores == right.stores {
        let free = (1..=4).find(|store| !right.stores.contains(store)).unwrap();
        done(
            &cluster,
            0,
            &format!("replica move {} {} {free}", right.id, right.stores[0]),
        );
    }

    for (words, error) in [
        ("merge 1 3", "shards 1 and 3 are not neighbors"),
        ("merge 1 999", "there is no shard 999"),
        ("merge --slot 0", "the slot is not a number from 1 to 16383"),
        (
            "merge --key-space raw --key m",
            "only two shards of which one begins where the other ends",
        ),
    ] {
        let (code, _, err) = ctl(words);
        assert!(code == Some(1) && err.contains(error), "{words}: {code:?} {err}");
    }

    let (code, out, err) = ctl("merge 2 1 --json");
    assert_eq!(code, Some(0), "{err}");
    let merged = shards(&cluster, 0).remove(0);
    assert_eq!(merged.slots, 0..=*right.slots.end());
    let printed: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(printed, json!({ "result": "merged", "shard": merged.id }));
    let (_, out, _) = ctl(&format!("merge --slot {}", right.slots.start()));
    assert!(out.starts_with("no shard begins there; shard "), "{out}");

    // HTTP does not wait, and is asked again instead.
    let border = json!({ "slot": before[2].slots.start() }).to_string();
    let mut answers = Vec::new();
    until("the merge by HTTP", || {
        answers.push(http(&cluster.nodes[1], "POST", "/v1/merge", &border));
        answers.last().is_some_and(|(status, _)| *status == 200)
    });
    assert!(
        answers.contains(&(202, json!({ "result": "requested" }))),
        "{answers:?}"
    );
    assert_eq!(shards(&cluster, 0).len(), before.len() - 2);
    for n in 0..100 {
        until("a read", || {
            ask(&mut client, &format!("GET key{n}")) == bulk(&n.to_string())
        });
    }

    let mut recent = String::new();
    until("both merges are listed", || {
        recent = ctl("moves --recent --wide").1;
        recent
            .lines()
            .filter(|line| line.contains("done") && line.contains("merge with shard"))
            .count()
            == 2
    });
    assert!(
        recent.contains("move from store") && recent.contains("requested by an operator"),
        "{recent}"
    );
    let (_, operations) = http(&cluster.nodes[2], "GET", "/v1/operations", "");
    assert_eq!(
        (&operations[0]["operation"], &operations[0]["reason"]),
        (&json!("merge"), &json!("requested"))
    );
}
