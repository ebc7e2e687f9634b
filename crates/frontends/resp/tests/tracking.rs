//! CLIENT TRACKING on one connection: its options, and the order of invalidations among the replies (E8 in
//! `docs/internals/rules.md`).

use bytes::Bytes;
use quorate_proto::{Answer, Topic, TopicKind};
use quorate_resp::{ClientSession, Message};
use quorate_store::ClientOutcome;

use crate::client_support::redis::{Pair, Redis};
use crate::client_support::{FakeStore, Harness, view};

/// The invalidation of the key `k`, in RESP3.
const OF_K: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";
/// The invalidation of all keys.
const OF_ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

fn connect() -> (Harness, FakeStore) {
    let view = view(&[0]);
    let mut store = FakeStore::new(view.routes.clone());
    let mut client = Harness::new(view, 1);
    client.ask(&mut store, "HELLO 3");
    assert_eq!(client.ask(&mut store, "CLIENT TRACKING ON"), "+OK\r\n");
    (client, store)
}

fn invalidate(client: &mut Harness, key: impl Into<Bytes>) -> bool {
    client
        .session
        .invalidate(Some(&[key.into()]), &client.view.access)
}

#[test]
fn an_invalidation_waits_for_the_replies_under_way_and_for_no_later_one() {
    let (mut client, _) = connect();
    client.line("GET {k}other");
    client.line("GET k");
    assert!(invalidate(&mut client, "k"));
    client.line("GET {k}later");
    let reads = client.take();
    client.complete(&reads[1], ClientOutcome::Done(Answer::Bulk("old".into())));
    assert_eq!(client.output(), "");
    client.complete(&reads[0], ClientOutcome::Done(Answer::Nil));
    assert_eq!(client.output(), format!("_\r\n$3\r\nold\r\n{OF_K}"));
}

#[test]
fn a_later_cause_drops_the_cache_again() {
    let (mut client, _) = connect();
    for (now_us, told) in [(0, OF_ALL), (1_000, ""), (500_000, OF_ALL)] {
        client.session.set_time(now_us);
        assert!(client.session.invalidate(None, &client.view.access));
        assert_eq!(client.output(), told);
    }
}

#[test]
fn invalidations_take_bounded_memory() {
    let (mut client, mut store) = connect();
    let long = Bytes::from(vec![b'k'; 60_000]);
    client.line("GET k");
    for _ in 0..100 {
        assert!(invalidate(&mut client, long.clone()));
        assert!(client.session.held() < 2 << 20);
    }
    client.settle(&mut store);
    assert!(client.output().starts_with(&format!("_\r\n{OF_ALL}")));
    assert!(
        !(0..600).all(|_| invalidate(&mut client, long.clone())),
        "a client that does not read is cut off"
    );
}

#[test]
fn tracking_is_refused_with_too_many_prefixes() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "CLIENT TRACKING OFF");
    let many = format!("CLIENT TRACKING ON BCAST{}", " PREFIX p".repeat(1025));
    assert!(client.ask(&mut store, &many).contains("at most 1024 prefixes"));
    assert_eq!(client.ask(&mut store, "CLIENT GETREDIR"), ":-1\r\n");
}

#[test]
fn a_message_does_not_overtake_the_confirmation_of_its_subscription() {
    let (mut client, _) = connect();
    client.session.receive(b"SUBSCRIBE c\r\n");
    client.with(ClientSession::process);
    let topic = &Topic {
        kind: TopicKind::Channel,
        name: "c".into(),
    };
    assert!(client.session.deliver(Message {
        topic,
        channel: b"c",
        payload: b"m",
        until_ms: u64::MAX
    }));
    assert_eq!(client.output(), "");
    client.go_on();
    assert_eq!(
        client.output(),
        ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n>3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"
    );
}

#[test]
fn a_message_that_seems_older_than_its_subscription_ends_the_connection() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "SUBSCRIBE c");
    let topic = &Topic {
        kind: TopicKind::Channel,
        name: "c".into(),
    };
    let until_ms = client.wall_ms - 1;
    assert!(!client.session.deliver(Message {
        topic,
        channel: b"c",
        payload: b"m",
        until_ms
    }));
    assert_eq!(client.output(), "");
}

#[test]
fn notifications_are_not_confirmed_while_a_shard_may_not_know_of_them() {
    const SET: &str = "CONFIG SET notify-keyspace-events KA";
    let (mut client, _) = connect();
    let silence = ClientOutcome::Unknown(quorate_proto::UnknownReason::Timeout);
    for (outcome, reply) in [
        (ClientOutcome::Done(Answer::Int(1)), "+OK"),
        (silence, "-CLUSTERDOWN"),
    ] {
        client.line(SET);
        assert_eq!(client.output(), "");
        let request = client.take().remove(0);
        client.complete(&request, outcome);
        assert!(client.output().starts_with(reply));
    }
    client.view.stores[1..]
        .iter_mut()
        .for_each(|store| store.up = false);
    client.line(SET);
    assert!(client.output().starts_with("-CLUSTERDOWN"));
}

#[test]
#[ignore = "needs redis-server"]
fn options_and_errors_are_those_of_redis() {
    let commands = [
        "PING",
        "RESET",
        "CLIENT GETREDIR",
        "CLIENT CACHING YES",
        "CLIENT CACHING NO",
        "CLIENT CACHING X",
    ];
    let options = [
        "ON",
        "OFF",
        "X",
        "ON X",
        "ON OPTIN",
        "ON OPTOUT NOLOOP",
        "ON OPTIN OPTOUT",
        "ON BCAST",
        "ON BCAST OPTIN",
        "ON PREFIX a",
        "ON BCAST PREFIX",
        "ON BCAST PREFIX b PREFIX ab",
        "ON BCAST PREFIX c",
        "ON BCAST PREFIX a PREFIX ab",
        "ON REDIRECT x",
    ];
    let mut lines = Vec::from(commands.map(str::to_owned));
    lines.extend(options.map(|options| format!("CLIENT TRACKING {options}")));
    let redis = Redis::start();
    let mut pair = Pair::new(&redis);
    for first in &lines {
        for second in &lines {
            pair.lines(&format!("RESET\n{first}\n{second}\nPING\nCLIENT TRACKINGINFO"));
        }
    }
    pair.finish();
}

#[test]
fn broadcast_names_the_keys_of_a_prefix_in_one_message() {
    let (mut client, mut store) = connect();
    client.ask(
        &mut store,
        "CLIENT TRACKING OFF\r\nCLIENT TRACKING ON BCAST PREFIX a PREFIX b",
    );
    let keys = ["b1", "a2", "c", "a1", "a2"].map(Bytes::from);
    assert!(client.session.invalidate(Some(&keys), &client.view.access));
    let head = ">2\r\n$10\r\ninvalidate\r\n";
    assert_eq!(
        client.output(),
        format!("{head}*2\r\n$2\r\na1\r\n$2\r\na2\r\n{head}*1\r\n$2\r\nb1\r\n")
    );
}
