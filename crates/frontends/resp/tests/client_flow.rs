//! Backpressure in a `ClientSession`, the state of one connection. The size of recent replies limits how many
//! commands it has in flight, and long replies are encoded in slices.

use quorate_proto::ordered::{Found, OrderedAnswer, ScanPage, Stop};
use quorate_proto::{Answer, Reply};
use quorate_store::ClientOutcome;

use crate::client_support::{Harness, view};

/// A session whose last commands were all answered with this.
fn used_to(answer: &Answer) -> Harness {
    let mut harness = Harness::new(view(&[0]), 1);
    for _ in 0..20 {
        harness.line("HGET h f");
        let request = harness.take().remove(0);
        harness.complete(&request, ClientOutcome::Done(answer.clone()));
        harness.session.output().split().clear();
    }
    harness
}

/// Pipelines the command 2,000 times. Returns how many requests the session sends before it gets any answer.
fn under_way(mut harness: Harness, command: &str) -> usize {
    harness.send(format!("{command}\r\n").repeat(2000).as_bytes());
    harness.take().len()
}

#[test]
fn every_kind_of_answer_counts() {
    let value = vec![b'v'; 1 << 20];
    let tokens = Reply::of(|reply| reply.bulk(&value));
    for answer in [
        Answer::Bulk(value.into()),
        Answer::Reply(tokens.clone()),
        Answer::Part { tokens, rest: None },
    ] {
        assert_eq!(under_way(used_to(&answer), "HGET h f"), 8);
    }
}

#[test]
fn few_writes_that_return_data_are_under_way() {
    for (command, count) in [("SET k v", 1024), ("SET k v GET", 128), ("LPOP l", 128)] {
        assert_eq!(under_way(used_to(&Answer::Nil), command), count, "{command}");
    }
}

#[test]
fn replies_of_the_session_itself_count_while_they_wait() {
    let mut harness = used_to(&Answer::Nil);
    harness.line("COMMAND");
    let bytes = harness.output().len();
    harness.line("SET k v");
    harness.line("COMMAND");
    assert!(harness.session.held() >= bytes);
}

/// Gives all requests this answer. Returns what the client is sent, of which no step may have written much.
fn in_slices(harness: &mut Harness, answer: &Answer) -> String {
    let mut sent = String::new();
    loop {
        let requests = harness.take();
        if requests.is_empty() && !harness.session.paused() {
            return sent;
        }
        for request in requests {
            harness
                .with(|session, ctx| session.complete(request.id, ClientOutcome::Done(answer.clone()), ctx));
        }
        let first = harness.output();
        harness.with(|session, ctx| session.process(ctx));
        for slice in [first, harness.output()] {
            assert!(slice.len() < 100_000);
            sent += &slice;
        }
    }
}

#[test]
fn a_long_reply_is_encoded_in_slices_and_the_next_one_follows_it() {
    const MEMBERS: usize = 20_000;
    let mut harness = used_to(&Answer::Nil);
    harness.line("HELLO 3");
    harness.output();
    harness.send(b"ZRANGE z 0 -1 WITHSCORES\r\nPING\r\n");
    let reply = Reply::of(|reply| {
        reply.pairs(MEMBERS);
        for _ in 0..MEMBERS {
            reply.bulk(b"m");
            reply.double(1.5);
        }
    });
    let sent = in_slices(&mut harness, &Answer::Reply(reply));
    let members = "*2\r\n$1\r\nm\r\n,1.5\r\n".repeat(MEMBERS);
    assert!(sent == format!("*{MEMBERS}\r\n{members}+PONG\r\n"));
}

#[test]
fn values_of_many_keys_are_encoded_in_slices() {
    let value = "v".repeat(30_000);
    let bulk = format!("$30000\r\n{value}\r\n");
    let mut harness = used_to(&Answer::Nil);
    harness.line("RAW SCAN");
    let page = ScanPage {
        pairs: vec![("k".into(), Found::Value(value.clone().into())); 8],
        rest: None,
        stop: Stop::End,
    };
    let pairs = format!("*2\r\n$1\r\nk\r\n{bulk}").repeat(8);
    assert!(
        in_slices(&mut harness, &OrderedAnswer::Page(page).into()) == format!("*2\r\n$-1\r\n*8\r\n{pairs}")
    );
    // A stale read is a plain read of each key.
    harness.line("QUORATE READS stale");
    harness.output();
    harness.line("MGET a b c d e f g h");
    assert!(in_slices(&mut harness, &Answer::Bulk(value.into())) == format!("*8\r\n{}", bulk.repeat(8)));
}

#[test]
fn a_large_string_in_a_transaction_is_not_copied_and_an_error_behind_it_counts() {
    let mut harness = used_to(&Answer::Nil);
    harness.send(b"MULTI\r\nGET k\r\nINCR k\r\nEXEC\r\n");
    harness.output();
    let reply = Reply::of(|reply| {
        reply.array(2);
        reply.bulk(&vec![b'v'; 100_000]);
        reply.error(b"BEHINDLARGE no");
    });
    let request = harness.take().remove(0);
    harness.complete(&request, ClientOutcome::Done(Answer::Reply(reply.clone())));
    let output = harness.session.output();
    assert_eq!(output.front(), b"*2\r\n$100000\r\n");
    output.advance(output.front().len());
    assert!(reply.as_bytes().as_ptr_range().contains(&output.front().as_ptr()));
    output.advance(100_000);
    assert_eq!(harness.output(), "\r\n-BEHINDLARGE no\r\n");
    harness.line("INFO errorstats");
    assert!(harness.output().contains("errorstat_BEHINDLARGE:count=1"));
}
