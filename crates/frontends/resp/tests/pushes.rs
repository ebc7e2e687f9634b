//! The place of pub/sub messages among the replies of a RESP3 client.

use quorate_proto::{Answer, Reply, Topic, TopicKind};
use quorate_resp::{ClientSession, Message, PendingAction};
use quorate_storage::StoreId;
use quorate_store::ClientOutcome;

use crate::client_support::{FakeStore, Harness, view};

const MESSAGE: &str = ">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n";

fn subscribe() -> (Harness, FakeStore) {
    let view = view(&[0]);
    let (mut store, mut client) = (FakeStore::new(view.routes.clone()), Harness::new(view, 1));
    client.ask(&mut store, "HELLO 3\r\nSUBSCRIBE c");
    (client, store)
}

fn deliver(client: &mut Harness, payload: &[u8]) -> bool {
    client.session.deliver(Message {
        topic: &Topic {
            kind: TopicKind::Channel,
            name: "c".into(),
        },
        channel: b"c",
        payload,
        until_ms: u64::MAX,
    })
}

#[test]
fn a_message_follows_the_replies_under_way_and_precedes_later_ones() {
    for (commands, before, reply) in [
        ("PUBLISH c m", "", ":0\r\n"),
        ("MULTI;PUBLISH c m;EXEC", "+OK\r\n+QUEUED\r\n", "*1\r\n:0\r\n"),
        ("CLIENT REPLY SKIP;PUBLISH c m", "", ""),
    ] {
        let (mut client, mut store) = subscribe();
        client.line(&commands.replace(';', "\r\n"));
        assert!(deliver(&mut client, b"m"));
        assert_eq!(client.output(), before);
        assert_eq!(
            client.ask(&mut store, "PING"),
            format!("{reply}{MESSAGE}+PONG\r\n")
        );
        assert!(deliver(&mut client, b"m"));
        assert_eq!(client.output(), MESSAGE);
    }
}

#[test]
fn a_message_does_not_wait_for_a_blocked_command() {
    let long = "v".repeat(200_000);
    for value in ["v", &long] {
        let (mut client, _) = subscribe();
        client.line("LINDEX l 0\r\nBLPOP l 0");
        let read = client.take().remove(0);
        let reply = Reply::of(|reply| reply.bulk(value.as_bytes()));
        assert!(deliver(&mut client, b"m"));
        client.complete(&read, ClientOutcome::Done(Answer::Reply(reply)));
        // A long reply is written in slices, as the client reads it.
        assert!(deliver(&mut client, b"m"));
        let mut output = String::new();
        for _ in 0..10 {
            output += &client.output();
            client.send(b"");
        }
        assert!(output == format!("${}\r\n{value}\r\n{MESSAGE}{MESSAGE}", value.len()));
    }
}

#[test]
fn messages_that_wait_take_bounded_memory() {
    let (mut client, _) = subscribe();
    client.line("PUBLISH c m");
    let payload = vec![b'm'; 1 << 20];
    assert_eq!(
        (0..100).take_while(|_| deliver(&mut client, &payload)).count(),
        32
    );
    assert!(client.session.held() > 32 << 20);
}

#[test]
fn consecutive_subscriptions_share_a_confirmation_that_follows_them_all() {
    let (mut client, _) = subscribe();
    client
        .session
        .receive(b"SUBSCRIBE d\r\nPSUBSCRIBE e f\r\nSSUBSCRIBE g\r\n");
    client.with(ClientSession::process);
    for (topics, later) in [(4, &b"SUBSCRIBE h\r\nPUBLISH h m\r\n"[..]), (1, b"")] {
        let mut actions = std::mem::take(client.session.pending_actions());
        let Some(PendingAction::Confirm { id }) = actions.pop() else {
            panic!("no confirmation follows {actions:?}")
        };
        assert_eq!(actions.len(), topics);
        // The driver has the confirmation now, so it covers nothing that comes later.
        client.session.receive(later);
        client.with(ClientSession::process);
        assert!(client.session.pending_actions().is_empty() && client.take().is_empty());
        assert_eq!(client.output(), "");
        client.with(|session, context| session.complete(id, ClientOutcome::Done(Answer::Ok), context));
        assert_eq!(client.output().matches("subscribe").count(), topics);
    }
    assert_eq!(client.take().len(), 1);
}

#[test]
fn a_subscription_that_shares_a_confirmation_has_its_own_permissions() {
    let (mut client, mut store) = subscribe();
    client.ask(&mut store, "ACL SETUSER u on nopass +@all &c &d &f\r\nAUTH u any");
    let replies = client.ask(&mut store, "SUBSCRIBE d\r\nSUBSCRIBE e\r\nSUBSCRIBE f");
    assert!(
        replies.contains(":2\r\n-NOPERM") && replies.ends_with("f\r\n:3\r\n"),
        "{replies}"
    );
}

/// The shard of `a` is led by this node, and that of `b` by store 2.
#[test]
fn in_cluster_mode_a_sharded_subscription_ends_when_its_slot_gets_another_leader() {
    a_sharded_subscription_follows_its_slot();
}

pub(crate) fn a_sharded_subscription_follows_its_slot() {
    let view = view(&[0, 1_000, 8_000, 12_000]);
    let (mut store, mut client) = (FakeStore::new(view.routes.clone()), Harness::new(view, 1));
    let lead = |client: &mut Harness, shard: usize, leader: Option<u64>| {
        client.view.routes[shard].leader = leader.map(StoreId);
        assert!(client.session.leave_moved_slots(&client.view));
        client.output()
    };
    let ended = |name: &str| format!("*3\r\n$12\r\nsunsubscribe\r\n$1\r\n{name}\r\n:0\r\n");
    client.ask(&mut store, "QUORATE MODE cluster");
    assert!(client.ask(&mut store, "SSUBSCRIBE b").starts_with("-MOVED 3300 "));
    assert!(client.ask(&mut store, "SSUBSCRIBE a b").starts_with("-CROSSSLOT"));
    assert!(client.ask(&mut store, "SSUBSCRIBE a").ends_with(":1\r\n"));
    for (shard, leader) in [(0, Some(2)), (3, None), (3, Some(1))] {
        assert_eq!(lead(&mut client, shard, leader), "");
    }
    let told = lead(&mut client, 3, Some(2));
    assert!(told == ended("a"), "a subscription ends with its slot\n{told:?}");
    assert_eq!(client.ask(&mut store, "PING"), "+PONG\r\n");

    // A node that leads nothing is listed as a replica.
    assert!(client.ask(&mut store, "SSUBSCRIBE b").ends_with(":1\r\n"));
    assert_eq!(lead(&mut client, 2, Some(2)), "");
    assert_eq!(lead(&mut client, 1, Some(3)), ended("b"));

    client.ask(&mut store, "QUORATE MODE proxy");
    assert!(client.ask(&mut store, "SSUBSCRIBE a b").ends_with(":2\r\n"));
    assert_eq!(lead(&mut client, 1, Some(2)), "");
}
