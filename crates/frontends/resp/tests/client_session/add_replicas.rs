//! Commands that add replicas first ask the controller whether the target store is active, draining or removed.

use bytes::Bytes;
use quorate_proto::{
    Answer, CommandError, ControlQuery, ForwardBody, Labels, Manage, Query, Roles, Service, StoreCounts,
    StoreRecord, StoreRow, StoreState, UnknownReason, encode_store_rows,
};
use quorate_storage::{Incarnation, ShardId, StoreId};
use quorate_store::{ClientOutcome, Refusal, RouteMode, Target};

use super::harness;
use crate::client_support::Harness;

/// The controller's answer about stores 1, 2 and so on.
fn registry(services: &[Service]) -> ClientOutcome {
    let row = |(store, service): (u64, &Service)| StoreRow {
        record: StoreRecord {
            store: StoreId(store),
            incarnation: Incarnation(1),
            client: Bytes::new(),
            peer: Bytes::new(),
            http: Bytes::new(),
            labels: Labels::new(),
            roles: Roles::BOTH,
        },
        service: *service,
        state: StoreState::Up,
        silent_ms: 0,
        last: None,
        counts: StoreCounts::default(),
    };
    let rows: Vec<StoreRow> = (1..).zip(services).map(row).collect();
    ClientOutcome::Done(Answer::Bulk(encode_store_rows(&rows)))
}

/// Runs a command with this answer of the controller. Returns the change that is sent to the shard's leader, if there
/// is one.
fn sent_change(node: &mut Harness, words: &str, controller: ClientOutcome) -> Option<Manage> {
    node.line(words);
    let asked = node.take();
    let query = ForwardBody::Read(Query::Control(ControlQuery::Stores));
    assert_eq!(asked.len(), 1, "{words}");
    assert_eq!(asked[0].target, Target::Shard(ShardId(0)));
    assert_eq!((&asked[0].body, asked[0].mode), (&query, RouteMode::Proxy));
    assert!(asked[0].timeout_ms < node.view.config.request_timeout_ms);
    node.complete(&asked[0], controller);
    let mut sent = node.take();
    assert!(sent.len() < 2, "{sent:?}");
    let sent = sent.pop()?;
    assert_eq!(
        (sent.target, sent.mode),
        (Target::Shard(ShardId(2)), RouteMode::Proxy)
    );
    node.requests.push(sent.clone());
    match sent.body {
        ForwardBody::Manage(change) => Some(change),
        body => panic!("{body:?}"),
    }
}

fn reply_to(node: &mut Harness, outcome: ClientOutcome) -> String {
    let request = node.take().remove(0);
    node.complete(&request, outcome);
    assert!(node.requests.is_empty());
    node.output()
}

#[test]
fn replicas_on_active_stores_are_requested_from_the_shards_leader() {
    use Service::{Active, Draining, Removed};
    for mode in ["proxy", "cluster"] {
        let (mut node, _) = harness();
        node.line(&format!("QUORATE MODE {mode}"));
        node.output();
        // Store 2 loses its replica, and store 4 is not involved.
        let services = registry(&[Active, Draining, Active, Removed]);
        let change = sent_change(&mut node, "QUORATE REPLICA MOVE 2 2 3", services);
        let moves = Manage::Change {
            add: vec![StoreId(3)],
            remove: vec![StoreId(2)],
        };
        assert_eq!(change, Some(moves));
        assert_eq!(node.output(), "");
        assert_eq!(reply_to(&mut node, ClientOutcome::Done(Answer::Ok)), "+OK\r\n");

        assert!(sent_change(&mut node, "QUORATE REPLICA ADD 2 1", registry(&[Active])).is_some());
        let under_way = ClientOutcome::Done(Answer::Error(CommandError::ChangeUnderWay));
        let reply = reply_to(&mut node, under_way);
        assert_eq!(reply, format!("-{}\r\n", CommandError::ChangeUnderWay));
    }
}

#[test]
fn replicas_on_draining_and_removed_stores_are_refused() {
    use Service::{Active, Draining, Removed};
    let (mut node, _) = harness();
    let services = || registry(&[Active, Draining, Active, Removed]);
    for (words, why) in [
        (
            "QUORATE REPLICA MOVE 2 1 2",
            "-ERR store 2 is draining, so it takes no new replicas; `quorate ctl undrain 2` ends the drain\r\n",
        ),
        (
            "QUORATE REPLICA ADD 2 3 4",
            "-ERR store 4 was removed and its id is gone for good; choose another\r\n",
        ),
    ] {
        assert_eq!(sent_change(&mut node, words, services()), None, "{words}");
        assert_eq!(node.output(), why);
    }
    assert!(node.session.idle());
}

/// An operator may have no other way to repair the cluster, and without the controller no store is removed.
#[test]
fn a_controller_that_does_not_answer_prevents_no_change() {
    let (mut node, _) = harness();
    let no_leader = ClientOutcome::NotApplied(Refusal::NoLeader(ShardId(0)));
    for outcome in [no_leader, ClientOutcome::Unknown(UnknownReason::Timeout)] {
        assert!(sent_change(&mut node, "QUORATE REPLICA ADD 2 1", outcome).is_some());
        let lost = ClientOutcome::Unknown(UnknownReason::Timeout);
        let reply = reply_to(&mut node, lost);
        assert!(reply.starts_with("-UNKNOWN"), "{reply}");
    }
}

#[test]
fn removals_are_requested_without_a_query() {
    let (mut node, _) = harness();
    node.line("QUORATE REPLICA REMOVE 2 3");
    assert!(matches!(
        &node.requests[0].body,
        ForwardBody::Manage(Manage::Change { .. })
    ));
    assert_eq!(reply_to(&mut node, ClientOutcome::Done(Answer::Ok)), "+OK\r\n");
}
