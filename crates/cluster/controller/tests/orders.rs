//! When the controller's leader issues orders, to which stores, and what it records in its log (B-07 and B-08 in
//! `docs/internals/scenarios.md`). An *order* answers a store's heartbeat, and tells it to change a shard, such as by
//! adding a replica.

use std::collections::BTreeMap;

use quorate_proto::{
    Answer, CommandError, ControlCommand, Manage, Order, PlacementCommand, Service, ShardHeartbeat,
    StoreRecord,
};
use quorate_raft::Term;
use quorate_request::Span;
use quorate_storage::{Incarnation, ShardId, StoreId};
use quorate_store::rsm::{Leadership, Policy, RowChanges, StateMachine};
use quorate_store::{Counters, StoreOptions};

use super::support::Hosted;
use super::support::heard::{beat, shard};

const SECOND: u64 = 1_000_000;
const LEADERSHIP: Term = Term(7);

fn at(seconds: u64) -> Leadership {
    Leadership {
        term: LEADERSHIP,
        now_us: seconds * SECOND,
    }
}

/// The orders that a store gets for a heartbeat with these shards.
fn told(hosted: &mut Hosted, seconds: u64, store: u64, shards: Vec<ShardHeartbeat>) -> Vec<Order> {
    let beat = beat((store, store.into()), seconds + 1, 3, &shards);
    assert_eq!(hosted.machine.take_heartbeat(at(seconds), &beat), Some(0));
    ordered(hosted, at(seconds), store)
}

fn ordered(hosted: &mut Hosted, leadership: Leadership, store: u64) -> Vec<Order> {
    let options = StoreOptions::default();
    hosted.machine.orders(
        leadership,
        StoreId(store),
        options.schedule,
        options.split_bytes,
        &mut Counters::default(),
    )
}

/// The ids of the cluster's stores.
const ALL: [u64; 3] = [1, 2, 5];

#[test]
fn b_07_nothing_is_wanted_before_every_shard_was_heard() {
    let mut hosted = Hosted::registered(2);
    assert_eq!(told(&mut hosted, 0, 2, vec![]), []);
    let lacks = shard(1, (0, 8192), &[1], 1);
    assert_eq!(
        told(&mut hosted, 1, 1, vec![shard(0, (0, 0), &ALL, 1), lacks]),
        []
    );
    assert_eq!(told(&mut hosted, 2, 5, vec![]), [], "half of the slots lack");
    let other = shard(2, (8192, 16384), &[2, 1, 5], 1);
    assert_eq!(
        told(&mut hosted, 3, 2, vec![other]),
        [],
        "it is shard 1 that lacks"
    );
    let orders = told(&mut hosted, 4, 1, vec![]);
    let wish = Manage::Change {
        add: vec![StoreId(2), StoreId(5)],
        remove: vec![],
    };
    assert_eq!((orders[0].shard, &orders[0].wish), (ShardId(1), &wish));
    // The next leader starts without heartbeats.
    let next = Leadership {
        term: Term(8),
        ..at(5)
    };
    assert_eq!(ordered(&mut hosted, next, 1), []);
}

/// A shard whose leader is silent would not get its order, so it must not delay the operators of other shards.
#[test]
fn b_08_nothing_is_wanted_of_a_shard_whose_leader_is_silent() {
    let mut hosted = Hosted::registered(2);
    let lacks = shard(1, (0, 8192), &[1], 1);
    let first = vec![shard(0, (0, 0), &ALL, 1), lacks.clone()];
    told(&mut hosted, 0, 1, first);
    let other = shard(2, (8192, 16384), &[2, 1, 5], 1);
    told(&mut hosted, 0, 2, vec![other]);
    // An only copy gets two more at once, so both that can have one are known.
    told(&mut hosted, 0, 5, vec![]);
    let mut wanted = |seconds: u64, is_heard: bool| {
        if is_heard {
            told(&mut hosted, seconds, 1, vec![lacks.clone()]);
        }
        told(&mut hosted, seconds, 2, vec![]);
        told(&mut hosted, seconds, 5, vec![]);
        ordered(&mut hosted, at(seconds), 1).len()
    };
    assert_eq!(wanted(1, true), 1);
    assert_eq!(wanted(5, false), 1);
    assert_eq!(wanted(11, false), 0, "for ten seconds");
    assert_eq!(wanted(20, false), 0);
    assert_eq!(wanted(21, true), 1, "it is back");
}

/// A shard that has lost its majority never reports. That must not stop the scheduling of the others forever.
#[test]
fn b_07_what_is_never_heard_does_not_stop_the_rest() {
    let mut hosted = Hosted::registered(2);
    let lacks = shard(1, (0, 8192), &[1], 1);
    let mut orders = Vec::new();
    for seconds in 0..60 {
        orders = told(&mut hosted, seconds, 1, vec![lacks.clone()]);
        told(&mut hosted, seconds, 2, vec![]);
        told(&mut hosted, seconds, 5, vec![]);
        assert!(
            orders.is_empty() || seconds >= 30,
            "after {seconds} s: {orders:?}"
        );
    }
    assert_eq!(orders.len(), 1, "{orders:?}");
}

#[test]
fn splits_that_were_heard_of_are_written_down_in_whatever_order() {
    // Shard 7 was split from 1, and 9 from 7.
    let parts = [
        shard(1, (0, 2000), &ALL, 2),
        shard(7, (2000, 5000), &ALL, 3),
        shard(9, (5000, 8192), &ALL, 3),
        shard(2, (8192, 16384), &ALL, 1),
    ];
    for order in [[0, 1, 2, 3], [2, 1, 0, 3], [1, 2, 3, 0], [3, 2, 0, 1]] {
        let mut hosted = Hosted::registered(2);
        for (seconds, part) in (1..).zip(order) {
            let leader = parts[part].clone();
            told(&mut hosted, seconds, 1, vec![leader]);
            let due = hosted.machine.commands_due(at(seconds));
            for command in &due {
                // Told again, it changes nothing.
                for _ in 0..2 {
                    let answer = hosted.machine.apply(7, command, &mut RowChanges::new());
                    assert!(matches!(answer, Answer::Int(_)), "{command:?}: {answer:?}");
                }
            }
        }
        assert_eq!(hosted.machine.commands_due(at(9)), []);
        let ranges: BTreeMap<u64, Span> = hosted
            .newest()
            .shards
            .iter()
            .map(|(shard, place)| (shard.0, place.span.clone()))
            .collect();
        let heard = parts.iter().map(|part| (part.shard.0, part.span.clone()));
        assert_eq!(ranges, heard.collect::<BTreeMap<_, _>>(), "{order:?}");
        let groups = hosted.newest().shards.values().map(|place| place.group);
        assert!(
            groups
                .clone()
                .all(|group| group == groups.clone().next().unwrap())
        );
    }
}

/// Rising keys split the last shard several times between two batches of commands. When only one split of a batch was
/// recorded, the refused ones crowded out the records of merges, and emptied regions piled up.
pub(crate) fn record_several_splits() {
    let mut hosted = Hosted::registered(2);
    let parts = [(1, 0, 10), (7, 10, 20), (8, 20, 30), (9, 30, 8192)];
    let parts = parts.map(|(id, start, end)| shard(id, (start, end), &ALL, 4));
    told(&mut hosted, 1, 1, parts.to_vec());
    for command in hosted.machine.commands_due(at(1)) {
        hosted.machine.apply(7, &command, &mut RowChanges::new());
    }
    let recorded = |part: &ShardHeartbeat| Some(hosted.newest().shards.get(&part.shard)?.span.clone());
    let spans = parts.each_ref().map(|part| Some(part.span.clone()));
    assert!(
        parts.each_ref().map(recorded) == spans,
        "a batch records all splits\n{:?}",
        hosted.newest().shards
    );
}

#[test]
fn one_batch_records_all_splits_of_a_shard() {
    record_several_splits();
}

/// A store that is silent for as long as the limit says is replaced, one that is silent for less is not.
#[test]
fn a_store_is_replaced_once_it_was_silent_for_long_enough() {
    let mut hosted = Hosted::registered(2);
    let join = PlacementCommand::Rebalance;
    hosted.place(join).unwrap();
    let record = StoreRecord {
        store: StoreId(0),
        incarnation: Incarnation(6),
        client: "c".into(),
        peer: "p".into(),
        http: "h".into(),
        labels: Default::default(),
        roles: Default::default(),
    };
    assert!(matches!(
        hosted.apply(&ControlCommand::Admit(record)),
        Answer::Bulk(_)
    ));
    let all = || {
        let mut shards = vec![shard(0, (0, 0), &ALL, 1)];
        shards.push(shard(1, (0, 8192), &ALL, 1));
        shards.push(shard(2, (8192, 16384), &ALL, 1));
        shards
    };
    let limit_s = Policy::default().replace_after_us / SECOND;
    let mut first = None;
    for seconds in 0..limit_s + 60 {
        for store in [1, 2, 6] {
            let shards = if store == 1 { all() } else { vec![] };
            let orders = told(&mut hosted, seconds, store, shards);
            let replaces = orders.iter().any(
                |order| matches!(&order.wish, Manage::Change { remove, .. } if remove.contains(&StoreId(5))),
            );
            if replaces && first.is_none() {
                first = Some(seconds);
            }
        }
    }
    assert_eq!(first, Some(limit_s), "store 5 was never heard");
}

/// The shard's leader has logged that it wants store 5 as well, but has not reported a replica there yet.
#[test]
fn a_store_that_an_operator_puts_something_on_is_not_removed() {
    let mut hosted = Hosted::registered(1);
    let all = |conf_ver| {
        let mut lacks = shard(1, (0, 16384), &[1, 2], 1);
        lacks.epoch.conf_ver = conf_ver;
        vec![shard(0, (0, 0), &[1, 2, 5], 1), lacks]
    };
    for store in [2, 5, 1] {
        let shards = if store == 1 { all(1) } else { vec![] };
        let orders = told(&mut hosted, 1, store, shards);
        assert_eq!(orders.len(), usize::from(store == 1), "{orders:?}");
    }
    let set = |service| ControlCommand::SetStore {
        store: StoreId(5),
        service,
    };
    let answer = hosted
        .machine
        .apply(7, &set(Service::Draining), &mut RowChanges::new());
    assert_eq!(answer, Answer::Ok);
    let mut moved = all(2);
    moved[0] = shard(0, (0, 0), &[1, 2], 2);
    let prechecked =
        |hosted: &Hosted, seconds| hosted.machine.precheck(Some(at(seconds)), &set(Service::Removed));
    for seconds in 2..20 {
        let mut beat = beat((1, 1), seconds + 1, 3, &moved);
        assert_eq!(hosted.machine.take_heartbeat(at(seconds), &beat), Some(0));
        beat.store.store = StoreId(5);
        beat.store.incarnation = Incarnation(5);
        (beat.store.replicas, beat.shards) = (0, vec![]);
        assert_eq!(hosted.machine.take_heartbeat(at(seconds), &beat), Some(0));
        ordered(&mut hosted, at(seconds), 1);
        let holds = Err(CommandError::HoldsReplicas);
        assert_eq!(prechecked(&hosted, seconds), holds, "after {seconds} s");
    }
}
