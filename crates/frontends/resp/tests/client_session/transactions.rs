//! The parts of MULTI and EXEC that cannot be compared with Redis: limits, failures, slots and ONCE.

use quorate_proto::ForwardBody;
use quorate_store::{ClientOutcome, Refusal};
use quorate_testing::resp::encode;

use crate::client_support::{FakeStore, Harness, view};

const ONCE: &str = "ONCE 018bcfe568000000000000000000002a";

fn connect() -> (Harness, FakeStore) {
    let mut view = view(&[0]);
    view.config.wire.frame_bytes_max = 64 << 10;
    let store = FakeStore::new(view.routes.clone());
    (Harness::new(view, 1), store)
}

#[track_caller]
fn exec_runs_nothing(client: &mut Harness, error: &str) {
    client.output();
    client.line("EXEC");
    assert!(client.take().is_empty());
    let reply = client.output();
    assert!(reply.starts_with('-') && reply.contains(error), "{reply}");
}

#[test]
fn a_transaction_is_no_longer_than_a_command_may_be() {
    let (mut client, mut store) = connect();
    let set = format!("SET k {}", "v".repeat(40_000));
    client.ask(&mut store, "MULTI");
    assert_eq!(client.ask(&mut store, &set), "+QUEUED\r\n");
    assert!(client.session.held() > 40_000);
    assert!(
        client
            .ask(&mut store, &set)
            .contains("longer than the 65536 bytes")
    );
    client.ask(&mut store, &set);
    assert_eq!(client.session.held(), 0);
    exec_runs_nothing(&mut client, "EXECABORT");

    client.view.config.wire.frame_bytes_max = 64 << 20;
    client.line("MULTI");
    for _ in 0..2 {
        client.send(&encode(&vec![&b"sadd"[..]; 600_000]));
    }
    assert!(
        client
            .output()
            .contains("+QUEUED\r\n-ERR the transaction has more than 1048576")
    );
    exec_runs_nothing(&mut client, "EXECABORT");
}

#[test]
fn watched_keys_count_towards_the_limit() {
    let (mut client, mut store) = connect();
    let watch = format!("WATCH {}", "k".repeat(40_000));
    assert_eq!(client.ask(&mut store, &watch), "+OK\r\n");
    assert!(client.ask(&mut store, &(watch + "2")).contains("longer than"));
    client.line("MULTI");
    exec_runs_nothing(&mut client, "a WATCH has failed");
}

#[test]
fn a_key_that_is_watched_again_counts_once_and_keeps_its_first_mark() {
    let ((mut client, mut store), (mut other, _)) = (connect(), connect());
    // Two of these keys would exceed the limit.
    let key = format!("{{k}}{}", "k".repeat(40_000));
    client.line(&format!("WATCH {key}"));
    let request = client.take().remove(0);
    client.complete(&request, ClientOutcome::NotApplied(Refusal::Busy));
    client.output();
    for is_changed in [false, true] {
        assert_eq!(client.ask(&mut store, &format!("WATCH {key}")), "+OK\r\n");
        if is_changed {
            other.ask(&mut store, &format!("SET {key} v"));
        }
        for more in ["", " {k}2 {k}2", " {k}2"] {
            assert_eq!(client.ask(&mut store, &format!("WATCH {key}{more}")), "+OK\r\n");
        }
        assert!(client.ask(&mut store, "CLIENT INFO").contains(" watch=2 "));
        client.ask(&mut store, "MULTI\r\nSET {k}3 v");
        let expected = if is_changed { "*-1\r\n" } else { "*1\r\n+OK\r\n" };
        assert_eq!(client.ask(&mut store, "EXEC"), expected);
    }
}

#[test]
fn no_more_keys_are_watched_than_a_leader_keeps() {
    let (mut client, _) = connect();
    client.view.config = Default::default();
    let keys = Vec::from_iter((0..1 << 16).map(|number| format!("k{number}")));
    for name in [&b"WATCHMARK"[..], b"WATCH"] {
        let words = [name].into_iter().chain(keys.iter().map(String::as_bytes));
        client.send(&encode(&Vec::from_iter(words)));
        assert!(
            client
                .output()
                .starts_with("-ERR the watched keys take more than")
        );
    }
    client.line("MULTI");
    exec_runs_nothing(&mut client, "a WATCH has failed");
}

#[test]
fn a_mark_guards_a_transaction_of_another_connection() {
    let ((mut client, mut store), (mut other, _)) = (connect(), connect());
    let reply = client.ask(&mut store, "SELECT 1\r\nSET k v\r\nWATCHMARK k");
    let guard = format!("IFUNCHANGED k {}", reply.lines().last().unwrap());
    assert!(other.ask(&mut store, &guard).contains("without MULTI"));
    for expected in ["*1\r\n+OK\r\n", "*-1\r\n"] {
        other.ask(&mut store, &format!("SELECT 1\r\nMULTI\r\n{guard}\r\nSET k v"));
        assert_eq!(other.ask(&mut store, "EXEC"), expected);
    }
    for bad in [
        "IFUNCHANGED k",
        "IFUNCHANGED k 7",
        &format!("{guard} k"),
        "WATCHMARK k",
    ] {
        other.line(&format!("MULTI\r\n{bad}\r\nSET k v"));
        exec_runs_nothing(&mut other, "EXECABORT");
    }
}

#[test]
fn a_command_that_is_too_long_aborts_its_transaction() {
    let (mut client, _) = connect();
    client.line("MULTI\r\nDEL k");
    client.send(&encode(&[b"SET", b"k", &vec![0; 100_000]]));
    exec_runs_nothing(&mut client, "EXECABORT");
}

#[test]
fn nothing_runs_unguarded_after_a_watch_has_failed() {
    let (mut client, mut store) = connect();
    for next in ["PING", "WATCH {k}2", "WATCH k", "UNWATCH"] {
        client.line("WATCH k");
        let request = client.take().remove(0);
        client.complete(&request, ClientOutcome::NotApplied(Refusal::Busy));
        client.ask(&mut store, &format!("{next}\r\nMULTI\r\nSET k v"));
        match next {
            "WATCH k" | "UNWATCH" => assert_eq!(client.ask(&mut store, "EXEC"), "*1\r\n+OK\r\n"),
            _ => exec_runs_nothing(&mut client, "a WATCH has failed"),
        }
    }
}

#[test]
fn once_goes_in_front_of_exec() {
    for (before, command) in [
        ("MULTI\r\nINCR k", "EXEC"),
        ("SELECT 1\r\nMULTI\r\nGET k", "ACK 7 exec"),
        ("PING", "LMPOP 1 k LEFT"),
    ] {
        let (mut client, _) = connect();
        client.line(&format!("{before}\r\n{ONCE} 7 {command}"));
        let request = client.take().remove(0);
        assert_eq!(request.session.unwrap().seq, 7);
        assert!(matches!(request.body, ForwardBody::Write(_)));
    }
    let (mut client, _) = connect();
    client.line(&format!("MULTI\r\nINCR k\r\n{ONCE} 0 EXEC"));
    exec_runs_nothing(&mut client, "EXEC without MULTI");
    client.line(&format!("MULTI\r\n{ONCE} 7 INCR exec"));
    exec_runs_nothing(&mut client, "EXECABORT");
}

/// Otherwise it would run behind a split that has given the watched key to another shard.
#[test]
fn a_transaction_that_only_watches_has_a_slot() {
    let (mut client, mut store) = connect();
    client.ask(&mut store, "WATCH k");
    client.line("MULTI\r\nEXEC");
    let slot =
        quorate_model_redis::address_of_body(&client.take().remove(0).body).map(|address| address.slot());
    assert_eq!(slot, Some(quorate_model_redis::slot_of(b"k")));
}

#[test]
fn a_key_named_like_an_option_makes_no_second_key() {
    let (mut client, mut store) = connect();
    assert_eq!(client.ask(&mut store, "SORT store ALPHA"), "*0\r\n");
}
