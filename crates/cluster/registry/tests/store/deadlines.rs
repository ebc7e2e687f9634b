//! Requests time out only when nothing makes progress (O5 in `docs/internals/rules.md`). A log that stores a large
//! write counts as making progress for as long as a slow disk would need.

use quorate_proto::{Answer, CLUSTER_VERSION_MAX, Outcome, UnknownReason};
use quorate_store::{ClientOutcome, StoreOptions};

use crate::cluster::{Cluster, put};

/// A second, in ticks.
const SECOND: usize = 20;
const LATE: Outcome = Outcome::Unknown(UnknownReason::Timeout);

/// Three stores whose logs stand still after a write of so many MiB, with a small one behind it. Returns the place of
/// the store that sent them.
fn stalled_behind(mib: usize) -> (Cluster, usize) {
    let options = StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX; 3], &options);
    let leader = cluster.wait_leader();
    let other = (leader + 1) % 3;
    stall(&mut cluster, true);
    let large = put("large", &"x".repeat(mib << 20));
    cluster.send(other, leader, large, |request| request.timeout_ms = 60_000);
    cluster.send(other, leader, put("small", "x"), |_| {});
    (cluster, other)
}

fn stall(cluster: &mut Cluster, stalls: bool) {
    for node in &mut cluster.nodes {
        node.log_stalls = stalls;
    }
}

#[test]
fn a_small_write_waits_for_the_large_one_before_it() {
    let (mut cluster, other) = stalled_behind(32);
    cluster.ask(other, 1, put("forwarded", "x"));
    cluster.tick(8 * SECOND);
    assert_eq!(cluster.nodes[other].answers, []);
    assert_eq!(cluster.nodes[other].replies, [] as [ClientOutcome; 0]);
    stall(&mut cluster, false);
    cluster.tick(SECOND);
    assert_eq!(
        cluster.nodes[other].answers,
        [const { Outcome::Done(Answer::Ok) }; 3]
    );
}

#[test]
fn an_election_behind_a_large_write_is_waited_for_and_a_lost_majority_is_not() {
    for has_majority in [true, false] {
        let (mut cluster, other) = stalled_behind(32);
        cluster.cut((other + 2) % 3);
        if !has_majority {
            cluster.cut(other);
        }
        cluster.ask(other, 1, put("forwarded", "x"));
        cluster.tick(8 * SECOND);
        assert_eq!(cluster.nodes[other].replies.is_empty(), has_majority);
    }
}

#[test]
fn a_disk_that_stands_still_ends_the_wait_all_the_same() {
    // Behind 32 MiB, the small write is not admitted.
    for (mib, seconds, answer) in [(1, 6, LATE), (32, 18, Outcome::Late { silent: None })] {
        let (mut cluster, other) = stalled_behind(mib);
        cluster.tick((seconds - 1) * SECOND);
        assert_eq!(cluster.nodes[other].answers, [], "{mib} MiB");
        cluster.tick(SECOND);
        assert_eq!(cluster.nodes[other].answers, [answer], "{mib} MiB");
    }
}
