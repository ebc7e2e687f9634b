//! Tests the lifecycle of stores in the controller, starting with the ids that new ones get.
//!
//! A store's *incarnation* is a random number drawn when its directory is formatted, which tells a wiped disk from the
//! original (P7 in `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_controller::{Controller, DEFAULT_GROUP, SETTLE_US};
use quorate_proto::{
    ADDRESS_BYTES_MAX, Admission, Answer, CommandError, ControlCommand, ControlQuery, GROUP, GroupId, Groups,
    Heartbeat, Labels, PlacementCommand, Service, ShardHeartbeat, StoreRecord, decode_admission,
    decode_store_rows, decode_stores,
};
use quorate_raft::{ReplicaId, Term};
use quorate_storage::{ClusterId, Incarnation, StoreId};
use quorate_store::rsm::{Leadership, StateMachine};

use crate::support::{Hosted, heard};

fn newcomer(incarnation: u128, peer: &'static str) -> StoreRecord {
    StoreRecord {
        store: StoreId(0),
        incarnation: Incarnation(incarnation),
        client: Bytes::from_static(b"c"),
        peer: Bytes::from_static(peer.as_bytes()),
        http: Bytes::from_static(b"h"),
        labels: Labels::new(),
        roles: Default::default(),
    }
}

fn admit(hosted: &mut Hosted, record: StoreRecord) -> Result<Admission, CommandError> {
    match hosted.apply(&ControlCommand::Admit(record)) {
        Answer::Bulk(bytes) => Ok(decode_admission(&bytes).unwrap()),
        Answer::Error(error) => Err(error),
        answer => panic!("{answer:?}"),
    }
}

/// The initial stores are 1, 2 and 5.
#[test]
fn a_new_store_gets_the_next_id_and_the_same_when_it_asks_again() {
    let mut hosted = Hosted::begun(4);
    let one = admit(&mut hosted, newcomer(77, "a:1")).unwrap();
    assert_eq!((one.cluster, one.store), (ClusterId(9), StoreId(6)));
    let other = admit(&mut hosted, newcomer(78, "b:1")).unwrap();
    assert_eq!(other.store, StoreId(7));
    // It crashed before it heard the answer, and has another address now.
    let again = admit(&mut hosted, newcomer(77, "a:2")).unwrap();
    assert_eq!(again.store, StoreId(6));
    let peers: Vec<_> = again
        .stores
        .iter()
        .map(|store| (store.store.0, &store.peer[..]))
        .collect();
    assert_eq!(peers, [(6, &b"a:2"[..]), (7, &b"b:1"[..])]);
    // From now on it registers under its id, and nobody else does.
    let mut record = newcomer(77, "a:3");
    record.store = StoreId(6);
    let answer = hosted.apply(&ControlCommand::Register(record.clone()));
    assert!(matches!(answer, Answer::Bulk(_)), "{answer:?}");
    record.incarnation = Incarnation(99);
    let answer = hosted.apply(&ControlCommand::Register(record));
    assert_eq!(answer, Answer::Error(CommandError::OtherIncarnation));
}

#[test]
fn a_new_store_is_in_the_only_group_and_in_none_if_there_are_several() {
    let mut hosted = Hosted::begun(4);
    let one = admit(&mut hosted, newcomer(77, "a:1")).unwrap();
    assert!(hosted.newest().groups[&DEFAULT_GROUP].contains(&one.store));
    assert_eq!(hosted.newest().num, 2);
    admit(&mut hosted, newcomer(77, "a:1")).unwrap();
    assert_eq!(hosted.newest().num, 2, "asked again");
    let second = Groups::from([(GroupId(2), [StoreId(30)].into())]);
    hosted.place(PlacementCommand::Join(second)).unwrap();
    let other = admit(&mut hosted, newcomer(78, "b:1")).unwrap();
    let is_in_a_group = hosted
        .newest()
        .groups
        .values()
        .any(|stores| stores.contains(&other.store));
    assert!(!is_in_a_group, "an operator says where it belongs");
}

fn for_group(incarnation: u128, group: &'static str) -> StoreRecord {
    StoreRecord {
        labels: Labels::from([(GROUP.into(), group.into())]),
        ..newcomer(incarnation, "a:1")
    }
}

#[test]
fn stores_that_name_a_group_form_it_once_they_are_enough() {
    let mut hosted = Hosted::begun(4);
    admit(&mut hosted, for_group(60, "2")).unwrap();
    assert_eq!(group(&hosted), [1, 2, 5, 6], "older replicas know no such label");
    hosted.apply(&ControlCommand::Switch { version: 9 });
    let before = hosted.newest().clone();
    for (incarnation, group) in [(70, "2"), (80, "2"), (90, "22")] {
        admit(&mut hosted, for_group(incarnation, group)).unwrap();
    }
    assert_eq!(*hosted.newest(), before);

    // The third is started again, with the right number.
    let corrected = StoreRecord {
        store: StoreId(9),
        ..for_group(90, "2")
    };
    hosted.apply(&ControlCommand::Register(corrected.clone()));
    let places = hosted.newest().shards.values();
    assert_eq!(places.filter(|place| place.group == Some(GroupId(2))).count(), 2);
    admit(&mut hosted, for_group(100, "2")).unwrap();
    assert_eq!(
        hosted.newest().groups[&GroupId(2)],
        [7, 8, 9, 10].map(StoreId).into()
    );

    hosted
        .place(PlacementCommand::Leave([GroupId(2)].into()))
        .unwrap();
    hosted.apply(&ControlCommand::Register(StoreRecord {
        peer: "b:1".into(),
        ..corrected
    }));
    assert_eq!(hosted.newest().groups, before.groups, "a restart undoes nothing");
}

fn with_roles(record: StoreRecord, roles: &str) -> StoreRecord {
    StoreRecord {
        roles: roles.parse().unwrap(),
        ..record
    }
}

fn group(hosted: &Hosted) -> Vec<u64> {
    let stores = &hosted.newest().groups[&DEFAULT_GROUP];
    stores.iter().map(|store| store.0).collect()
}

/// The initial stores are 1, 2 and 5.
#[test]
fn groups_are_of_nodes_with_the_store_role() {
    let mut hosted = Hosted::begun(4);
    let registered = |store: u64, roles: &str| {
        let record = StoreRecord {
            store: StoreId(store),
            ..newcomer(u128::from(store), "p")
        };
        ControlCommand::Register(with_roles(record, roles))
    };
    let register = |hosted: &mut Hosted, store: u64, roles: &str| {
        let answer = hosted.apply(&registered(store, roles));
        assert!(matches!(answer, Answer::Bulk(_)), "{answer:?}");
    };
    register(&mut hosted, 2, "controller");
    assert_eq!(group(&hosted), [1, 5]);
    assert_eq!(hosted.newest().num, 2);
    register(&mut hosted, 2, "controller");
    assert_eq!(hosted.newest().num, 2, "asked again");
    register(&mut hosted, 1, "controller");
    register(&mut hosted, 5, "controller");
    assert_eq!(group(&hosted), [5], "somebody has to keep the shards");
    let controls = with_roles(newcomer(60, "a:1"), "controller");
    assert_eq!(admit(&mut hosted, controls).unwrap().store, StoreId(6));
    assert_eq!(group(&hosted), [5]);
    let stores = with_roles(newcomer(70, "a:1"), "store");
    assert_eq!(admit(&mut hosted, stores).unwrap().store, StoreId(7));
    assert_eq!(group(&hosted), [7], "until somebody has come for that");
    register(&mut hosted, 1, "controller,store");
    assert_eq!(group(&hosted), [1, 7]);

    let num = hosted.newest().num;
    let second = |stores: &[u64]| {
        let stores = stores.iter().copied().map(StoreId).collect();
        PlacementCommand::Join(Groups::from([(GroupId(2), stores)]))
    };
    let add = PlacementCommand::Regroup {
        group: DEFAULT_GROUP,
        add: [StoreId(2)].into(),
        remove: [].into(),
    };
    for refused in [second(&[6]), add] {
        assert_eq!(hosted.place(refused), Err(CommandError::NoStoreRole));
    }
    assert_eq!(hosted.newest().num, num);
    // A role that changes later counts where there are several groups, too.
    let third = with_roles(newcomer(80, "a:1"), "store");
    assert_eq!(admit(&mut hosted, third).unwrap().store, StoreId(8));
    let remove = PlacementCommand::Regroup {
        group: DEFAULT_GROUP,
        add: [].into(),
        remove: [StoreId(8)].into(),
    };
    hosted.place(remove).unwrap();
    hosted.place(second(&[8])).unwrap();
    register(&mut hosted, 1, "controller");
    assert_eq!(group(&hosted), [7]);
    register(&mut hosted, 1, "store");
    assert_eq!(group(&hosted), [7], "an operator says where it belongs");
}

#[test]
fn what_is_no_new_store_is_refused() {
    let mut hosted = Hosted::begun(4);
    let mut chosen = newcomer(77, "a:1");
    chosen.store = StoreId(3);
    assert_eq!(
        admit(&mut hosted, chosen),
        Err(CommandError::OutOfRange),
        "nobody chooses an id"
    );
    let mut long = newcomer(77, "a:1");
    long.http = vec![b'x'; ADDRESS_BYTES_MAX + 1].into();
    assert_eq!(admit(&mut hosted, long), Err(CommandError::OutOfRange));
    let mut unbegun = Controller::default();
    let answer = unbegun.apply(0, &ControlCommand::Admit(newcomer(77, "a:1")), &mut Vec::new());
    assert_eq!(answer, Answer::Error(CommandError::NotBootstrapped));
}

/// A new store must learn the address of the controller's leader. Otherwise several nodes that join a brand-new cluster
/// could know only each other, and no store that has a shard.
#[test]
fn nobody_joins_before_the_controllers_leader_has_registered() {
    let mut hosted = Hosted::begun(1);
    let join = ControlCommand::Admit(newcomer(77, "a:1"));
    let leadership = Leadership {
        term: Term(3),
        now_us: 1,
    };
    let leads = beat(2, 1, 1, &[of(0, &[2])]);
    let not_yet = Err(CommandError::NotHeardYet);
    assert_eq!(hosted.machine.precheck(None, &join), not_yet);
    assert_eq!(
        hosted.machine.take_heartbeat(leadership, &leads),
        None,
        "it has not registered"
    );
    assert_eq!(hosted.machine.precheck(Some(leadership), &join), not_yet);
    let record = StoreRecord {
        store: StoreId(2),
        ..newcomer(2, "p")
    };
    hosted.apply(&ControlCommand::Register(record));
    assert_eq!(hosted.machine.precheck(Some(leadership), &join), not_yet);
    assert_eq!(hosted.machine.take_heartbeat(leadership, &leads), Some(0));
    assert_eq!(hosted.machine.precheck(Some(leadership), &join), Ok(()));
}

fn set_store(store: u64, service: Service) -> ControlCommand {
    let store = StoreId(store);
    ControlCommand::SetStore { store, service }
}

fn set(hosted: &mut Hosted, store: u64, service: Service) -> Answer {
    hosted.apply(&set_store(store, service))
}

/// The initial stores are 1, 2 and 5.
#[test]
fn a_store_is_drained_and_comes_back_or_is_removed_for_good() {
    let mut hosted = Hosted::begun(4);
    let admitted = admit(&mut hosted, newcomer(77, "a:1")).unwrap().store;
    assert_eq!(admitted, StoreId(6));
    for store in [1, 6, 6] {
        assert_eq!(set(&mut hosted, store, Service::Draining), Answer::Ok);
    }
    let draining = |hosted: &Hosted| {
        let mut stores = (1..=6).map(StoreId).collect::<Vec<_>>();
        stores.retain(|store| hosted.machine.service(*store) == Service::Draining);
        stores
    };
    assert_eq!(draining(&hosted), [StoreId(1), admitted]);
    for _ in 0..2 {
        assert_eq!(set(&mut hosted, 1, Service::Active), Answer::Ok);
    }
    assert_eq!(draining(&hosted), [admitted]);

    let num = hosted.newest().num;
    for _ in 0..2 {
        assert_eq!(set(&mut hosted, 6, Service::Removed), Answer::Ok);
        assert_eq!(hosted.newest().num, num + 1, "its group goes on without it");
    }
    assert!(!hosted.newest().groups[&DEFAULT_GROUP].contains(&admitted));
    assert_eq!(hosted.machine.service(admitted), Service::Removed);
    // The id is refused for every incarnation, and never given out again (P7).
    let mut back = newcomer(77, "a:1");
    assert_eq!(admit(&mut hosted, back.clone()), Err(CommandError::StoreRemoved));
    back.store = admitted;
    let removed = Answer::Error(CommandError::StoreRemoved);
    assert_eq!(hosted.apply(&ControlCommand::Register(back)), removed);
    for service in [Service::Active, Service::Draining] {
        assert_eq!(set(&mut hosted, 6, service), removed);
    }
    let next = admit(&mut hosted, newcomer(78, "b:1")).unwrap();
    assert_eq!(next.store, StoreId(7));
    let told: Vec<StoreId> = next.stores.iter().map(|record| record.store).collect();
    assert_eq!(told, [StoreId(7)], "nobody looks for a store that is gone");
    let mut again = newcomer(78, "b:1");
    again.store = StoreId(7);
    let Answer::Bulk(told) = hosted.apply(&ControlCommand::Register(again)) else {
        panic!("not registered");
    };
    let told = decode_stores(&told).unwrap();
    let told: Vec<_> = told
        .iter()
        .map(|record| (record.store.0, &record.peer[..]))
        .collect();
    assert_eq!(
        told,
        [(6, &b""[..]), (7, &b"b:1"[..])],
        "those who know it are told that it is"
    );
}

#[test]
fn what_cannot_become_of_a_store_is_refused() {
    let mut hosted = Hosted::begun(4);
    for (store, service, why) in [
        (9, Service::Draining, CommandError::UnknownStore),
        (9, Service::Active, CommandError::UnknownStore),
        (2, Service::Removed, CommandError::NotDraining),
    ] {
        assert_eq!(
            set(&mut hosted, store, service),
            Answer::Error(why),
            "{store} {service:?}"
        );
    }
    for store in [1, 2, 5] {
        assert_eq!(set(&mut hosted, store, Service::Draining), Answer::Ok);
    }
    for (store, answer) in [
        (1, Answer::Ok),
        (2, Answer::Ok),
        (5, Answer::Error(CommandError::GroupEmptied)),
    ] {
        assert_eq!(set(&mut hosted, store, Service::Removed), answer, "{store}");
    }
}

/// A shard's report. The cluster has shard 0, and one shard with all slots.
fn of(shard: u64, stores: &[u64]) -> ShardHeartbeat {
    heard::shard(shard, (0, if shard == 0 { 0 } else { 16384 }), stores, 1)
}

fn beat(store: u64, seq: u64, replicas: u32, shards: &[ShardHeartbeat]) -> Heartbeat {
    heard::beat((store, store.into()), seq, replicas, shards)
}

#[test]
fn a_store_is_removed_when_its_leader_knows_that_it_holds_nothing() {
    let mut hosted = Hosted::begun(1);
    for store in [1, 2, 5] {
        let mut record = newcomer(u128::from(store), "a:1");
        record.store = StoreId(store);
        record.labels = [("zone".into(), "b".into())].into();
        let answer = hosted.apply(&ControlCommand::Register(record));
        assert!(matches!(answer, Answer::Bulk(_)), "{answer:?}");
    }
    assert_eq!(hosted.machine.zone(StoreId(5)), Some(&Bytes::from_static(b"b")));
    let remove = set_store(5, Service::Removed);
    let leadership = |seconds: u64| Leadership {
        term: Term(3),
        now_us: seconds * 1_000_000,
    };
    let prechecked = |hosted: &Hosted, seconds| hosted.machine.precheck(Some(leadership(seconds)), &remove);
    // Regression test: a drain and a removal were both waiting for a leader, which proposed them in one turn. It let
    // the removal of a store that was not draining pass, expecting it to fail when applied. But by then the drain had
    // been applied, and the store was removed with all its replicas.
    assert_eq!(prechecked(&hosted, 1), Err(CommandError::NotDraining));
    set(&mut hosted, 5, Service::Draining);
    let not_yet = Err(CommandError::NotHeardYet);
    assert_eq!(prechecked(&hosted, 1), not_yet);
    assert_eq!(
        hosted.machine.precheck(None, &remove),
        not_yet,
        "its leader has just begun"
    );
    let hears = |hosted: &mut Hosted, seconds, beat: &Heartbeat| {
        assert!(hosted.machine.take_heartbeat(leadership(seconds), beat).is_some());
    };
    hears(&mut hosted, 1, &beat(1, 1, 2, &[of(1, &[1, 2])]));
    assert_eq!(prechecked(&hosted, 1), not_yet, "shard 0 was not told of");
    hears(&mut hosted, 2, &beat(1, 2, 2, &[of(0, &[1, 5])]));
    let holds = Err(CommandError::HoldsReplicas);
    assert_eq!(prechecked(&hosted, 2), holds);
    let mut gone = of(0, &[1, 2]);
    gone.epoch.conf_ver = 2;
    gone.members[1].replica = ReplicaId(6);
    hears(&mut hosted, 3, &beat(1, 3, 2, &[gone]));
    assert_eq!(
        prechecked(&hosted, 3),
        not_yet,
        "it may be about to say otherwise"
    );
    hears(&mut hosted, 4, &beat(5, 1, 1, &[]));
    assert_eq!(
        prechecked(&hosted, 4),
        holds,
        "it is still about to erase something"
    );
    hears(&mut hosted, 13, &beat(1, 4, 2, &[]));
    assert_eq!(prechecked(&hosted, 13), holds);
    assert_eq!(prechecked(&hosted, 14), Ok(()), "it died");
    hears(&mut hosted, 15, &beat(5, 2, 0, &[]));
    assert_eq!(prechecked(&hosted, 15), Ok(()));
    assert_eq!(hosted.machine.apply(7, &remove, &mut Vec::new()), Answer::Ok);
    assert_eq!(
        hosted.machine.take_heartbeat(leadership(16), &beat(5, 3, 0, &[])),
        None
    );
    let Answer::Bulk(rows) = hosted.machine.query(leadership(16), &ControlQuery::Stores) else {
        panic!("no stores");
    };
    let services: Vec<_> = decode_store_rows(&rows).unwrap();
    let services: Vec<_> = services
        .iter()
        .map(|row| (row.record.store.0, row.service))
        .collect();
    assert_eq!(
        services,
        [(1, Service::Active), (2, Service::Active), (5, Service::Removed)]
    );
}

/// A replica that was being moved to a store before the drain may be reported only after everybody has said that the
/// store is empty. Removing the store at that point would lose the replica.
#[test]
fn a_store_is_not_removed_before_what_was_on_its_way_must_have_been_told() {
    let mut hosted = Hosted::registered(1);
    let remove = set_store(5, Service::Removed);
    let leadership = |ms: u64| Leadership {
        term: Term(3),
        now_us: ms * 1000,
    };
    // Applied directly, since reloading from the rows would lose the heartbeats.
    let set = |hosted: &mut Hosted, service| {
        let applied = hosted.machine.apply(7, &set_store(5, service), &mut Vec::new());
        assert_eq!(applied, Answer::Ok);
    };
    let prechecked = |hosted: &Hosted, ms| hosted.machine.precheck(Some(leadership(ms)), &remove);
    let hears = |hosted: &mut Hosted, ms, store, shards: &[ShardHeartbeat]| {
        assert_eq!(
            hosted
                .machine
                .take_heartbeat(leadership(ms), &beat(store, ms, 0, shards)),
            Some(0)
        );
    };
    let all = [of(0, &[1, 2]), of(1, &[1, 2])];
    let not_yet = Err(CommandError::NotHeardYet);
    let settle = SETTLE_US / 1000;

    hears(&mut hosted, 1000, 1, &all);
    hears(&mut hosted, 1000, 5, &[]);
    set(&mut hosted, Service::Draining);
    assert_eq!(prechecked(&hosted, 1900), not_yet, "nobody was heard since");
    // It began to drain at 2000, as far as this leader can tell.
    hears(&mut hosted, 2000, 5, &[]);
    for ms in [2000, 2000 + settle - 1] {
        hears(&mut hosted, ms + 1, 5, &[]);
        assert_eq!(prechecked(&hosted, ms + 1), not_yet);
    }
    assert_eq!(
        prechecked(&hosted, 2001 + settle),
        not_yet,
        "who leads the shards is silent"
    );
    hears(&mut hosted, 2002 + settle, 1, &[]);
    assert_eq!(prechecked(&hosted, 2002 + settle), Ok(()));
    // The next leader does not inherit the heartbeats.
    let next = Leadership {
        term: Term(4),
        ..leadership(30_000)
    };
    assert!(
        hosted
            .machine
            .take_heartbeat(next, &beat(1, 30_000, 0, &all))
            .is_some()
    );
    assert!(
        hosted
            .machine
            .take_heartbeat(next, &beat(5, 30_000, 0, &[]))
            .is_some()
    );
    assert_eq!(hosted.machine.precheck(Some(next), &remove), not_yet);

    // The store was active again in between, however briefly.
    hears(&mut hosted, 40_000, 1, &all);
    hears(&mut hosted, 41_000 + settle, 5, &[]);
    hears(&mut hosted, 41_000 + settle, 1, &all);
    assert_eq!(prechecked(&hosted, 41_000 + settle), Ok(()));
    set(&mut hosted, Service::Active);
    set(&mut hosted, Service::Draining);
    hears(&mut hosted, 42_000 + settle, 5, &[]);
    hears(&mut hosted, 42_000 + settle, 1, &all);
    assert_eq!(prechecked(&hosted, 42_000 + settle), not_yet);
}
