//! Which committed entries the event loop applies itself and which it leaves to a job on a thread pool, and
//! what bounds those that wait (section A of `docs/internals/rules.md`). A *cold* entry needs rows that are
//! not in memory.

use quorate_model_common::Budgeted;
use quorate_proto::{Answer, CLUSTER_VERSION_MAX, ForwardBody, Manage, Op, Outcome, Query, UnknownReason};
use quorate_storage::StoreId;
use quorate_storage::engine::{ModelDisk, ModelEngine, View};
use quorate_store::{ClientOutcome, Input, JobKind, ReadFrom, StoreOptions};

use super::cluster::{Cluster, SHARD, cluster_of, put};

const OK: ClientOutcome = ClientOutcome::Done(Answer::Ok);

/// Three stores, and the indexes of the leader and of a follower.
fn begin() -> (Cluster, usize, usize) {
    let mut cluster = cluster_of(CLUSTER_VERSION_MAX);
    let leader = cluster.wait_leader();
    (cluster, leader, (leader + 1) % 3)
}

fn increment(key: u64) -> ForwardBody {
    let key = key.to_string().into();
    ForwardBody::Write(Op::Increment { key, delta: 1 })
}

fn unapplied(cluster: &Cluster, node: usize) -> u64 {
    let (applied, taken) = cluster.nodes[node].store.applied_and_taken(SHARD).unwrap();
    taken.0 - applied.0
}

#[test]
fn an_entry_is_left_to_a_job_for_its_size() {
    let mut cluster =
        Cluster::with_versions(&[quorate_proto::CLUSTER_VERSION_MIN; 3], &StoreOptions::default());
    let leader = cluster.wait_leader();
    for (jobs, body) in [put("k", "v"), put("k", &"v".repeat(70_000))]
        .into_iter()
        .enumerate()
    {
        cluster.ask(leader, 0, body);
        cluster.run();
        assert!(matches!(
            cluster.nodes[leader].replies.pop(),
            Some(ClientOutcome::Done(_))
        ));
        assert_eq!(cluster.nodes[leader].store.counters().apply_jobs, jobs as u64);
    }
}

#[test]
fn cold_entries_share_one_job_which_needs_none_of_those_that_read_ahead() {
    let (mut cluster, leader, _) = begin();
    cluster.nodes[leader].disk.set_cold(1, 0);
    cluster.nodes[leader].holds_jobs = true;
    (0..100).for_each(|key| cluster.ask(leader, key, increment(key)));
    cluster.run();
    let store = &mut cluster.nodes[leader].store;
    let mut jobs = std::mem::take(&mut store.effects().jobs);
    assert_eq!(
        jobs.iter().map(|job| job.kind()).collect::<Vec<_>>(),
        [JobKind::Short; 17]
    );
    store.job_ended(cluster.times, jobs.remove(0).run()).unwrap();
    cluster.run();
    assert_eq!(
        cluster.nodes[leader].replies,
        vec![ClientOutcome::Done(Answer::Int(1)); 100]
    );
}

#[test]
fn the_controller_goes_on_although_no_row_stays_in_memory() {
    let mut cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX; 3], &StoreOptions::default());
    cluster.delivers_responses = true;
    cluster.nodes.iter().for_each(|node| node.disk.set_cold(1, 0));
    cluster.wait("the switch is applied", |cluster| {
        cluster
            .nodes
            .iter()
            .all(|node| node.store.version() == CLUSTER_VERSION_MAX)
    });
}

#[test]
fn entries_wait_for_a_congested_engine_and_then_take_several_turns() {
    let (mut cluster, leader, _) = begin();
    cluster.nodes[leader].disk.set_congested(true);
    (0..3000).for_each(|key| cluster.ask(leader, key, increment(key)));
    cluster.tick(30);
    // 128 writes share an entry.
    assert_eq!(
        (cluster.leader(), unapplied(&cluster, leader)),
        (Some(leader), 24)
    );
    cluster.nodes[leader].disk.set_congested(false);
    let store = &mut cluster.nodes[leader].store;
    store.handle(cluster.times, Input::Tick).unwrap();
    store.begin_turn();
    while store.has_work() {
        store.advance(cluster.times).unwrap();
        store.apply(cluster.times).unwrap();
    }
    assert!(store.has_backlog());
    assert!((8..20).contains(&unapplied(&cluster, leader)));
    cluster.run();
    assert_eq!(cluster.nodes[leader].replies.len(), 3000);
}

#[test]
fn a_leader_that_still_applies_what_a_follower_has_shown_does_not_show_the_old_value() {
    let (mut cluster, leader, follower) = begin();
    let exists = || ForwardBody::Read(Query::Exists { key: "k".into() });
    let found = [ClientOutcome::Done(Answer::Int(1))];
    cluster.nodes[leader].holds_jobs = true;
    cluster.ask(leader, 1, put("k", &"v".repeat(70_000)));
    cluster.tick(3);
    cluster.ask_from(ReadFrom::Follower, follower, 2, exists());
    cluster.run();
    assert_eq!(cluster.nodes[follower].replies, found);
    cluster.ask(leader, 3, exists());
    cluster.run();
    assert_eq!(cluster.nodes[leader].replies, []);
    cluster.nodes[leader].holds_jobs = false;
    cluster.run();
    assert_eq!(cluster.nodes[leader].replies[1..], found);
}

#[test]
fn a_follower_that_cannot_apply_stops_taking_entries_and_catches_up_later() {
    let (mut cluster, leader, follower) = begin();
    cluster.nodes[follower].disk.set_congested(true);
    // The entries are long, and write nothing.
    let absent = Op::CompareAndSet {
        key: "k".into(),
        expected: vec![0; 44 << 20].into(),
        value: "v".into(),
        expiry: quorate_proto::SetExpiry::Clear,
    };
    for _ in 0..3 {
        cluster.ask(leader, 0, ForwardBody::Write(absent.clone()));
        cluster.tick(4);
    }
    cluster.ask(leader, 0, put("k", "v"));
    cluster.tick(30);
    assert_eq!(cluster.nodes[leader].replies.pop(), Some(OK));
    assert_eq!(
        (cluster.leader(), unapplied(&cluster, follower)),
        (Some(leader), 3)
    );
    cluster.nodes[follower].disk.set_congested(false);
    cluster.wait("the follower has the key", |cluster| {
        cluster.nodes[follower].data_pairs() == 1
    });
}

#[test]
fn the_job_of_a_removed_replica_writes_nothing() {
    let (mut cluster, leader, gone) = begin();
    let other = 3 - leader - gone;
    cluster.delivers_responses = false;
    cluster.nodes[gone].holds_jobs = true;
    cluster.put(other, leader, "k", &"v".repeat(70_000));
    cluster.tick(3);
    let jobs = std::mem::take(&mut cluster.nodes[gone].store.effects().jobs);
    assert!(jobs.iter().any(|job| job.kind() == JobKind::Apply));
    let done: Vec<_> = jobs.into_iter().map(|job| job.run()).collect();
    cluster.nodes[gone].holds_jobs = false;
    let removal = ForwardBody::Manage(Manage::Change {
        add: Vec::new(),
        remove: vec![StoreId(gone as u64 + 1)],
    });
    assert!(matches!(
        cluster.forward(other, leader, removal, |_| {}),
        Outcome::Done(_)
    ));
    cluster.wait("the replica is removed", |cluster| !cluster.nodes[gone].holds());
    for done in done {
        cluster.nodes[gone].store.job_ended(cluster.times, done).unwrap();
    }
    cluster.run();
    assert_eq!(cluster.nodes[gone].data_pairs(), 0);
}

#[test]
fn a_long_entry_and_those_behind_it_are_answered_however_late() {
    let (mut cluster, leader, gateway) = begin();
    for client in [leader, gateway] {
        cluster.nodes[leader].holds_jobs = true;
        cluster.ask(client, 0, put("k", &"v".repeat(70_000)));
        cluster.tick(20 * 3);
        cluster.ask(client, 1, put("behind", "v"));
        cluster.tick(20 * 40);
        cluster.nodes[leader].holds_jobs = false;
        cluster.run();
        assert_eq!(cluster.nodes[client].replies, [OK, OK]);
    }
}

#[test]
fn a_disk_that_hangs_is_no_progress() {
    let mut cluster = cluster_of(CLUSTER_VERSION_MAX);
    let leader = cluster.wait_leader();
    let gateway = (leader + 1) % 3;
    cluster.nodes.iter().for_each(|node| node.disk.set_cold(1, 0));
    for (seconds, outcome) in [(4, OK), (6, ClientOutcome::Unknown(UnknownReason::Timeout))] {
        cluster.nodes.iter_mut().for_each(|node| node.holds_jobs = true);
        cluster.ask(gateway, 0, put("k", "v"));
        cluster.tick(20 * seconds);
        cluster.nodes.iter_mut().for_each(|node| node.holds_jobs = false);
        cluster.run();
        assert_eq!(cluster.nodes[gateway].replies.pop(), Some(outcome));
        assert_eq!(cluster.leader(), Some(leader));
    }
}

#[test]
fn flushes_are_slowed_while_the_ranges_of_earlier_ones_wait() {
    let mut cluster = Cluster::with_versions(&[quorate_proto::CLUSTER_VERSION_MIN], &StoreOptions::default());
    cluster.wait_leader();
    let flush = |cluster: &mut Cluster| {
        cluster.ask(0, 0, ForwardBody::Write(Op::Flush));
        cluster.run();
        cluster.nodes[0].replies.pop() == Some(OK)
    };
    // Nothing is removed without a tick.
    let quick = (0..1000).take_while(|_| flush(&mut cluster)).count();
    assert!((100..1000).contains(&quick), "{quick} flushes");
    cluster.tick(10);
    assert_eq!(cluster.nodes[0].replies.pop(), Some(OK));
    assert!((0..100).all(|_| flush(&mut cluster)));
}

#[test]
fn a_view_remembers_a_postponement_that_its_reader_has_swallowed() {
    let disk = ModelDisk::new();
    let engine = ModelEngine::open(&disk).unwrap();
    for (cold, rows, is_postponed) in [(0, 100, false), (1, 100, true), (0, 0, true)] {
        disk.set_cold(cold, 0);
        let views = [(); 2].map(|()| Budgeted::new(&engine, rows));
        _ = (views[0].get(b"k"), views[1].scan(b"k", b"").count());
        assert_eq!(views.map(|view| view.has_postponed()), [is_postponed; 2]);
    }
}
