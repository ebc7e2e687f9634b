use bytes::Bytes;
use quorate_proto::{Op, Query, Run, RunIn, UnknownReason};
use quorate_storage::ShardId;

use super::*;
use crate::{ClientRequest, ReadFrom, RequestId, RouteMode, Target, model};

const HERE: Option<StoreId> = Some(StoreId(1));
const THERE: Option<StoreId> = Some(StoreId(2));
const GO_ALONE: Verdict = Verdict::Go { in_order: false };
const GO_BEHIND: Verdict = Verdict::Go { in_order: true };

fn routed(order: u64, body: ForwardBody) -> Routed {
    Routed {
        request: ClientRequest {
            id: RequestId(order),
            stream: 7,
            target: Target::Slot(3),
            body,
            session: None,
            mode: RouteMode::Proxy,
            read_from: ReadFrom::Leader,
            timeout_ms: 1000,
        },
        order,
        version: None,
        deadline_us: 1,
        since_us: 0,
        unsure: None,
        own_session: None,
        in_question: None,
        room: super::Room::Any,
    }
}

fn unsure(order: u64) -> Routed {
    Routed {
        unsure: Some(UnknownReason::ConnectionLost),
        ..write(order)
    }
}

fn write(order: u64) -> Routed {
    routed(order, ForwardBody::Write(Op::Noop))
}

fn read(order: u64) -> Routed {
    let key = Bytes::from_static(b"k");
    routed(order, ForwardBody::Read(Query::Get { key }))
}

/// A request arrives, and is sent if it may.
fn come(lanes: &mut Lanes, routed: Routed, to: Option<StoreId>) -> Verdict {
    let ticket = routed.ticket();
    let verdict = lanes.arrive(&ticket, to);
    match verdict {
        Verdict::Go { .. } => lanes.sent(&ticket, to.unwrap()),
        _ => lanes.wait(routed),
    }
    verdict
}

/// Sends waiting requests as far as they may go. Returns the orders of those that were sent, and of those that never
/// will be.
fn go_on(lanes: &mut Lanes, to: Option<StoreId>) -> (Vec<u64>, Vec<u64>) {
    let (mut gone, mut overtaken) = (vec![], vec![]);
    for key in lanes.take_ready() {
        while let Some((routed, verdict)) = lanes.take_first(key, to) {
            match verdict {
                Verdict::Go { .. } => {
                    lanes.sent(&routed.ticket(), to.unwrap());
                    gone.push(routed.order);
                }
                Verdict::Overtaken => overtaken.push(routed.order),
                Verdict::Wait => unreachable!(),
            }
        }
        lanes.examined(key);
    }
    (gone, overtaken)
}

#[test]
fn writes_and_reads_behind_them_are_sent_at_once_and_an_empty_lane_is_removed() {
    let mut lanes = Lanes::default();
    assert_eq!(come(&mut lanes, write(1), HERE), GO_ALONE);
    assert_eq!(come(&mut lanes, write(2), HERE), GO_BEHIND);
    assert_eq!(come(&mut lanes, read(3), HERE), GO_BEHIND);
    assert_eq!(come(&mut lanes, read(4), HERE), GO_BEHIND);
    for routed in [write(1), write(2), read(3), read(4)] {
        lanes.ended(&routed.ticket(), true);
    }
    assert!(lanes.lanes.is_empty() && lanes.with_waiting.is_empty() && !lanes.has_ready());
}

#[test]
fn a_write_waits_for_the_reads_before_it() {
    let mut lanes = Lanes::default();
    assert_eq!(come(&mut lanes, read(1), HERE), GO_ALONE);
    assert_eq!(come(&mut lanes, write(2), HERE), Verdict::Wait);
    assert_eq!(come(&mut lanes, read(3), HERE), Verdict::Wait, "behind the write");
    lanes.ended(&read(1).ticket(), true);
    assert_eq!(go_on(&mut lanes, HERE), (vec![2, 3], vec![]));
}

#[test]
fn a_request_for_another_store_waits_until_the_first_one_has_answered_all() {
    let mut lanes = Lanes::default();
    come(&mut lanes, write(1), HERE);
    come(&mut lanes, write(2), HERE);
    assert_eq!(come(&mut lanes, write(3), THERE), Verdict::Wait);
    lanes.ended(&write(1).ticket(), true);
    assert_eq!(go_on(&mut lanes, THERE), (vec![], vec![]));
    lanes.ended(&write(2).ticket(), false);
    assert_eq!(go_on(&mut lanes, THERE), (vec![3], vec![]));
}

#[test]
fn returned_requests_are_sent_again_in_order_when_all_are_back() {
    let mut lanes = Lanes::default();
    for order in 1..=3 {
        come(&mut lanes, write(order), HERE);
    }
    lanes.returned(write(2), THERE);
    assert_eq!(come(&mut lanes, write(4), HERE), Verdict::Wait);
    assert_eq!(
        go_on(&mut lanes, THERE),
        (vec![], vec![]),
        "1 and 3 are under way"
    );
    lanes.returned(write(1), THERE);
    lanes.returned(write(3), THERE);
    assert_eq!(go_on(&mut lanes, THERE), (vec![1, 2, 3, 4], vec![]));
}

#[test]
fn the_last_request_is_sent_again_while_earlier_ones_are_under_way() {
    let mut lanes = Lanes::default();
    come(&mut lanes, write(1), HERE);
    come(&mut lanes, write(2), HERE);
    lanes.returned(write(2), HERE);
    assert_eq!(go_on(&mut lanes, HERE), (vec![2], vec![]));
}

#[test]
fn a_returned_request_is_refused_if_a_later_one_has_taken_effect() {
    let mut lanes = Lanes::default();
    for order in 1..=3 {
        come(&mut lanes, write(order), HERE);
    }
    lanes.returned(write(1), THERE);
    lanes.returned(write(3), THERE);
    lanes.ended(&write(2).ticket(), true);
    assert_eq!(go_on(&mut lanes, THERE), (vec![3], vec![1]));
}

#[test]
fn a_request_waits_until_another_attempt_is_worth_it() {
    let mut lanes = Lanes::default();
    come(&mut lanes, write(1), HERE);
    lanes.returned(write(1), None);
    assert_eq!(go_on(&mut lanes, HERE), (vec![], vec![]));
    assert_eq!(come(&mut lanes, write(2), HERE), Verdict::Wait);
    let [key] = lanes.waiting_lanes()[..] else {
        panic!()
    };
    lanes.release(key);
    assert_eq!(go_on(&mut lanes, HERE), (vec![1, 2], vec![]));
}

#[test]
fn late_requests_are_taken_out_of_the_middle() {
    let mut lanes = Lanes::default();
    for order in 1..=3 {
        come(&mut lanes, write(order), None);
    }
    let [key] = lanes.waiting_lanes()[..] else {
        panic!()
    };
    let late = lanes.extract(key, |routed| routed.order == 2);
    assert_eq!(late.len(), 1);
    lanes.release(key);
    assert_eq!(go_on(&mut lanes, HERE), (vec![1, 3], vec![]));
}

/// Two appends of one connection came back when their leader changed. The message with the first had been lost, the
/// second had been applied. If the first were sent again, it would run after the second.
#[test]
fn of_writes_that_cannot_be_asked_about_only_the_last_is_sent_again() {
    let mut lanes = Lanes::default();
    for order in 1..=2 {
        come(&mut lanes, write(order), HERE);
    }
    lanes.returned(unsure(1), THERE);
    lanes.returned(unsure(2), THERE);
    assert_eq!(go_on(&mut lanes, THERE), (vec![2], vec![1]));
}

/// Three writes under this node's sessions have lost their leader, and a fourth has come since.
fn lane_with_questions() -> (Lanes, [Routed; 3]) {
    let mut lanes = Lanes::default();
    let mut writes = [1, 2, 3].map(|order| {
        let mut routed = unsure(order);
        routed.own_session = Some(ShardId(1));
        routed.request.body = ForwardBody::Write(Op::Delete { key: "k".into() });
        come(&mut lanes, routed.clone(), HERE);
        routed
    });
    for routed in &mut writes {
        lanes.returned(routed.clone(), THERE);
        assert!(routed.settle());
    }
    come(&mut lanes, write(4), THERE);
    assert_eq!(go_on(&mut lanes, THERE), (vec![3, 2, 1], vec![]));
    (lanes, writes)
}

#[test]
fn writes_that_never_ran_are_sent_anew_when_all_questions_are_answered() {
    let (mut lanes, [first, second, third]) = lane_with_questions();
    lanes.never_ran(third);
    lanes.never_ran(second);
    assert_eq!(go_on(&mut lanes, THERE), (vec![], vec![]));
    let anew = &lanes.first(first.ticket().lane).unwrap().request;
    assert!(matches!(anew.body, ForwardBody::Write(Op::Delete { .. })));
    lanes.ended(&first.ticket(), true);
    assert_eq!(go_on(&mut lanes, THERE), (vec![2, 3, 4], vec![]));
}

#[test]
fn a_write_that_never_ran_is_refused_if_a_later_one_did() {
    let (mut lanes, [first, second, third]) = lane_with_questions();
    lanes.never_ran(first);
    lanes.never_ran(third);
    lanes.ended(&second.ticket(), true);
    assert_eq!(go_on(&mut lanes, THERE), (vec![3, 4], vec![1]));
}

/// Otherwise another shard was asked, which refused to answer for the slot, again and again.
#[test]
fn what_became_of_a_write_is_asked_at_its_own_shard() {
    let run = Run {
        keys: vec![Bytes::from_static(b"k")],
        commands: vec![vec![Bytes::from_static(b"incr"), Bytes::from_static(b"k")]],
        is_transaction: false,
        watched: Vec::new(),
        seed: 0,
    };
    let in_database = RunIn {
        database: 3,
        run: run.clone(),
    };
    for op in [
        Op::Run(Box::new(run)),
        Op::RunIn(Box::new(in_database)),
        Op::FlushDatabases,
    ] {
        let address = model::address_of_op(&op);
        let mut routed = unsure(1);
        routed.own_session = Some(ShardId(1));
        routed.request.body = ForwardBody::Write(op);
        assert!(routed.settle());
        assert_eq!(model::address_of_body(&routed.request.body), address);
    }
}
