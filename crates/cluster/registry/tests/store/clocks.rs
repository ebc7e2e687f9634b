//! Key expiry while a wall clock is briefly wrong (section T of `docs/internals/rules.md`). A shard's time is the
//! newest wall-clock time that it has applied from its log, and never goes back.

use bytes::Bytes;
use quorate_proto::{Answer, Expiry, ForwardBody, Op, Outcome, Query, Session, SetCondition, SetExpiry};
use quorate_request::session_id;
use quorate_store::StoreOptions;

use crate::cluster::{Cluster, put};

/// A second, in ticks.
const SECOND: usize = 20;
const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

fn put_for(key: &str, ms: i64) -> ForwardBody {
    ForwardBody::Write(Op::Set {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::from_static(b"value"),
        expiry: SetExpiry::Set(Expiry::In(ms)),
        condition: SetCondition::Always,
        get: false,
    })
}

fn get(key: &str) -> ForwardBody {
    ForwardBody::Read(Query::Get {
        key: Bytes::copy_from_slice(key.as_bytes()),
    })
}

/// Three stores. Returns the indexes of the leader and of a follower.
fn started() -> (Cluster, [usize; 2]) {
    let options = StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::new(3, &options);
    let leader = cluster.wait_leader();
    (cluster, [leader, (leader + 1) % 3])
}

const THERE: Outcome = Outcome::Done(Answer::Bulk(Bytes::from_static(b"value")));
const GONE: Outcome = Outcome::Done(Answer::Nil);

#[test]
fn t1_a_ttl_is_right_as_soon_as_the_clock_is() {
    for ahead_ms in [300_000, HOUR_MS, DAY_MS] {
        let (mut cluster, [leader, other]) = started();
        cluster.times.wall_ms += ahead_ms;
        cluster.put(other, leader, "meanwhile", "value");
        cluster.tick(7 * SECOND);
        cluster.times.wall_ms -= ahead_ms;
        let done = cluster.forward(other, leader, put_for("k", 5_000), |_| {});
        assert_eq!(done, Outcome::Done(Answer::Ok));
        let query = Query::Deadline { key: "k".into() };
        let deadline = cluster.forward(other, leader, ForwardBody::Read(query), |_| {});
        let until_ms = cluster.times.wall_ms as i64 + 5_000;
        assert!(
            matches!(deadline, Outcome::Done(Answer::Int(at)) if (until_ms - 200..=until_ms).contains(&at)),
            "{deadline:?}, and 5 s end at {until_ms}"
        );
        cluster.tick(4 * SECOND);
        assert_eq!(cluster.forward(other, leader, get("k"), |_| {}), THERE);
        cluster.tick(SECOND + 1);
        assert_eq!(cluster.forward(other, leader, get("k"), |_| {}), GONE);
    }
}

#[test]
fn t2_a_key_that_a_read_called_gone_is_gone_for_a_leader_whose_clock_is_behind() {
    let (mut cluster, [leader, other]) = started();
    for key in ["asked", "left"] {
        let done = cluster.forward(other, leader, put_for(key, 60_000), |_| {});
        assert_eq!(done, Outcome::Done(Answer::Ok));
    }
    cluster.times.wall_ms += HOUR_MS;
    assert_eq!(cluster.forward(other, leader, get("asked"), |_| {}), GONE);
    cluster.times.wall_ms -= HOUR_MS;
    assert_eq!(cluster.forward(other, leader, get("asked"), |_| {}), GONE);
    assert_eq!(cluster.forward(other, leader, get("left"), |_| {}), THERE);
}

#[test]
fn t3_a_clock_that_is_ahead_for_a_moment_sweeps_nothing_away() {
    let (mut cluster, [leader, other]) = started();
    let client = session_id(cluster.times.wall_ms, 7);
    let write = |cluster: &mut Cluster, seq| {
        cluster.forward(other, leader, put("counted", "value"), |request| {
            request.session = Some(Session {
                client,
                seq,
                lowest: 1,
                position: 0,
            });
        })
    };
    assert_eq!(write(&mut cluster, 1), Outcome::Done(Answer::Ok));
    let done = cluster.forward(other, leader, put_for("k", 60_000), |_| {});
    assert_eq!(done, Outcome::Done(Answer::Ok));
    cluster.times.wall_ms += 2 * DAY_MS;
    cluster.tick(7 * SECOND);
    cluster.times.wall_ms -= 2 * DAY_MS;
    assert_eq!(cluster.forward(other, leader, get("k"), |_| {}), THERE);
    // S3: the shard has not forgotten the session either, neither now nor later.
    cluster.tick(60 * SECOND);
    assert_eq!(write(&mut cluster, 2), Outcome::Done(Answer::Ok));
}

#[test]
fn t3_a_clock_that_was_set_right_is_believed_after_a_while() {
    let (mut cluster, [leader, other]) = started();
    let done = cluster.forward(other, leader, put_for("k", 60_000), |_| {});
    assert_eq!(done, Outcome::Done(Answer::Ok));
    cluster.times.wall_ms += HOUR_MS;
    // Two periods of the steady clock pass. Real ticks are never so far apart.
    for _ in 0..3 {
        cluster.times.mono_us += 300_000_000;
        cluster.times.wall_ms += 300_000;
        cluster.wait_leader();
    }
    let held = |cluster: &Cluster| cluster.nodes[0].data_pairs();
    cluster.wait("it is swept", |cluster| held(cluster) == 0);
}

/// Seed 7001630 of `everything`: a wrong clock had driven the shard's time ahead, and gateways opened their sessions at that
/// time. A new leader judged them by its wall clock until it had taken a write, and so took none.
#[test]
fn s1_a_new_leader_accepts_sessions_opened_at_the_time_of_its_shard() {
    let (mut cluster, [first, other]) = started();
    cluster.times.wall_ms += HOUR_MS;
    cluster.put(other, first, "meanwhile", "value");
    let client = session_id(cluster.times.wall_ms, 7);
    cluster.times.wall_ms -= HOUR_MS;
    cluster.cut(first);
    let second = cluster.wait_leader();
    let outcome = cluster.forward(3 - first - second, second, put("key", "value"), |request| {
        request.session = Some(Session {
            client,
            seq: 1,
            lowest: 1,
            position: 0,
        });
    });
    assert_eq!(outcome, Outcome::Done(Answer::Ok));
}

/// The stores of this cluster get their first tick 10 s after they were opened.
#[test]
fn a_late_tick_does_not_miss_the_first_campaign() {
    let mut cluster = Cluster::new(3, &StoreOptions::default());
    cluster.tick(1);
    assert!(cluster.leader().is_some());
}
