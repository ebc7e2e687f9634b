//! Tests of the rules that keep a connection's requests in order.

use bytes::Bytes;
use quorate_proto::{Op, Query, UnknownReason};
use quorate_storage::ShardId;

use super::*;
use crate::pending::deadline::Deadline;
use crate::{ClientRequest, RequestId, Target};

const HERE: Option<StoreId> = Some(StoreId(1));
const THERE: Option<StoreId> = Some(StoreId(2));

fn question() -> QuestionAbout {
    Box::new(|op| op.keys().next().cloned().map(|key| Op::Settle { key }))
}
const GO_ALONE: Clearance = Clearance::Go { in_order: false };
const GO_BEHIND: Clearance = Clearance::Go { in_order: true };

fn routed(order: u64, body: ForwardBody) -> Routed {
    Routed {
        request: ClientRequest {
            stream: 7,
            ..ClientRequest::own(RequestId(order), Target::Slot(3), body, 1000)
        },
        order,
        deadline: Deadline::new(0, 1, None),
        unsure: None,
        own_session: None,
        in_question: None,
        needs_coordinator: false,
        shard_version: Some(super::ShardVersion::new(quorate_storage::ShardId(1), 1)),
        room: super::AnswerLimit::Any,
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
fn come(queues: &mut OrderingQueues, routed: Routed, to: Option<StoreId>) -> Clearance {
    let to = to.map(Server::Leader);
    let ticket = routed.ticket();
    let verdict = queues.arrive(&ticket, to);
    match verdict {
        Clearance::Go { .. } => queues.sent(&ticket, to.unwrap()),
        _ => queues.wait(routed),
    }
    verdict
}

/// Sends waiting requests as far as they may go. Returns the orders of those that were sent, and of those that never
/// will be.
fn go_on(queues: &mut OrderingQueues, to: Option<StoreId>) -> (Vec<u64>, Vec<u64>) {
    let to = to.map(Server::Leader);
    let (mut gone, mut overtaken) = (vec![], vec![]);
    for key in queues.take_ready() {
        while let Some((routed, verdict)) = queues.take_first(key, to) {
            match verdict {
                Clearance::Go { .. } => {
                    queues.sent(&routed.ticket(), to.unwrap());
                    gone.push(routed.order);
                }
                Clearance::Overtaken => overtaken.push(routed.order),
                Clearance::Wait => unreachable!(),
            }
        }
        queues.examined(key);
    }
    (gone, overtaken)
}

#[test]
fn writes_and_reads_behind_them_are_sent_at_once_and_an_empty_ordering_queue_is_removed() {
    let mut queues = OrderingQueues::new(question());
    assert_eq!(come(&mut queues, write(1), HERE), GO_ALONE);
    assert_eq!(come(&mut queues, write(2), HERE), GO_BEHIND);
    assert_eq!(come(&mut queues, read(3), HERE), GO_BEHIND);
    assert_eq!(come(&mut queues, read(4), HERE), GO_BEHIND);
    for routed in [write(1), write(2), read(3), read(4)] {
        queues.ended(&routed.ticket(), true);
    }
    assert!(queues.queues.is_empty() && queues.with_waiting.is_empty() && !queues.has_ready());
}

#[test]
fn a_write_waits_for_the_reads_before_it() {
    let mut queues = OrderingQueues::new(question());
    assert_eq!(come(&mut queues, read(1), HERE), GO_ALONE);
    assert_eq!(come(&mut queues, write(2), HERE), Clearance::Wait);
    assert_eq!(
        come(&mut queues, read(3), HERE),
        Clearance::Wait,
        "behind the write"
    );
    queues.ended(&read(1).ticket(), true);
    assert_eq!(go_on(&mut queues, HERE), (vec![2, 3], vec![]));
}

#[test]
fn a_request_for_another_store_waits_until_the_first_one_has_answered_all() {
    let mut queues = OrderingQueues::new(question());
    come(&mut queues, write(1), HERE);
    come(&mut queues, write(2), HERE);
    assert_eq!(come(&mut queues, write(3), THERE), Clearance::Wait);
    queues.ended(&write(1).ticket(), true);
    assert_eq!(go_on(&mut queues, THERE), (vec![], vec![]));
    queues.ended(&write(2).ticket(), false);
    assert_eq!(go_on(&mut queues, THERE), (vec![3], vec![]));
}

#[test]
fn returned_requests_are_sent_again_in_order_when_all_are_back() {
    let mut queues = OrderingQueues::new(question());
    for order in 1..=3 {
        come(&mut queues, write(order), HERE);
    }
    queues.returned(write(2), THERE);
    assert_eq!(come(&mut queues, write(4), HERE), Clearance::Wait);
    assert_eq!(
        go_on(&mut queues, THERE),
        (vec![], vec![]),
        "1 and 3 are under way"
    );
    queues.returned(write(1), THERE);
    queues.returned(write(3), THERE);
    assert_eq!(go_on(&mut queues, THERE), (vec![1, 2, 3, 4], vec![]));
}

#[test]
fn the_last_request_is_sent_again_while_earlier_ones_are_under_way() {
    let mut queues = OrderingQueues::new(question());
    come(&mut queues, write(1), HERE);
    come(&mut queues, write(2), HERE);
    queues.returned(write(2), HERE);
    assert_eq!(go_on(&mut queues, HERE), (vec![2], vec![]));
}

#[test]
fn a_returned_request_is_refused_if_a_later_one_has_taken_effect() {
    let mut queues = OrderingQueues::new(question());
    for order in 1..=3 {
        come(&mut queues, write(order), HERE);
    }
    queues.returned(write(1), THERE);
    queues.returned(write(3), THERE);
    queues.ended(&write(2).ticket(), true);
    assert_eq!(go_on(&mut queues, THERE), (vec![3], vec![1]));
}

#[test]
fn a_request_waits_until_another_attempt_is_worth_it() {
    let mut queues = OrderingQueues::new(question());
    come(&mut queues, write(1), HERE);
    queues.returned(write(1), None);
    assert_eq!(go_on(&mut queues, HERE), (vec![], vec![]));
    assert_eq!(come(&mut queues, write(2), HERE), Clearance::Wait);
    let [key] = queues.waiting_keys()[..] else {
        panic!()
    };
    queues.release(key);
    assert_eq!(go_on(&mut queues, HERE), (vec![1, 2], vec![]));
}

#[test]
fn late_requests_are_taken_out_of_the_middle() {
    let mut queues = OrderingQueues::new(question());
    for order in 1..=3 {
        come(&mut queues, write(order), None);
    }
    let [key] = queues.waiting_keys()[..] else {
        panic!()
    };
    let late = queues.extract(key, |routed| routed.order == 2);
    assert_eq!(late.len(), 1);
    queues.release(key);
    assert_eq!(go_on(&mut queues, HERE), (vec![1, 3], vec![]));
}

/// Two appends of one connection came back when their leader changed. The message with the first had been lost, the
/// second had been applied. If the first were sent again, it would run after the second.
#[test]
fn of_writes_that_cannot_be_asked_about_only_the_last_is_sent_again() {
    let mut queues = OrderingQueues::new(question());
    for order in 1..=2 {
        come(&mut queues, write(order), HERE);
    }
    queues.returned(unsure(1), THERE);
    queues.returned(unsure(2), THERE);
    assert_eq!(go_on(&mut queues, THERE), (vec![2], vec![1]));
}

/// Three writes under this node's sessions have lost their leader, and a fourth has come since.
fn ordering_queue_with_questions() -> (OrderingQueues, [Routed; 3]) {
    let mut queues = OrderingQueues::new(question());
    let mut writes = [1, 2, 3].map(|order| {
        let mut routed = unsure(order);
        routed.own_session = Some(ShardId(1));
        routed.request.body = ForwardBody::Write(Op::Delete { key: "k".into() });
        come(&mut queues, routed.clone(), HERE);
        routed
    });
    for routed in &mut writes {
        queues.returned(routed.clone(), THERE);
        assert!(routed.settle(&question()));
    }
    come(&mut queues, write(4), THERE);
    assert_eq!(go_on(&mut queues, THERE), (vec![3, 2, 1], vec![]));
    (queues, writes)
}

#[test]
fn writes_that_never_ran_are_sent_anew_when_all_questions_are_answered() {
    let (mut queues, [first, second, third]) = ordering_queue_with_questions();
    queues.never_ran(third);
    queues.never_ran(second);
    assert_eq!(go_on(&mut queues, THERE), (vec![], vec![]));
    let anew = &queues.first(first.ticket().ordering_queue).unwrap().request;
    assert!(matches!(anew.body, ForwardBody::Write(Op::Delete { .. })));
    queues.ended(&first.ticket(), true);
    assert_eq!(go_on(&mut queues, THERE), (vec![2, 3, 4], vec![]));
}

#[test]
fn a_write_that_never_ran_is_refused_if_a_later_one_did() {
    let (mut queues, [first, second, third]) = ordering_queue_with_questions();
    queues.never_ran(first);
    queues.never_ran(third);
    queues.ended(&second.ticket(), true);
    assert_eq!(go_on(&mut queues, THERE), (vec![3, 4], vec![1]));
}
