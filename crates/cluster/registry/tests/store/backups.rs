//! The snapshots of a shard (*views*) that a backup reads, and what a restore writes (B1 and B2 in
//! `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_model_redis::{backup, sessions};
use quorate_proto::{
    Answer, BackupQuery, BackupStep, CLUSTER_VERSION_MAX, CommandError, Content, ForwardBody, Manage, Moment,
    Op, Outcome, Query, Record, Session, SplitIds, Token, UnknownReason, decode_moment,
};
use quorate_raft::ReplicaId;
use quorate_request::{Span, session_id};
use quorate_storage::ShardId;
use quorate_store::{
    ClientOutcome, ClientRequest, Input, ReadFrom, RequestId, RouteMode, StoreOptions, Target,
};

use crate::cluster::{Cluster, SHARD, put};

/// Three nodes, and the indexes of the leader and of a follower.
fn three() -> (Cluster, usize, usize) {
    let options = StoreOptions {
        low_space_bytes: 0,
        ..StoreOptions::default()
    };
    let mut cluster = Cluster::with_versions(&[CLUSTER_VERSION_MAX; 3], &options);
    cluster.tick(200);
    let leader = cluster.wait_leader();
    (cluster, leader, (leader + 1) % 3)
}

fn query(step: BackupStep) -> ForwardBody {
    ForwardBody::Read(Query::Backup(BackupQuery { slot: 0, step }))
}

/// Opens a view at node `to`, on behalf of node `from`. Returns its id and its moment.
fn open(cluster: &mut Cluster, from: usize, to: usize) -> (i64, Moment) {
    let Outcome::Done(Answer::Reply(reply)) = cluster.forward(from, to, query(BackupStep::Open), |_| {})
    else {
        panic!("no view")
    };
    let [_, Token::Int(view), Token::Bulk(moment)] = &reply.tokens().collect::<Vec<_>>()[..] else {
        panic!("{reply:?}")
    };
    (*view, decode_moment(moment).unwrap())
}

/// Asks as a client of the node. `None` unless it answers by itself.
fn ask(cluster: &mut Cluster, node: usize, step: BackupStep) -> Option<Answer> {
    let request = ClientRequest {
        id: RequestId(1),
        stream: 1,
        target: Target::Slot(0),
        body: query(step),
        session: None,
        mode: RouteMode::Redirect,
        read_from: ReadFrom::Leader,
        timeout_ms: 1000,
        limit_ms: None,
        client: None,
    };
    let store = &mut cluster.nodes[node].store;
    store.handle(cluster.times, Input::Client(request)).unwrap();
    for job in std::mem::take(&mut store.effects().jobs) {
        store.job_ended(cluster.times, job.run()).unwrap();
    }
    match store.effects().replies.pop()?.1 {
        ClientOutcome::Done(answer) => Some(answer),
        _ => None,
    }
}

/// Splits the shard in the middle. "bar" stays, and "foo" goes.
fn split(cluster: &mut Cluster, from: usize, to: usize) -> ShardId {
    let child = ShardId(50);
    let replicas = (51..54).map(ReplicaId).collect();
    let split = ForwardBody::Manage(Manage::Split {
        slot: Some(8192),
        ids: Some(SplitIds { child, replicas }),
    });
    assert_eq!(
        cluster.forward(from, to, split, |_| {}),
        Outcome::Done(Answer::Ok)
    );
    cluster.tick(40);
    child
}

fn string(key: &'static str, value: &'static str) -> Record {
    Record {
        database: 0,
        key: key.into(),
        deadline_ms: None,
        is_first: true,
        is_last: true,
        content: Content::String(value.into()),
    }
}

fn page(records: &[Record]) -> Bytes {
    let mut bytes = Vec::new();
    records.iter().for_each(|record| record.encode(&mut bytes));
    bytes.into()
}

#[test]
fn a_view_outlasts_writes_a_split_a_flush_and_its_leader() {
    let (mut cluster, leader, other) = three();
    for key in ["bar", "foo"] {
        cluster.put(other, leader, key, "old");
    }
    let (view, moment) = open(&mut cluster, other, leader);
    assert_eq!(moment.span, Span::ALL_SLOTS);
    cluster.put(other, leader, "foo", "new");
    split(&mut cluster, other, leader);
    assert_eq!(open(&mut cluster, other, leader).1.span.slots().end, 8192);
    cluster.forward(other, leader, ForwardBody::Write(Op::Flush), |_| {});
    cluster.cut(leader);
    cluster.tick(100);
    let old = Answer::Bulk(page(&[string("bar", "old"), string("foo", "old")]));
    // An answer may get lost, so the last page can be asked for again, and no other.
    for (page, wanted) in [
        (1, Answer::Nil),
        (0, old.clone()),
        (0, old),
        (1, Answer::Ok),
        (0, Answer::Nil),
    ] {
        let answer = ask(&mut cluster, leader, BackupStep::Page { view, page });
        assert_eq!(answer, Some(wanted), "page {page}");
    }
}

#[test]
fn a_leader_that_is_cut_off_gives_no_view() {
    let (mut cluster, leader, _) = three();
    cluster.cut(leader);
    // Its lease has ended, and it has not noticed yet that it is alone.
    cluster.times.mono_us += 1_000_000;
    assert_eq!(ask(&mut cluster, leader, BackupStep::Open), None);
}

#[test]
fn views_are_few_and_those_that_nobody_asks_for_are_let_go() {
    let (mut cluster, leader, other) = three();
    let views: Vec<i64> = (0..16).map(|_| open(&mut cluster, other, leader).0).collect();
    let too_many = Some(Answer::Error(CommandError::TooManyViews));
    assert_eq!(ask(&mut cluster, leader, BackupStep::Open), too_many);
    ask(&mut cluster, leader, BackupStep::Close { view: views[2] });
    open(&mut cluster, other, leader);
    for _ in 0..2 {
        cluster.tick(700);
        let kept = ask(&mut cluster, leader, BackupStep::Keep { view: views[0] });
        assert_eq!(kept, Some(Answer::Ok));
    }
    let left = cluster.forward(other, leader, query(BackupStep::Keep { view: views[1] }), |_| {});
    assert_eq!(left, Outcome::Done(Answer::Nil));
}

#[test]
fn a_load_writes_only_the_keys_of_its_shard() {
    let (mut cluster, leader, other) = three();
    split(&mut cluster, other, leader);
    let mut load = |records| {
        cluster.forward(
            other,
            leader,
            ForwardBody::Write(Op::Load { slot: 0, records }),
            |_| {},
        )
    };
    let records = page(&[string("bar", "1"), string("foo", "2")]);
    let refused = Outcome::Done(Answer::Error(CommandError::BadRecords));
    assert_eq!(load(records.slice(..records.len() - 1)), refused);
    assert_eq!(load(records), Outcome::Done(Answer::Int(1)));
    assert_eq!(cluster.nodes[leader].data_pairs(), 1);
    let (view, _) = open(&mut cluster, other, leader);
    let Some(Answer::Bulk(page)) = ask(&mut cluster, leader, BackupStep::Page { view, page: 0 }) else {
        panic!("no page")
    };
    assert_eq!(backup::decode(&page).unwrap(), [string("bar", "1")]);
}

#[test]
fn sessions_are_forgotten_whether_they_were_seen_or_not_and_also_behind_a_split() {
    let (mut cluster, leader, other) = three();
    let session = |opened_ms, number| Session {
        client: session_id(opened_ms, number),
        seq: 1,
        lowest: 1,
        position: 0,
    };
    let before_ms = cluster.times.wall_ms;
    // More than one entry removes.
    for number in 0..900 {
        let seen = Some(session(before_ms - 1000, number));
        cluster.forward(other, leader, put("bar", "v"), |request| request.session = seen);
    }
    // A node that forwards the entry gives it a session, which is among those that it forgets.
    let mut forget = || {
        let forget = ForwardBody::Write(Op::ForgetSessions { slot: 0 });
        let own = Some(session(before_ms - 1000, 0)).map(|own| Session { seq: 2, ..own });
        cluster.forward(other, leader, forget, |request| request.session = own)
    };
    assert_eq!(forget(), Outcome::Done(Answer::Int(0)));
    let forget = ForwardBody::Write(Op::ForgetSessions { slot: 0 });
    assert_eq!(
        cluster.forward(other, leader, forget, |_| {}),
        Outcome::Done(Answer::Int(16384))
    );
    let store = &cluster.nodes[leader].store;
    let space = store.descriptor(SHARD).unwrap().sessions;
    let totals = sessions::totals(store.engine(), space).unwrap();
    assert_eq!(
        (totals.sessions, totals),
        (0, sessions::count(store.engine(), space).unwrap())
    );

    let child = split(&mut cluster, other, leader);
    let forgotten = Outcome::Unknown(UnknownReason::Forgotten);
    for (shard, key) in [(SHARD, "bar"), (child, "foo")] {
        let epoch = cluster.nodes[leader].store.descriptor(shard).unwrap().epoch;
        for (session, wanted) in [
            (session(before_ms - 1000, 899), forgotten.clone()),
            (session(before_ms, 1 << 20), forgotten.clone()),
            (session(cluster.times.wall_ms, 1), Outcome::Done(Answer::Ok)),
        ] {
            let outcome = cluster.forward(other, leader, put(key, "v"), |request| {
                (request.shard, request.epoch, request.session) = (shard, epoch, Some(session));
            });
            assert_eq!(outcome, wanted, "{key} {session:?}");
        }
    }
}
