//! A saturated shard on real nodes: its clients wait without an error, and operators see who they are.

use crate::queues::Line;
use crate::support::control::ctl;
use crate::support::http::http;
use crate::support::{Cluster, metric, page, until};

/// The number of large SETs in the backlog. Each is followed by an INCR.
const WRITES: usize = 280;

/// A script that only `SCRIPT KILL` ends keeps the backlog waiting for as long as the test needs. All keys are in slot 0.
#[test]
fn a_backlog_outlasts_its_timeout_and_operators_see_whose_it_is() {
    let cluster = Cluster::start(3, &["--script-timeout-ms=120000", "--request-timeout-ms=1500"]);
    let leader = cluster.wait_leader_of(0);
    let (node, follower) = (&cluster.nodes[leader], (leader + 1) % 3);
    let (mut looping, mut heavy) = (Line::open(&cluster, leader, 0), Line::open(&cluster, follower, 0));
    let id = heavy.send("CLIENT ID").read().replace(':', "id=");
    // A connection has only a few commands in flight until it has seen that their replies are short.
    for _ in 0..300 {
        assert_eq!(heavy.send("SET {06S}long short").read(), "+OK");
    }
    looping.send("EVAL \"redis.call('set', KEYS[1], 1) while true do end\" 1 {06S}k");
    until("the script runs", || {
        metric(node, "store_script_rounds_total") > 0.0
    });
    // These are more bytes than a shard admits.
    let set = format!("SET {{06S}}long {}", "v".repeat(50_000));
    for _ in 0..WRITES {
        heavy.send(&set).send("INCR {06S}n");
    }

    until("requests have waited for two timeouts", || {
        metric(node, "store_longest_wait_seconds") > 3.0
    });
    // The script has a share too, which depends on measured costs.
    let named = format!("% from {id} at store {}", follower + 1);
    let (code, status, _) = ctl(&cluster, follower, "status");
    let heaviest = status.find("% from").map_or("", |at| &status[at..]);
    assert!(code == Some(0) && heaviest.starts_with(&named), "{status}");
    until("the status page has it", || {
        http(&cluster.nodes[follower], "GET", "/v1/health", "")
            .1
            .to_string()
            .contains(&named)
    });
    let labels = format!("store=\"{}\",client=\"{id}\"}} ", follower + 1);
    let metrics = page(node, "/metrics");
    let share = metrics.lines().find_map(|line| line.split_once(&labels));
    assert!(share.unwrap().1.parse::<f64>().unwrap() > 0.5, "{share:?}");

    until("it is killed", || {
        Line::open(&cluster, leader, 0).send("SCRIPT KILL").read() == "+OK"
    });
    assert!(looping.read().starts_with("-ERR Script killed"));
    for count in 1..=WRITES {
        assert_eq!([heavy.read(), heavy.read()], ["+OK".into(), format!(":{count}")]);
    }
    until("the shard is calm", || {
        metric(node, "store_longest_wait_seconds") == 0.0
    });
}
