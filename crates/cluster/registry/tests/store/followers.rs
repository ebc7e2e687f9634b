//! Reads from followers (R4 to R7 in `docs/internals/rules.md`).

use quorate_proto::{Answer, CLUSTER_VERSION_MAX, ExpireCondition, Expiry, ForwardBody, Op, Query};
use quorate_store::{ClientOutcome, ReadFrom};

use super::cluster::{Cluster, cluster_of, put};
use super::scene::READ_WAIT_TICKS;

const OK: ClientOutcome = ClientOutcome::Done(Answer::Ok);

/// For mutation testing: runs one of two tests, chosen by the seed, of cases that random faults rarely reach.
/// The error says what the failed test claims.
#[allow(dead_code, reason = "the search for mutants calls it")]
pub(crate) fn run(seed: u64) -> Result<(), String> {
    let (claim, test): (_, fn()) = match seed % 2 {
        0 => (
            "an expired key goes to the leader",
            an_expired_key_goes_to_the_leader_with_the_reads_behind_it,
        ),
        _ => (
            "a leader waits for followers",
            a_leader_waits_for_what_followers_have_applied_only_once_they_serve_reads,
        ),
    };
    std::panic::catch_unwind(test).map_err(|_| claim.to_owned())
}

fn value(text: &'static str) -> ClientOutcome {
    ClientOutcome::Done(Answer::Bulk(text.into()))
}

fn get(key: &'static str) -> ForwardBody {
    ForwardBody::Read(Query::Get { key: key.into() })
}

/// The replies that a pipeline gets while no time passes.
fn at_once<const N: usize>(
    cluster: &mut Cluster,
    node: usize,
    from: ReadFrom,
    bodies: [ForwardBody; N],
) -> Vec<ClientOutcome> {
    for body in bodies {
        cluster.ask_from(from, node, 1, body);
    }
    cluster.run();
    std::mem::take(&mut cluster.nodes[node].replies)
}

/// A cluster in which `k` is `old`, its leader, and a follower.
fn begin() -> (Cluster, usize, usize) {
    let mut cluster = cluster_of(CLUSTER_VERSION_MAX);
    let leader = cluster.wait_leader();
    assert_eq!(
        at_once(&mut cluster, leader, ReadFrom::Leader, [put("k", "old")]),
        [OK]
    );
    cluster.tick(4);
    (cluster, leader, (leader + 1) % 3)
}

/// The reads that a node has served as a follower, and those that it has left to the leader.
fn counted(cluster: &Cluster, node: usize) -> (u64, u64) {
    let counters = cluster.nodes[node].store.counters();
    (counters.reads_by_follower, counters.reads_left_to_leader)
}

#[test]
fn a_pipeline_keeps_its_order_shares_questions_and_waits_for_no_heartbeat() {
    let (mut cluster, leader, follower) = begin();
    let leased = |cluster: &Cluster| cluster.nodes[leader].store.counters().reads_by_lease;
    let before = leased(&cluster);
    let pipeline = [get("k"), put("k", "new"), get("k"), get("k"), put("k", "last")];
    assert_eq!(
        at_once(&mut cluster, follower, ReadFrom::Follower, pipeline),
        [value("old"), OK, value("new"), value("new"), OK]
    );
    assert_eq!(
        (counted(&cluster, follower), leased(&cluster) - before),
        ((3, 0), 2)
    );
}

#[cfg_attr(test, test)]
fn a_leader_waits_for_what_followers_have_applied_only_once_they_serve_reads() {
    let (mut cluster, leader, follower) = begin();
    cluster.nodes[leader].log_stalls = true;
    cluster.ask(leader, 2, put("k", "new"));
    cluster.tick(3);
    // A read of `k` would wait for the write to its key in either case.
    let absent = ClientOutcome::Done(Answer::Nil);
    assert_eq!(
        at_once(&mut cluster, leader, ReadFrom::Leader, [get("other")]),
        std::slice::from_ref(&absent)
    );
    assert_eq!(
        at_once(&mut cluster, follower, ReadFrom::Follower, [get("k")]),
        [value("new")]
    );
    assert_eq!(
        at_once(&mut cluster, leader, ReadFrom::Leader, [get("other")]),
        []
    );
    // A read that gives up waiting for the write still must not return what a follower has shown to be outdated.
    cluster.ask(leader, 3, get("k"));
    cluster.tick(READ_WAIT_TICKS);
    cluster.nodes[leader].log_stalls = false;
    cluster.run();
    let replies = &cluster.nodes[leader].replies;
    assert_eq!(replies.len(), 3);
    assert!(
        [OK, absent, value("new")]
            .iter()
            .all(|reply| replies.contains(reply)),
        "{replies:?}"
    );
}

#[test]
fn a_follower_with_a_stalled_disk_leaves_reads_to_the_leader() {
    let (mut cluster, leader, follower) = begin();
    cluster.nodes[follower].log_stalls = true;
    assert_eq!(
        at_once(&mut cluster, leader, ReadFrom::Leader, [put("k", "new")]),
        [OK]
    );
    assert_eq!(
        at_once(&mut cluster, follower, ReadFrom::Follower, [get("k")]),
        []
    );
    cluster.tick(3);
    assert_eq!(cluster.nodes[follower].replies, [value("new")]);
    assert_eq!(counted(&cluster, follower), (0, 1));
}

#[cfg_attr(test, test)]
fn an_expired_key_goes_to_the_leader_with_the_reads_behind_it() {
    let (mut cluster, leader, follower) = begin();
    let expire = Op::Expire {
        key: "brief".into(),
        expiry: Expiry::In(5),
        condition: ExpireCondition::Always,
    };
    at_once(
        &mut cluster,
        leader,
        ReadFrom::Leader,
        [put("brief", "v"), ForwardBody::Write(expire)],
    );
    cluster.times.wall_ms += 10;
    assert_eq!(
        at_once(
            &mut cluster,
            follower,
            ReadFrom::Follower,
            [get("brief"), get("k")]
        ),
        [ClientOutcome::Done(Answer::Nil), value("old")]
    );
    assert_eq!(counted(&cluster, follower).1, 2);
}

#[test]
fn a_follower_that_is_cut_off_answers_only_stale_reads() {
    let (mut cluster, leader, follower) = begin();
    cluster.cut(follower);
    assert_eq!(
        at_once(&mut cluster, leader, ReadFrom::Leader, [put("k", "new")]),
        [OK]
    );
    cluster.ask_from(ReadFrom::Follower, follower, 1, get("k"));
    cluster.wait("a refusal", |cluster| !cluster.nodes[follower].replies.is_empty());
    assert!(matches!(
        cluster.nodes[follower].replies.pop(),
        Some(ClientOutcome::NotApplied(_))
    ));
    assert_eq!(
        at_once(&mut cluster, follower, ReadFrom::Stale, [get("k")]),
        [value("old")]
    );
}
